//! Decides whether a request is retried, and when.

use std::time::Duration;

use millstream_sdk::run::http::Response;

const BACKOFF_MIN: Duration = Duration::from_millis(500);
/// Must be short enough for a sink's consumer group, which assigns the partitions to other members if one waits longer.
const BACKOFF_MAX: Duration = Duration::from_secs(20);
/// Longest wait before a retry, even if the server asks for a longer one.
const RETRY_AFTER_MAX: Duration = Duration::from_secs(300);

/// Returns true if the same request may succeed later. Some APIs report their rate limit with 403.
pub fn is_temporary(response: &Response) -> bool {
    let is_limited =
        response.retry_after().is_some() || response.header("x-ratelimit-remaining") == Some("0");
    response.is_retriable() || (response.status() == 403 && is_limited)
}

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
