//! The producers of a partition: which batches and markers may be appended, and how far readers of committed records
//! may read.
//!
//! Pure: time is an argument.

use super::append::AppendError;
use super::expected_sequence::ExpectedSequences;
use super::marker_attempts::MarkerAttempts;
use super::transaction::{ActiveProducer, EndTransactionError};
use super::uncommitted_markers::UncommittedMarkers;
use super::verifications::{Verification, Verifications};
use crate::ids::{Offset, Producer, TransactionEnd};
use crate::log::batch::{BatchMeta, ProducerBatch};
use crate::log::producer_states::{ProducerCheck, ProducerCheckError, ProducerStates};

#[derive(Default)]
pub(super) struct Producers {
    /// Includes batches that are not on disk yet.
    states: ProducerStates,
    /// The next sequence of producers whose batch was rejected.
    expected_sequences: ExpectedSequences,
    pub(super) verifications: Verifications,
    marker_attempts: MarkerAttempts,
    uncommitted_markers: UncommittedMarkers,
}

impl Producers {
    /// `states` are those of the log.
    pub(super) fn new(states: ProducerStates) -> Self {
        Self { states, ..Self::default() }
    }

    /// Checks that a client's batch follows the last one of its producer.
    pub(super) fn check(
        &self,
        batch: &ProducerBatch,
        last_offset_delta: i32,
    ) -> Result<ProducerCheck, ProducerCheckError> {
        if self.states.get(batch.id).is_none() {
            self.expected_sequences.check(batch)?;
        }
        self.states.check(batch, last_offset_delta)
    }

    /// Does the same as [`Self::check`] for a batch whose turn has come, and tells apart the reasons for a gap.
    pub(super) fn check_for_append(
        &mut self,
        batch: &ProducerBatch,
        last_offset_delta: i32,
    ) -> Result<ProducerCheck, AppendError> {
        match self.check(batch, last_offset_delta) {
            Err(ProducerCheckError::OutOfOrderSequence { .. })
                if self.expected_sequences.count_behind(batch) =>
            {
                Err(AppendError::BehindRejected)
            }
            checked => Ok(checked?),
        }
    }

    /// Checks that a client's new batch continues the producer's transaction, begins one that is verified, or belongs
    /// to none.
    pub(super) fn check_transaction(
        &self,
        batch: &ProducerBatch,
        is_transactional: bool,
    ) -> Result<(), AppendError> {
        let state = self.states.get(batch.id).filter(|state| state.transaction_start.is_some());
        if !is_transactional {
            return if state.is_some() { Err(AppendError::OpenTransaction) } else { Ok(()) };
        }
        let continues = state.is_some_and(|state| state.epoch == batch.epoch);
        let may_begin = || self.verifications.is_confirmed(producer_of(batch));
        if continues || may_begin() { Ok(()) } else { Err(AppendError::Unverified) }
    }

    /// Begins to verify the transaction of a client's transactional batch. `None` if the batch needs no verification.
    pub(super) fn begin_verification(
        &mut self,
        batch: &ProducerBatch,
        last_offset_delta: i32,
        now_ms: i64,
    ) -> Option<Verification> {
        match self.check(batch, last_offset_delta) {
            Ok(ProducerCheck::Duplicate { .. }) | Err(ProducerCheckError::InvalidProducerEpoch { .. }) => {
                return None;
            }
            // The batches before an out-of-order batch may wait for the same verification.
            Ok(ProducerCheck::New) | Err(ProducerCheckError::OutOfOrderSequence { .. }) => {}
        }
        if self.check_transaction(batch, true).is_ok() {
            return None;
        }
        // No later batch of the producer may be appended before this one, even if its verification ends earlier.
        self.expect_retry(batch, now_ms);
        Some(self.verifications.begin(producer_of(batch), now_ms))
    }

    /// Returns true if the marker must be appended, and false if the log has it already. Ends the verification of the
    /// marker's transaction in both cases.
    pub(super) fn needs_marker(
        &mut self,
        end: &TransactionEnd,
        has_enough_replicas: bool,
        now_ms: i64,
    ) -> Result<bool, EndTransactionError> {
        let state = self.states.get(end.producer.id);
        if state.is_some_and(|state| state.coordinator_epoch > end.coordinator_epoch) {
            return Err(EndTransactionError::CoordinatorFenced);
        }
        if state.is_some_and(|state| state.epoch > end.producer.epoch) {
            return Err(EndTransactionError::InvalidProducerEpoch);
        }
        if !self.marker_attempts.admit(end, now_ms) {
            return Err(EndTransactionError::OldAttempt);
        }
        match end.raises_epoch {
            true => self.verifications.end_before(end.producer),
            // The next transaction has the same epoch. Its verification must begin again, because the answer may be
            // about this one.
            false => self.verifications.end(end.producer.id),
        }
        let Some(state) = state.filter(|state| state.epoch == end.producer.epoch) else { return Ok(true) };
        if end.raises_epoch {
            // The producer reaches this epoch with the marker, so the log has it. An open transaction is a later one.
            return Ok(false);
        }
        // Nothing distinguishes a repeated marker from that of the next transaction. A marker that ends nothing does
        // no harm. But while too few replicas are in sync, each attempt of the coordinator would add another one.
        let may_be_repeated =
            state.transaction_start.is_none() && state.coordinator_epoch == end.coordinator_epoch;
        Ok(has_enough_replicas || !may_be_repeated)
    }

    /// Records a rejected batch that its producer will retry. Also records producers that have state, although that
    /// state would reveal the gap in the sequence: a truncation may remove the state.
    pub(super) fn expect_retry(&mut self, batch: &ProducerBatch, now_ms: i64) {
        self.expected_sequences.record(batch, now_ms);
    }

    /// Adds a batch that was appended.
    pub(super) fn add(&mut self, batch: &BatchMeta, high_watermark: Offset, now_ms: i64) {
        if let Some(ended) = self.states.update(batch, now_ms) {
            self.uncommitted_markers.add(ended, high_watermark);
        }
        if let Some(producer) = &batch.producer {
            self.expected_sequences.forget(producer.id);
            // A marker has ended the verifications that it must end: see `needs_marker`.
            if !batch.is_control {
                self.verifications.end(producer.id);
            }
        }
    }

    /// Returns the last stable offset: all records below it are committed, and so are the ends of their transactions.
    /// It moves only together with the high watermark.
    pub(super) fn last_stable_offset(&self, log_start: Offset, high_watermark: Offset) -> Offset {
        let firsts = [self.states.first_open_offset(), self.uncommitted_markers.first_offset(high_watermark)];
        let first = firsts.into_iter().flatten().min();
        // The first records of the transaction may have been deleted.
        first.map_or(high_watermark, |first| first.max(log_start).min(high_watermark))
    }

    /// Replaces the states by those of the log, which was truncated to `end`.
    pub(super) fn truncated(&mut self, states: ProducerStates, end: Offset) {
        self.states = states;
        self.uncommitted_markers.truncate(end);
    }

    /// Removes the state of idle producers, as the log does in its checkpoints.
    pub(super) fn expire(&mut self, now_ms: i64, expiration_ms: i64) {
        self.states.expire(now_ms, expiration_ms);
        self.expected_sequences.expire(now_ms, expiration_ms);
        self.verifications.expire(now_ms, expiration_ms);
        self.marker_attempts.expire(now_ms, expiration_ms);
    }

    pub(super) fn active(&self) -> Vec<ActiveProducer> {
        let active = self.states.iter().map(|(id, state)| ActiveProducer {
            producer: Producer { id, epoch: state.epoch },
            last_sequence: state.batches.back().map_or(-1, |last| last.last_sequence),
            last_append_ms: state.last_append_ms,
            coordinator_epoch: state.coordinator_epoch,
            transaction_start: state.transaction_start,
        });
        active.collect()
    }
}

fn producer_of(batch: &ProducerBatch) -> Producer {
    Producer { id: batch.id, epoch: batch.epoch }
}
