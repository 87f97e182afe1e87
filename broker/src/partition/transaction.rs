//! Transactions on the leader of a partition: how one begins here, and how its coordinator ends it.
//!
//! ```text
//! first batch -> begin_verification -> coordinator -> verified -> append      (opens the transaction)
//! coordinator has decided -> end_transaction -> marker                        (ends it, and its verification)
//! ```

use bytes::Bytes;
use millstream_record::{EndTransactionMarker, RecordBatch};

use super::Partition;
use super::append::{AppendError, Appended};
use super::leader::Acks;
use super::validate::{InvalidBatch, ValidBatch};
use super::verifications::Verification;
use crate::ids::{LeaderEpoch, Offset, Producer, TransactionEnd};
use crate::log::batch::{BatchMeta, ProducerBatch};

/// Why a marker was not written.
#[derive(Debug, thiserror::Error)]
pub(crate) enum EndTransactionError {
    #[error("a newer coordinator has ended a transaction of this producer")]
    CoordinatorFenced,
    #[error("the producer has a newer epoch")]
    InvalidProducerEpoch,
    #[error("a later attempt to end the transaction has arrived first")]
    OldAttempt,
    #[error(transparent)]
    Append(#[from] AppendError),
}

/// A producer that has written to the partition, and has not expired.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct ActiveProducer {
    pub(crate) producer: Producer,
    /// -1 if the producer has written no records in its epoch.
    pub(crate) last_sequence: i32,
    pub(crate) last_append_ms: i64,
    /// -1 if the producer has ended no transaction here.
    pub(crate) coordinator_epoch: i32,
    pub(crate) transaction_start: Option<Offset>,
}

impl Partition {
    /// Returns a verification to pass with the coordinator before this batch may begin a transaction here. `None` if
    /// the batch needs none: it isn't transactional, continues an open transaction or one that is verified already, is
    /// a duplicate, or will be refused anyway.
    pub(crate) fn begin_verification(&self, bytes: &[u8]) -> Option<Verification> {
        let (batch, _) = RecordBatch::split_first(bytes).ok()?;
        if !batch.is_transactional() || batch.validate_client_header().is_err() {
            return None;
        }
        let producer = ProducerBatch::of(&batch)?;
        let now_ms = self.clock.wall_ms();
        let mut state = self.state();
        state.leader().ok()?;
        state.producers.begin_verification(&producer, batch.last_offset_delta(), now_ms)
    }

    /// Lets the producer begin its transaction here. Without effect if the marker of that transaction has come since
    /// the verification began.
    pub(crate) fn verified(&self, verification: Verification) {
        self.state().producers.verifications.confirm(verification);
    }

    /// Appends the marker that ends a transaction. `None` if it had ended before, which is a success.
    ///
    /// The marker is written even if too few replicas are in sync. `done` reports that, and the coordinator tries
    /// again.
    pub(crate) fn end_transaction(
        &self,
        end: &TransactionEnd,
    ) -> Result<Option<Appended>, EndTransactionError> {
        let now_ms = self.clock.wall_ms();
        let mut state = self.state();
        let leader = state.leader()?;
        let (high_watermark, log_end) = (leader.high_watermark(), leader.next_offset());
        let has_enough_replicas = leader.has_enough_replicas();
        if state.producers.needs_marker(end, has_enough_replicas, now_ms)? {
            let marker = marker(end, now_ms).map_err(AppendError::from)?;
            return Ok(Some(self.append_valid(&mut state, marker, Acks::All, now_ms)?));
        }
        // With the same epoch, this may be the end of another transaction, which only a newer leader knows. So this
        // leader must not confirm it; and it can't, because it has too few replicas in sync.
        if end.raises_epoch && high_watermark >= log_end {
            return Ok(None);
        }
        // The earlier marker may not be committed yet. Its offset is unknown after a restart, so the coordinator waits
        // for the whole log.
        Ok(Some(self.appended_before(&mut state, log_end, log_end, None, Acks::All)?))
    }

    /// For DescribeProducers.
    pub(crate) fn producers(&self) -> Vec<ActiveProducer> {
        self.state().producers.active()
    }
}

/// Builds a marker. It isn't validated like a client's batch: no configuration of the topic may keep a transaction
/// open. But followers refuse a batch with an invalid header, and get no further.
fn marker(end: &TransactionEnd, now_ms: i64) -> Result<ValidBatch, InvalidBatch> {
    let marker = EndTransactionMarker { committed: end.is_commit, coordinator_epoch: end.coordinator_epoch };
    let bytes = Bytes::from(marker.to_batch(now_ms, end.producer.id.0, end.producer.epoch.0));
    let batch = RecordBatch::new(&bytes).expect("it was just built");
    batch.validate_header().map_err(|error| InvalidBatch::record(error.to_string()))?;
    let meta = BatchMeta::new(&batch, Offset::ZERO, LeaderEpoch(0));
    Ok(ValidBatch { bytes, meta, records: 1, append_time_ms: None })
}

#[cfg(test)]
mod tests;
