//! Decides when a request may be sent: by the rate, by `Retry-After`, and by the backoff.

use std::time::Duration;

use http::{HeaderMap, header};
use parking_lot::Mutex;
use tokio::time::{Instant, sleep_until};

use crate::clock::SystemClock;
use crate::grants::Origin;

const BACKOFF_MIN: Duration = Duration::from_millis(200);
const BACKOFF_MAX: Duration = Duration::from_secs(30);
const RETRY_AFTER_MAX: Duration = Duration::from_secs(3600);
/// Requests may make up for this much of a delay, because timers fire late.
const SLACK: Duration = Duration::from_millis(10);
/// A grant with a wildcard has any number of hosts.
const PAUSES_MAX: usize = 1024;

pub(super) struct Pace {
    interval: Duration,
    /// The earliest time of the next request. The lock is fair, and a cancelled call leaves no gap.
    next: tokio::sync::Mutex<Instant>,
    pauses: Mutex<Vec<(Origin, Instant)>>,
}

impl Pace {
    pub(super) fn new(per_minute: u32) -> Self {
        let interval = Duration::from_secs(60).checked_div(per_minute).unwrap_or_default();
        Self { interval, next: Instant::now().into(), pauses: Mutex::default() }
    }

    pub(super) async fn wait(&self, origin: &Origin) {
        loop {
            while let Some(until) = self.pause_of(origin) {
                sleep_until(until).await;
            }
            let mut next = self.next.lock().await;
            if *next > Instant::now() {
                sleep_until(*next).await;
            }
            if self.pause_of(origin).is_none() {
                *next = (*next + SLACK).max(Instant::now()) + self.interval - SLACK;
                return;
            }
        }
    }

    fn pause_of(&self, origin: &Origin) -> Option<Instant> {
        let mut pauses = self.pauses.lock();
        pauses.retain(|(_, until)| *until > Instant::now());
        pauses.iter().find(|(paused, _)| paused == origin).map(|(_, until)| *until)
    }

    /// Pauses all requests to a host for the time of its `Retry-After`, and returns that time.
    pub(super) fn obey(&self, origin: &Origin, headers: &HeaderMap) -> Duration {
        let Some(time) = retry_after(headers).map(|time| time.min(RETRY_AFTER_MAX)) else {
            return Duration::ZERO;
        };
        let until = (Instant::now() + time).max(self.pause_of(origin).unwrap_or_else(Instant::now));
        let mut pauses = self.pauses.lock();
        pauses.retain(|(paused, _)| paused != origin);
        pauses.insert(0, (origin.clone(), until));
        pauses.truncate(PAUSES_MAX);
        time
    }
}

fn retry_after(headers: &HeaderMap) -> Option<Duration> {
    let text = |name| Some(headers.get(name)?.to_str().ok()?.trim());
    if let Ok(seconds) = text(header::RETRY_AFTER)?.parse() {
        return Duration::try_from_secs_f64(seconds).ok();
    }
    let date = |name| httpdate::parse_http_date(text(name)?).ok();
    // The server's clock may differ from the node's.
    let now = date(header::DATE).unwrap_or_else(|| std::time::UNIX_EPOCH + SystemClock::shared().wall());
    date(header::RETRY_AFTER)?.duration_since(now).ok()
}

/// Doubles with each retry. `jitter` keeps the calls that have failed together from coming back together.
pub(super) fn backoff(retries: u32, jitter: u8) -> Duration {
    (BACKOFF_MIN * (1 << retries.min(10))).min(BACKOFF_MAX) * (256 + u32::from(jitter)) / 512
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::grants::Scheme;

    #[tokio::test(start_paused = true)]
    async fn requests_keep_to_the_rate_and_to_retry_after() {
        let [busy, other] = ["a.test", "b.test"].map(|host| Origin::new(Scheme::Http, host).unwrap());
        let pace = Pace::new(60);
        let start = Instant::now();
        let headers = [
            (header::DATE, "Fri, 06 Nov 2026 07:28:00 GMT"),
            (header::RETRY_AFTER, "Fri, 06 Nov 2026 07:28:07 GMT"),
        ];
        pace.obey(&busy, &headers.into_iter().map(|(name, value)| (name, value.parse().unwrap())).collect());
        for (origin, second) in [(&other, 0), (&other, 1), (&busy, 7), (&busy, 8), (&other, 9)] {
            pace.wait(origin).await;
            assert_eq!((start.elapsed() + SLACK).as_secs(), second);
        }
    }
}
