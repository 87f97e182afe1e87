//! Which producers may begin a transaction in this partition, because the transaction's coordinator has confirmed it
//! (KIP-890).
//!
//! A batch may arrive after its transaction has ended. It would begin another transaction, which no coordinator knows
//! and nobody ends, so readers of committed records would wait forever. So the leader asks the coordinator before it
//! appends the first batch of a transaction. The answer counts only until the next marker of the producer: if the
//! coordinator has ended the transaction right after its answer, the marker comes before the batch.
//!
//! With transactions v2, the client gets the epoch of its next transaction before the markers of the last one are
//! written. So the next verification may begin before the marker arrives, and the marker must not end it. It ends those
//! of lower epochs only.
//!
//! Pure: time is an argument.

use std::collections::BTreeMap;

use crate::ids::{Producer, ProducerId};

/// Limit of producers per partition. Beyond it, the lowest producer ids are forgotten, and must be verified again.
const PRODUCERS_MAX: usize = 10_000;

/// A question for the coordinator: does this partition belong to an open transaction of the producer?
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Verification {
    pub(crate) producer: Producer,
    /// Differs for each transaction, so that a late answer can't confirm the next one.
    number: u64,
}

#[derive(Debug, Default)]
pub(super) struct Verifications {
    /// Those since the last marker of each producer.
    by_producer: BTreeMap<ProducerId, Begun>,
    /// How many verifications have begun.
    count: u64,
}

#[derive(Debug)]
struct Begun {
    verification: Verification,
    is_confirmed: bool,
    since_ms: i64,
}

impl Verifications {
    /// Begins a verification. The batches that a producer has in flight share one.
    pub(super) fn begin(&mut self, producer: Producer, now_ms: i64) -> Verification {
        let known = self.by_producer.get(&producer.id).map(|begun| begun.verification);
        if let Some(verification) = known.filter(|known| known.producer == producer) {
            return verification;
        }
        self.count += 1;
        let verification = Verification { producer, number: self.count };
        // A producer that was replaced by one with a higher epoch gets no confirmation.
        if known.is_none_or(|known| known.producer.epoch < producer.epoch) {
            if self.by_producer.len() >= PRODUCERS_MAX {
                self.by_producer.pop_first();
            }
            let begun = Begun { verification, is_confirmed: false, since_ms: now_ms };
            self.by_producer.insert(producer.id, begun);
        }
        verification
    }

    /// Records the coordinator's confirmation. Without effect if the verification has ended.
    pub(super) fn confirm(&mut self, verification: Verification) {
        if let Some(begun) = self.by_producer.get_mut(&verification.producer.id)
            && begun.verification == verification
        {
            begun.is_confirmed = true;
        }
    }

    /// True if the producer may begin a transaction.
    pub(super) fn is_confirmed(&self, producer: Producer) -> bool {
        let begun = self.by_producer.get(&producer.id);
        begun.is_some_and(|begun| begun.is_confirmed && begun.verification.producer == producer)
    }

    /// Ends the producer's verification, whatever its epoch is.
    pub(super) fn end(&mut self, id: ProducerId) {
        self.by_producer.remove(&id);
    }

    /// Ends the verification of the producer's earlier epochs. One of this epoch or a later one stays.
    pub(super) fn end_before(&mut self, producer: Producer) {
        let known = self.by_producer.get(&producer.id);
        if known.is_some_and(|begun| begun.verification.producer.epoch < producer.epoch) {
            self.by_producer.remove(&producer.id);
        }
    }

    pub(super) fn end_all(&mut self) {
        self.by_producer.clear();
    }

    /// Removes producers that did not send the batch.
    pub(super) fn expire(&mut self, now_ms: i64, expiration_ms: i64) {
        self.by_producer.retain(|_, begun| begun.since_ms > now_ms.saturating_sub(expiration_ms));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ids::ProducerEpoch;

    fn producer(id: i64, epoch: i16) -> Producer {
        Producer { id: ProducerId(id), epoch: ProducerEpoch(epoch) }
    }

    #[test]
    fn a_producer_is_confirmed_until_its_next_marker() {
        let mut verifications = Verifications::default();
        let first = verifications.begin(producer(1, 0), 0);
        assert_eq!(first.producer, producer(1, 0));
        assert!(!verifications.is_confirmed(producer(1, 0)), "the coordinator has not answered");
        assert_eq!(verifications.begin(producer(1, 0), 0), first, "another batch waits for the same answer");
        verifications.confirm(first);
        assert!(verifications.is_confirmed(producer(1, 0)));
        assert!(!verifications.is_confirmed(producer(1, 1)), "another epoch");
        assert!(!verifications.is_confirmed(producer(2, 0)), "another producer");
        verifications.end(ProducerId(1));
        assert!(!verifications.is_confirmed(producer(1, 0)));
    }

    /// The coordinator confirms a transaction and then ends it. Its answer arrives here after the marker.
    #[test]
    fn an_answer_that_comes_after_the_marker_has_no_effect() {
        let mut verifications = Verifications::default();
        let before = verifications.begin(producer(1, 0), 0);
        verifications.end(ProducerId(1));
        verifications.confirm(before);
        assert!(!verifications.is_confirmed(producer(1, 0)));
        // The next transaction has the same epoch, as in version 1 of transactions.
        let after = verifications.begin(producer(1, 0), 0);
        verifications.confirm(before);
        assert!(!verifications.is_confirmed(producer(1, 0)));
        verifications.confirm(after);
        assert!(verifications.is_confirmed(producer(1, 0)));
    }

    /// With transactions v2, the marker has the epoch of the next transaction.
    #[test]
    fn only_earlier_epochs_end_with_a_raised_one() {
        let mut verifications = Verifications::default();
        for (epoch, is_kept) in [(0, false), (1, true), (2, true)] {
            let begun = verifications.begin(producer(1, epoch), 0);
            verifications.end_before(producer(1, 1));
            verifications.confirm(begun);
            assert_eq!(verifications.is_confirmed(producer(1, epoch)), is_kept, "epoch {epoch}");
        }
    }

    #[test]
    fn a_replaced_producer_does_not_disturb_its_successor() {
        let mut verifications = Verifications::default();
        let old = verifications.begin(producer(1, 0), 0);
        let new = verifications.begin(producer(1, 1), 0);
        verifications.confirm(old);
        assert!(!verifications.is_confirmed(producer(1, 0)));
        verifications.confirm(new);
        let late = verifications.begin(producer(1, 0), 0);
        verifications.confirm(late);
        assert!(!verifications.is_confirmed(producer(1, 0)));
        assert!(verifications.is_confirmed(producer(1, 1)));
    }

    #[test]
    fn producers_that_never_send_their_batch_are_forgotten() {
        let mut verifications = Verifications::default();
        for id in 0..PRODUCERS_MAX as i64 + 1 {
            let begun = verifications.begin(producer(id, 0), id);
            verifications.confirm(begun);
        }
        assert_eq!(verifications.by_producer.len(), PRODUCERS_MAX);
        assert!(!verifications.is_confirmed(producer(0, 0)));
        verifications.expire(200, 100);
        assert!(!verifications.is_confirmed(producer(100, 0)));
        assert!(verifications.is_confirmed(producer(101, 0)));
        verifications.end_all();
        assert!(!verifications.is_confirmed(producer(101, 0)));
    }
}
