//! The last attempt of a coordinator to end a transaction of each producer.
//!
//! A coordinator sends a marker until it is committed. If a request is delayed in the network, it may arrive after a
//! later one has succeeded. Without transactions v2, the producer's next transaction has the same epoch, and the marker
//! would end it. So a coordinator numbers its attempts, and the leader refuses one that is older than the last.
//!
//! Pure: time is an argument.

use std::collections::BTreeMap;

use crate::ids::{ProducerId, TransactionEnd};

/// Limit of producers per partition. Beyond it, the lowest producer ids are forgotten.
const PRODUCERS_MAX: usize = 10_000;

#[derive(Debug, Default)]
pub(super) struct MarkerAttempts(BTreeMap<ProducerId, Attempt>);

#[derive(Debug)]
struct Attempt {
    coordinator_epoch: i32,
    number: u64,
    since_ms: i64,
}

impl MarkerAttempts {
    /// Returns false if a later attempt has come before. Otherwise remembers this one.
    pub(super) fn admit(&mut self, end: &TransactionEnd, now_ms: i64) -> bool {
        // With transactions v2, the epoch shows to which transaction a marker belongs.
        let Some(number) = end.attempt.filter(|_| !end.raises_epoch) else { return true };
        let (id, coordinator_epoch) = (end.producer.id, end.coordinator_epoch);
        let last = self.0.get(&id).map(|last| (last.coordinator_epoch, last.number));
        if last > Some((coordinator_epoch, number)) {
            return false;
        }
        if last.is_none() && self.0.len() >= PRODUCERS_MAX {
            self.0.pop_first();
        }
        self.0.insert(id, Attempt { coordinator_epoch, number, since_ms: now_ms });
        true
    }

    /// Removes producers whose last transaction ended long ago. No request is delayed for so long.
    pub(super) fn expire(&mut self, now_ms: i64, expiration_ms: i64) {
        self.0.retain(|_, last| last.since_ms > now_ms.saturating_sub(expiration_ms));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ids::{Producer, ProducerEpoch};

    fn end(id: i64, coordinator_epoch: i32, attempt: Option<u64>) -> TransactionEnd {
        let producer = Producer { id: ProducerId(id), epoch: ProducerEpoch(0) };
        TransactionEnd { producer, is_commit: true, coordinator_epoch, raises_epoch: false, attempt }
    }

    #[test]
    fn an_attempt_that_comes_after_a_later_one_is_refused() {
        let mut attempts = MarkerAttempts::default();
        let mut check = |id, coordinator_epoch, attempt, expected| {
            let end = end(id, coordinator_epoch, attempt);
            assert_eq!(attempts.admit(&end, 0), expected, "{end:?}");
        };
        check(1, 3, Some(8), true);
        check(1, 3, Some(7), false);
        check(1, 3, Some(9), true);
        check(1, 3, Some(8), false);
        check(1, 3, None, true);
        check(2, 3, Some(7), true);
        // Another broker is the coordinator now, and has its own numbers.
        check(1, 4, Some(1), true);
        check(1, 3, Some(10), false);
    }

    #[test]
    fn old_attempts_are_forgotten() {
        let mut attempts = MarkerAttempts::default();
        for id in 0..PRODUCERS_MAX as i64 + 1 {
            attempts.admit(&end(id, 0, Some(2)), id);
        }
        assert_eq!(attempts.0.len(), PRODUCERS_MAX);
        attempts.expire(200, 100);
        let mut admits = |id| attempts.admit(&end(id, 0, Some(1)), 200);
        assert_eq!([admits(0), admits(100), admits(101)], [true, true, false]);
    }
}
