//! The replays of dead letters that run on this node.

use tokio::sync::Semaphore;
use tokio_util::task::TaskTracker;

/// Each replay holds a chunk of letters in memory.
const REPLAYS_MAX: usize = 16;

pub(super) struct RunningReplays {
    pub(super) places: Semaphore,
    pub(super) tasks: TaskTracker,
}

impl Default for RunningReplays {
    fn default() -> Self {
        Self { places: Semaphore::new(REPLAYS_MAX), tasks: TaskTracker::new() }
    }
}
