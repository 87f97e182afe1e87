//! The next sequence that a producer must send, because its batch with that sequence was rejected.
//!
//! A producer without state may start at any sequence, because its earlier state may have expired. If its first batch
//! is rejected and the second one, which was already sent, is appended, the retry of the first can never be appended:
//! its sequence is too low. The sequence remembered here rejects the second batch, as a sequence gap does for a
//! producer with state. Clients then retry both, in order.
//!
//! The batches that were in flight behind a rejected one are told to retry, too, and not that their sequence is wrong.
//! After OUT_OF_ORDER_SEQUENCE_NUMBER, librdkafka sends all unacknowledged records of all partitions under a new
//! epoch. That duplicates those that were appended, and only lacked their acknowledgement.

use std::collections::BTreeMap;

use crate::ids::{ProducerEpoch, ProducerId};
use crate::log::batch::ProducerBatch;
use crate::log::producer_states::{PRODUCER_BATCHES_MAX, ProducerCheckError};

/// Limit of remembered producers per partition. Beyond it, the lowest producer ids are forgotten.
const PRODUCERS_MAX: usize = 10_000;
/// Most batches that a producer has in flight behind a rejected one.
const BEHIND_MAX: usize = PRODUCER_BATCHES_MAX - 1;

#[derive(Debug, Default)]
pub(super) struct ExpectedSequences(BTreeMap<ProducerId, ExpectedSequence>);

#[derive(Debug)]
struct ExpectedSequence {
    epoch: ProducerEpoch,
    base_sequence: i32,
    since_ms: i64,
    /// Number of later batches that were told to retry since the last rejection.
    behind: usize,
}

impl ExpectedSequence {
    /// True if this sequence comes after that of `batch`. Sequences wrap to 0 after `i32::MAX`, so one is after
    /// another if it is at most half of that range ahead.
    fn is_after(&self, batch: &ProducerBatch) -> bool {
        let distance = self.base_sequence.wrapping_sub(batch.base_sequence) & i32::MAX;
        self.epoch < batch.epoch || (self.epoch == batch.epoch && (1..=i32::MAX / 2).contains(&distance))
    }

    /// True if `batch` has the same epoch and a later sequence.
    fn is_before(&self, batch: &ProducerBatch) -> bool {
        self.epoch == batch.epoch && self.base_sequence != batch.base_sequence && !self.is_after(batch)
    }
}

impl ExpectedSequences {
    /// Records a rejected batch, unless an earlier one of the producer is recorded already.
    pub(super) fn record(&mut self, batch: &ProducerBatch, now_ms: i64) {
        if let Some(expected) = self.0.get_mut(&batch.id).filter(|expected| !expected.is_after(batch)) {
            expected.behind = 0;
            return;
        }
        if self.0.len() >= PRODUCERS_MAX {
            self.0.pop_first();
        }
        let (epoch, base_sequence) = (batch.epoch, batch.base_sequence);
        let expected = ExpectedSequence { epoch, base_sequence, since_ms: now_ms, behind: 0 };
        self.0.insert(batch.id, expected);
    }

    /// Checks that a producer without state may start with this batch.
    pub(super) fn check(&self, batch: &ProducerBatch) -> Result<(), ProducerCheckError> {
        match self.0.get(&batch.id) {
            Some(expected) if expected.epoch > batch.epoch => {
                Err(ProducerCheckError::InvalidProducerEpoch { found: batch.epoch, current: expected.epoch })
            }
            // A batch before the expected sequence was in the log when that sequence was rejected, and has been
            // truncated since.
            Some(expected) if expected.is_before(batch) => {
                let (found, last) = (batch.base_sequence, expected.base_sequence - 1);
                Err(ProducerCheckError::OutOfOrderSequence { found, last })
            }
            _ => Ok(()),
        }
    }

    /// Counts a batch that follows a gap. Returns true if it may have been in flight behind a rejected batch. If more
    /// of them arrive, the producer has given up the rejected one, and must learn of the gap.
    pub(super) fn count_behind(&mut self, batch: &ProducerBatch) -> bool {
        let Some(expected) = self.0.get_mut(&batch.id) else { return false };
        let is_behind = expected.is_before(batch) && expected.behind < BEHIND_MAX;
        expected.behind += usize::from(is_behind);
        is_behind
    }

    /// Removes a producer because it has state, which replaces the expected sequence.
    pub(super) fn forget(&mut self, id: ProducerId) {
        self.0.remove(&id);
    }

    /// Removes producers that did not retry.
    pub(super) fn expire(&mut self, now_ms: i64, expiration_ms: i64) {
        self.0.retain(|_, expected| expected.since_ms > now_ms.saturating_sub(expiration_ms));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn batch(id: i64, epoch: i16, base_sequence: i32) -> ProducerBatch {
        ProducerBatch { id: ProducerId(id), epoch: ProducerEpoch(epoch), base_sequence }
    }

    #[test]
    fn later_batches_are_rejected_until_the_first_is_retried() {
        let mut expected_sequences = ExpectedSequences::default();
        assert_eq!(expected_sequences.check(&batch(1, 0, 5)), Ok(()));
        expected_sequences.record(&batch(1, 0, 0), 0);
        // Rejecting a later batch does not change the expected sequence.
        expected_sequences.record(&batch(1, 0, 5), 0);
        let gap = ProducerCheckError::OutOfOrderSequence { found: 5, last: -1 };
        assert_eq!(expected_sequences.check(&batch(1, 0, 5)), Err(gap));
        assert_eq!(expected_sequences.check(&batch(1, 0, 0)), Ok(()));
        assert_eq!(expected_sequences.check(&batch(2, 0, 5)), Ok(()), "another producer");
        assert_eq!(expected_sequences.check(&batch(1, 1, 5)), Ok(()), "a new producer epoch starts anywhere");
        expected_sequences.record(&batch(1, 1, 0), 0);
        let current = ProducerEpoch(1);
        let stale = ProducerCheckError::InvalidProducerEpoch { found: ProducerEpoch(0), current };
        assert_eq!(expected_sequences.check(&batch(1, 0, 0)), Err(stale));
        expected_sequences.forget(ProducerId(1));
        assert_eq!(expected_sequences.check(&batch(1, 1, 5)), Ok(()));
        expected_sequences.record(&batch(2, 0, 5), 0);
        assert_eq!(expected_sequences.check(&batch(2, 0, 3)), Ok(()), "an earlier batch was truncated");
        // The order of the rejections does not matter.
        for (first, behind) in [(0, 5), (i32::MAX - 1, 3)] {
            expected_sequences.record(&batch(3, 0, behind), 0);
            expected_sequences.record(&batch(3, 0, first), 0);
            expected_sequences.record(&batch(3, 0, behind), 0);
            assert_eq!(expected_sequences.check(&batch(3, 0, first)), Ok(()));
            assert!(expected_sequences.check(&batch(3, 0, behind)).is_err());
            expected_sequences.forget(ProducerId(3));
        }
    }

    #[test]
    fn only_batches_in_flight_count_as_behind_a_rejected_one() {
        let mut expected_sequences = ExpectedSequences::default();
        for _ in 0..2 {
            expected_sequences.record(&batch(1, 0, 5), 0);
            for other in [batch(2, 0, 6), batch(1, 1, 6), batch(1, 0, 5), batch(1, 0, 4)] {
                assert!(!expected_sequences.count_behind(&other), "{other:?}");
            }
            let behind = [6; 5].map(|sequence| expected_sequences.count_behind(&batch(1, 0, sequence)));
            assert_eq!(behind, [true, true, true, true, false]);
        }
    }

    #[test]
    fn producers_that_do_not_retry_are_forgotten() {
        let mut expected_sequences = ExpectedSequences::default();
        for id in 0..PRODUCERS_MAX as i64 + 1 {
            expected_sequences.record(&batch(id, 0, 0), id);
        }
        assert_eq!(expected_sequences.0.len(), PRODUCERS_MAX);
        assert_eq!(expected_sequences.check(&batch(0, 0, 5)), Ok(()));
        expected_sequences.expire(200, 100);
        assert_eq!(expected_sequences.check(&batch(100, 0, 5)), Ok(()));
        assert!(expected_sequences.check(&batch(101, 0, 5)).is_err());
    }
}
