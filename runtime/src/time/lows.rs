//! The earliest times of the records that a stage has read lately.
//!
//! They stand in for the clocks of producers that the stage can't tell apart: if a producer has sent a record since some
//! moment, its clock is at least the earliest time of all records that were read since then.

use serde::{Deserialize, Serialize};

/// They are part of each commit.
const ENTRIES_MAX: usize = 16;
/// Older entries are deleted.
const AGE_MS_MAX: i64 = 60 * 60_000;
/// Event time is not read more often, so entries need not be closer.
const STEP_MS: u64 = 60;

/// Each entry has the node's time, and the earliest timestamp that was read between the entry before it and that time. Both
/// ascend.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub(crate) struct Lows(Vec<(i64, i64)>);

impl Lows {
    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Notes the timestamps of records that are read at `now_ms`.
    pub(crate) fn observe(&mut self, times: impl Iterator<Item = i64>, now_ms: i64) {
        // A negative timestamp means that the record has none.
        let Some(low) = times.filter(|time| *time >= 0).min() else { return };
        // The clock of an earlier owner may have been ahead.
        let now_ms = self.0.last().map_or(now_ms, |(read_ms, _)| now_ms.max(*read_ms));
        let entries = &mut self.0;
        entries.retain(|(read_ms, time)| *time < low && now_ms.saturating_sub(*read_ms) <= AGE_MS_MAX);
        entries.push((now_ms, low));
        if entries.len() > ENTRIES_MAX {
            // Two entries become one, where the span is smallest for its age. That only lowers answers.
            let coarseness = |at: &usize| {
                let (from, until) = (entries[at - 1].0, entries[at + 1].0);
                until.abs_diff(from).saturating_mul(1024) / now_ms.abs_diff(until).saturating_add(STEP_MS)
            };
            let at = (1..entries.len() - 1).min_by_key(coarseness).expect("there are more than two entries");
            entries[at].0 = entries.remove(at + 1).0;
        }
    }

    /// Returns a lower bound for the timestamps that were read since this time; none if there were none.
    pub(crate) fn since(&self, since_ms: i64) -> Option<i64> {
        self.0.iter().find(|(read_ms, _)| *read_ms >= since_ms).map(|(_, time)| *time)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_bound_is_never_too_high_and_follows_a_live_stream() {
        let mut lows = Lows::default();
        let now = 2 * AGE_MS_MAX;
        for at in (0..=now).step_by(20) {
            lows.observe([at + 5, -1, at].into_iter(), at);
        }
        assert_eq!(lows.0.len(), ENTRIES_MAX);
        for age in [100, 1000, 30_000] {
            let low = lows.since(now - age).unwrap();
            assert!((now - 8 * age..=now - age).contains(&low), "{age}: {}", now - low);
        }
        lows.observe([7].into_iter(), now + 1);
        assert_eq!((lows.since(0), lows.since(now + 1), lows.since(now + 2)), (Some(7), Some(7), None));
    }
}
