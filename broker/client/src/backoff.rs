//! Retries requests, with backoff and a time limit for all attempts.

use std::time::Duration;

use tokio::time::Instant;

use super::error::ClientError;
use crate::LOG_TARGET;

const FIRST: Duration = Duration::from_millis(20);
const LONGEST: Duration = Duration::from_secs(1);
/// The longest wait while the cluster elects a leader or a coordinator, or ends a transaction. That takes only a
/// moment, and requests cost little in that time.
const LONGEST_BRIEF: Duration = Duration::from_millis(100);

/// Waits that double, up to a limit for all waits together.
#[derive(Debug)]
pub(crate) struct Backoff {
    next: Duration,
    give_up_at: Instant,
}

impl Backoff {
    pub(crate) fn new(total: Duration) -> Self {
        Self { next: FIRST, give_up_at: Instant::now() + total }
    }

    /// Waits before the next attempt. Returns false if the time for all attempts is over.
    pub(crate) async fn wait_after(&mut self, error: &ClientError) -> bool {
        let longest =
            if error.is_misdirected() || error.awaits_transaction() { LONGEST_BRIEF } else { LONGEST };
        self.wait(longest).await
    }

    async fn wait(&mut self, longest: Duration) -> bool {
        let now = Instant::now();
        if now >= self.give_up_at {
            return false;
        }
        tokio::time::sleep_until((now + self.next.min(longest)).min(self.give_up_at)).await;
        self.next = (self.next * 2).min(LONGEST);
        true
    }
}

/// Repeats a request until it succeeds, can never succeed, or the time for all attempts is over.
pub async fn retry<T, F>(total: Duration, request: impl Fn() -> F) -> Result<T, ClientError>
where
    F: Future<Output = Result<T, ClientError>>,
{
    let mut backoff = Backoff::new(total);
    loop {
        match request().await {
            // A member that was fenced has to join its group again first.
            Err(error) if error.is_retriable() && !error.is_fenced() && backoff.wait_after(&error).await => {
                tracing::debug!(target: LOG_TARGET, %error, "retrying the request");
            }
            answer => return answer,
        }
    }
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use super::*;
    use millstream_wire::{ApiKey, ErrorCode};

    /// Returns the waits after errors with this code, within 5 s in all.
    async fn waits(code: ErrorCode) -> Vec<u128> {
        let begun = Instant::now();
        let error = ClientError::Refused { key: ApiKey::OffsetCommit, code };
        let mut backoff = Backoff::new(Duration::from_secs(5));
        let mut waits = Vec::new();
        loop {
            let before = Instant::now();
            if !backoff.wait_after(&error).await {
                break;
            }
            waits.push((Instant::now() - before).as_millis());
        }
        assert_eq!(begun.elapsed(), Duration::from_secs(5));
        waits
    }

    #[tokio::test(start_paused = true)]
    async fn waits_double_and_end() {
        let waits = waits(ErrorCode::NOT_ENOUGH_REPLICAS).await;
        assert_eq!(waits[..7], [20, 40, 80, 160, 320, 640, 1000]);
    }

    #[tokio::test(start_paused = true)]
    async fn waits_for_a_new_leader_or_a_transaction_are_short() {
        assert_eq!(waits(ErrorCode::NOT_LEADER_OR_FOLLOWER).await[..5], [20, 40, 80, 100, 100]);
        assert_eq!(waits(ErrorCode::UNSTABLE_OFFSET_COMMIT).await[..5], [20, 40, 80, 100, 100]);
    }

    #[tokio::test(start_paused = true)]
    async fn permanent_errors_and_those_of_a_fenced_member_are_not_retried() {
        for (code, is_retried) in [
            (ErrorCode::COORDINATOR_LOAD_IN_PROGRESS, true),
            (ErrorCode::REBALANCE_IN_PROGRESS, false),
            (ErrorCode::INVALID_GROUP_ID, false),
        ] {
            let attempts = Cell::new(0);
            let request = || {
                attempts.set(attempts.get() + 1);
                std::future::ready(Err::<(), _>(ClientError::Refused { key: ApiKey::OffsetCommit, code }))
            };
            assert!(retry(Duration::from_secs(5), request).await.is_err());
            assert_eq!(attempts.get() > 1, is_retried, "{code:?}");
        }
    }
}
