//! Tells a service that is down from records that fail. While that is in doubt, failures use up no attempts. In an outage, new
//! records also begin only as probes, so that the topic is not copied.

use std::collections::{BTreeMap, HashSet};

use millstream_planner::queue::Order;

use super::Place;
use super::job::{Attempts, Lane, Record};

/// So many witnesses are a doubt. Fewer are taken for bad records, which must be given up even if no other record comes.
const WITNESSES_MIN: usize = 3;
/// A doubt is an outage if so many records are witnesses, or wait for an earlier record.
const HELD_UP_MIN: usize = 16;
/// So many failures in a row are one if the service itself says that it is unavailable, or can't be reached.
const REFUSALS_MIN: u32 = 3;
/// The time between probes is this share of the outage so far, within these limits.
const PROBE_SHARE: i64 = 200;
const PROBE_MS_MIN: i64 = 100;
const PROBE_MS_MAX: i64 = 10_000;
const BAD_KEYS_MAX: usize = 4096;

/// Records, and the attempts that they get back.
pub(super) type Refunds = Vec<(Place, u32)>;

#[derive(Default)]
pub(super) struct Outage {
    last_success_ms: i64,
    /// The records that have failed since then, and were not known as bad, with the attempts that they have used.
    witnesses: BTreeMap<Place, u32>,
    /// The records that have had to wait for an earlier one since then.
    blocked: usize,
    refusals: u32,
    /// The keys whose last record was given up. Their next records are expected to fail, so they are no witnesses.
    bad_keys: HashSet<Lane>,
    /// None unless there is an outage.
    pub(super) since_ms: Option<i64>,
    pub(super) next_probe_ms: i64,
}

impl Outage {
    pub(super) fn succeeded(&mut self, record: &Record, now_ms: i64) {
        if let Some(key) = self.bad_key_of(record) {
            self.bad_keys.remove(&key);
        }
        self.witnesses.clear();
        (self.last_success_ms, self.blocked, self.refusals) = (now_ms, 0, 0);
        (self.since_ms, self.next_probe_ms) = (None, 0);
    }

    pub(super) fn given_up(&mut self, record: &Record) {
        if self.bad_keys.len() == BAD_KEYS_MAX {
            self.bad_keys.clear();
        }
        self.bad_keys.extend(record.lane(Order::Key));
    }

    fn bad_key_of(&self, record: &Record) -> Option<Lane> {
        // The hash would take a twentieth of the time of a record.
        if self.bad_keys.is_empty() {
            return None;
        }
        record.lane(Order::Key).filter(|key| self.bad_keys.contains(key))
    }

    /// True if failures use up no attempts.
    pub(super) fn is_in_doubt(&self) -> bool {
        self.since_ms.is_some() || self.witnesses.len() >= WITNESSES_MIN
    }

    /// Notes a failure of a record with this history. Returns true if it uses up an attempt.
    pub(super) fn failed(
        &mut self,
        place: Place,
        record: &Record,
        history: &Attempts,
        is_refused: bool,
    ) -> bool {
        let others_succeed = self.last_success_ms > history.since_ms;
        // The records of an outage have used no attempt. So they are spared after a restart, and are witnesses again.
        let was_spared = history.attempts == 0 && history.failures > 0;
        let counts = !self.is_in_doubt() && (others_succeed || !(is_refused || was_spared));
        let is_known =
            history.attempts > 0 || (was_spared && others_succeed) || self.bad_key_of(record).is_some();
        if self.witnesses.contains_key(&place) || (!is_known && self.witnesses.len() < HELD_UP_MIN) {
            let used = self.witnesses.entry(place).or_default();
            *used = used.saturating_add(counts.into());
        }
        self.refusals = self.refusals.saturating_add(is_refused.into());
        counts
    }

    /// Notes a record that waits for an earlier one. With few keys, there are few witnesses.
    pub(super) fn blocked(&mut self) {
        self.blocked = self.blocked.saturating_add(1);
    }

    /// Decides after one of these notes.
    pub(super) fn judge(&mut self, now_ms: i64) -> Refunds {
        let are_many = self.is_in_doubt() && self.witnesses.len().saturating_add(self.blocked) >= HELD_UP_MIN;
        if are_many || self.refusals >= REFUSALS_MIN {
            self.since_ms.get_or_insert(now_ms);
        }
        if !self.is_in_doubt() {
            return Refunds::new();
        }
        let charged = self.witnesses.iter_mut().filter(|(_, used)| **used > 0);
        charged.map(|(place, used)| (*place, std::mem::take(used))).collect()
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
