//! The replays of dead letters that run on this node.

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex, PoisonError};

use tokio::sync::Semaphore;
use tokio_util::task::TaskTracker;

/// Each replay holds a chunk of letters in memory.
const REPLAYS_MAX: usize = 16;

pub(super) struct RunningReplays {
    topics: Mutex<BTreeSet<String>>,
    pub(super) places: Semaphore,
    pub(super) tasks: TaskTracker,
}

impl Default for RunningReplays {
    fn default() -> Self {
        Self { topics: Mutex::default(), places: Semaphore::new(REPLAYS_MAX), tasks: TaskTracker::new() }
    }
}

impl RunningReplays {
    /// Returns none if another replay has locked the topic.
    pub(super) fn lock(self: &Arc<Self>, topic: &str) -> Option<TopicLock> {
        let is_new = self.topics.lock().unwrap_or_else(PoisonError::into_inner).insert(topic.to_owned());
        is_new.then(|| TopicLock(Arc::clone(self), topic.to_owned()))
    }
}

/// Keeps other replays of a topic from starting, because they would send the same letters.
pub(super) struct TopicLock(Arc<RunningReplays>, String);

impl Drop for TopicLock {
    fn drop(&mut self) {
        self.0.topics.lock().unwrap_or_else(PoisonError::into_inner).remove(&self.1);
    }
}
