//! Group commit: the writes to one partition of an internal topic, and their completions.
//!
//! One append is in flight at a time. Writes that arrive during it form the next one. So writes with the same key
//! keep their order, and one sync completes all of them. If an append takes too long, waiting requests are answered
//! with an error before its result is known. The writes themselves complete only with that result.

use std::collections::{HashMap, VecDeque};
use std::hash::Hash;

/// Limit for the bytes of one append, unless a single write is larger. Lower than the batch size limit of an internal
/// topic.
const APPEND_BYTES_MAX: usize = 900_000;

/// Limit for the bytes that wait for an append. Further writes are refused.
const QUEUED_BYTES_MAX: usize = 64 << 20;

/// Records to append together, with their completion. A write without records completes after all earlier writes.
pub(crate) trait Write: Sized {
    /// The key of the state that the records belong to.
    type Key: Clone + Eq + Hash;
    type Record: Clone;

    fn key(&self) -> &Self::Key;

    fn records(&self) -> &[Self::Record];

    /// Returns an upper bound for the record's size in a batch.
    fn size_bound(record: &Self::Record) -> usize;

    /// True if a request or a group waits for this write's result.
    fn is_awaited(&self) -> bool;

    /// Splits off the part of the completion that can be answered with a timeout before the append's result is known.
    fn split_off_waiting(&mut self) -> Self;
}

pub(crate) struct Writes<W: Write> {
    queued: VecDeque<W>,
    queued_bytes: usize,
    in_flight: Option<Vec<W>>,
    writes_by_key: HashMap<W::Key, usize>,
}

impl<W: Write> Default for Writes<W> {
    fn default() -> Self {
        Self { queued: VecDeque::new(), queued_bytes: 0, in_flight: None, writes_by_key: HashMap::new() }
    }
}

impl<W: Write> Writes<W> {
    /// Queues a write.
    pub(crate) fn push(&mut self, write: W) {
        self.queued_bytes += size_bound(&write);
        count_up(&mut self.writes_by_key, write.key());
        self.queued.push_back(write);
    }

    /// True if no more writes may be queued.
    pub(crate) fn are_full(&self) -> bool {
        self.queued_bytes >= QUEUED_BYTES_MAX
    }

    /// True if a write with that key has not completed.
    pub(crate) fn has_pending(&self, key: &W::Key) -> bool {
        self.writes_by_key.contains_key(key)
    }

    /// Removes and returns the first write if it has no records and no append is in flight: it is complete.
    pub(crate) fn pop_completed(&mut self) -> Option<W> {
        if self.in_flight.is_some() || !self.queued.front()?.records().is_empty() {
            return None;
        }
        let write = self.pop()?;
        count_down(&mut self.writes_by_key, write.key());
        Some(write)
    }

    /// Starts the next append and returns its records. None if an append is in flight or no write is queued.
    pub(crate) fn begin_append(&mut self) -> Option<Vec<W::Record>> {
        if self.in_flight.is_some() {
            return None;
        }
        let mut batch = Vec::new();
        let mut bytes = 0;
        while let Some(write) = self.queued.front() {
            bytes += size_bound(write);
            if bytes > APPEND_BYTES_MAX && !batch.is_empty() {
                break;
            }
            batch.extend(self.pop());
        }
        let records: Vec<_> = batch.iter().flat_map(|write| write.records().iter().cloned()).collect();
        if batch.is_empty() {
            return None;
        }
        assert!(!records.is_empty(), "writes without records at the front complete before an append");
        self.in_flight = Some(batch);
        Some(records)
    }

    /// Ends the append in flight and returns its writes.
    pub(crate) fn end_append(&mut self) -> Vec<W> {
        let batch = self.in_flight.take().expect("an append ends after it began");
        for write in &batch {
            count_down(&mut self.writes_by_key, write.key());
        }
        batch
    }

    /// Returns the completions to answer with a timeout because the append in flight takes too long. Queued writes
    /// that a request waits for are dropped. The writes in flight stay, because they may still be committed.
    pub(crate) fn time_out(&mut self) -> Vec<W> {
        let mut timed_out: Vec<W> = self.in_flight.iter_mut().flatten().map(W::split_off_waiting).collect();
        // Writes that no request waits for are kept, because no client would retry them.
        let queued = std::mem::take(&mut self.queued).into_iter();
        let (kept, dropped): (VecDeque<_>, _) = queued.partition(|write| !write.is_awaited());
        self.queued_bytes = kept.iter().map(size_bound).sum();
        self.queued = kept;
        dropped.iter().for_each(|write| count_down(&mut self.writes_by_key, write.key()));
        timed_out.extend(dropped);
        timed_out
    }

    /// Removes and returns all incomplete writes, in order, because the core is being unloaded.
    pub(crate) fn drain(&mut self) -> Vec<W> {
        let mut writes = self.in_flight.take().unwrap_or_default();
        writes.extend(self.queued.drain(..));
        *self = Self::default();
        writes
    }

    /// Removes and returns as many of the first records as fit into one append; at least one.
    pub(crate) fn split_off_append(records: &mut Vec<W::Record>) -> Vec<W::Record> {
        let mut bytes = 0;
        let fits = |record: &&W::Record| {
            bytes += W::size_bound(record);
            bytes <= APPEND_BYTES_MAX
        };
        let count = records.iter().take_while(fits).count().max(1);
        records.drain(..count.min(records.len())).collect()
    }

    fn pop(&mut self) -> Option<W> {
        let write = self.queued.pop_front()?;
        self.queued_bytes -= size_bound(&write);
        Some(write)
    }
}

fn size_bound<W: Write>(write: &W) -> usize {
    write.records().iter().map(W::size_bound).sum()
}

pub(crate) fn count_up<K: Clone + Eq + Hash>(counts: &mut HashMap<K, usize>, key: &K) {
    *counts.entry(key.clone()).or_default() += 1;
}

pub(crate) fn count_down<K: Eq + Hash>(counts: &mut HashMap<K, usize>, key: &K) {
    let count = counts.get_mut(key).expect("the key was counted");
    *count -= 1;
    if *count == 0 {
        counts.remove(key);
    }
}
