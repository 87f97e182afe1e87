//! Reads the inputs of a rerun. A stage that keeps up gets its records in the order of their timestamps, so this is the
//! order in which partitions are merged.

use std::collections::VecDeque;
use std::ops::Range;

use millstream_runtime::stage::{PlacedRecord, TopicPartition};
use millstream_runtime::trial::{TrialRecord, record};

use super::attempts::Attempt;
use crate::error::TransferError;
use crate::transfer::read::Reader;

/// The size of a fetch, and about the memory for the records of all partitions together.
const PORTION_BYTES: usize = 128 << 10;
const READ_BYTES_MAX: usize = 64 << 20;

/// The place of an input: the index of its partition, and its offset.
pub(super) type Place = (u32, i64);

pub(super) struct Inputs<'a> {
    reader: &'a Reader,
    partitions: Vec<Partition>,
    /// The first topic that has deleted records which the attempt needs.
    pub(super) expired: Option<String>,
}

struct Partition {
    of: TopicPartition,
    unread: Range<i64>,
    read: VecDeque<(i64, TrialRecord)>,
    bytes_max: usize,
}

impl<'a> Inputs<'a> {
    pub(super) async fn open(reader: &'a Reader, attempt: &Attempt) -> Result<Self, TransferError> {
        let all = Vec::from_iter(attempt.ends.keys().cloned());
        let (starts, mut expired, mut partitions) = (reader.starts(&all).await?, None, Vec::new());
        let bytes_max = READ_BYTES_MAX / all.len().max(1);
        for (of, first) in all.into_iter().zip(starts) {
            let start = attempt.start.offsets.get(&of).copied().unwrap_or(0);
            expired = expired.or((first > start).then(|| of.topic.to_string()));
            partitions.push(Partition {
                unread: start.max(first)..attempt.ends[&of],
                of,
                read: VecDeque::new(),
                bytes_max,
            });
        }
        Ok(Self { reader, partitions, expired })
    }

    /// Returns the place and the timestamp of the next record.
    pub(super) async fn peek(&mut self) -> Result<Option<(Place, i64)>, TransferError> {
        let mut next = None::<(Place, i64)>;
        for (at, partition) in (0..).zip(&mut self.partitions) {
            partition.fill(self.reader).await?;
            let own = partition.read.front().map(|(offset, record)| ((at, *offset), record.timestamp));
            next = next.into_iter().chain(own).min_by_key(|((_, offset), timestamp)| (*timestamp, *offset));
        }
        Ok(next)
    }

    /// Returns a record, and skips those before it in its partition.
    pub(super) async fn take(&mut self, (at, offset): Place) -> Result<PlacedRecord, TransferError> {
        let partition = &mut self.partitions[at as usize];
        while partition.read.pop_front_if(|(earlier, _)| *earlier < offset).is_some() {}
        partition.unread.start = partition.unread.start.max(offset);
        partition.fill(self.reader).await?;
        let of = partition.of.clone();
        match partition.read.pop_front_if(|(found, _)| *found == offset) {
            Some((_, record)) => Ok(PlacedRecord { of, offset: Some(offset), record }),
            None => Err(TransferError::Unavailable(format!("topic {} was compacted meanwhile", of.topic))),
        }
    }

    /// Returns the partitions that had records left at the last `peek`.
    pub(super) fn unfinished(&self) -> impl Iterator<Item = &TopicPartition> {
        self.partitions.iter().filter(|partition| !partition.read.is_empty()).map(|partition| &partition.of)
    }
}

impl Partition {
    async fn fill(&mut self, reader: &Reader) -> Result<(), TransferError> {
        while self.read.is_empty() && !self.unread.is_empty() {
            let portion = reader.portion_within(&self.of, &mut self.unread, PORTION_BYTES).await?;
            let mut bytes = 0;
            // A compressed batch may be far larger than its fetch. Its rest is fetched again.
            portion.each_at(&mut |offset, timestamp, body| {
                if bytes > self.bytes_max {
                    self.unread.start = self.unread.start.min(offset);
                } else {
                    bytes += size_of::<TrialRecord>() + body.as_bytes().len();
                    self.read.push_back((offset, record(timestamp, body)));
                }
                Ok(())
            })?;
        }
        Ok(())
    }
}
