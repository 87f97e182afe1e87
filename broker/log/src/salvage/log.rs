//! Goes through the live offsets of one log, and decides which batch each of them gets.
//!
//! An empty batch takes the place of lost records, as after compaction. So readers and followers reach the log end.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::ops::Range;

use millstream_base::ids::{LeaderEpoch, Offset, ProducerId, TopicIdPartition};
use millstream_record::{BatchBuilder, EndTransactionMarker, HEADER_BYTES, RecordBatch};

use super::blocks::meta_of;
use super::history::ReplayedLog;
use super::parts::Part;
use super::remains::Remains;
use super::report::{Loss, LossKind};
use crate::aborted::AbortedTransaction;
use crate::batch::{BatchMeta, IndexEntry, Marker, set_leader_epoch};
use crate::error::StorageError;
use crate::pages::correct_byte;
use crate::recovery::batch_is_intact;
use crate::state::{Change, LogState};

/// Offsets that a log skips if its end is unknown, so that no offset is given out twice.
const SKIPPED_OFFSETS: i64 = 1_000_000_000;
/// Most bytes of a transaction marker, with a delete horizon.
const MARKER_BYTES_MAX: usize = HEADER_BYTES + 26;

/// The segment that is being salvaged.
pub(super) struct Source<'a> {
    pub(super) number: u32,
    pub(super) remains: &'a Remains,
    /// The entries of the segment's batches, by position.
    pub(super) appended: HashMap<u64, &'a BatchMeta>,
    pub(super) is_newest: bool,
    /// True if a later segment has lost ranges, which may have hidden truncated batches of this one.
    pub(super) may_be_outdated: bool,
}

/// A log's part of the segment that replaces a source.
#[derive(Default)]
pub(super) struct NewPart {
    pub(super) offsets: Range<i64>,
    /// Each batch, with its bytes if they are not those of the source.
    pub(super) batches: Vec<(IndexEntry, Option<Vec<u8>>)>,
    pub(super) aborted: BTreeMap<i64, AbortedTransaction>,
    pub(super) compacted_end: i64,
    pub(super) is_changed: bool,
    has_all_aborted: bool,
}

pub(super) struct SalvagedLog {
    pub(super) partition: TopicIdPartition,
    pub(super) losses: Vec<Loss>,
    pub(super) kept_batches: u64,
    state: LogState,
    /// The live offsets, by segment.
    live: BTreeMap<u32, Range<i64>>,
    lacks_end: bool,
    /// The state after the batches so far.
    seen: LogState,
    /// True if `state` may have other producers and transactions than the batches.
    has_outdated_producers: bool,
    /// Producers whose transaction was aborted here, until their next marker.
    interrupted: BTreeSet<ProducerId>,
    /// The first offset that is not decided yet.
    next: i64,
    timestamp: i64,
    now_ms: i64,
}

impl SalvagedLog {
    /// `ranges` has the log's offsets in each segment, by ascending segment.
    pub(super) fn new(
        partition: TopicIdPartition,
        log: ReplayedLog,
        ranges: &[(u32, Range<i64>)],
        now_ms: i64,
    ) -> Self {
        let mut state = log.inner.state;
        if let Some((_, last)) = ranges.last().filter(|_| log.lacks_end) {
            state.log_end_offset = state.log_end_offset.max(Offset(last.end));
        }
        let mut live = BTreeMap::new();
        let mut end = state.log_end_offset.0;
        for (segment, range) in ranges.iter().rev() {
            if range.start.max(state.log_start_offset.0) < range.end.min(end) {
                live.insert(*segment, range.start..range.end.min(end));
            }
            end = end.min(range.start);
        }
        Self {
            partition,
            losses: Vec::new(),
            kept_batches: 0,
            next: state.log_start_offset.0,
            state,
            live,
            lacks_end: log.lacks_end,
            seen: LogState::default(),
            has_outdated_producers: log.lacks_changes,
            interrupted: BTreeSet::new(),
            timestamp: 0,
            now_ms,
        }
    }

    /// Decides the offsets up to the end of the log's part of a segment. Segments must ascend.
    pub(super) fn next_part(
        &mut self,
        source: &Source<'_>,
        part: Option<&Part>,
    ) -> Result<NewPart, StorageError> {
        let mut new = NewPart { offsets: self.next..self.next, ..NewPart::default() };
        if let (Some(part), Some(live)) = (part, self.live.remove(&source.number)) {
            self.lose_until(live.start, LossKind::Records, &mut new);
            new.offsets.start = new.offsets.start.min(live.start);
            new.compacted_end = part.compacted_end.min(live.end);
            new.aborted.extend(part.aborted.range(self.next..live.end));
            new.has_all_aborted = part.has_all_aborted;
            for entry in part.entries.range(live.clone()).map(|(_, entry)| entry) {
                // Only the log start may lie within a batch.
                let overlaps = entry.base_offset < self.next && !new.batches.is_empty();
                if entry.last_offset < self.next || entry.end_offset() > live.end || overlaps {
                    continue;
                }
                if !part.has_all_entries {
                    self.lose_until(entry.base_offset, LossKind::Records, &mut new);
                }
                self.next = self.next.max(entry.base_offset);
                self.add_stored(source, entry, &mut new)?;
            }
            if !part.has_all_entries {
                self.lose_until(live.end, LossKind::Records, &mut new);
            }
            self.next = live.end;
            new.has_all_aborted = false;
        }
        if source.is_newest {
            self.lose_until(self.state.log_end_offset.0, LossKind::Records, &mut new);
            if self.lacks_end {
                self.lose_until(self.next.saturating_add(SKIPPED_OFFSETS), LossKind::UnknownEnd, &mut new);
            }
        }
        new.offsets.end = self.next;
        Ok(new)
    }

    /// Returns the state for the new checkpoint.
    pub(super) fn final_state(&self) -> LogState {
        let mut state = self.state.clone();
        state.log_end_offset = Offset(self.next);
        if self.has_outdated_producers {
            state.leader_epochs = self.seen.leader_epochs.clone();
            state.producer_states = self.seen.producer_states.clone();
            state.recent_markers = self.seen.recent_markers.clone();
        }
        state.recent_markers.shrink();
        state
    }

    fn add_stored(
        &mut self,
        source: &Source<'_>,
        entry: &IndexEntry,
        new: &mut NewPart,
    ) -> Result<(), StorageError> {
        self.timestamp = entry.max_timestamp;
        let appended = source.appended.get(&entry.position).copied();
        let Some((mut bytes, mut is_unchanged)) = source.remains.blocks.batch(entry)? else {
            return self.replace(source, entry, appended, new);
        };
        let stored = intact_meta(&bytes).leader_epoch;
        let current = self.state.leader_epochs.epoch_at(Offset(entry.last_offset));
        let written = appended.map(|batch| batch.leader_epoch);
        if source.may_be_outdated && current.is_some_and(|current| written.unwrap_or(stored) < current) {
            new.aborted.remove(&entry.base_offset);
            self.lose_until(entry.end_offset(), LossKind::Records, new);
            return Ok(());
        }
        if let Some(epoch) = written.or(current).filter(|epoch| source.remains.is_damaged && *epoch != stored)
        {
            set_leader_epoch(&mut bytes, epoch);
            is_unchanged = false;
        }
        self.kept_batches += 1;
        self.follow(&bytes, new);
        new.is_changed |= !is_unchanged;
        new.batches.push((*entry, (!is_unchanged).then_some(bytes)));
        Ok(())
    }

    /// Replaces a damaged batch. A marker is made again, because it decides about records that are not lost.
    fn replace(
        &mut self,
        source: &Source<'_>,
        entry: &IndexEntry,
        appended: Option<&BatchMeta>,
        new: &mut NewPart,
    ) -> Result<(), StorageError> {
        if let Some(BatchMeta { marker: Some(marker), producer: Some(producer), .. }) = appended {
            self.add_marker(*marker, producer.id, producer.epoch.0, new);
            return Ok(());
        }
        let length = entry.length as usize;
        if appended.is_some() || length > MARKER_BYTES_MAX || entry.base_offset < entry.last_offset {
            self.note(self.next..entry.end_offset(), LossKind::Records);
            self.next = entry.base_offset;
            self.add_empty(entry.end_offset(), appended, new);
            return Ok(());
        }
        let mut bytes = source.remains.blocks.bytes(entry.position, length, 0)?.unwrap_or_default();
        let is_marker =
            |bytes: &[u8]| batch_is_intact(&[bytes], entry) && intact_meta(bytes).marker.is_some();
        let mut attempts = u64::MAX;
        match correct_byte(&mut bytes, length, &mut attempts, is_marker) {
            Some(_) => self.add_made(bytes, new),
            None => self.lose_until(entry.end_offset(), LossKind::Records, new),
        }
        Ok(())
    }

    /// Fills offsets that may have had anything, also markers.
    fn lose_until(&mut self, end: i64, kind: LossKind, new: &mut NewPart) {
        if end <= self.next {
            return;
        }
        self.note(self.next..end, kind);
        let abort = Marker { is_commit: false, coordinator_epoch: 0 };
        let known: Vec<_> =
            new.aborted.range(self.next..end).map(|(at, known)| (*at, known.producer_id)).collect();
        for (offset, id) in known {
            self.add_empty(offset, None, new);
            let epoch = self.seen.producer_states.get(id).map_or(0, |producer| producer.epoch.0);
            self.add_marker(abort, id, epoch, new);
        }
        if !new.has_all_aborted {
            // Each open transaction may have been aborted here. Its records must not pass for committed ones.
            self.has_outdated_producers = true;
            let producers = self.seen.producer_states.iter();
            let open =
                producers.filter_map(|(id, state)| Some((id, state.epoch.0, state.transaction_start?)));
            let open: Vec<_> = open.take((end - self.next) as usize).collect();
            for (id, epoch, start) in open {
                self.note(start.0..self.next, LossKind::TransactionOutcome(id));
                self.add_marker(abort, id, epoch, new);
                self.interrupted.insert(id);
            }
        }
        self.add_empty(end, None, new);
    }

    fn note(&mut self, offsets: Range<i64>, kind: LossKind) {
        match self.losses.last_mut() {
            Some(last) if last.kind == kind && last.offsets.end == offsets.start => {
                last.offsets.end = offsets.end
            }
            _ => self.losses.push(Loss { partition: self.partition, offsets, kind }),
        }
    }

    /// Adds empty batches up to `end`. They keep the producer of a `lost` batch, so that its sequences continue.
    fn add_empty(&mut self, end: i64, lost: Option<&BatchMeta>, new: &mut NewPart) {
        while self.next < end {
            let delta = i32::try_from(end - self.next).unwrap_or(i32::MAX) - 1;
            let mut builder = BatchBuilder::new(MARKER_BYTES_MAX).last_offset_delta(delta);
            if let Some(BatchMeta { producer: Some(producer), is_transactional, is_control: false, .. }) =
                lost
            {
                builder = builder
                    .producer(producer.id.0, producer.epoch.0, producer.base_sequence)
                    .transactional(*is_transactional);
            }
            self.add_made(builder.finish().expect("it has an offset, and is not compressed"), new);
        }
    }

    fn add_marker(&mut self, marker: Marker, producer: ProducerId, epoch: i16, new: &mut NewPart) {
        let marker =
            EndTransactionMarker { committed: marker.is_commit, coordinator_epoch: marker.coordinator_epoch };
        self.add_made(marker.to_batch(self.timestamp, producer.0, epoch), new);
    }

    /// Adds a batch that was made here, at the next offset.
    fn add_made(&mut self, mut bytes: Vec<u8>, new: &mut NewPart) {
        let epoch =
            self.state.leader_epochs.epoch_at(Offset(self.next)).max(self.seen.leader_epochs.latest());
        bytes[..8].copy_from_slice(&self.next.to_be_bytes());
        set_leader_epoch(&mut bytes, epoch.unwrap_or(LeaderEpoch(0)));
        self.follow(&bytes, new);
        let entry = IndexEntry { max_timestamp: self.timestamp, ..IndexEntry::new(&intact_meta(&bytes), 0) };
        new.batches.push((entry, Some(bytes)));
        new.is_changed = true;
    }

    /// Follows the transactions through a batch, and lists an aborted one if the segment's list lacks it.
    fn follow(&mut self, bytes: &[u8], new: &mut NewPart) {
        let batch = intact_meta(bytes);
        self.next = batch.end_offset().0;
        let ended = self.seen.fold(&Change::Append(batch), self.now_ms);
        // A listed transaction that was interrupted begins later now.
        let was_interrupted =
            batch.marker.and(batch.producer).is_some_and(|of| self.interrupted.remove(&of.id));
        if was_interrupted {
            new.is_changed |= new.aborted.remove(&batch.base_offset.0).is_some();
        }
        if let Some(ended) =
            ended.filter(|ended| !ended.is_commit && (was_interrupted || !new.has_all_aborted))
        {
            new.aborted.entry(batch.base_offset.0).or_insert(AbortedTransaction {
                producer_id: ended.producer_id,
                first_offset: ended.first_offset,
                last_offset: ended.marker_offset,
                next_first_offset: self
                    .seen
                    .producer_states
                    .first_open_offset()
                    .unwrap_or(batch.end_offset()),
            });
        }
    }
}

fn intact_meta(bytes: &[u8]) -> BatchMeta {
    meta_of(&RecordBatch::new(bytes).expect("the batch was verified, or made here"))
}
