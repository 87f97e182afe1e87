//! Limits how many batches are at hooks, and their bytes: for all topics together and for each topic. So a topic with a
//! slow hook leaves room for the others.

use std::collections::HashMap;
use std::sync::Arc;

use parking_lot::Mutex;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use crate::ids::TopicId;
use crate::memory::{acquire, units_of};

/// Most batches at hooks.
const BATCHES_MAX: usize = 64;
/// Most batches of one topic at its hook.
const TOPIC_BATCHES_MAX: usize = 16;
/// Most bytes of the batches at hooks, as they came. A larger batch waits until no other is at a hook.
const BYTES_MAX: usize = 32 * 1024 * 1024;
const UNITS_MAX: usize = units_of(BYTES_MAX);
/// Places beside all these, for batches that are first in their partition's lane.
const RESERVE: usize = 8;

#[derive(Clone)]
pub(super) struct HookLimits {
    batches: Arc<Semaphore>,
    units: Arc<Semaphore>,
    reserve: Arc<Semaphore>,
    /// The topics that have batches at their hook or waiting for it.
    topics: Arc<Mutex<HashMap<TopicId, TopicLimit>>>,
}

struct TopicLimit {
    batches: Arc<Semaphore>,
    /// Batches that are at the hook or wait for it.
    users: usize,
}

/// Admits a batch to its hook. Dropping it frees the place.
pub(super) struct HookPermit {
    _permits: Vec<OwnedSemaphorePermit>,
    _user: Option<TopicUser>,
}

/// A batch that counts in its topic's `users`.
struct TopicUser {
    limits: HookLimits,
    topic: TopicId,
}

impl HookLimits {
    pub(super) fn new() -> Self {
        Self {
            batches: Arc::new(Semaphore::new(BATCHES_MAX)),
            units: Arc::new(Semaphore::new(UNITS_MAX)),
            reserve: Arc::new(Semaphore::new(RESERVE)),
            topics: Arc::default(),
        }
    }

    /// Waits until a batch of `bytes` may go to its hook.
    pub(super) async fn admit(&self, topic: TopicId, bytes: usize) -> HookPermit {
        let (user, limit) = self.user(topic);
        let units = units_of(bytes).min(UNITS_MAX);
        let permits = vec![
            acquire(&limit, 1).await,
            acquire(&self.units, units).await,
            acquire(&self.batches, 1).await,
        ];
        HookPermit { _permits: permits, _user: Some(user) }
    }

    /// Admits a batch that is first in its lane. Batches keep their places until their turn comes, so all places may be
    /// taken by batches that wait for this one.
    pub(super) async fn admit_first(&self) -> HookPermit {
        HookPermit { _permits: vec![acquire(&self.reserve, 1).await], _user: None }
    }

    fn user(&self, topic: TopicId) -> (TopicUser, Arc<Semaphore>) {
        let mut topics = self.topics.lock();
        let limit = topics
            .entry(topic)
            .or_insert_with(|| TopicLimit { batches: Arc::new(Semaphore::new(TOPIC_BATCHES_MAX)), users: 0 });
        limit.users += 1;
        let batches = Arc::clone(&limit.batches);
        (TopicUser { limits: self.clone(), topic }, batches)
    }
}

impl Drop for TopicUser {
    fn drop(&mut self) {
        let mut topics = self.limits.topics.lock();
        if let Some(limit) = topics.get_mut(&self.topic) {
            limit.users -= 1;
            if limit.users == 0 {
                topics.remove(&self.topic);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::memory::UNIT_BYTES;
    use futures_util::FutureExt;
    use uuid::Uuid;

    fn topic(n: u128) -> TopicId {
        TopicId(Uuid::from_u128(n))
    }

    #[tokio::test]
    async fn a_topic_leaves_room_for_the_others() {
        let limits = HookLimits::new();
        let mut slow = Vec::new();
        for _ in 0..TOPIC_BATCHES_MAX {
            slow.push(limits.admit(topic(1), 100).await);
        }
        assert!(limits.admit(topic(1), 100).now_or_never().is_none());
        let other = limits.admit(topic(2), 100).await;
        slow.pop();
        assert!(limits.admit(topic(1), 100).now_or_never().is_some());
        drop((slow, other));
        assert!(limits.topics.lock().is_empty());
    }

    #[tokio::test]
    async fn the_first_batch_of_a_lane_has_a_reserved_place() {
        let limits = HookLimits::new();
        let mut held = Vec::new();
        for _ in 0..TOPIC_BATCHES_MAX {
            held.push(limits.admit(topic(1), 100).await);
        }
        for _ in 0..RESERVE {
            held.push(limits.admit_first().await);
        }
        assert!(limits.admit_first().now_or_never().is_none());
    }

    #[tokio::test]
    async fn batches_and_bytes_are_limited() {
        let limits = HookLimits::new();
        let mut places = Vec::new();
        for n in 0..BATCHES_MAX as u128 {
            places.push(limits.admit(topic(n), 1).await);
        }
        assert!(limits.admit(topic(1000), 1).now_or_never().is_none());
        places.clear();
        let large = limits.admit(topic(1), 10 * BYTES_MAX).await;
        assert!(limits.admit(topic(2), 1).now_or_never().is_none(), "a batch larger than all is alone");
        drop(large);
        assert!(limits.admit(topic(2), BYTES_MAX - UNIT_BYTES).now_or_never().is_some());
        assert!(limits.topics.lock().is_empty());
    }
}
