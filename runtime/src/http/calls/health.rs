//! Tells whether the calls of a plugin fail or hang.

use std::sync::{Arc, Weak};
use std::time::Duration;

use tokio::time::Instant;

use crate::grants::Origin;

/// The status reports a failed attempt for this time, and an attempt that has had no response for this time.
const TROUBLE_TIME: Duration = Duration::from_secs(5);
/// A stop or a deploy does not wait for calls in trouble if none was answered for this time.
const STALL_TIME: Duration = Duration::from_secs(10);

/// The target and the start of an attempt.
type Attempt = (Origin, Instant);

#[derive(Default)]
pub(super) struct Health {
    /// The last failed attempt, and the time until which the status shows it.
    failure: Option<(String, Instant)>,
    /// In the order of their starts. Some have ended.
    attempts: Vec<Weak<Attempt>>,
    answered: Option<Instant>,
}

impl Health {
    /// The attempt lasts until the result is dropped.
    pub(super) fn begin(&mut self, origin: &Origin) -> Arc<Attempt> {
        if self.attempts.len() == self.attempts.capacity() {
            self.attempts.retain(|attempt| attempt.strong_count() > 0);
            self.attempts.reserve(self.attempts.len());
        }
        let attempt = Arc::new((origin.clone(), Instant::now()));
        self.attempts.push(Arc::downgrade(&attempt));
        attempt
    }

    pub(super) fn answered(&mut self) {
        self.answered = Some(Instant::now());
    }

    pub(super) fn failed(&mut self, reason: String, backoff: Duration) {
        self.failure = Some((reason, Instant::now() + backoff + TROUBLE_TIME));
    }

    pub(super) fn trouble(&self) -> Option<String> {
        self.trouble_after(TROUBLE_TIME)
    }

    pub(super) fn is_stuck(&self) -> bool {
        self.answered.is_none_or(|at| at.elapsed() > STALL_TIME) && self.trouble_after(STALL_TIME).is_some()
    }

    fn trouble_after(&self, silence: Duration) -> Option<String> {
        if let Some((reason, _)) = self.failure.as_ref().filter(|(_, until)| Instant::now() < *until) {
            return Some(format!("calls fail and are retried: {reason}"));
        }
        let oldest = self.attempts.iter().find_map(Weak::upgrade)?;
        let (origin, since) = &*oldest;
        (since.elapsed() > silence)
            .then(|| format!("{origin} has not answered a call for more than {silence:?}"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::grants::Scheme;

    #[tokio::test(start_paused = true)]
    async fn one_call_that_hangs_among_many_is_reported() {
        let origin = Origin::new(Scheme::Http, "a.test").unwrap();
        let mut health = Health::default();
        let hanging = (0..100).map(|_| health.begin(&origin)).collect::<Vec<_>>().remove(50);
        tokio::time::sleep(2 * STALL_TIME).await;
        assert!(health.is_stuck());
        health.answered();
        assert!(health.trouble().unwrap().contains("has not answered") && !health.is_stuck());
        drop(hanging);
        assert_eq!(health.trouble(), None);
    }
}
