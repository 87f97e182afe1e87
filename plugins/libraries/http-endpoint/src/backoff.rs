//! Decides when a request is retried.

use std::time::Duration;

const BACKOFF_MIN: Duration = Duration::from_millis(500);
/// Must be short enough for a sink's consumer group, which assigns the partitions to other members if one waits longer.
const BACKOFF_MAX: Duration = Duration::from_secs(20);
/// Longest wait before a retry, even if the server asks for a longer one.
const RETRY_AFTER_MAX: Duration = Duration::from_secs(300);

/// The waits between failures in a row. Each is twice as long as the one before.
#[derive(Default)]
pub struct Backoff(Duration);

impl Backoff {
    /// Returns the next wait: the longer of the backoff and the server's `Retry-After`.
    pub fn wait(&mut self, retry_after: Option<Duration>) -> Duration {
        self.0 = (self.0 * 2).clamp(BACKOFF_MIN, BACKOFF_MAX);
        self.0.max(retry_after.unwrap_or_default().min(RETRY_AFTER_MAX))
    }
}
