//! A follower's subscriptions at one leader, and those that it still has to make.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;
use std::time::Duration;

use millstream_base::gather::Gather as _;
use tokio::time::Instant;

use crate::ids::{LeaderEpoch, TopicIdPartition};
use crate::partition::{Partition, Slot};

/// First and longest delay before subscribing again after a refusal, for example by a leader that did not know yet
/// that it leads.
const RETRY_FIRST: Duration = Duration::from_millis(10);
const RETRY_LONGEST: Duration = Duration::from_millis(500);
/// Longest delay after records could not be written: records sent in vain take bandwidth from other partitions.
const UNWRITTEN_RETRY_LONGEST: Duration = Duration::from_secs(5);

/// A partition, followed in one leader epoch.
#[derive(Clone)]
pub(super) struct Followed {
    pub(super) partition: Arc<Partition>,
    pub(super) epoch: LeaderEpoch,
}

impl Followed {
    fn is(&self, other: &Self) -> bool {
        self.epoch == other.epoch && Arc::ptr_eq(&self.partition, &other.partition)
    }
}

struct Wanted {
    followed: Followed,
    /// The slot of the current subscription; none if there is none.
    slot: Option<Slot>,
    /// When to subscribe, if `slot` is none.
    due: Instant,
    /// Delay before the next retry.
    retry_delay: Duration,
}

/// A pure state machine: the time is an argument. Each subscription has its own slot, so messages for an older one
/// are ignored.
#[derive(Default)]
pub(super) struct Subscriptions {
    wanted: BTreeMap<TopicIdPartition, Wanted>,
    /// Partitions without a subscription, by the time to subscribe. Checked for every message, so the cost must not
    /// depend on the number of partitions followed.
    due: BTreeSet<(Instant, TopicIdPartition)>,
    by_slot: HashMap<Slot, TopicIdPartition>,
    next_slot: Slot,
    /// Ended subscriptions that the leader must be told of.
    ended: Vec<Slot>,
}

impl Subscriptions {
    /// Follows the partition in that epoch, or stops if `epoch` is none.
    pub(super) fn want(&mut self, partition: &Arc<Partition>, epoch: Option<LeaderEpoch>, now: Instant) {
        let key = partition.log.topic_id_partition();
        let is_known = |wanted: &Wanted| {
            Some(wanted.followed.epoch) == epoch && Arc::ptr_eq(&wanted.followed.partition, partition)
        };
        if self.wanted.get(&key).is_some_and(is_known) {
            return;
        }
        self.end(key);
        if let Some(epoch) = epoch {
            let followed = Followed { partition: Arc::clone(partition), epoch };
            self.wanted.insert(key, Wanted { followed, slot: None, due: now, retry_delay: RETRY_FIRST });
            self.due.insert((now, key));
        }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.wanted.is_empty()
    }

    /// Ends all subscriptions because their connection has ended.
    pub(super) fn reset(&mut self, now: Instant) {
        self.by_slot.clear();
        self.ended.clear();
        self.next_slot = 0;
        self.due = self.wanted.keys().map(|key| (now, *key)).gather();
        for wanted in self.wanted.values_mut() {
            (wanted.slot, wanted.due, wanted.retry_delay) = (None, now, RETRY_FIRST);
        }
    }

    /// Returns the partitions to subscribe to at `now`.
    pub(super) fn due(&self, now: Instant) -> Vec<Followed> {
        let due = self.due.iter().take_while(|(due, _)| *due <= now);
        due.map(|(_, key)| self.wanted[key].followed.clone()).collect()
    }

    /// Returns the time of the next subscription.
    pub(super) fn next_due(&self) -> Option<Instant> {
        self.due.first().map(|(due, _)| *due)
    }

    /// Starts a subscription and returns its slot. None if the partition is no longer followed in that epoch.
    pub(super) fn begin(&mut self, followed: &Followed) -> Option<Slot> {
        let key = followed.partition.log.topic_id_partition();
        // The replica may have been removed and created again while its position was read.
        let wanted = self.wanted.get_mut(&key).filter(|wanted| wanted.followed.is(followed))?;
        let slot = self.next_slot;
        self.next_slot = slot.checked_add(1).expect("a connection ends before its slots do");
        wanted.slot = Some(slot);
        self.due.remove(&(wanted.due, key));
        self.by_slot.insert(slot, key);
        Some(slot)
    }

    pub(super) fn get(&self, slot: Slot) -> Option<&Followed> {
        Some(&self.wanted.get(self.by_slot.get(&slot)?)?.followed)
    }

    /// Delays a subscription because the replica can't fetch: it is being truncated, or its disk has failed.
    pub(super) fn postpone(&mut self, followed: &Followed, now: Instant) {
        let key = followed.partition.log.topic_id_partition();
        if self.wanted.get(&key).is_some_and(|wanted| wanted.followed.is(followed)) {
            self.schedule_retry(key, now, RETRY_LONGEST);
        }
    }

    /// Resets the retry delay because records were queued for the disk.
    pub(super) fn records_written(&mut self, slot: Slot) {
        if let Some(wanted) = self.by_slot.get(&slot).and_then(|key| self.wanted.get_mut(key)) {
            wanted.retry_delay = RETRY_FIRST;
        }
    }

    /// Ends a subscription and schedules the next one. `is_served` is true if the leader still serves the
    /// subscription, because this broker could not write the records.
    pub(super) fn retry(&mut self, slot: Slot, now: Instant, is_served: bool) {
        let Some(key) = self.by_slot.remove(&slot) else { return };
        if is_served {
            self.ended.push(slot);
        }
        self.schedule_retry(key, now, if is_served { UNWRITTEN_RETRY_LONGEST } else { RETRY_LONGEST });
    }

    pub(super) fn take_ended(&mut self) -> Vec<Slot> {
        std::mem::take(&mut self.ended)
    }

    /// The delay doubles with each retry, until records are written.
    fn schedule_retry(&mut self, key: TopicIdPartition, now: Instant, longest: Duration) {
        let Some(wanted) = self.wanted.get_mut(&key) else { return };
        self.due.remove(&(wanted.due, key));
        (wanted.slot, wanted.due) = (None, now + wanted.retry_delay);
        wanted.retry_delay = (wanted.retry_delay * 2).min(longest);
        self.due.insert((wanted.due, key));
    }

    /// Removes a partition that is no longer followed in this epoch.
    fn end(&mut self, key: TopicIdPartition) {
        let Some(wanted) = self.wanted.remove(&key) else { return };
        self.due.remove(&(wanted.due, key));
        if let Some(slot) = wanted.slot {
            self.by_slot.remove(&slot);
            self.ended.push(slot);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::partition::testing::{Cluster, Node};

    #[test]
    fn a_partition_is_due_again_only_when_its_subscription_has_ended() {
        let node = Node::start(2);
        node.learn(&Cluster::new(&[&[1, 2], &[1, 2]], &[]));
        let (start, mut subscriptions) = (Instant::now(), Subscriptions::default());
        let at = |ms| start + Duration::from_millis(ms);
        for index in [0, 1] {
            subscriptions.want(&node.partition(index), Some(LeaderEpoch(0)), at(0));
        }
        let due = subscriptions.due(at(0));
        let slots: Vec<_> = due.iter().filter_map(|followed| subscriptions.begin(followed)).collect();
        assert_eq!((slots.len(), subscriptions.next_due()), (2, None));
        subscriptions.retry(slots[1], at(5), false);
        subscriptions.retry(slots[0], at(7), false);
        assert_eq!(subscriptions.next_due(), Some(at(15)));
        assert_eq!((subscriptions.due(at(14)).len(), subscriptions.due(at(15)).len()), (0, 1));
        subscriptions.want(&node.partition(1), None, at(8));
        assert_eq!(subscriptions.next_due(), Some(at(17)));
        subscriptions.want(&node.partition(0), Some(LeaderEpoch(1)), at(9));
        assert_eq!((subscriptions.next_due(), subscriptions.due(at(9)).len()), (Some(at(9)), 1));
        subscriptions.reset(at(20));
        assert_eq!(subscriptions.next_due(), Some(at(20)));
    }
}
