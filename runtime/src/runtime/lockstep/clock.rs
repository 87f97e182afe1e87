//! A wall clock that stands still until it is set. The limits on a plugin's time still use the system's clocks.

use std::sync::atomic::{AtomicI64, Ordering};
use std::time::Duration;

use crate::clock::{Clock, SharedClock, SystemClock};
use crate::time::Now;

pub(super) struct LockstepClock {
    system: SharedClock,
    wall_ms: AtomicI64,
}

impl LockstepClock {
    pub(super) fn new(wall_ms: i64) -> Self {
        Self { system: SystemClock::shared(), wall_ms: AtomicI64::new(wall_ms) }
    }

    pub(super) fn set(&self, wall_ms: i64) {
        self.wall_ms.store(wall_ms, Ordering::Relaxed);
    }

    /// Returns the time by which inputs become idle.
    pub(super) fn now(&self) -> Now {
        Now { monotonic: self.wall(), wall_ms: self.wall_ms() }
    }
}

impl Clock for LockstepClock {
    fn wall(&self) -> Duration {
        Duration::from_millis(u64::try_from(self.wall_ms.load(Ordering::Relaxed)).unwrap_or(0))
    }

    fn monotonic(&self) -> Duration {
        self.system.monotonic()
    }

    fn thread_cpu(&self) -> Duration {
        self.system.thread_cpu()
    }
}
