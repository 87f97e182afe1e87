//! The leader of a partition as a synchronous state machine. Inputs: appends, flushes and the followers' positions.
//! Outputs: offsets and acknowledgements.
//!
//! Invariants, checked by assertions:
//!
//! `high_watermark <= flushed <= next_offset`. The high watermark never decreases, and never exceeds what any replica
//! that may be in sync has on disk. Each produce completes once: when all of its records are acknowledged, or when
//! they never will be.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::oneshot;

use super::OnDisk;
use super::in_sync::{InSync, IsrOutcome, IsrProposal};
use super::ready_slots::{ReadySlots, Slot, SlotNotifier};
use crate::ids::{BrokerId, LeaderEpoch, Offset};
use crate::log::error::StorageError;
use crate::log::leader_epochs::LeaderEpochs;
use crate::metadata::PartitionImage;

/// Resolves when the replicas that the producer's `acks` names have its records on disk.
pub type ProduceDone = oneshot::Receiver<Result<(), Unacknowledged>>;

/// The replicas that must have a record on disk before it is acknowledged.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Acks {
    Leader,
    /// All replicas in sync.
    All,
}

/// Why records that have offsets are not acknowledged.
#[derive(Debug, Clone, thiserror::Error)]
pub enum Unacknowledged {
    #[error("log can't be written")]
    Storage(#[source] Arc<StorageError>),
    /// The new leader decides whether the records stay.
    #[error("another broker leads the partition now")]
    NotLeader,
    #[error("the records are written, but fewer replicas than min.insync.replicas are in sync")]
    NotEnoughReplicas,
}

/// A produce that waits for its acknowledgement (Kafka's DelayedProduce).
struct DelayedProduce {
    /// Completes when the log end (for acks=1) or the high watermark (for acks=all) reaches this offset.
    required: Offset,
    done: oneshot::Sender<Result<(), Unacknowledged>>,
}

/// Ordered by `required`.
#[derive(Default)]
pub(super) struct Delayed(VecDeque<DelayedProduce>);

impl Delayed {
    fn push(&mut self, delayed: DelayedProduce) {
        // A duplicate may require a lower offset than the last produce.
        let at = self.0.partition_point(|other| other.required <= delayed.required);
        self.0.insert(at, delayed);
    }

    fn complete(&mut self, reached: Offset, outcome: &Result<(), Unacknowledged>) {
        while let Some(first) = self.0.pop_front_if(|first| first.required <= reached) {
            // The request may have been dropped.
            drop(first.done.send(outcome.clone()));
        }
    }

    fn fail(&mut self, why: &Unacknowledged) {
        for delayed in self.0.drain(..) {
            drop(delayed.done.send(Err(why.clone())));
        }
    }
}

/// The newest reports of one follower.
#[derive(Debug, Default)]
struct Progress {
    /// The end of the follower's log on its disk, which matches the leader's log. None if the follower has not
    /// reported it in this epoch.
    flushed: Option<Offset>,
    /// The follower's log start offset. None if not reported yet.
    log_start: Option<Offset>,
    /// The partition epoch that the follower knew when it reported its log end. An older one does not count: the
    /// broker may have stopped being a replica since, unnoticed here, and have started again with an empty log.
    partition_epoch: Option<i32>,
    /// Start of the current lag: since then the follower has lacked records that the leader has on disk.
    behind_since: Option<Duration>,
    /// Time of the last report, and the leader's log end at that time.
    last_report: Option<(Duration, Offset)>,
    /// Notifies the follower's connection.
    notifier: Option<SlotNotifier>,
}

/// A follower in the ISR that has the records which a consumer wants.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct InSyncFollower {
    pub(crate) id: BrokerId,
    pub(crate) log_end: Offset,
    /// The time since the follower last had all of the leader's records.
    pub(crate) lag: Duration,
}

pub(super) struct Leader {
    me: BrokerId,
    pub(super) epoch: LeaderEpoch,
    /// The first offset of this leader epoch.
    epoch_start: Offset,
    /// The offset of the next record.
    next_offset: Offset,
    /// Exclusive end of the records that followers were notified of.
    announced: Offset,
    /// Exclusive end of the records on this broker's disk.
    flushed: Offset,
    high_watermark: Offset,
    in_sync: InSync,
    min_insync_replicas: usize,
    /// The number of replicas, without those that a move has added and that have not been in sync yet.
    established_replicas: usize,
    followers: BTreeMap<BrokerId, Progress>,
    waiting_for_all: Delayed,
    waiting_for_leader: Delayed,
    failed: Option<Arc<StorageError>>,
}

impl Leader {
    /// Creates a leader over a log that ends at `next_offset` and is on disk up to `flushed`. `high_watermark` is a
    /// lower bound for what earlier leaders committed. Followers in the ISR count as lagging from `now` on, so that
    /// one that never connects is removed.
    pub(super) fn new(
        me: BrokerId,
        image: &PartitionImage,
        min_insync_replicas: usize,
        next_offset: Offset,
        flushed: Offset,
        high_watermark: Offset,
        now: Duration,
    ) -> Self {
        assert!(high_watermark <= flushed && flushed <= next_offset, "a log ends after what is in it");
        let mut leader = Self {
            me,
            epoch: image.leader_epoch,
            epoch_start: next_offset,
            next_offset,
            announced: flushed,
            flushed,
            high_watermark,
            in_sync: InSync::new(image),
            min_insync_replicas: 0,
            established_replicas: image.replicas.len(),
            followers: BTreeMap::new(),
            waiting_for_all: Delayed::default(),
            waiting_for_leader: Delayed::default(),
            failed: None,
        };
        leader.update(image, min_insync_replicas);
        for (id, follower) in &mut leader.followers {
            follower.behind_since = leader.in_sync.contains(*id).then_some(now);
        }
        leader
    }

    pub(super) fn next_offset(&self) -> Offset {
        self.next_offset
    }

    pub(super) fn high_watermark(&self) -> Offset {
        self.high_watermark
    }

    /// True if consumers may query the log end. A new leader must first receive the positions of the other replicas:
    /// until then, its high watermark may be lower than the previous leader's.
    pub(super) fn knows_end(&self) -> bool {
        self.high_watermark >= self.epoch_start
    }

    pub(super) fn failed(&self) -> Option<&Arc<StorageError>> {
        self.failed.as_ref()
    }

    pub(super) fn has_enough_replicas(&self) -> bool {
        self.in_sync.count() >= self.min_insync_replicas
    }

    /// Returns the end offset of `epoch` in a log with these `epochs`. The leader's own epoch may have no record yet.
    pub(super) fn epoch_end(
        &self,
        epochs: &LeaderEpochs,
        epoch: LeaderEpoch,
    ) -> Option<(LeaderEpoch, Offset)> {
        let is_unwritten = epochs.latest().is_none_or(|latest| latest < self.epoch);
        match epochs.end_offset(epoch, self.flushed) {
            Some(end) => Some(end),
            None if epoch == self.epoch => Some((epoch, self.flushed)),
            None if is_unwritten && epoch < self.epoch => {
                Some((epochs.latest().unwrap_or(epoch), self.epoch_start))
            }
            None => None,
        }
    }

    /// Applies changed metadata; returns true if the high watermark advanced.
    pub(super) fn update(&mut self, image: &PartitionImage, min_insync_replicas: usize) -> bool {
        assert_eq!(image.leader_epoch, self.epoch, "another epoch is another leader");
        self.in_sync.update(image);
        // A partition can't require more replicas than it has. If those that are still being copied counted, a move
        // would refuse producers until the copy ends, and librdkafka could duplicate the records that were waiting.
        self.established_replicas = self.established_replicas.min(image.replicas.len()).max(image.isr.len());
        self.min_insync_replicas = min_insync_replicas.min(self.established_replicas);
        for gone in self.followers.extract_if(.., |id, _| !image.replicas.contains(id)) {
            // The connection then finds that the broker is no longer a replica, and ends the subscription.
            gone.1.notifier.iter().for_each(SlotNotifier::notify);
        }
        for id in image.replicas.iter().copied().filter(|id| *id != self.me) {
            self.followers.entry(id).or_default();
        }
        if !self.has_enough_replicas() {
            // The shortage may last. An idempotent producer can retry: the batch is then a duplicate and waits for
            // its acknowledgement.
            self.waiting_for_all.fail(&Unacknowledged::NotEnoughReplicas);
        }
        self.advance()
    }

    /// Assigns offsets to `count` records; returns the first.
    pub(super) fn assign(&mut self, count: i64) -> Offset {
        assert!(count > 0, "a batch has records");
        let base = self.next_offset;
        self.next_offset = base.plus(count);
        base
    }

    /// Returns a receiver that resolves when everything below `required` is acknowledged. With acks=all and too few
    /// replicas in sync, it fails at once.
    pub(super) fn when_acknowledged(&mut self, required: Offset, acks: Acks) -> ProduceDone {
        let (done, wait) = oneshot::channel();
        assert!(required <= self.next_offset, "nobody waits for records that don't exist");
        let has_enough = self.has_enough_replicas();
        let (waiting, reached) = match acks {
            Acks::All => (&mut self.waiting_for_all, self.high_watermark),
            Acks::Leader => (&mut self.waiting_for_leader, self.flushed),
        };
        match &self.failed {
            Some(error) => drop(done.send(Err(Unacknowledged::Storage(Arc::clone(error))))),
            None if acks == Acks::All && !has_enough => {
                drop(done.send(Err(Unacknowledged::NotEnoughReplicas)));
            }
            None if required <= reached => drop(done.send(Ok(()))),
            None => waiting.push(DelayedProduce { required, done }),
        }
        wait
    }

    /// Returns two receivers: one for this broker's disk alone, and one for `acks`. The first is queued last, so when
    /// it resolves, the second has resolved, too, unless it waits for other replicas.
    pub(super) fn when_stored_and_acknowledged(&mut self, required: Offset, acks: Acks) -> [ProduceDone; 2] {
        let done = self.when_acknowledged(required, acks);
        [self.when_acknowledged(required, Acks::Leader), done]
    }

    /// Notifies followers that the log is about to be written up to `end`, so that they fetch and sync the records
    /// while this broker syncs them.
    pub(super) fn announce(&mut self, end: Offset) {
        self.announced = self.announced.max(end);
        for follower in self.followers.values().filter(|follower| follower.flushed < Some(end)) {
            follower.notifier.iter().for_each(SlotNotifier::notify);
        }
    }

    /// Records that the log is on disk up to `log_end_offset`; returns true if the high watermark advanced.
    pub(super) fn flushed(&mut self, log_end_offset: Offset, now: Duration) -> bool {
        assert!(
            log_end_offset >= self.flushed && log_end_offset <= self.next_offset,
            "flushed {log_end_offset}, after {} of {}",
            self.flushed,
            self.next_offset
        );
        self.flushed = log_end_offset;
        for follower in self.followers.values_mut().filter(|follower| follower.flushed < Some(log_end_offset))
        {
            follower.behind_since.get_or_insert(now);
            if self.announced < log_end_offset {
                follower.notifier.iter().for_each(SlotNotifier::notify);
            }
        }
        self.announced = self.announced.max(log_end_offset);
        let has_moved = self.advance();
        self.waiting_for_leader.complete(log_end_offset, &Ok(()));
        has_moved
    }

    /// True if the broker is a replica in the newest metadata that this leader has applied.
    pub(super) fn has_follower(&self, id: BrokerId) -> bool {
        self.followers.contains_key(&id)
    }

    /// Registers a follower's connection. `notifier` signals new records to it.
    pub(super) fn follow(&mut self, id: BrokerId, notifier: SlotNotifier) {
        notifier.notify();
        self.reset_follower(id);
        self.followers.entry(id).or_default().notifier = Some(notifier);
    }

    /// Discards the follower's reported position because the follower subscribes again. Its position does not count
    /// until the leader accepts it: the follower may have to truncate its log first.
    pub(super) fn reset_follower(&mut self, id: BrokerId) {
        if let Some(follower) = self.followers.get_mut(&id) {
            (follower.flushed, follower.partition_epoch) = (None, None);
            if let Some(previous) = follower.notifier.take() {
                previous.notify();
            }
        }
    }

    /// Records where a follower's log starts, and which partition epoch the follower knows.
    pub(super) fn reported(&mut self, id: BrokerId, on_disk: &OnDisk) {
        if let Some(follower) = self.followers.get_mut(&id) {
            (follower.log_start, follower.partition_epoch) =
                (Some(on_disk.log_start), on_disk.partition_epoch);
        }
    }

    /// True if the logs of all replicas that may be in sync start at `before` or later.
    pub(super) fn is_deleted_everywhere(&self, before: Offset) -> bool {
        let mut others = self.in_sync.maximal_isr().filter(|id| *id != self.me);
        before == Offset::ZERO
            || others
                .all(|id| self.followers.get(&id).is_some_and(|follower| follower.log_start >= Some(before)))
    }

    /// True if the follower's current connection and slot are these.
    pub(super) fn is_notified_through(&self, id: BrokerId, ready: &Arc<ReadySlots>, slot: Slot) -> bool {
        let follower = self.followers.get(&id).and_then(|follower| follower.notifier.as_ref());
        follower.is_some_and(|of| Arc::ptr_eq(&of.ready, ready) && of.slot == slot)
    }

    /// Removes the follower's notifier, if it belongs to that connection.
    pub(super) fn unfollow(&mut self, id: BrokerId, ready: &Arc<ReadySlots>) {
        if let Some(follower) = self.followers.get_mut(&id)
            && follower.notifier.as_ref().is_some_and(|of| Arc::ptr_eq(&of.ready, ready))
        {
            follower.notifier = None;
        }
    }

    /// Sends followers the log start offset and the high watermark with the next shipment. Wakes only connections that
    /// are [prompt](ReadySlots::prompt).
    pub(super) fn enqueue_followers(&self) {
        self.notifiers().for_each(SlotNotifier::enqueue);
    }

    /// Sends followers the log start offset and the high watermark at once.
    pub(super) fn notify_followers(&self) {
        self.notifiers().for_each(SlotNotifier::notify);
    }

    fn notifiers(&self) -> impl Iterator<Item = &SlotNotifier> {
        self.followers.values().filter_map(|follower| follower.notifier.as_ref())
    }

    /// Records that a follower has this log on its disk up to `flushed`; returns true if the high watermark advanced.
    pub(super) fn replicated(&mut self, id: BrokerId, flushed: Offset, now: Duration) -> bool {
        // The follower's disk may be faster than this broker's, so `flushed` may exceed the leader's own flushed
        // offset.
        let (leader_end, is_possible) = (self.flushed, flushed <= self.next_offset);
        let Some(follower) = self.followers.get_mut(&id).filter(|_| is_possible) else { return false };
        follower.flushed = follower.flushed.max(Some(flushed));
        let since = follower.behind_since.unwrap_or(now);
        follower.behind_since = match follower.last_report {
            _ if flushed >= leader_end => None,
            // The follower has all that the leader had at its last report, and lacks only newer records. These may have
            // come long after that report.
            Some((then, end)) if flushed >= end => Some(since.max(then)),
            _ => Some(since),
        };
        follower.last_report = Some((now, leader_end));
        self.advance()
    }

    /// Returns the connected followers in the ISR whose logs have `offset` or end there.
    pub(super) fn in_sync_followers(&self, offset: Offset, now: Duration) -> Vec<InSyncFollower> {
        let in_sync = self.followers.iter().filter(|(id, _)| self.in_sync.contains(**id));
        let with_offset = in_sync.filter_map(|(id, follower)| {
            let log_end = follower.flushed.filter(|end| *end >= offset)?;
            let lag = follower.behind_since.map_or(Duration::ZERO, |since| now.saturating_sub(since));
            let has_offset = follower.log_start.is_some_and(|start| start <= offset);
            let is_connected = follower.notifier.is_some();
            (has_offset && is_connected).then_some(InSyncFollower { id: *id, log_end, lag })
        });
        with_offset.collect()
    }

    pub(super) fn may_be_in_sync(&self, id: BrokerId) -> bool {
        self.in_sync.maximal_isr().any(|other| other == id)
    }

    /// Returns a new ISR to propose, if it must change and no proposal is open: without followers that have lagged
    /// for longer than `lag_time_max`, and with followers that have caught up. A leader that can't write removes no
    /// follower, because one of them must take over.
    pub(super) fn propose_isr(&mut self, now: Duration, lag_time_max: Duration) -> Option<IsrProposal> {
        let lags = |id: &BrokerId| {
            let since = self.followers.get(id).and_then(|follower| follower.behind_since);
            self.failed.is_none() && since.is_some_and(|since| now.saturating_sub(since) > lag_time_max)
        };
        let has_caught_up = |follower: &Progress| {
            let reached = |flushed| flushed >= self.high_watermark && flushed >= self.epoch_start;
            let knows = follower.partition_epoch >= Some(self.in_sync.partition_epoch);
            knows && follower.notifier.is_some() && follower.flushed.is_some_and(reached)
        };
        let mut wanted = vec![self.me];
        for (id, follower) in &self.followers {
            let belongs = if self.in_sync.contains(*id) { !lags(id) } else { has_caught_up(follower) };
            wanted.extend(belongs.then_some(*id));
        }
        self.in_sync.propose(wanted)
    }

    /// True if a follower in the ISR lacks records: it must be removed if the lag lasts.
    pub(super) fn may_lag(&self) -> bool {
        let lags = |(id, follower): (&BrokerId, &Progress)| {
            follower.behind_since.is_some() && self.in_sync.contains(*id)
        };
        self.followers.iter().any(lags)
    }

    /// Applies the outcome of a proposal; returns true if the high watermark advanced.
    pub(super) fn isr_settled(&mut self, expected_partition_epoch: i32, outcome: IsrOutcome) -> bool {
        self.in_sync.settle(expected_partition_epoch, outcome);
        self.advance()
    }

    /// Advances the high watermark; returns true if it moved.
    ///
    /// While fewer than `min.insync.replicas` replicas are in sync, records of this epoch are not committed
    /// (KIP-966). Records below `epoch_start` are: only an unclean election can lose them. Every replica that may be
    /// in sync has them on disk, or the high watermark could not reach them; and no replica enters the ISR without
    /// all records below `epoch_start` ([`propose_isr`](Self::propose_isr)). So each cleanly elected successor has
    /// them, too.
    fn advance(&mut self) -> bool {
        if self.failed.is_some() {
            return false;
        }
        let followers = self.in_sync.maximal_isr().filter(|id| *id != self.me);
        let theirs =
            followers.map(|id| self.followers.get(&id).and_then(|f| f.flushed).unwrap_or(Offset::ZERO));
        let mut reached = theirs.min().map_or(self.flushed, |least| least.min(self.flushed));
        if !self.has_enough_replicas() {
            reached = reached.min(self.epoch_start);
        }
        if reached <= self.high_watermark {
            return false;
        }
        self.high_watermark = reached;
        self.waiting_for_all.complete(reached, &Ok(()));
        self.enqueue_followers();
        true
    }

    /// Marks the log as failed: no waiting produce will be acknowledged.
    pub(super) fn fail(&mut self, error: &Arc<StorageError>) {
        self.failed = Some(Arc::clone(error));
        self.resign(&Unacknowledged::Storage(Arc::clone(error)));
    }

    /// Removes and returns the produces that wait for all replicas, and those that wait for the leader alone.
    pub(super) fn take_waiting(&mut self) -> [Delayed; 2] {
        [&mut self.waiting_for_all, &mut self.waiting_for_leader].map(std::mem::take)
    }

    /// Keeps produces waiting that this broker accepted in the previous epoch. If they failed with "not leader",
    /// their producers would retry them; and if a later batch were acknowledged first, librdkafka would retry them
    /// under new sequences, which would duplicate the records.
    pub(super) fn resume_waiting(&mut self, [for_all, for_leader]: [Delayed; 2]) {
        (self.waiting_for_all, self.waiting_for_leader) = (for_all, for_leader);
        if !self.has_enough_replicas() {
            self.waiting_for_all.fail(&Unacknowledged::NotEnoughReplicas);
        }
        self.waiting_for_all.complete(self.high_watermark, &Ok(()));
        self.waiting_for_leader.complete(self.flushed, &Ok(()));
    }

    /// Fails all waiting produces because this leader will not acknowledge them.
    pub(super) fn resign(&mut self, why: &Unacknowledged) {
        self.waiting_for_all.fail(why);
        self.waiting_for_leader.fail(why);
    }
}

#[cfg(test)]
mod tests;
