//! The follower's end of a connection as a synchronous state machine. Inputs: the leader's messages and the
//! partitions to follow. Output: the messages to the leader.
//!
//! The caller does all blocking work: it flushes the logs that [`Following::due`] returns before it calls
//! [`Following::message`], and ends a [`Truncation`] when that is on disk.

use std::sync::{Arc, Mutex, MutexGuard};

use bytes::Bytes;
use tokio::time::Instant;

use super::message::{Flushed, FollowerMessage, Part, Subscribe};
use super::subscriptions::{Followed, Subscriptions};
use crate::ids::LeaderEpoch;
use crate::partition::{FollowError, Partition, ReadySlots, Slot, SlotNotifier, Truncation};

/// The partitions that a broker fetches from one leader.
#[derive(Default)]
pub(super) struct Following {
    /// Never held across an await.
    subscriptions: Mutex<Subscriptions>,
}

/// The follow-up that one part of a shipment requires.
pub(super) enum PartOutcome {
    Nothing,
    /// The partition must be subscribed to again, at once or later.
    Retry,
    /// When this truncation has ended, the caller calls [`Following::refusal_handled`], which schedules the next
    /// subscription.
    Truncate(Truncation),
    /// The next part must wait until the partition's log is flushed.
    Flush(Arc<Partition>),
}

impl Following {
    /// Follows the partition in that epoch, or stops if `epoch` is none.
    pub(super) fn want(&self, partition: &Arc<Partition>, epoch: Option<LeaderEpoch>, now: Instant) {
        self.subscriptions().want(partition, epoch, now);
    }

    pub(super) fn is_empty(&self) -> bool {
        self.subscriptions().is_empty()
    }

    /// Starts a new connection: all subscriptions of earlier ones are void.
    pub(super) fn connected(&self, now: Instant) -> Arc<ReadySlots> {
        self.subscriptions().reset(now);
        Arc::default()
    }

    /// Returns the time of the next subscription.
    pub(super) fn next_due(&self) -> Option<Instant> {
        self.subscriptions().next_due()
    }

    /// Applies one part of a shipment.
    pub(super) fn receive(
        &self,
        ready: &Arc<ReadySlots>,
        slot: Slot,
        part: Part,
        data: Bytes,
        now: Instant,
    ) -> PartOutcome {
        // Parts of ended subscriptions are ignored.
        let Some(Followed { partition, epoch }) = self.subscriptions().get(slot).cloned() else {
            return PartOutcome::Nothing;
        };
        let truncation = match part {
            Part::Accepted => {
                let notifier = SlotNotifier { ready: Arc::clone(ready), slot };
                notifier.notify();
                partition.accepted(epoch, notifier);
                return PartOutcome::Nothing;
            }
            Part::Records { log_start, high_watermark, .. } => {
                let has_records = !data.is_empty();
                let Err(error) = partition.replicate(epoch, data, log_start, high_watermark) else {
                    if has_records {
                        self.subscriptions().records_written(slot);
                    }
                    return PartOutcome::Nothing;
                };
                tracing::warn!(partition = %partition.id, %error, "can't replicate: trying again");
                self.subscriptions().retry(slot, now, true);
                return PartOutcome::Retry;
            }
            Part::Producers { .. } => {
                let is_queued = partition.adopt_producers(epoch, &data);
                return if is_queued { PartOutcome::Flush(partition) } else { PartOutcome::Nothing };
            }
            Part::Refused(FollowError::NotLeader) => None,
            Part::Refused(FollowError::Diverged { epoch: leader_epoch, end }) => {
                partition.truncate(epoch, leader_epoch, end)
            }
            Part::Refused(FollowError::OutOfRange { log_start, log_end }) => {
                partition.restart(epoch, log_start, log_end)
            }
        };
        match truncation {
            Some(truncation) => PartOutcome::Truncate(truncation),
            None => {
                self.refusal_handled(slot, now);
                PartOutcome::Retry
            }
        }
    }

    /// Schedules the next subscription after the leader's refusal has been handled.
    pub(super) fn refusal_handled(&self, slot: Slot, now: Instant) {
        self.subscriptions().retry(slot, now, false);
    }

    /// Returns the partitions to subscribe to. Their logs must be flushed before [`message`](Self::message) is
    /// called.
    pub(super) fn due(&self, now: Instant) -> Vec<Followed> {
        self.subscriptions().due(now)
    }

    /// Builds the next message: subscriptions for `due`, ended subscriptions, and flushed offsets.
    pub(super) fn message(&self, due: Vec<Followed>, ready: &ReadySlots, now: Instant) -> FollowerMessage {
        let mut subscriptions = self.subscriptions();
        let mut message = FollowerMessage { unsubscribe: subscriptions.take_ended(), ..Default::default() };
        for followed in due {
            let Some(position) = followed.partition.position(followed.epoch) else {
                subscriptions.postpone(&followed, now);
                continue;
            };
            let Some(slot) = subscriptions.begin(&followed) else { continue };
            message.subscribe.push(Subscribe {
                slot,
                partition: followed.partition.log.topic_id_partition(),
                epoch: position.epoch,
                offset: position.offset,
                last_epoch: position.last_epoch,
            });
        }
        for _ in 0..ready.len() {
            let Some(slot) = ready.pop() else { break };
            let on_disk = subscriptions.get(slot).and_then(|of| of.partition.on_disk(of.epoch));
            message.flushed.extend(on_disk.map(|on_disk| Flushed { slot, on_disk }));
        }
        message
    }

    fn subscriptions(&self) -> MutexGuard<'_, Subscriptions> {
        self.subscriptions.lock().expect("no code panics while it holds this lock")
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use crate::ids::Offset;
    use crate::partition::testing::{Cluster, Node};

    /// Creates broker 2, which follows a partition of broker 1.
    fn follower() -> (Node, Following, Instant) {
        let node = Node::start(2);
        node.learn(&Cluster::new(&[&[1, 2]], &[]));
        let (following, now) = (Following::default(), Instant::now());
        following.want(&node.partition(0), Some(LeaderEpoch(0)), now);
        (node, following, now)
    }

    fn subscribed(following: &Following, ready: &ReadySlots, now: Instant) -> Option<Slot> {
        let message = following.message(following.due(now), ready, now);
        message.subscribe.first().map(|subscribe| subscribe.slot)
    }

    /// Regression: a leader sent a full disk the same records a hundred times a second, on the connection that all
    /// other partitions share.
    #[test]
    fn retries_slow_down_while_records_can_not_be_written() {
        let (_node, following, mut now) = follower();
        let (ready, end) = (following.connected(now), now + Duration::from_secs(60));
        let mut subscriptions = 0;
        while now < end {
            let slot = subscribed(&following, &ready, now).expect("it was due");
            following.receive(&ready, slot, Part::Accepted, Bytes::new(), now);
            let records = Part::Records { bytes: 1, log_start: Offset(0), high_watermark: Offset(0) };
            let outcome = following.receive(&ready, slot, records, Bytes::from_static(b"?"), now);
            assert!(matches!(outcome, PartOutcome::Retry));
            subscriptions += 1;
            now = following.next_due().expect("the partition is still followed");
        }
        assert!(subscriptions < 30, "{subscriptions} subscriptions in a minute");
        let ready = following.connected(now);
        assert_eq!(subscribed(&following, &ready, now), Some(0), "each connection has slots of its own");
    }

    #[test]
    fn a_replica_on_a_failed_disk_does_not_subscribe() {
        let (mut node, following, now) = follower();
        let ready = following.connected(now);
        node.lose_disk();
        assert_eq!(subscribed(&following, &ready, now), None);
        assert!(following.next_due().is_some_and(|due| due > now), "the retry is delayed");
    }
}
