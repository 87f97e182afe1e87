//! Tells a service that is down from records that fail. In an outage, failures use up no attempts, and new records begin only
//! as probes, so that the topic is not copied.

use super::Place;

/// So many records in a row that fail their first attempt, or wait for another one, are an outage. Retries say nothing: they
/// may all be of bad records.
const HELD_UP_MIN: usize = 16;
/// So many of them must have failed, so that a bad record of a busy key is given up.
const FIRST_FAILURES_MIN: usize = 3;
/// So many failures in a row are one if the service itself says that it is unavailable, or can't be reached.
const REFUSALS_MIN: u32 = 3;
/// The time between probes is this share of the outage so far, within these limits.
const PROBE_SHARE: i64 = 30;
const PROBE_MS_MIN: i64 = 100;
const PROBE_MS_MAX: i64 = 10_000;

#[derive(Default)]
pub(super) struct Outage {
    last_success_ms: i64,
    /// The records whose first attempt has failed since then, and has counted.
    streak: Vec<Place>,
    /// The records that have had to wait for an earlier one since then.
    blocked: usize,
    refusals: u32,
    /// None unless there is an outage.
    pub(super) since_ms: Option<i64>,
    pub(super) next_probe_ms: i64,
}

impl Outage {
    pub(super) fn succeeded(&mut self, now_ms: i64) {
        self.streak.clear();
        (self.last_success_ms, self.blocked, self.refusals, self.since_ms) = (now_ms, 0, 0, None);
    }

    /// True if a failure uses up an attempt. A refusal does so only if another record has succeeded since `since_ms`.
    pub(super) fn counts(&self, is_refused: bool, since_ms: i64) -> bool {
        self.since_ms.is_none() && (!is_refused || self.last_success_ms > since_ms)
    }

    /// Notes a failure, with its record if it was a first attempt that has counted. If an outage begins with it, returns the
    /// records that get their attempt back.
    pub(super) fn failed(&mut self, first: Option<Place>, is_refused: bool, now_ms: i64) -> Vec<Place> {
        self.streak.extend(first);
        self.refusals = self.refusals.saturating_add(is_refused.into());
        self.judge(now_ms)
    }

    /// Does the same for a record that waits for an earlier one. With few keys, few first attempts can fail.
    pub(super) fn blocked(&mut self, now_ms: i64) -> Vec<Place> {
        self.blocked = self.blocked.saturating_add(1);
        self.judge(now_ms)
    }

    fn judge(&mut self, now_ms: i64) -> Vec<Place> {
        let failed = self.streak.len();
        let are_many = failed >= FIRST_FAILURES_MIN && failed.saturating_add(self.blocked) >= HELD_UP_MIN;
        if !are_many && self.refusals < REFUSALS_MIN {
            return Vec::new();
        }
        self.since_ms.get_or_insert(now_ms);
        std::mem::take(&mut self.streak)
    }

    /// Returns how many records may begin for the first time now.
    pub(super) fn room(&self, now_ms: i64) -> usize {
        self.since_ms.map_or(usize::MAX, |_| usize::from(now_ms >= self.next_probe_ms))
    }

    pub(super) fn probed(&mut self, now_ms: i64) {
        if let Some(since_ms) = self.since_ms {
            self.next_probe_ms =
                now_ms + ((now_ms - since_ms) / PROBE_SHARE).clamp(PROBE_MS_MIN, PROBE_MS_MAX);
        }
    }
}
