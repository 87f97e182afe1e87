//! One partition's log. Appends go to the writer of its log dir; reads use its spans.
//!
//! `inner` is the flushed state, which the writer updates after it has synced a commit. `assigned` also includes the
//! queued commands.
//!
//! A log refers to the shared state of its log dir, and that state and its queue refer to logs. So both are parts of
//! this module.

mod dir_shared;
mod queue;

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::Receiver;
use std::sync::{Arc, Mutex, OnceLock, PoisonError, RwLock, RwLockReadGuard, RwLockWriteGuard};
use std::time::Duration;

use bytes::Bytes;
use millstream_base::ids::{LeaderEpoch, Offset, TopicIdPartition};
use millstream_record::HEADER_BYTES;

pub(crate) use self::dir_shared::DirShared;
pub(crate) use self::queue::{Command, CompactedSegments, Queue};
use super::LogNumber;
use super::aborted::{AbortedTransaction, SpanAborted};
use super::batch::BatchMeta;
use super::error::{AppendError, StorageError};
use super::in_flight::InFlight;
use super::leader_epochs::LeaderEpochs;
use super::producer_states::ProducerStates;
use super::retention_notes::{PastEnds, UnexpiredBatch};
use super::schema::{Range, decode_checkpoint, encode_checkpoint};
use super::segment::Segment;
use super::span::Span;
use super::state::{Change, LogState};

/// Receives the events of a log, in order, on the writer thread or the sync thread of the log dir. Must not block.
pub trait LogListener: Send + Sync {
    /// All batches before this offset are written or being written, and followers may read them. Called only if other
    /// brokers replicate the log.
    fn in_flight(&self, _end: Offset) {}
    /// All batches before `log_end_offset` are on disk. Called once for each commit that changed the log.
    fn flushed(&self, log_end_offset: Offset);
    /// The log dir is fenced: batches that aren't flushed yet never will be. Called once.
    fn failed(&self, error: &Arc<StorageError>);
}

/// Receives a result when all commands that were queued before are on disk.
pub type FlushReceiver = Receiver<Result<(), Arc<StorageError>>>;

/// A partition's log in a log dir.
pub struct Log {
    tp: TopicIdPartition,
    pub number: LogNumber,
    pub(crate) dir: Arc<DirShared>,
    assigned: Mutex<Assigned>,
    inner: RwLock<LogInner>,
    listener: OnceLock<Arc<dyn LogListener>>,
    /// True if other brokers replicate the log.
    is_replicated: AtomicBool,
    /// True if compaction could not read the log.
    is_uncleanable: AtomicBool,
    /// True if data of the log can't be read, or differs from what was written.
    is_damaged: AtomicBool,
}

struct Assigned {
    next_offset: Offset,
    is_deleted: bool,
}

/// The flushed state of a log.
#[derive(Default)]
pub(crate) struct LogInner {
    pub(crate) state: LogState,
    /// Ascending, without a gap from the log start offset on.
    pub(crate) spans: Vec<Span>,
    /// Below this offset, compaction has left at most one record of each key.
    pub(crate) first_dirty_offset: i64,
    /// Batches that are being written, for followers only.
    pub(crate) in_flight: Option<InFlight>,
    /// The batch that keeps the log start offset from moving, if retention had to open it to find out.
    pub(crate) unexpired_batch: Option<UnexpiredBatch>,
    /// Tells retention when records were written.
    pub(crate) past_ends: PastEnds,
    /// Counts the changes that removed batches. Aborted transactions go with them, so a reader that read the batches
    /// before such a change can't get their aborted transactions after it.
    pub(crate) removals: u64,
}

impl Log {
    pub(crate) fn new(tp: TopicIdPartition, number: LogNumber, dir: Arc<DirShared>, inner: LogInner) -> Self {
        let assigned = Assigned { next_offset: inner.state.log_end_offset, is_deleted: false };
        Self {
            tp,
            number,
            dir,
            assigned: Mutex::new(assigned),
            inner: RwLock::new(inner),
            listener: OnceLock::new(),
            is_replicated: AtomicBool::new(false),
            is_uncleanable: AtomicBool::new(false),
            is_damaged: AtomicBool::new(false),
        }
    }

    /// Returns true if data of the log was found to be lost. Another replica may still have it.
    pub fn is_damaged(&self) -> bool {
        self.is_damaged.load(Ordering::Relaxed) || self.inner().state.lacks_transactions
    }

    /// Returns true if the log dir has failed and refuses all writes.
    pub fn has_failed(&self) -> bool {
        self.dir.is_fenced()
    }

    /// Returns true if appends are refused because the disk is nearly full.
    pub fn is_full(&self) -> bool {
        self.dir.space.is_low()
    }

    /// Returns true if a copy of this log should pause, because its log dir is busy with appends.
    pub fn appends_have_priority(&self) -> bool {
        self.dir.write_load.lock().has_priority(self.dir.space.free_bytes(), self.dir.clock.monotonic())
    }

    /// Returns how long the last commit of this log's log dir took.
    pub fn last_commit_time(&self) -> Duration {
        self.dir.write_load.lock().last_commit_time
    }

    /// Returns true if a read has found that the disk has lost data of the log.
    pub fn has_lost_data(&self) -> bool {
        self.is_damaged.load(Ordering::Relaxed)
    }

    /// Marks the log as damaged. Only the first time counts, because readers try again and again.
    pub fn set_damaged(&self) {
        if self.mark_damaged() {
            self.dir.metrics.read_failed();
        }
    }

    /// Marks the log as damaged. Returns true if it wasn't marked.
    pub(crate) fn mark_damaged(&self) -> bool {
        !self.is_damaged.swap(true, Ordering::Relaxed)
    }

    /// Returns true if compaction could not read the log.
    pub(crate) fn is_uncleanable(&self) -> bool {
        self.is_uncleanable.load(Ordering::Relaxed)
    }

    pub(crate) fn set_uncleanable(&self) {
        self.is_uncleanable.store(true, Ordering::Relaxed);
    }

    pub fn topic_id_partition(&self) -> TopicIdPartition {
        self.tp
    }

    /// Sets the listener of the log. Must be called once, before the first append.
    pub fn set_listener(&self, listener: Arc<dyn LogListener>) {
        let was_set = self.listener.set(listener).is_err();
        assert!(!was_set, "a log has one listener");
    }

    /// Queues whole batches, which lie end to end in `data`. Never blocks. `metas` has the metadata of each batch.
    /// The offsets must continue the log without a gap. The writer copies the offsets and leader epochs into the
    /// headers of the batches.
    pub fn append(self: &Arc<Self>, data: Bytes, metas: Vec<BatchMeta>) -> Result<(), AppendError> {
        assert!(!metas.is_empty(), "an append has a batch");
        let length: usize = metas.iter().map(|meta| meta.length as usize).sum();
        assert_eq!(length, data.len(), "the metas describe all of the data");
        self.dir.admit()?;
        let next_offset = self.next_offset();
        assert_eq!(metas[0].base_offset, next_offset, "batches follow each other");
        self.queue_batches(data, metas)
    }

    /// Queues batches from another replica. Compaction may have left gaps between them.
    pub fn replicate(self: &Arc<Self>, data: Bytes, metas: Vec<BatchMeta>) -> Result<(), AppendError> {
        self.dir.admit()?;
        self.queue_batches(data, metas)
    }

    fn queue_batches(self: &Arc<Self>, data: Bytes, metas: Vec<BatchMeta>) -> Result<(), AppendError> {
        let mut assigned = self.lock_assigned();
        let mut next_offset = assigned.next_offset;
        for meta in &metas {
            assert!(meta.base_offset >= next_offset, "batches ascend");
            assert!(meta.last_offset >= meta.base_offset, "a batch takes an offset");
            assert!(meta.length as usize >= HEADER_BYTES, "a batch has a header");
            next_offset = meta.end_offset();
        }
        self.queue(&assigned, Command::Append { log: self.clone(), data, metas })?;
        assigned.next_offset = next_offset;
        Ok(())
    }

    /// Truncates the log to `end`. Also removes a batch that begins before `end` and continues after it. Does nothing
    /// if the log ends at or before `end`.
    pub fn truncate_to(self: &Arc<Self>, end: Offset) -> Result<(), AppendError> {
        let mut assigned = self.lock_assigned();
        if end < assigned.next_offset {
            self.queue(&assigned, self.change(Change::Truncate(end)))?;
            assigned.next_offset = end;
        }
        Ok(())
    }

    /// Removes all records, and continues at `offset`. A follower does this if the leader's log starts after the
    /// follower's log end.
    pub fn truncate_fully_and_start_at(self: &Arc<Self>, offset: Offset) -> Result<(), AppendError> {
        let mut assigned = self.lock_assigned();
        self.queue(&assigned, self.change(Change::Restart(offset)))?;
        assigned.next_offset = offset;
        self.is_damaged.store(false, Ordering::Relaxed);
        self.is_uncleanable.store(false, Ordering::Relaxed);
        Ok(())
    }

    /// Deletes the records before `start`, which must not be after the log end. Reclaiming frees their bytes later.
    pub fn advance_log_start_offset(self: &Arc<Self>, start: Offset) -> Result<(), AppendError> {
        let assigned = self.lock_assigned();
        assert!(start <= assigned.next_offset, "a log starts before it ends");
        self.queue(&assigned, self.change(Change::AdvanceLogStart(start)))
    }

    /// Returns true if both logs are in the same log dir, so that one sync covers both.
    pub fn shares_dir(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.dir, &other.dir)
    }

    /// Queues a barrier. The receiver gets a result when all commands that were queued before are on disk.
    pub fn start_flush(&self) -> Result<FlushReceiver, Arc<StorageError>> {
        self.dir.start_flush()
    }

    /// Waits until all commands that were queued before are on disk. Blocks.
    pub fn flush(&self) -> Result<(), Arc<StorageError>> {
        self.dir.flush()
    }

    /// Returns the first offset that can be read.
    pub fn log_start_offset(&self) -> Offset {
        self.inner().state.log_start_offset
    }

    /// Returns the offset after the last flushed record.
    pub fn log_end_offset(&self) -> Offset {
        self.inner().state.log_end_offset
    }

    /// Returns the offset after the last queued record, which the next batch gets.
    pub fn next_offset(&self) -> Offset {
        self.lock_assigned().next_offset
    }

    /// Returns the bytes of the batches from the log start offset on.
    pub fn size_in_bytes(&self) -> u64 {
        self.bytes_from(Offset::ZERO)
    }

    /// Returns the bytes of the batches from an offset on. Within a sealed segment, they are estimated.
    pub fn bytes_from(&self, offset: Offset) -> u64 {
        let inner = self.inner();
        let start = inner.state.log_start_offset.max(offset).0;
        inner.spans.iter().map(|span| span.live_bytes(start)).sum()
    }

    /// Returns the offset up to which this replica has compacted the log.
    pub fn compacted_end(&self) -> Offset {
        Offset(self.inner().first_dirty_offset)
    }

    /// Returns the known batches of producers before `offset`, for a replica whose log starts there.
    pub fn producers_before(&self, offset: Offset) -> Vec<u8> {
        let mut producer_states = self.producer_states();
        producer_states.truncate(offset);
        let state = LogState { log_end_offset: offset, producer_states, ..LogState::default() };
        encode_checkpoint(&self.tp, &state)
    }

    /// Takes the result of another replica's [`producers_before`](Self::producers_before), if this log is empty and
    /// starts there, and returns them. `None` if there are none, or if this log has its own.
    pub fn adopt_producers(self: &Arc<Self>, producers: &[u8]) -> Option<ProducerStates> {
        let (_, known) = decode_checkpoint(producers).ok()?;
        if known.producer_states.is_empty() || !self.inner().state.producer_states.is_empty() {
            return None;
        }
        let start = self.log_start_offset();
        let assigned = self.lock_assigned();
        if [start, assigned.next_offset] != [known.log_end_offset; 2] {
            return None;
        }
        self.queue(&assigned, self.change(Change::Producers(known.producer_states.clone().into()))).ok()?;
        Some(known.producer_states)
    }

    /// Returns the leader epochs of the flushed records.
    pub fn leader_epochs(&self) -> LeaderEpochs {
        self.inner().state.leader_epochs.clone()
    }

    /// See [`LeaderEpochs::end_offset`].
    pub fn epoch_end_offset(&self, epoch: LeaderEpoch) -> Option<(LeaderEpoch, Offset)> {
        let inner = self.inner();
        inner.state.leader_epochs.end_offset(epoch, inner.state.log_end_offset)
    }

    /// Returns the producers of the flushed records.
    pub fn producer_states(&self) -> ProducerStates {
        self.inner().state.producer_states.clone()
    }

    /// Returns the persistent state as of the last flush.
    pub fn state(&self) -> LogState {
        self.inner().state.clone()
    }

    /// Sets whether other brokers replicate the log. If they do, they may read batches that are being written.
    pub fn set_replicated(&self, is_replicated: bool) {
        self.is_replicated.store(is_replicated, Ordering::Relaxed);
    }

    pub(crate) fn is_replicated(&self) -> bool {
        self.is_replicated.load(Ordering::Relaxed)
    }

    /// Returns the offset after the last record that followers may read.
    pub fn in_flight_end(&self) -> Offset {
        let inner = self.inner();
        inner.in_flight.as_ref().map_or(inner.state.log_end_offset, InFlight::end_offset)
    }

    /// Lets followers read the batches that are being written.
    pub(crate) fn publish_in_flight(&self, in_flight: InFlight) {
        let end = in_flight.end_offset();
        self.inner_mut().in_flight = Some(in_flight);
        if let Some(listener) = self.listener.get() {
            listener.in_flight(end);
        }
    }

    /// Applies the changes of a commit, which must be synced.
    pub(crate) fn apply(&self, segment: &Arc<Segment>, changes: &[(Change, u64)]) {
        let now_ms = self.dir.clock.wall_ms();
        let mut inner = self.inner_mut();
        inner.in_flight = None;
        for (change, position) in changes {
            inner.apply(segment, change, *position, now_ms);
        }
    }

    pub(crate) fn notify_flushed(&self) {
        if let Some(listener) = self.listener.get() {
            listener.flushed(self.log_end_offset());
        }
    }

    pub(crate) fn notify_failed(&self, error: &Arc<StorageError>) {
        self.inner_mut().in_flight = None;
        if let Some(listener) = self.listener.get() {
            listener.failed(error);
        }
    }

    /// Queues the deletion of the log. All later commands are refused.
    pub(crate) fn mark_deleted(self: &Arc<Self>) -> Result<(), AppendError> {
        let mut assigned = self.lock_assigned();
        self.queue(&assigned, Command::Delete(self.clone()))?;
        assigned.is_deleted = true;
        Ok(())
    }

    pub(crate) fn inner(&self) -> RwLockReadGuard<'_, LogInner> {
        self.inner.read().unwrap_or_else(PoisonError::into_inner)
    }

    pub(crate) fn inner_mut(&self) -> RwLockWriteGuard<'_, LogInner> {
        self.inner.write().unwrap_or_else(PoisonError::into_inner)
    }

    fn change(self: &Arc<Self>, change: Change) -> Command {
        Command::Change { log: self.clone(), change }
    }

    /// Queues a command. `assigned` must come from the locked guard, so that commands are queued in the order of
    /// their offsets.
    fn queue(&self, assigned: &Assigned, command: Command) -> Result<(), AppendError> {
        if assigned.is_deleted {
            return Err(AppendError::Deleted);
        }
        self.dir.queue.push(command)
    }

    fn lock_assigned(&self) -> std::sync::MutexGuard<'_, Assigned> {
        self.assigned.lock().expect("appending panics only on a broken invariant")
    }
}

impl std::fmt::Debug for Log {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "Log({} {})", self.number.0, self.tp)
    }
}

impl LogInner {
    pub(crate) fn new(state: LogState) -> Self {
        Self { state, ..Self::default() }
    }

    /// Returns the end of the compacted part, from the spans.
    pub(crate) fn compacted_end(&self) -> i64 {
        self.spans.iter().map(|span| span.compacted_end.min(span.end_offset)).max().unwrap_or(0)
    }

    /// Replaces the spans of older segments with those that compaction wrote. `spans` must ascend.
    pub(crate) fn replace_compacted(&mut self, spans: Vec<Span>) {
        let Some(last) = spans.last().map(|span| span.segment.number) else { return };
        self.removals += 1;
        let later = self.spans.drain(..).filter(|span| span.segment.number > last);
        let later: Vec<Span> = later.collect();
        self.spans = spans;
        for span in later {
            self.push_span(span);
        }
        self.clip();
        self.first_dirty_offset = self.compacted_end();
    }

    /// Applies a change to the state and to the spans. No other function does this, so they stay consistent.
    pub(crate) fn apply(&mut self, segment: &Arc<Segment>, change: &Change, position: u64, now_ms: i64) {
        let end_before = self.state.log_end_offset.0;
        let ended = self.state.fold(change, now_ms);
        if !matches!(change, Change::Append(_)) {
            self.removals += 1;
        }
        match change {
            Change::Append(batch) => {
                match self.spans.last() {
                    Some(span) if Arc::ptr_eq(&span.segment, segment) => {}
                    // The span begins at the old log end, not at the batch. Compaction may have left a gap between
                    // them, where older segments may have truncated batches.
                    _ => self.spans.push(Span::new(segment.clone(), end_before)),
                }
                let span = self.spans.last_mut().expect("one was pushed if there was none");
                span.push(batch, position);
                if let Some(aborted) = ended.filter(|ended| !ended.is_commit) {
                    // Later aborted transactions are open now, or begin after this marker.
                    let first_open = self.state.producer_states.first_open_offset();
                    span.push_aborted(AbortedTransaction {
                        producer_id: aborted.producer_id,
                        first_offset: aborted.first_offset,
                        last_offset: aborted.marker_offset,
                        next_first_offset: first_open.unwrap_or(aborted.marker_offset.plus(1)),
                    });
                }
            }
            Change::Truncate(end) => {
                self.truncate(end.0);
                self.first_dirty_offset = self.first_dirty_offset.min(end.0);
            }
            Change::AdvanceLogStart(start) => self.spans.retain(|span| span.end_offset > start.0),
            Change::Restart(_) => {
                self.spans.clear();
                self.first_dirty_offset = 0;
            }
            Change::Producers(_) => {}
        }
    }

    /// Removes all batches of a deleted log.
    pub(crate) fn clear(&mut self) {
        self.spans.clear();
        self.removals += 1;
    }

    /// Adds the span of a segment. It replaces what earlier segments have at the same offsets, so spans must be added
    /// in the order of their segments.
    pub(crate) fn push_span(&mut self, span: Span) {
        self.truncate(span.first_offset);
        self.spans.push(span);
    }

    pub(crate) fn truncate(&mut self, end: i64) {
        for span in &mut self.spans {
            span.truncate(end);
        }
        self.spans.retain(|span| !span.is_empty());
    }

    /// Returns the offsets that the log has in a segment.
    pub(crate) fn offsets_in(&self, segment: &Arc<Segment>) -> Option<std::ops::Range<i64>> {
        let span = self.spans.iter().find(|span| Arc::ptr_eq(&span.segment, segment))?;
        Some(span.first_offset..span.end_offset)
    }

    /// Removes the parts of the spans that are outside of the log's offsets. Spans that were read from disk may have
    /// such parts.
    pub(crate) fn clip(&mut self) {
        self.truncate(self.state.log_end_offset.0);
        let start = self.state.log_start_offset.0;
        self.spans.retain(|span| span.end_offset > start);
    }

    /// Replaces a segment with the rewritten one, which has `range` of the log. The new segment has every live batch,
    /// and perhaps fewer dead ones.
    pub(crate) fn replace_segment(&mut self, old: &Arc<Segment>, new: &Arc<Segment>, range: Option<&Range>) {
        self.spans.retain_mut(|span| {
            if !Arc::ptr_eq(&span.segment, old) {
                return true;
            }
            let Some(range) = range else { return false };
            span.segment = new.clone();
            span.first_offset = range.first_offset;
            span.bytes = range.bytes;
            span.max_timestamp = range.max_timestamp;
            span.aborted = SpanAborted::Sealed(range.aborted);
            true
        });
    }

    /// Removes the index of a segment from memory. It must be on disk.
    pub(crate) fn forget_index(&mut self, segment: &Arc<Segment>) {
        for span in self.spans.iter_mut().filter(|span| Arc::ptr_eq(&span.segment, segment)) {
            span.forget_index();
        }
    }
}
