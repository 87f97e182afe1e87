//! The clock of the command line. No other module of it reads the time.

use std::time::{Duration, Instant, SystemTime};

const RETRY_PAUSE: Duration = Duration::from_millis(50);

/// Measures the time since its start. It never goes backwards.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Stopwatch {
    started: Instant,
}

impl Stopwatch {
    #[expect(
        clippy::disallowed_methods,
        reason = "the command line measures real time, and reads it here only"
    )]
    pub(crate) fn start() -> Self {
        Self { started: Instant::now() }
    }

    pub(crate) fn nanos(&self) -> u64 {
        u64::try_from(self.started.elapsed().as_nanos()).unwrap_or(u64::MAX)
    }

    pub(crate) fn seconds(&self) -> f64 {
        self.started.elapsed().as_secs_f64()
    }
}

pub(crate) fn since_1970() -> Duration {
    SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default()
}

/// Repeats an attempt while `repeats` is true for its outcome, until the time is over. Returns the last outcome.
pub(crate) fn retry_for<T>(
    time: Duration,
    mut attempt: impl FnMut() -> T,
    repeats: impl Fn(&T) -> bool,
) -> T {
    let waited = Stopwatch::start();
    loop {
        let outcome = attempt();
        if !repeats(&outcome) || waited.started.elapsed() >= time {
            return outcome;
        }
        std::thread::sleep(RETRY_PAUSE);
    }
}
