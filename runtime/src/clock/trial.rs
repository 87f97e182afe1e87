//! A clock for trials and reruns, in which time passes when the caller says so.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use super::{Clock, SharedClock, SystemClock};

/// A clock whose time of day can be put forward. The limits on a plugin's time use the clocks below it.
pub(crate) struct TrialClock {
    stands_still: bool,
    clock: SharedClock,
    ahead_ms: AtomicU64,
}

impl TrialClock {
    pub(crate) fn new(clock: SharedClock) -> Self {
        Self { stands_still: false, clock, ahead_ms: AtomicU64::new(0) }
    }

    /// Creates a clock that shows `wall_ms` until it is put forward.
    pub(crate) fn standing(wall_ms: i64) -> Self {
        let ahead_ms = AtomicU64::new(u64::try_from(wall_ms).unwrap_or(0));
        Self { stands_still: true, clock: SystemClock::shared(), ahead_ms }
    }

    pub(crate) fn advance(&self, by_ms: u64) {
        self.ahead_ms.fetch_add(by_ms, Ordering::Relaxed);
    }
}

impl Clock for TrialClock {
    fn wall(&self) -> Duration {
        let base = if self.stands_still { Duration::ZERO } else { self.clock.wall() };
        base.saturating_add(Duration::from_millis(self.ahead_ms.load(Ordering::Relaxed)))
    }

    fn monotonic(&self) -> Duration {
        self.clock.monotonic()
    }

    fn thread_cpu(&self) -> Duration {
        self.clock.thread_cpu()
    }
}
