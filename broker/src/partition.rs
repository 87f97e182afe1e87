//! A broker's replica of one partition: its log, the broker's role (leader or follower), and the requests that wait
//! for it.
//!
//! The lock orders appends: a batch gets its offsets and its place in the log's write queue while the lock is held
//! once, so both orders agree. The lock is never held across an await.
//!
//! ```text
//!            metadata: another leader, another epoch
//! Leader  <------------------------------------------>  Follower
//! append: offsets, log, followers -> high watermark     replicate: the leader's batches, unchanged
//! ```
//!
//! Both keep the producers' states (`producers.rs`), which show how far readers of committed records may read.
//!
//! The leader's state machine is synchronous: events go in, and completions come out. Batches get their offsets in the
//! order in which they arrived, however long a hook takes (`lane.rs`).

mod append;
mod expected_sequence;
mod fetch_waiters;
mod follower;
mod in_sync;
mod lane;
mod leader;
mod local;
mod marker_attempts;
mod preferred_log_dirs;
mod producers;
mod ready_slots;
mod replica;
#[cfg(test)]
pub(crate) mod testing;
#[cfg(test)]
mod tests;
mod tier;
mod transaction;
mod uncommitted_markers;
mod unknown_partition;
mod validate;
mod verifications;

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, Weak};
use std::time::Duration;

pub use self::append::{AppendError, Appended, CONDITIONAL_EPOCH};
pub(crate) use self::append::{Inadmissible, Sent};
use self::fetch_waiters::FetchWaiters;
pub use self::fetch_waiters::{FetchWait, FetchWaiter};
use self::follower::Follower;
pub(crate) use self::in_sync::{IsrOutcome, IsrProposal};
pub(crate) use self::lane::{Lane, Turn};
pub(crate) use self::leader::InSyncFollower;
use self::leader::Leader;
pub use self::leader::{Acks, ProduceDone, Unacknowledged};
pub(crate) use self::local::Source;
pub use self::local::{LocalTopic, LocalTopics, Unavailable};
pub(crate) use self::preferred_log_dirs::PlaceError;
use self::producers::Producers;
pub(crate) use self::ready_slots::{ReadySlots, Slot, SlotNotifier};
pub(crate) use self::replica::{FollowError, FollowerPosition, OnDisk, Truncation};
pub(crate) use self::transaction::{ActiveProducer, EndTransactionError};
pub use self::validate::{InvalidBatch, Origin, RecordRefusal};
pub(crate) use self::validate::{REFUSALS_MAX, is_compressed, must_decompress, redated};
pub(crate) use self::verifications::Verification;
use crate::clock::SharedClock;
use crate::config::TopicConfig;
use crate::ids::{BrokerId, LeaderEpoch, Offset, TopicPartition};
use crate::log::error::StorageError;
use crate::log::partition::{Log, LogListener};
use crate::metadata::{PartitionImage, Tier};

/// Interval between checks whether all replicas in sync have deleted the records.
const DELETED_INTERVAL: Duration = Duration::from_millis(2);

/// Why a fetch position can't be served.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum PositionError {
    #[error("this broker does not lead the partition")]
    NotLeader,
    #[error("leader epoch {0:?} is older than the partition's")]
    FencedLeaderEpoch(LeaderEpoch),
    #[error("leader epoch {0:?} is newer than the partition's")]
    UnknownLeaderEpoch(LeaderEpoch),
    #[error("offset {offset} is outside the log, which reaches from {log_start} to {log_end}")]
    OutOfRange { offset: Offset, log_start: Offset, log_end: Offset },
}

/// The replicas that may serve a client.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum ReadFrom {
    #[default]
    Leader,
    /// Followers in the ISR, too (KIP-392).
    AnyReplica,
}

/// Why records can't be deleted.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum DeleteRecordsError {
    #[error("this broker does not lead the partition")]
    NotLeader,
    #[error("offset {wanted} is not between 0 and the high watermark {high_watermark}")]
    OutOfRange { wanted: Offset, high_watermark: Offset },
    #[error("log can't be written")]
    Storage,
}

/// The range of offsets that clients may read.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Bounds {
    /// With tiered storage, this may be before the start of the log.
    pub log_start: Offset,
    pub high_watermark: Offset,
    /// The last stable offset: the exclusive end for read_committed.
    pub last_stable: Offset,
}

pub struct Partition {
    pub id: TopicPartition,
    me: BrokerId,
    pub log: Arc<Log>,
    clock: SharedClock,
    /// Orders the batches that can't be appended as soon as they arrive.
    pub(crate) lane: Lane,
    state: Mutex<State>,
    /// True if this follower stays out of the ISR because its disk is full.
    waits_for_disk_space: AtomicBool,
    /// True if the ISR needs no check until the lock is taken again: it was checked since the lock was last taken,
    /// and passing time alone can't change it.
    is_isr_settled: AtomicBool,
}

struct State {
    role: Role,
    producers: Producers,
    waiters: FetchWaiters,
    config: Arc<TopicConfig>,
    tier: Arc<Tier>,
    is_deleted: bool,
}

enum Role {
    Leader(Leader),
    Follower(Follower),
}

impl Partition {
    /// Opens a replica over its log. Nothing else may append to that log.
    pub fn open(
        id: TopicPartition,
        me: BrokerId,
        log: Arc<Log>,
        image: &PartitionImage,
        config: Arc<TopicConfig>,
        tier: Arc<Tier>,
        clock: SharedClock,
    ) -> Arc<Self> {
        // The high watermark is not stored. A new leader derives it from its followers.
        let follower = Follower::new(image.leader_epoch, log.log_start_offset());
        let state = State {
            role: Role::Follower(follower),
            producers: Producers::new(log.producer_states()),
            waiters: FetchWaiters::default(),
            config: Arc::clone(&config),
            tier,
            is_deleted: false,
        };
        let partition = Arc::new(Self {
            id,
            me,
            log: Arc::clone(&log),
            clock,
            lane: Lane::default(),
            state: Mutex::new(state),
            waits_for_disk_space: AtomicBool::new(false),
            is_isr_settled: AtomicBool::new(false),
        });
        log.set_listener(Arc::new(Listener(Arc::downgrade(&partition))));
        partition.update(config, image);
        partition
    }

    pub fn config(&self) -> Arc<TopicConfig> {
        Arc::clone(&self.state().config)
    }

    /// Applies changed metadata, which may change this broker's role.
    pub(super) fn update(&self, config: Arc<TopicConfig>, image: &PartitionImage) {
        let mut state = self.state();
        state.config = config;
        state.update(self, image);
    }

    /// True if at least `min.insync.replicas` replicas are in sync, as acks=all requires.
    pub fn has_enough_replicas(&self) -> bool {
        matches!(&self.state().role, Role::Leader(leader) if leader.has_enough_replicas())
    }

    /// The newest leader epoch that this replica knows.
    pub fn leader_epoch(&self) -> LeaderEpoch {
        match &self.state().role {
            Role::Leader(leader) => leader.epoch,
            Role::Follower(follower) => follower.epoch,
        }
    }

    /// The leader epoch, if this broker leads the partition.
    pub(crate) fn led_epoch(&self) -> Option<LeaderEpoch> {
        match &self.state().role {
            Role::Leader(leader) => Some(leader.epoch),
            Role::Follower(_) => None,
        }
    }

    pub fn is_leader(&self) -> bool {
        matches!(self.state().role, Role::Leader(_))
    }

    /// Returns the range that clients may read, as far as this replica knows.
    pub fn bounds(&self) -> Bounds {
        let state = self.state();
        let local_start = self.log.log_start_offset();
        let log_start = state.start(local_start);
        let committed = local_start.max(log_start);
        // A follower may know that records are committed before it has them on its disk.
        let high_watermark = state.role.high_watermark().min(self.log.log_end_offset()).max(committed);
        let last_stable = state.producers.last_stable_offset(committed, high_watermark);
        Bounds { log_start, high_watermark, last_stable }
    }

    /// Returns the bounds if a reader whose newest leader epoch is `epoch` may read from `offset`.
    pub fn check_position(
        &self,
        from: ReadFrom,
        offset: Offset,
        epoch: Option<LeaderEpoch>,
    ) -> Result<Bounds, PositionError> {
        self.check_reader(from, epoch)?;
        let bounds = self.bounds();
        if offset < bounds.log_start || offset > self.log.log_end_offset() {
            return Err(PositionError::OutOfRange {
                offset,
                log_start: bounds.log_start,
                log_end: self.log.log_end_offset(),
            });
        }
        Ok(bounds)
    }

    /// Returns an error unless this broker leads the partition in `epoch`, the leader epoch that the client knows
    /// (KIP-320).
    pub fn check_epoch(&self, epoch: Option<LeaderEpoch>) -> Result<(), PositionError> {
        self.check_reader(ReadFrom::Leader, epoch)
    }

    /// Returns an error unless a client may read from this replica, and `epoch`, the leader epoch that the client
    /// knows, is the partition's.
    pub fn check_reader(&self, from: ReadFrom, epoch: Option<LeaderEpoch>) -> Result<(), PositionError> {
        let current = match &self.state().role {
            Role::Leader(leader) => leader.epoch,
            Role::Follower(follower) if from == ReadFrom::AnyReplica && follower.serves_consumers() => {
                follower.epoch
            }
            Role::Follower(_) => return Err(PositionError::NotLeader),
        };
        match epoch {
            Some(epoch) if epoch < current => Err(PositionError::FencedLeaderEpoch(epoch)),
            Some(epoch) if epoch > current => Err(PositionError::UnknownLeaderEpoch(epoch)),
            _ => Ok(()),
        }
    }

    /// Wakes `waiter` at the partition's next change: the high watermark advances, and perhaps the last stable offset
    /// with it, the log fails, or the partition is deleted.
    pub fn wait(&self, waiter: &Arc<FetchWaiter>) {
        self.state().waiters.add(waiter, None);
    }

    /// Advances the log start offset to `before`, by default the high watermark, and returns the new log start
    /// offset. Returns only when all replicas in sync have deleted the records, too: otherwise the records would
    /// reappear if one of these replicas were elected leader.
    pub(crate) async fn delete_records(&self, before: Option<Offset>) -> Result<Offset, DeleteRecordsError> {
        if !self.is_leader() {
            return Err(DeleteRecordsError::NotLeader);
        }
        let high_watermark = self.bounds().high_watermark;
        let before = before.unwrap_or(high_watermark);
        if before.0 < 0 || before > high_watermark {
            return Err(DeleteRecordsError::OutOfRange { wanted: before, high_watermark });
        }
        if self.advance_local_start(before).map_err(|_| DeleteRecordsError::Storage)? {
            let log = Arc::clone(&self.log);
            let flushed = tokio::task::spawn_blocking(move || log.flush()).await;
            flushed.map_err(|_| DeleteRecordsError::Storage)?.map_err(|_| DeleteRecordsError::Storage)?;
            if let Role::Leader(leader) = &self.state().role {
                leader.notify_followers();
            }
        }
        // Waits even if this call did not advance the log start offset: another call may have, or the client may
        // retry after a timeout.
        while !self.is_deleted_everywhere(before)? {
            tokio::time::sleep(DELETED_INTERVAL).await;
        }
        Ok(self.bounds().log_start)
    }

    fn is_deleted_everywhere(&self, before: Offset) -> Result<bool, DeleteRecordsError> {
        match &self.state().role {
            Role::Leader(leader) => Ok(leader.is_deleted_everywhere(before)),
            Role::Follower(_) => Err(DeleteRecordsError::NotLeader),
        }
    }

    /// Closes the replica because its topic was deleted or it was reassigned to another broker. Waiting requests wake
    /// up and find the partition gone.
    pub(super) fn close(&self) {
        let mut state = self.state();
        state.is_deleted = true;
        if let Role::Leader(leader) = &mut state.role {
            leader.resign(&Unacknowledged::NotLeader);
            state.role = Role::Follower(Follower::after(leader, leader.epoch));
        }
        state.waiters.wake_all();
    }

    pub fn is_deleted(&self) -> bool {
        self.state().is_deleted
    }

    /// Removes the state of idle producers, as the log does in its checkpoints.
    pub(crate) fn expire_producers(&self, expiration_ms: i64) {
        let now_ms = self.clock.wall_ms();
        self.state().producers.expire(now_ms, expiration_ms);
    }

    fn state(&self) -> MutexGuard<'_, State> {
        let state = self.state.lock();
        let state = state.expect("an invariant broke under this lock; its state can't be trusted");
        self.is_isr_settled.store(false, Ordering::Relaxed);
        state
    }
}

impl Role {
    fn high_watermark(&self) -> Offset {
        match self {
            Self::Leader(leader) => leader.high_watermark(),
            Self::Follower(follower) => follower.high_watermark(),
        }
    }
}

impl State {
    fn update(&mut self, partition: &Partition, image: &PartitionImage) {
        let min_insync = usize::try_from(self.config.min_insync_replicas).unwrap_or(0);
        let leads = image.leader == Some(partition.me);
        partition.log.set_replicated(leads && image.replicas.len() > 1);
        match &mut self.role {
            Role::Leader(leader) if leads && leader.epoch == image.leader_epoch => {
                if leader.update(image, min_insync) {
                    self.waiters.wake_all();
                }
            }
            Role::Leader(leader) => {
                let waiting = leads.then(|| leader.take_waiting());
                leader.resign(&Unacknowledged::NotLeader);
                let mut follower = Follower::after(leader, image.leader_epoch);
                follower.update(partition.me, image);
                self.role = Role::Follower(follower);
                self.waiters.wake_all();
                if let Some(waiting) = waiting {
                    self.lead(partition, image);
                    // A leader that can't write has already failed the waiting requests.
                    if let Ok(leader) = self.leader() {
                        leader.resume_waiting(waiting);
                    }
                }
            }
            // A truncation must be on disk before the replica's role changes.
            Role::Follower(follower) if follower.is_truncating => follower.next_image = Some(image.clone()),
            Role::Follower(_) if leads => self.lead(partition, image),
            Role::Follower(follower) => {
                if follower.update(partition.me, image) {
                    self.waiters.wake_all();
                }
            }
        }
    }

    /// Returns the leader state if this broker leads the partition and can write its log.
    fn leader(&mut self) -> Result<&mut Leader, AppendError> {
        match &mut self.role {
            Role::Follower(_) => Err(AppendError::NotLeader),
            Role::Leader(leader) => match leader.failed() {
                Some(error) => Err(AppendError::Storage(Arc::clone(error))),
                None => Ok(leader),
            },
        }
    }

    /// Makes this replica the leader. Its first offset is the end of its log.
    fn lead(&mut self, partition: &Partition, image: &PartitionImage) {
        if self.skip_to_tier(partition, image) {
            return;
        }
        let min_insync = usize::try_from(self.config.min_insync_replicas).unwrap_or(0);
        let (next, flushed) = (partition.log.next_offset(), partition.log.log_end_offset());
        let committed = self.role.high_watermark().max(partition.log.log_start_offset()).min(flushed);
        let now = partition.clock.monotonic();
        let mut leader = Leader::new(partition.me, image, min_insync, next, flushed, committed, now);
        if let Role::Follower(Follower { failed: Some(error), .. }) = &self.role {
            leader.fail(error);
        }
        self.role = Role::Leader(leader);
        // Another leader may have appended markers since.
        self.producers.verifications.end_all();
        self.waiters.wake_all();
    }
}

/// Receives the log's events for the partition. Weak, because the partition owns the log.
struct Listener(Weak<Partition>);

impl LogListener for Listener {
    fn in_flight(&self, end: Offset) {
        let Some(partition) = self.0.upgrade() else { return };
        if let Role::Leader(leader) = &mut partition.state().role {
            leader.announce(end);
        }
    }

    fn flushed(&self, log_end_offset: Offset) {
        let Some(partition) = self.0.upgrade() else { return };
        let now = partition.clock.monotonic();
        let mut state = partition.state();
        match &mut state.role {
            Role::Leader(leader) => {
                if leader.flushed(log_end_offset, now) {
                    state.waiters.wake_all();
                }
            }
            Role::Follower(follower) => {
                follower.flushed();
                if follower.has_more_to_read(log_end_offset) {
                    state.waiters.wake_all();
                }
                state.end_skip(&partition);
            }
        }
    }

    fn failed(&self, error: &Arc<StorageError>) {
        let Some(partition) = self.0.upgrade() else { return };
        let mut state = partition.state();
        match &mut state.role {
            Role::Leader(leader) => leader.fail(error),
            Role::Follower(follower) => follower.failed = Some(Arc::clone(error)),
        }
        state.waiters.wake_all();
    }
}
