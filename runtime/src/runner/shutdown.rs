//! The time that an instance of a source or sink has after it is told to stop.
//!
//! ```text
//! told to stop ── grace: 3 to 25 s ──> TCP and HTTP end ── 2 s ──> the instance is terminated
//! ```

use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio_util::sync::CancellationToken;

/// Time for which connections work after the stop, unless the plugin asks for more; and the most that it gets.
const GRACE_MIN: Duration = Duration::from_secs(3);
const GRACE_MAX: Duration = Duration::from_secs(25);
/// Time after that to return from `run`, and to write the last messages.
const RETURN_TIME: Duration = Duration::from_secs(2);

/// The shutdown of one instance. Clones share their state.
#[derive(Clone, Default)]
pub(crate) struct Shutdown {
    /// The grace that the plugin has asked for.
    asked: Arc<Mutex<Option<Duration>>>,
    /// Cancelled when the grace is over.
    pub(crate) cut_off: CancellationToken,
}

impl Shutdown {
    /// Sets the grace, unless it has begun.
    pub(crate) fn extend(&self, grace: Duration) {
        *self.asked.lock() = Some(grace);
    }

    pub(crate) fn is_extended(&self) -> bool {
        self.asked.lock().is_some()
    }

    /// Returns the time from the stop to the termination.
    pub(super) fn time_max(&self) -> Duration {
        self.grace() + RETURN_TIME
    }

    /// Returns when the instance must be terminated. Call it when the instance is told to stop.
    pub(super) async fn elapse(&self) {
        tokio::time::sleep(self.grace()).await;
        self.cut_off.cancel();
        tokio::time::sleep(RETURN_TIME).await;
    }

    fn grace(&self) -> Duration {
        self.asked.lock().unwrap_or(GRACE_MIN).clamp(GRACE_MIN, GRACE_MAX)
    }
}
