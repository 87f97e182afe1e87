//! Cuts the polls that another instance can repeat: see `session/repeating.rs`.

use std::collections::BTreeSet;

use super::{Incoming, InputQueue, POLL_BYTES_MAX, Taken, Unreadable};
use crate::batch::{InputBatch, InputRecord};
use crate::plugin::first_place;
use crate::stage::TopicPartition;

/// No poll needs more fetched bytes, whatever end the group has stored.
const GATHERED_BYTES_MAX: usize = 4 * POLL_BYTES_MAX;

/// The records that may be in one poll. A replayed dead letter is alone, so that its keys depend on no new neighbour.
pub(super) struct Bounds {
    partition: TopicPartition,
    /// The offset after the poll, if it is repeated.
    end: Option<i64>,
}

impl Bounds {
    pub(super) fn excludes(&self, incoming: &Incoming, taken: &Taken) -> bool {
        let is_replay =
            |batch: &InputBatch| batch.records.first().is_some_and(|first| is_replayed(batch, first));
        incoming.partition != self.partition
            || !self.has(incoming.from)
            || taken.batches.first().is_some_and(is_replay)
    }

    /// Returns how many records of the batch, from index `from` on, belong to the poll.
    pub(super) fn count(&self, batch: &InputBatch, from: usize, records_max: usize, is_first: bool) -> usize {
        let records = batch.records[from..]
            .iter()
            .take(records_max)
            .take_while(|record| self.has(batch.offset(record)));
        match records.clone().position(|record| is_replayed(batch, record)) {
            Some(0) if is_first => 1,
            Some(before) => before,
            None => records.count(),
        }
    }

    fn has(&self, offset: i64) -> bool {
        self.end.is_none_or(|end| offset < end)
    }
}

fn is_replayed(batch: &InputBatch, record: &InputRecord) -> bool {
    record.may_have_headers && first_place(batch, record).is_some()
}

impl InputQueue {
    /// Takes records of one partition: the rest of its unfinished poll, up to `repeated_max`, or else at most `new_max`.
    pub(in crate::runner) fn take_repeatable(
        &mut self,
        new_max: usize,
        repeated_max: usize,
        typed_bytes_max: Option<usize>,
    ) -> Result<Taken, Unreadable> {
        assert!(new_max > 0 && repeated_max > 0, "each turn of the loop takes something");
        while let Some(bounds) = self.next_bounds() {
            // Several fetches may have brought the batches of one poll.
            if bounds.end.is_some() || self.inbox[0].partition != bounds.partition {
                self.inbox.make_contiguous().sort_by_key(|incoming| incoming.partition != bounds.partition);
            }
            let records_max = if bounds.end.is_some() { repeated_max } else { new_max };
            let taken = self.take_within(records_max, typed_bytes_max, Some(&bounds))?;
            if taken.records > 0 {
                return Ok(taken);
            }
        }
        Ok(Taken::default())
    }

    /// Finds the first partition that does not wait for further records of an unfinished poll.
    fn next_bounds(&self) -> Option<Bounds> {
        let mut seen = BTreeSet::new();
        self.inbox.iter().filter(|first| seen.insert(first.partition.clone())).find_map(|first| {
            let partition = first.partition.clone();
            let end = self.poll_end(&partition).filter(|end| first.from < *end);
            end.is_none_or(|end| self.has_fetched(&partition, end)).then_some(Bounds { partition, end })
        })
    }

    fn has_fetched(&self, partition: &TopicPartition, end: i64) -> bool {
        // The log may have lost its last records.
        let end = end.min(self.end_of(partition));
        let mut bytes = 0;
        self.inbox.iter().filter(|incoming| incoming.partition == *partition).any(|incoming| {
            bytes += incoming.batch.len();
            incoming.next >= end || bytes > GATHERED_BYTES_MAX
        })
    }

    pub(in crate::runner) fn poll_end(&self, partition: &TopicPartition) -> Option<i64> {
        self.partitions.get(partition)?.poll_end
    }

    pub(in crate::runner) fn set_poll_end(&mut self, partition: &TopicPartition, end: i64) {
        if let Some(reader) = self.partitions.get_mut(partition) {
            reader.poll_end = Some(end);
        }
    }
}
