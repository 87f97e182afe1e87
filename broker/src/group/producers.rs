//! The producers that commit offsets of a partition's groups in transactions.

use std::collections::{BTreeSet, HashMap};
use std::time::Duration;

use super::config::{FENCE_TIME, FENCED_PRODUCERS_MAX, PENDING_OFFSETS_MAX};
use super::{GroupError, OffsetKey, VerifiedProducer};
use crate::coordinator::Timers;
use crate::ids::{Producer, ProducerEpoch, ProducerId, TransactionEnd};

#[derive(Debug, Default)]
pub(super) struct Producers {
    /// The latest requests. They are not stored: they only keep out delayed ones, and those don't reach the next
    /// coordinator of the groups.
    latest: HashMap<ProducerId, Latest>,
    /// When the latest requests of each producer may be forgotten.
    expiry: Timers<ProducerId>,
    /// The offsets of the open transactions. Their values are in the groups.
    pending: HashMap<ProducerId, BTreeSet<OffsetKey>>,
    pending_count: usize,
    /// The number of transactions that have ended.
    ended_count: u64,
}

/// The newest epochs in the requests about a producer.
#[derive(Debug)]
struct Latest {
    epoch: ProducerEpoch,
    /// `None` if no transaction has ended.
    end: Option<EndAttempt>,
    /// The value of `ended_count` when its last transaction ended and the next one had the same epoch.
    ended_at: u64,
}

/// The epoch of a transaction's coordinator, and the number of its attempt to end the transaction.
type EndAttempt = (i32, Option<u64>);

impl Producers {
    pub(super) fn ended_count(&self) -> u64 {
        self.ended_count
    }

    /// Checks that the producer's transaction has not ended since its coordinator was asked about it. Offsets that came
    /// after the end would become part of a transaction that nobody ends. With transactions v2, the epoch shows that.
    pub(super) fn check_verified(&self, verified: &VerifiedProducer) -> Result<(), GroupError> {
        let latest = self.latest.get(&verified.producer.id);
        match latest.is_some_and(|latest| latest.ended_at > verified.since) {
            true => Err(GroupError::Unverified),
            false => Ok(()),
        }
    }

    /// Checks whether the producer may commit offsets in its transaction, and fences its earlier epochs.
    pub(super) fn admit(&mut self, producer: Producer, now: Duration) -> Result<(), GroupError> {
        if self.latest.get(&producer.id).is_some_and(|latest| producer.epoch < latest.epoch) {
            return Err(GroupError::ProducerFenced);
        }
        if self.pending_count >= PENDING_OFFSETS_MAX {
            return Err(GroupError::CoordinatorNotAvailable);
        }
        self.fence(producer, None, now);
        Ok(())
    }

    /// Checks whether a coordinator may end the producer's transaction, and fences all that came before this attempt.
    /// Without transactions v2, a delayed attempt would end the producer's next transaction.
    pub(super) fn admit_end(&mut self, end: &TransactionEnd, now: Duration) -> Result<(), GroupError> {
        let latest = self.latest.get(&end.producer.id).and_then(|latest| latest.end);
        if let Some((coordinator_epoch, attempt)) = latest {
            if end.coordinator_epoch < coordinator_epoch {
                return Err(GroupError::CoordinatorFenced);
            }
            let is_old = end.attempt.is_some() && end.attempt < attempt;
            if is_old && end.coordinator_epoch == coordinator_epoch {
                return Err(GroupError::OldAttempt);
            }
        }
        self.fence(end.producer, Some((end.coordinator_epoch, end.attempt)), now);
        self.ended_count += 1;
        if let Some(latest) = self.latest.get_mut(&end.producer.id).filter(|_| !end.raises_epoch) {
            latest.ended_at = self.ended_count;
        }
        Ok(())
    }

    /// Refuses earlier epochs of the producer, and earlier attempts to end its transactions, from now on.
    fn fence(&mut self, producer: Producer, end: Option<EndAttempt>, now: Duration) {
        let new = || Latest { epoch: producer.epoch, end, ended_at: 0 };
        let latest = self.latest.entry(producer.id).or_insert_with(new);
        latest.epoch = latest.epoch.max(producer.epoch);
        latest.end = latest.end.max(end);
        self.expiry.set(producer.id, now.saturating_add(FENCE_TIME));
        // If there are too many, the oldest one is forgotten early.
        let is_full = self.latest.len() > FENCED_PRODUCERS_MAX;
        let mut due = if is_full { Duration::MAX } else { now };
        while let Some(producer_id) = self.expiry.pop_due(due) {
            self.latest.remove(&producer_id);
            due = now;
        }
    }

    pub(super) fn add_pending(&mut self, producer_id: ProducerId, key: OffsetKey) {
        if self.pending.entry(producer_id).or_default().insert(key) {
            self.pending_count += 1;
        }
    }

    pub(super) fn remove_pending(&mut self, producer_id: ProducerId, key: &OffsetKey) {
        let Some(keys) = self.pending.get_mut(&producer_id) else { return };
        if keys.remove(key) {
            self.pending_count -= 1;
        }
        if keys.is_empty() {
            self.pending.remove(&producer_id);
        }
    }

    /// Returns the offsets of the producer's open transaction.
    pub(super) fn pending(&self, producer_id: ProducerId) -> impl Iterator<Item = &OffsetKey> {
        self.pending.get(&producer_id).into_iter().flatten()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn producer(id: i64, epoch: i16) -> Producer {
        Producer { id: ProducerId(id), epoch: ProducerEpoch(epoch) }
    }

    #[test]
    fn earlier_epochs_are_fenced_for_a_while() {
        let mut producers = Producers::default();
        let mut check = |epoch, now, expected| {
            assert_eq!(producers.admit(producer(1, epoch), now), expected, "epoch {epoch} at {now:?}");
        };
        let fenced = Err(GroupError::ProducerFenced);
        check(1, Duration::ZERO, Ok(()));
        check(3, Duration::ZERO, Ok(()));
        check(2, FENCE_TIME / 2, fenced);
        check(3, FENCE_TIME / 2, Ok(()));
        check(2, FENCE_TIME, fenced);
        producers.fence(producer(2, 0), None, FENCE_TIME * 2);
        assert_eq!(producers.admit(producer(1, 2), FENCE_TIME * 2), Ok(()));
    }

    #[test]
    fn the_number_of_fenced_producers_is_limited() {
        let mut producers = Producers::default();
        for id in 0..=FENCED_PRODUCERS_MAX as i64 {
            producers.fence(producer(id, 1), None, Duration::ZERO);
        }
        assert_eq!(producers.latest.len(), FENCED_PRODUCERS_MAX);
        assert_eq!(producers.admit(producer(1, 0), Duration::ZERO), Err(GroupError::ProducerFenced));
        assert_eq!(producers.admit(producer(0, 0), Duration::ZERO), Ok(()), "the oldest is forgotten");
    }
}
