//! Idempotent producers: remembers the last batches and the open transaction of each producer, and checks that the next
//! batch follows the last one.
//!
//! This module does no I/O. The partition's leader has a [`ProducerStates`] to check new batches, and storage has
//! another one for the batches on disk. Both change through [`ProducerStates::update`].

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use millstream_base::ids::{Offset, Producer, ProducerEpoch, ProducerId};

use super::batch::{BatchMeta, ProducerBatch};

/// Batches remembered per producer: as many as a producer may have in flight
/// (`max.in.flight.requests.per.connection` with idempotence).
pub const PRODUCER_BATCHES_MAX: usize = 5;

/// Producers remembered per partition. If there are more, the longest idle ones are forgotten as if they had expired.
/// Without this limit, a client could invent producer ids faster than `producer.id.expiration.ms` removes them.
/// Producers with an open transaction don't count: a coordinator has confirmed them, and they are never forgotten.
pub const PRODUCERS_MAX: usize = 50_000;

/// The coordinator epoch of a producer without a marker.
pub(crate) const NO_COORDINATOR_EPOCH: i32 = -1;

/// A batch that a producer appended.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct AppendedBatch {
    pub base_sequence: i32,
    pub last_sequence: i32,
    pub base_offset: Offset,
    /// Inclusive.
    pub last_offset: Offset,
}

/// State of one producer on one partition.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ProducerState {
    pub epoch: ProducerEpoch,
    /// Time at which the producer's last batch was appended here. Expiration counts from it. The client chooses the
    /// timestamps of its records, so they don't count: a producer that copies old records is active.
    pub last_append_ms: i64,
    /// The last batches of this epoch, oldest first; empty after a transaction marker alone.
    pub batches: VecDeque<AppendedBatch>,
    /// The first offset of the producer's open transaction.
    pub transaction_start: Option<Offset>,
    /// The epoch of the coordinator that wrote the last marker; -1 if there was none.
    pub coordinator_epoch: i32,
}

impl ProducerState {
    pub(crate) fn new(epoch: ProducerEpoch, now_ms: i64) -> Self {
        Self {
            epoch,
            last_append_ms: now_ms,
            batches: VecDeque::new(),
            transaction_start: None,
            coordinator_epoch: NO_COORDINATOR_EPOCH,
        }
    }

    /// Sets the epoch. If it changes, forgets the batches of the old one and returns true.
    fn set_epoch(&mut self, epoch: ProducerEpoch) -> bool {
        let is_new = self.epoch != epoch;
        if is_new {
            self.epoch = epoch;
            self.batches.clear();
        }
        is_new
    }
}

/// A transaction that a marker has ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct EndedTransaction {
    pub producer_id: ProducerId,
    pub first_offset: Offset,
    pub marker_offset: Offset,
    pub is_commit: bool,
}

/// Result of checking a valid batch.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ProducerCheck {
    /// The batch is new, and must be appended.
    New,
    /// The batch is in the log already. The answer has its offsets.
    Duplicate { base_offset: Offset, last_offset: Offset },
}

/// Reason why a batch must not be appended.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum ProducerCheckError {
    #[error("sequence {found} doesn't follow {last}")]
    OutOfOrderSequence { found: i32, last: i32 },
    #[error("producer epoch {} is older than {}", found.0, current.0)]
    InvalidProducerEpoch { found: ProducerEpoch, current: ProducerEpoch },
}

/// States of all producers of one partition.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ProducerStates {
    producers: BTreeMap<ProducerId, ProducerState>,
    /// The first offset of each open transaction, with its producer.
    open: BTreeSet<(Offset, ProducerId)>,
}

impl ProducerStates {
    pub fn iter(&self) -> impl Iterator<Item = (ProducerId, &ProducerState)> {
        self.producers.iter().map(|(id, state)| (*id, state))
    }

    pub fn get(&self, id: ProducerId) -> Option<&ProducerState> {
        self.producers.get(&id)
    }

    pub fn len(&self) -> usize {
        self.producers.len()
    }

    pub fn is_empty(&self) -> bool {
        self.producers.is_empty()
    }

    /// The first offset of the earliest open transaction. Cheap.
    pub fn first_open_offset(&self) -> Option<Offset> {
        self.open.first().map(|(first_offset, _)| *first_offset)
    }

    /// Checks that a client's batch follows the last one of its producer. A producer without state may start with any
    /// sequence: its state may have expired, or its records may have been deleted (KIP-360).
    pub fn check(
        &self,
        batch: &ProducerBatch,
        last_offset_delta: i32,
    ) -> Result<ProducerCheck, ProducerCheckError> {
        let Some(state) = self.producers.get(&batch.id) else {
            return Ok(ProducerCheck::New);
        };
        if batch.epoch < state.epoch {
            return Err(ProducerCheckError::InvalidProducerEpoch {
                found: batch.epoch,
                current: state.epoch,
            });
        }
        if batch.epoch > state.epoch {
            return match batch.base_sequence {
                0 => Ok(ProducerCheck::New),
                found => Err(ProducerCheckError::OutOfOrderSequence { found, last: -1 }),
            };
        }
        let last_sequence = batch.last_sequence(last_offset_delta);
        let duplicate = state
            .batches
            .iter()
            .find(|known| known.base_sequence == batch.base_sequence && known.last_sequence == last_sequence);
        if let Some(known) = duplicate {
            return Ok(ProducerCheck::Duplicate {
                base_offset: known.base_offset,
                last_offset: known.last_offset,
            });
        }
        let last = match state.batches.back() {
            Some(known) => known.last_sequence,
            // The transaction has batches, but a truncation has removed all known ones.
            None if state.transaction_start.is_some() => return Ok(ProducerCheck::New),
            None => -1,
        };
        let follows = match last {
            i32::MAX => batch.base_sequence == 0,
            _ => batch.base_sequence == last + 1,
        };
        if follows {
            Ok(ProducerCheck::New)
        } else {
            Err(ProducerCheckError::OutOfOrderSequence { found: batch.base_sequence, last })
        }
    }

    /// Adds a batch to the state of its producer, without a check: the batch is already accepted. `now_ms` is the
    /// time of the append. Recovery passes the current time, because the producer may have been active until a moment
    /// ago. Returns the transaction that the batch has ended.
    pub fn update(&mut self, batch: &BatchMeta, now_ms: i64) -> Option<EndedTransaction> {
        let producer = batch.producer?;
        let is_full = self.producers.len().saturating_sub(self.open.len()) >= PRODUCERS_MAX;
        if is_full && !self.producers.contains_key(&producer.id) {
            self.forget_longest_idle();
        }
        let new_state = || ProducerState::new(producer.epoch, now_ms);
        let state = self.producers.entry(producer.id).or_insert_with(new_state);
        let is_new_epoch = state.set_epoch(producer.epoch);
        state.last_append_ms = now_ms;
        if let Some(marker) = batch.marker {
            state.coordinator_epoch = marker.coordinator_epoch;
            let first_offset = state.transaction_start.take()?;
            self.open.remove(&(first_offset, producer.id));
            // A truncation has removed the known batches. So the next sequence is unknown, and the producer must be,
            // too: otherwise its next batch would be refused.
            if state.batches.is_empty() && !is_new_epoch {
                self.producers.remove(&producer.id);
            }
            let (producer_id, marker_offset) = (producer.id, batch.base_offset);
            let is_commit = marker.is_commit;
            return Some(EndedTransaction { producer_id, first_offset, marker_offset, is_commit });
        }
        if batch.is_control {
            return None;
        }
        if batch.is_transactional && state.transaction_start.is_none() {
            state.transaction_start = Some(batch.base_offset);
            self.open.insert((batch.base_offset, producer.id));
        }
        if state.batches.len() == PRODUCER_BATCHES_MAX {
            state.batches.pop_front();
        }
        let delta = (batch.last_offset.0 - batch.base_offset.0) as i32;
        state.batches.push_back(AppendedBatch {
            base_sequence: producer.base_sequence,
            last_sequence: producer.last_sequence(delta),
            base_offset: batch.base_offset,
            last_offset: batch.last_offset,
        });
        None
    }

    /// Removes producers that have appended nothing for `producer.id.expiration.ms`, unless they have an open
    /// transaction.
    pub fn expire(&mut self, now_ms: i64, producer_id_expiration_ms: i64) {
        let cutoff = now_ms.saturating_sub(producer_id_expiration_ms);
        self.producers.retain(|_, state| state.last_append_ms > cutoff || state.transaction_start.is_some());
    }

    /// Removes the batches and the transactions that a truncation to `end` has removed from the log. A producer
    /// without any batches left is removed, too, unless its transaction is still open. Otherwise, its next batch would
    /// be refused because of the gap that the truncation made.
    pub(crate) fn truncate(&mut self, end: Offset) {
        self.open.retain(|(first_offset, _)| *first_offset < end);
        self.producers.retain(|_, state| {
            let before = state.batches.len();
            state.batches.retain(|batch| batch.last_offset < end);
            state.transaction_start = state.transaction_start.filter(|first_offset| *first_offset < end);
            before == 0 || !state.batches.is_empty() || state.transaction_start.is_some()
        });
    }

    /// Opens a transaction again, because a truncation has removed its marker. `producer` has the epoch from before the
    /// marker.
    pub(crate) fn reopen(&mut self, producer: Producer, first_offset: Offset, now_ms: i64) {
        let new_state = || ProducerState::new(producer.epoch, now_ms);
        let state = self.producers.entry(producer.id).or_insert_with(new_state);
        state.set_epoch(producer.epoch);
        let first_offset = *state.transaction_start.get_or_insert(first_offset);
        self.open.insert((first_offset, producer.id));
    }

    /// Restores a producer from a checkpoint.
    pub(crate) fn insert(&mut self, id: ProducerId, state: ProducerState) {
        self.open.extend(state.transaction_start.map(|first_offset| (first_offset, id)));
        self.producers.insert(id, state);
    }

    /// Removes a tenth of the idle producers at once, so that the scan isn't repeated for each new producer.
    fn forget_longest_idle(&mut self) {
        let idle = self.producers.iter().filter(|(_, state)| state.transaction_start.is_none());
        let mut idle: Vec<(i64, ProducerId)> = idle.map(|(id, state)| (state.last_append_ms, *id)).collect();
        idle.sort_unstable();
        let excess = idle.len().saturating_sub(PRODUCERS_MAX - PRODUCERS_MAX / 10);
        for (_, id) in idle.into_iter().take(excess) {
            self.producers.remove(&id);
        }
    }
}

#[cfg(test)]
mod tests;
