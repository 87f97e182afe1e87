//! The partitions that are assigned to a sink: batches that are fetched but not delivered to the plugin, and positions
//! that are not committed. This module holds state only; the session does the waiting.

mod repeatable;

use std::collections::{BTreeMap, VecDeque};

use bytes::Bytes;
use millstream_record::{BatchError, RecordBatch};

use self::repeatable::Bounds;
use super::held_letters::HeldLetters;
use crate::batch::{InputBatch, InputError, Position};
use crate::plugin::message_bytes;
use crate::rejected_rows;
use crate::stage::{FetchedPartition, Letter, SeekTo, TopicPartition, consumer_lag};

/// Bytes that one poll delivers. The first record may exceed it.
const POLL_BYTES_MAX: usize = 4 * 1024 * 1024;

/// The assigned partitions, and their fetched batches.
#[derive(Default)]
pub(super) struct InputQueue {
    partitions: BTreeMap<TopicPartition, AssignedPartition>,
    inbox: VecDeque<Incoming>,
    /// True while the group revokes the partitions. Until the next poll their offsets can be committed.
    pub(super) is_revoking: bool,
}

/// One partition of the assignment.
#[derive(Default)]
struct AssignedPartition {
    /// The next offset that the plugin polls; none until it is known.
    next: Option<i64>,
    /// The last committed offset, or else the start of the first fetch; none until it is known.
    committed: Option<i64>,
    /// True if `next` is not committed.
    is_uncommitted: bool,
    /// The offset after the last record that the plugin has got or has skipped.
    records_end: i64,
    is_paused: bool,
    /// The target of the last seek, until a record is polled from there.
    sought: Option<SeekTo>,
    log_start_offset: i64,
    last_stable_offset: i64,
    /// None until it is known, and if the plugin has no progress keys.
    progress: Option<ProgressKey>,
    /// The offset after the last repeatable poll, or 0; none until it is read from the group.
    poll_end: Option<i64>,
    /// They are dropped when their records are to be read again, by this member or another one.
    letters: HeldLetters,
}

/// The name under which a sink stores the offset of a partition in another system.
#[derive(Clone)]
pub(super) struct ProgressKey {
    pub(super) key: String,
    /// True if the group's committed offset is known to have the key.
    pub(super) is_stored: bool,
}

/// A fetched record batch. It is decompressed only when the plugin polls it, because the records may take a thousand
/// times as much memory. So only the first batch of the queue is ever open.
struct Incoming {
    partition: TopicPartition,
    batch: Bytes,
    /// The first offset that was not delivered.
    from: i64,
    /// The offset after the batch.
    next: i64,
    opened: Option<InputBatch>,
    /// The number of its records that were delivered.
    taken: usize,
}

/// A part of a partition that can't be delivered to the plugin, but whose end is known, so that it can be skipped.
pub(super) enum Undeliverable {
    Batch(Bytes),
    /// The record as a batch of one.
    Record(Box<InputBatch>),
}

/// A batch that can't be opened, or a record that can't be delivered.
pub(super) struct Unreadable {
    pub(super) partition: TopicPartition,
    pub(super) offset: i64,
    pub(super) error: InputError,
    /// The batch or record, if its end is known. It stays first in the queue until `skip` is called.
    pub(super) what: Option<Undeliverable>,
}

/// The place from which a resumed partition is read.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Resumed {
    NotPaused,
    At(SeekTo),
    AtCommitted,
}

/// The result of a poll.
#[derive(Default)]
pub(super) struct Taken {
    pub(super) batches: Vec<InputBatch>,
    pub(super) records: u64,
    pub(super) bytes: u64,
}

impl InputQueue {
    pub(super) fn assign(&mut self, partitions: Vec<TopicPartition>) {
        for partition in partitions {
            self.inbox.retain(|incoming| incoming.partition != partition);
            self.partitions.insert(partition, AssignedPartition::default());
        }
    }

    /// The group revokes all partitions. Returns true if offsets must be committed first.
    pub(super) fn revoke(&mut self) -> bool {
        self.inbox.clear();
        self.is_revoking = self.has_uncommitted();
        if !self.is_revoking {
            self.partitions.clear();
        }
        self.is_revoking
    }

    /// Completes a revocation. Returns true if one was in progress.
    pub(super) fn finish_revocation(&mut self) -> bool {
        let is_gone = std::mem::take(&mut self.is_revoking);
        if is_gone {
            self.partitions.clear();
        }
        is_gone
    }

    /// True if no fetched records wait for a poll.
    pub(super) fn is_empty(&self) -> bool {
        self.inbox.is_empty()
    }

    pub(super) fn accept(&mut self, fetched: FetchedPartition) -> Result<(), Unreadable> {
        let FetchedPartition { topic, partition, position, log_start_offset, last_stable_offset, batches } =
            fetched;
        let key = TopicPartition { topic, partition };
        let Some(reader) = self.partitions.get_mut(&key) else { return Ok(()) };
        (reader.log_start_offset, reader.last_stable_offset) = (log_start_offset, last_stable_offset);
        reader.committed.get_or_insert(position);
        let (mut from, mut start) = (position, 0);
        for batch in RecordBatch::batches(&batches) {
            let batch = match batch {
                Ok(batch) => batch,
                // A fetch may end inside a batch; the next one begins with it.
                Err(BatchError::Incomplete { .. }) => break,
                Err(error) => {
                    return Err(Unreadable { partition: key, offset: from, error: error.into(), what: None });
                }
            };
            let (next, end) = (from.max(batch.next_offset()), start + batch.size_in_bytes());
            self.inbox.push_back(Incoming {
                partition: key.clone(),
                batch: batches.slice(start..end),
                from,
                next,
                opened: None,
                taken: 0,
            });
            (from, start) = (next, end);
        }
        Ok(())
    }

    /// Takes at most `records_max` records for the plugin. `typed_bytes_max` is set if they are delivered as typed
    /// records: the memory of the plugin, which they must fit.
    pub(super) fn take(
        &mut self,
        records_max: usize,
        typed_bytes_max: Option<usize>,
    ) -> Result<Taken, Unreadable> {
        self.take_within(records_max, typed_bytes_max, None)
    }

    fn take_within(
        &mut self,
        records_max: usize,
        typed_bytes_max: Option<usize>,
        bounds: Option<&Bounds>,
    ) -> Result<Taken, Unreadable> {
        let mut taken = Taken::default();
        let mut bytes_left = POLL_BYTES_MAX;
        // The other half is left for the plugin's own data.
        let mut typed_left = typed_bytes_max.map(|max| max / 2);
        while let Some(incoming) = self.inbox.front_mut() {
            let left = records_max - usize::try_from(taken.records).unwrap_or(usize::MAX).min(records_max);
            if left == 0 || bytes_left == 0 || bounds.is_some_and(|bounds| bounds.excludes(incoming, &taken))
            {
                break;
            }
            let room = Limits { records: left, bytes: bytes_left, typed: typed_left, whole: typed_bytes_max };
            let part = match incoming.take(room, bounds, taken.batches.is_empty()) {
                Ok(part) => part,
                // The records before it are delivered first. Otherwise their offsets would be committed although the
                // plugin never saw them.
                Err(_) if taken.records > 0 => break,
                Err(error) => {
                    let (partition, offset) = (incoming.partition.clone(), incoming.from);
                    let at = incoming.taken;
                    let what = match &incoming.opened {
                        Some(opened) => Undeliverable::Record(Box::new(opened.slice(at..at + 1))),
                        None => Undeliverable::Batch(incoming.batch.clone()),
                    };
                    return Err(Unreadable { partition, offset, error, what: Some(what) });
                }
            };
            let (partition, next) = (incoming.partition.clone(), incoming.from);
            let is_done = next == incoming.next;
            if let Some(part) = part {
                self.partitions.entry(partition.clone()).and_modify(|reader| reader.records_end = next);
                bytes_left = bytes_left.saturating_sub(part.section.len());
                if let Some(left) = &mut typed_left {
                    let taken = part.records.iter().map(|record| message_bytes(&part, record)).sum();
                    *left = left.saturating_sub(taken);
                }
                taken.records += part.len() as u64;
                taken.bytes += if is_done { incoming.batch.len() as u64 } else { 0 };
                taken.batches.push(part);
            } else if !is_done {
                break;
            }
            self.advance(&partition, next);
            if !is_done {
                break;
            }
            self.inbox.pop_front();
        }
        self.skip_markers();
        Ok(taken)
    }

    /// Skips the markers of transactions at the front of the queue. The plugin gets no records for them, so the next
    /// commit must include them.
    fn skip_markers(&mut self) {
        while let Some(Incoming { partition, batch, next, .. }) = self.inbox.front()
            && RecordBatch::new(batch).is_ok_and(|batch| batch.is_control())
        {
            let (partition, next) = (partition.clone(), *next);
            self.inbox.pop_front();
            self.advance(&partition, next);
        }
    }

    /// Skips the record or batch that can't be delivered, as if it had been delivered.
    pub(super) fn skip(&mut self) {
        let Some(first) = self.inbox.front_mut() else { return };
        first.skip();
        let (partition, next, is_done) = (first.partition.clone(), first.from, first.from == first.next);
        if is_done {
            self.inbox.pop_front();
        }
        self.partitions.entry(partition.clone()).and_modify(|reader| reader.records_end = next);
        self.advance(&partition, next);
    }

    fn advance(&mut self, partition: &TopicPartition, next: i64) {
        if let Some(reader) = self.partitions.get_mut(partition) {
            (reader.next, reader.is_uncommitted, reader.sought) = (Some(next), true, None);
        }
    }

    pub(super) fn has_uncommitted(&self) -> bool {
        self.partitions.values().any(|reader| reader.is_uncommitted)
    }

    /// True if offsets are not committed, and none of them has a record for the plugin.
    pub(super) fn has_only_markers_uncommitted(&self) -> bool {
        let mut dirty = self.partitions.values().filter(|reader| reader.is_uncommitted);
        self.has_uncommitted()
            && dirty.all(|reader| reader.committed.is_some_and(|at| at >= reader.records_end))
    }

    /// Returns the positions that are not committed, as the next offset to read.
    pub(super) fn uncommitted(&self) -> Vec<(TopicPartition, i64)> {
        let dirty = self.partitions.iter().filter(|(_, reader)| reader.is_uncommitted);
        dirty.filter_map(|(partition, reader)| Some((partition.clone(), reader.next?))).collect()
    }

    pub(super) fn committed(&mut self, offsets: &[(TopicPartition, i64)]) {
        for (partition, offset) in offsets {
            if let Some(reader) = self.partitions.get_mut(partition) {
                reader.committed = Some(*offset);
                reader.letters.committed(*offset);
                reader.is_uncommitted &= reader.next != Some(*offset);
            }
        }
    }

    /// Returns the lag of each partition that was fetched, including the records that are polled but not committed. The new
    /// owners of revoked partitions report theirs.
    pub(super) fn lags(&self) -> impl Iterator<Item = (TopicPartition, i64)> {
        let is_revoking = self.is_revoking;
        let owned = self.partitions.iter().filter(move |_| !is_revoking);
        owned.filter_map(move |(partition, reader)| {
            let queued = || self.inbox.iter().find(|incoming| incoming.partition == *partition);
            let unfinished = reader.committed.filter(|at| *at < reader.records_end);
            let next = unfinished.or(reader.next).or_else(|| queued().map(|incoming| incoming.from))?;
            let lag = consumer_lag(next, reader.log_start_offset, reader.last_stable_offset);
            Some((partition.clone(), lag))
        })
    }

    /// Returns the end of a partition at its last fetch.
    pub(super) fn end_of(&self, partition: &TopicPartition) -> i64 {
        self.partitions.get(partition).map_or(0, |reader| reader.last_stable_offset)
    }

    /// Returns the next offset of each partition that was read, by `TOPIC-PARTITION`.
    pub(super) fn positions(&self) -> impl Iterator<Item = (String, i64)> {
        let named = |of: &TopicPartition| format!("{}-{}", of.topic, of.partition);
        self.partitions.iter().filter_map(move |(partition, reader)| Some((named(partition), reader.next?)))
    }

    /// Returns the last committed offset of a partition, or else the start of its first fetch.
    pub(super) fn last_committed(&self, partition: &TopicPartition) -> Option<i64> {
        self.partitions.get(partition)?.committed
    }

    pub(super) fn progress(&self, partition: &TopicPartition) -> Option<&ProgressKey> {
        self.partitions.get(partition)?.progress.as_ref()
    }

    pub(super) fn set_progress(&mut self, partition: &TopicPartition, progress: ProgressKey) {
        if let Some(reader) = self.partitions.get_mut(partition) {
            reader.progress = Some(progress);
        }
    }

    /// Keeps a dead letter until its record is committed.
    pub(super) fn hold_letter(&mut self, partition: &TopicPartition, offset: i64, letter: Letter) {
        if let Some(reader) = self.partitions.get_mut(partition) {
            reader.letters.insert(offset, letter);
        }
    }

    /// Returns the held dead letters that a commit of these offsets covers.
    pub(super) fn letters_below(&self, offsets: &[(TopicPartition, i64)]) -> impl Iterator<Item = &Letter> {
        let owned = offsets.iter().filter_map(|(of, next)| Some((self.partitions.get(of)?, *next)));
        owned.flat_map(|(reader, next)| reader.letters.below(next))
    }

    pub(super) fn take_letters(&mut self) -> Vec<Letter> {
        self.partitions.values_mut().flat_map(|reader| reader.letters.take()).collect()
    }

    pub(super) fn letter_bytes(&self) -> usize {
        self.partitions.values().map(|reader| reader.letters.bytes()).sum()
    }

    pub(super) fn owns(&self, partition: &TopicPartition) -> bool {
        self.partitions.contains_key(partition)
    }

    pub(super) fn assignment(&self) -> Vec<TopicPartition> {
        if self.is_revoking { Vec::new() } else { self.partitions.keys().cloned().collect() }
    }

    pub(super) fn position(&self, partition: &TopicPartition) -> Option<i64> {
        self.partitions.get(partition)?.next
    }

    /// Moves the position of a partition. Returns true if the partition is paused.
    pub(super) fn seek(&mut self, partition: &TopicPartition, to: SeekTo) -> bool {
        self.forget(partition);
        let next = if let SeekTo::Offset(offset) = to { Some(offset) } else { None };
        let Some(reader) = self.partitions.get_mut(partition) else { return false };
        // As with Kafka's consumers, the next commit includes the target of the seek.
        (reader.next, reader.is_uncommitted, reader.sought) = (next, next.is_some(), Some(to));
        // Only the plugin decides whether to commit that.
        reader.records_end = i64::MAX;
        reader.is_paused
    }

    /// Returns a partition to its committed offset `next`, as if nothing had been polled since.
    pub(super) fn rewind(&mut self, partition: &TopicPartition, next: Option<i64>) {
        self.forget(partition);
        if let Some(reader) = self.partitions.get_mut(partition) {
            (reader.next, reader.is_uncommitted, reader.records_end) = (next, false, 0);
            (reader.is_paused, reader.sought) = (false, None);
            reader.letters = HeldLetters::default();
            // A commit that has failed may have taken effect.
            reader.committed = next.or(reader.committed);
            reader.poll_end = None;
        }
    }

    /// Pauses a partition. Returns false if it was paused before.
    pub(super) fn pause(&mut self, partition: &TopicPartition) -> bool {
        self.forget(partition);
        let reader = self.partitions.get_mut(partition);
        reader.is_some_and(|reader| !std::mem::replace(&mut reader.is_paused, true))
    }

    pub(super) fn resume(&mut self, partition: &TopicPartition) -> Resumed {
        let paused = self.partitions.get_mut(partition).filter(|reader| reader.is_paused);
        let Some(reader) = paused else { return Resumed::NotPaused };
        reader.is_paused = false;
        match (reader.sought, reader.next) {
            (Some(to), _) => Resumed::At(to),
            (None, Some(next)) => Resumed::At(SeekTo::Offset(next)),
            (None, None) => Resumed::AtCommitted,
        }
    }

    fn forget(&mut self, partition: &TopicPartition) {
        self.inbox.retain(|incoming| incoming.partition != *partition);
    }
}

/// The remaining limits of a poll.
#[derive(Clone, Copy)]
struct Limits {
    records: usize,
    bytes: usize,
    /// Bytes of typed records in the plugin's memory; none if the records are delivered in packed form.
    typed: Option<usize>,
    /// The same limit for a record that is delivered alone.
    whole: Option<usize>,
}

impl Incoming {
    /// Takes records of the batch: at least one, if they are the first of a poll. Returns none if no record fits or
    /// none is left.
    fn take(
        &mut self,
        mut room: Limits,
        bounds: Option<&Bounds>,
        is_first: bool,
    ) -> Result<Option<InputBatch>, InputError> {
        let TopicPartition { topic, partition } = &self.partition;
        let opened = match self.opened.take() {
            Some(opened) => Some(opened),
            None => RecordBatch::new(&self.batch)
                .map_err(InputError::from)
                .and_then(|batch| {
                    InputBatch::open(Position::Stream, topic, *partition, &batch, &self.batch, self.from)
                })?
                .map(rejected_rows::for_sink),
        };
        // There were only control records, or tombstones of rejected rows.
        let Some(opened) = opened.filter(|opened| !opened.is_empty()) else {
            self.from = self.next;
            return Ok(None);
        };
        if let Some(bounds) = bounds {
            room.records = bounds.count(&opened, self.taken, room.records, is_first);
        }
        let end = match fitting(&opened, self.taken, room, is_first) {
            Ok(fits) => self.taken + fits,
            Err(error) => {
                self.opened = Some(opened);
                return Err(error);
            }
        };
        if end == opened.len() {
            self.from = self.next;
            return Ok(Some(if self.taken == 0 { opened } else { opened.slice(self.taken..end) }));
        }
        let part = (end > self.taken).then(|| opened.slice(self.taken..end));
        (self.from, self.taken) = (opened.offset(&opened.records[end]), end);
        self.opened = Some(opened);
        Ok(part)
    }

    /// Skips the current record if the batch is open, otherwise the whole batch.
    fn skip(&mut self) {
        self.taken += 1;
        let next =
            self.opened.as_ref().and_then(|opened| Some(opened.offset(opened.records.get(self.taken)?)));
        self.from = next.unwrap_or(self.next);
    }
}

/// Returns how many records of the batch, from index `from` on, fit the limits: at least one, if `is_first`. The error
/// means that the first record does not even fit alone.
fn fitting(batch: &InputBatch, from: usize, room: Limits, is_first: bool) -> Result<usize, InputError> {
    let start = from.checked_sub(1).map_or(0, |before| batch.records[before].body.end as usize);
    let mut typed = 0;
    let fits = batch.records[from..].iter().take(room.records).take_while(|record| {
        let has_room = room.typed.is_none_or(|max| {
            typed += message_bytes(batch, record);
            typed <= max
        });
        has_room && record.body.end as usize - start <= room.bytes
    });
    let fits = fits.count();
    if fits > 0 || !is_first {
        return Ok(fits);
    }
    // The record is delivered alone.
    match room.whole.map(|max| (message_bytes(batch, &batch.records[from]), max)) {
        Some((bytes, max)) if bytes > max => Err(InputError::TooLarge { bytes, max }),
        _ => Ok(1.min(room.records)),
    }
}
