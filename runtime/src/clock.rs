//! The only access to clocks. Tests replace them, so that a run can be reproduced.

mod trial;

use std::sync::Arc;
use std::time::Duration;

pub(crate) use self::trial::TrialClock;

/// The clocks that the runtime uses.
pub trait Clock: Send + Sync + 'static {
    /// Returns the time since the Unix epoch. For display only, never for measuring a duration.
    fn wall(&self) -> Duration;
    /// Returns [`Self::wall`] in milliseconds, the unit of record timestamps.
    fn wall_ms(&self) -> i64 {
        i64::try_from(self.wall().as_millis()).unwrap_or(i64::MAX)
    }
    /// Returns the time since the clock was created. Never goes back.
    fn monotonic(&self) -> Duration;
    /// Returns the CPU time that the calling thread has used.
    fn thread_cpu(&self) -> Duration;
}

pub type SharedClock = Arc<dyn Clock>;

/// Returns a time in nanoseconds. A time of more than 584 years becomes `u64::MAX`.
pub(crate) fn nanoseconds(time: Duration) -> u64 {
    u64::try_from(time.as_nanos()).unwrap_or(u64::MAX)
}

/// The operating system's clocks.
pub struct SystemClock {
    start: std::time::Instant,
}

impl SystemClock {
    #[expect(clippy::disallowed_methods, reason = "this is the one place that reads the system's clock")]
    pub fn shared() -> SharedClock {
        Arc::new(Self { start: std::time::Instant::now() })
    }
}

impl Clock for SystemClock {
    #[expect(clippy::disallowed_methods, reason = "this is the one place that reads the system's clock")]
    fn wall(&self) -> Duration {
        let since = std::time::SystemTime::now().duration_since(std::time::UNIX_EPOCH);
        // A system clock set before 1970 must not crash the node.
        since.unwrap_or_default()
    }

    fn monotonic(&self) -> Duration {
        self.start.elapsed()
    }

    fn thread_cpu(&self) -> Duration {
        let time = rustix::time::clock_gettime(rustix::time::ClockId::ThreadCPUTime);
        Duration::try_from(time).expect("a thread has taken some time or none")
    }
}

/// A clock that only a test advances.
#[derive(Debug, Default)]
pub struct ManualClock {
    now: parking_lot::Mutex<Duration>,
    without_cpu: parking_lot::Mutex<Duration>,
}

impl ManualClock {
    pub fn advance(&self, by: Duration) {
        *self.now.lock() += by;
    }

    /// Advances the clock as if other threads had the processor.
    pub fn advance_without_cpu(&self, by: Duration) {
        self.advance(by);
        *self.without_cpu.lock() += by;
    }
}

impl Clock for ManualClock {
    fn wall(&self) -> Duration {
        Duration::from_secs(1_767_225_600) + self.monotonic()
    }

    fn thread_cpu(&self) -> Duration {
        self.monotonic() - *self.without_cpu.lock()
    }

    fn monotonic(&self) -> Duration {
        *self.now.lock()
    }
}
