//! The outstanding records of a sink, which are polled and not committed, and the search for those that crash its
//! plugin. This module holds state only; the session acts on the results.
//!
//! After two crashes with the same first outstanding record, the plugin gets its records one at a time: the next one
//! only when the one before is committed. So a second crash at a single record identifies it.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

use bytes::Bytes;

use crate::batch::{InputBatch, InputRecord};
use crate::stage::TopicPartition;

/// Crashes at one offset after which the records are delivered one at a time.
const CRASHES_TOGETHER: u32 = 2;
/// Crashes at a single record after which that record is rejected.
const CRASHES_ALONE: u32 = 2;
/// Bytes of outstanding records that are kept, beside the last poll. The plugin can reject a record only while it is
/// kept.
const KEPT_BYTES_MAX: usize = 16 * 1024 * 1024;
/// While records are delivered one at a time, a plugin that does not commit gets the next one after this time. It may
/// commit only when it has many records.
const ALONE_TIME_MAX: Duration = Duration::from_secs(10);
/// A search ends when the plugin has neither crashed nor committed for this long.
const SEARCH_TIME_MAX: Duration = Duration::from_secs(10 * 60);

/// The outstanding records of a sink, and the state of the search.
#[derive(Default)]
pub(super) struct PoisonSearch {
    /// The latest outstanding records, in the order of delivery.
    kept: VecDeque<InputBatch>,
    kept_bytes: usize,
    /// For each partition, the offset of the first outstanding record, and the offset after the last one.
    outstanding: BTreeMap<TopicPartition, (i64, i64)>,
    /// Offsets of kept records that the plugin has rejected.
    rejected: BTreeMap<TopicPartition, BTreeSet<i64>>,
    /// For each partition, the offset after the last outstanding record that is not kept any more.
    dropped: BTreeMap<TopicPartition, i64>,
    /// Partitions whose outstanding records do not start at the committed offset, because the plugin has sought
    /// elsewhere.
    sought: BTreeSet<TopicPartition>,
    /// The time of the last delivery.
    polled: Duration,
    /// For each partition, the first outstanding offset at the last crash, and how many crashes in a row happened
    /// there.
    crashes: BTreeMap<TopicPartition, (i64, u32)>,
    /// For each partition, the offset before which records are delivered one at a time, and the time of the last crash
    /// or commit.
    alone_until: BTreeMap<TopicPartition, (i64, Duration)>,
}

/// The records that may have caused a crash.
#[derive(Debug, Clone)]
pub(super) enum Suspicion {
    /// No record was outstanding.
    None,
    /// One of the records from this offset on may be the cause.
    From(TopicPartition, i64),
    /// These records are the cause.
    Found(Vec<InputBatch>),
}

/// The reason why a record can't be rejected.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum NotKept {
    NotOutstanding,
    /// It was polled too long ago.
    Dropped,
}

impl PoisonSearch {
    pub(super) fn polled(&mut self, batches: &[InputBatch], now: Duration) {
        self.polled = now;
        for batch in batches {
            let (Some(first), Some(last)) = (batch.records.first(), batch.records.last()) else { continue };
            let (first, next) = (batch.offset(first), batch.offset(last).saturating_add(1));
            let entry = self.outstanding.entry(partition_of(batch)).or_insert((first, next));
            *entry = (entry.0.min(first), next);
        }
        while self.kept_bytes > KEPT_BYTES_MAX {
            let Some(oldest) = self.kept.pop_front() else { break };
            self.kept_bytes -= bytes_of(&oldest);
            let partition = partition_of(&oldest);
            let next = last_offset(&oldest).unwrap_or(0).saturating_add(1);
            if let Some(rejected) = self.rejected.get_mut(&partition) {
                *rejected = rejected.split_off(&next);
            }
            self.dropped.insert(partition, next);
        }
        for batch in batches {
            // Copied, because the slice may be a small part of a large buffer that it would keep in memory.
            let section = Bytes::copy_from_slice(&batch.section);
            self.kept_bytes += bytes_of(batch);
            self.kept.push_back(InputBatch { section, ..batch.clone() });
        }
    }

    /// Returns true while the plugin must finish its outstanding record before it gets the next one.
    pub(super) fn awaits_commit(&self, now: Duration) -> bool {
        let is_recent = now.saturating_sub(self.polled) < ALONE_TIME_MAX;
        self.is_alone() && !self.outstanding.is_empty() && is_recent
    }

    /// Ends searches that have had no result for too long.
    pub(super) fn expire(&mut self, now: Duration) {
        self.alone_until.retain(|_, (_, since)| now.saturating_sub(*since) < SEARCH_TIME_MAX);
    }

    /// True while records are delivered one at a time.
    pub(super) fn is_alone(&self) -> bool {
        !self.alone_until.is_empty()
    }

    /// Returns an outstanding record; none if the plugin has rejected it already.
    pub(super) fn find(
        &self,
        partition: &TopicPartition,
        offset: i64,
    ) -> Result<Option<InputBatch>, NotKept> {
        let (first, next) = self.outstanding.get(partition).copied().ok_or(NotKept::NotOutstanding)?;
        if !(first..next).contains(&offset) {
            return Err(NotKept::NotOutstanding);
        }
        if self.rejected.get(partition).is_some_and(|rejected| rejected.contains(&offset)) {
            return Ok(None);
        }
        let mut is_newer = false;
        for batch in self.kept.iter().filter(|batch| partition_of(batch) == *partition) {
            if let Ok(at) = batch.records.binary_search_by_key(&offset, |record| batch.offset(record)) {
                return Ok(Some(batch.slice(at..at + 1)));
            }
            is_newer |= first_offset(batch) < Some(offset);
        }
        // Offsets can be missing between two records. A kept record before this one shows that this one never existed.
        Err(if is_newer { NotKept::NotOutstanding } else { NotKept::Dropped })
    }

    /// Returns the offset of each partition's first outstanding record, and the offset after its last one.
    pub(super) fn outstanding(&self) -> &BTreeMap<TopicPartition, (i64, i64)> {
        &self.outstanding
    }

    /// Returns the batch and the offset of the first outstanding record of the first partition, if it is kept.
    pub(super) fn first_outstanding(&self) -> Option<(&InputBatch, i64)> {
        let (partition, (first, _)) = self.outstanding.first_key_value()?;
        if self.dropped.contains_key(partition) {
            return None;
        }
        // A committed offset may have no record.
        self.kept.iter().filter(|batch| partition_of(batch) == *partition).find_map(|batch| {
            let at = batch.records.partition_point(|record| batch.offset(record) < *first);
            Some((batch, batch.offset(batch.records.get(at)?)))
        })
    }

    /// Returns the batches with the latest outstanding records.
    pub(super) fn kept(&self) -> impl Iterator<Item = &InputBatch> {
        self.kept.iter()
    }

    /// Notes that the plugin has rejected a record.
    pub(super) fn rejected(&mut self, partition: TopicPartition, offset: i64) {
        self.rejected.entry(partition).or_default().insert(offset);
    }

    /// Notes that the plugin reads a partition from another place than the committed offset.
    pub(super) fn sought(&mut self, partition: TopicPartition) {
        self.sought.insert(partition);
    }

    /// True if the partition's outstanding records do not start at the committed offset.
    pub(super) fn is_sought(&self, partition: &TopicPartition) -> bool {
        self.sought.contains(partition)
    }

    /// Ends the search in a partition if its next offset is after the suspected records.
    pub(super) fn moved_past(&mut self, partition: &TopicPartition, offset: i64) {
        self.alone_until.retain(|other, (until, _)| other != partition || offset < *until);
    }

    /// Notes that the partition is read from its committed offset.
    pub(super) fn rewound(&mut self, partition: &TopicPartition, committed: Option<i64>) {
        self.forget(partition);
        if let Some(offset) = committed {
            self.moved_past(partition, offset);
        }
    }

    /// Notes committed offsets (exclusive): the records below them are not outstanding.
    pub(super) fn committed(&mut self, offsets: &[(TopicPartition, i64)]) {
        for (partition, offset) in offsets {
            if let Some((first, _)) = self.outstanding.get(partition) {
                match first <= offset {
                    true => self.sought.remove(partition),
                    false => self.sought.insert(partition.clone()),
                };
            }
            match self.outstanding.get_mut(partition) {
                Some((first, next)) if *offset < *next => *first = (*first).max(*offset),
                _ => {
                    self.outstanding.remove(partition);
                }
            }
            self.moved_past(partition, *offset);
            if let Some((_, since)) = self.alone_until.get_mut(partition) {
                *since = self.polled;
            }
            if let Some(rejected) = self.rejected.get_mut(partition) {
                *rejected = rejected.split_off(offset);
            }
            self.dropped.retain(|other, until| other != partition || offset < until);
            self.drop_kept(|batch| partition_of(batch) != *partition || last_offset(batch) >= Some(*offset));
        }
    }

    /// Forgets the partition's outstanding records, which are delivered again or never.
    pub(super) fn forget(&mut self, partition: &TopicPartition) {
        self.outstanding.remove(partition);
        self.rejected.remove(partition);
        self.dropped.remove(partition);
        self.sought.remove(partition);
        self.drop_kept(|batch| partition_of(batch) != *partition);
    }

    pub(super) fn forget_all(&mut self) {
        (self.outstanding, self.kept, self.kept_bytes) = (BTreeMap::new(), VecDeque::new(), 0);
        self.rejected.clear();
        self.dropped.clear();
    }

    /// Keeps the search only for partitions that this member owns.
    pub(super) fn retain(&mut self, is_owned: impl Fn(&TopicPartition) -> bool) {
        self.crashes.retain(|partition, _| is_owned(partition));
        self.alone_until.retain(|partition, _| is_owned(partition));
        self.sought.retain(|partition| is_owned(partition));
    }

    /// Counts a crash of the plugin, and returns which records may have caused it. After it no record is outstanding.
    pub(super) fn crashed(&mut self) -> Suspicion {
        let outstanding = std::mem::take(&mut self.outstanding);
        let mut kept: Vec<InputBatch> = std::mem::take(&mut self.kept).into();
        let dropped = std::mem::take(&mut self.dropped);
        self.forget_all();
        let is_alone = self.is_alone();
        let mut suspect: Option<(u32, &TopicPartition, i64)> = None;
        let (mut guilty, mut alone_until) = (BTreeSet::new(), BTreeMap::new());
        for (partition, (first, next)) in &outstanding {
            let entry = self.crashes.entry(partition.clone()).or_insert((*first, 0));
            *entry = if entry.0 == *first { (*first, entry.1 + 1) } else { (*first, 1) };
            let count = entry.1;
            if suspect.is_none_or(|(most, ..)| count > most) {
                suspect = Some((count, partition, *first));
            }
            // Records that are not kept could not be written to the dead letter topic.
            let is_whole = dropped.get(partition).is_none_or(|next| next <= first);
            if is_alone && count >= CRASHES_ALONE && is_whole {
                guilty.insert(partition);
            } else if !is_alone && count >= CRASHES_TOGETHER {
                alone_until.insert(partition.clone(), (*next, self.polled));
            }
        }
        for (_, since) in self.alone_until.values_mut() {
            *since = self.polled;
        }
        if !alone_until.is_empty() {
            // From here on, crashes are counted for single records.
            self.crashes.clear();
            self.alone_until = alone_until;
        }
        for partition in &guilty {
            self.crashes.remove(*partition);
        }
        kept.retain(|batch| guilty.contains(&partition_of(batch)));
        match suspect {
            _ if !kept.is_empty() => Suspicion::Found(kept),
            Some((_, partition, first)) => Suspicion::From(partition.clone(), first),
            None => Suspicion::None,
        }
    }

    fn drop_kept(&mut self, keep: impl Fn(&InputBatch) -> bool) {
        self.kept.retain(keep);
        self.kept_bytes = self.kept.iter().map(bytes_of).sum();
    }
}

pub(super) fn partition_of(batch: &InputBatch) -> TopicPartition {
    TopicPartition { topic: std::sync::Arc::clone(&batch.topic), partition: batch.partition }
}

pub(super) fn first_offset(batch: &InputBatch) -> Option<i64> {
    batch.records.first().map(|record| batch.offset(record))
}

pub(super) fn last_offset(batch: &InputBatch) -> Option<i64> {
    batch.records.last().map(|record| batch.offset(record))
}

/// Returns the memory that a batch takes.
fn bytes_of(batch: &InputBatch) -> usize {
    size_of::<InputBatch>() + batch.section.len() + batch.records.len() * size_of::<InputRecord>()
}
