//! Appends batches on the leader of a partition.

use std::sync::Arc;

use bytes::Bytes;
use millstream_record::RecordBatch;

use super::leader::{Acks, Leader, ProduceDone};
use super::validate::{InvalidBatch, Origin, ValidBatch, validate, validate_sent};
use super::{Partition, Role, State};
use crate::config::TimestampType;
use crate::ids::Offset;
use crate::log::batch::{BatchMeta, ProducerBatch};
use crate::log::error::StorageError;
use crate::log::producer_states::{ProducerCheck, ProducerCheckError};

/// A batch with this leader epoch is appended only at its own base offset. So a writer that has read the whole log
/// knows that no other record came in between. Kafka's clients send -1 or a real epoch, and leaders overwrite both.
pub const CONDITIONAL_EPOCH: i32 = -27;

#[derive(Debug, thiserror::Error)]
pub enum AppendError {
    #[error(transparent)]
    Invalid(#[from] InvalidBatch),
    #[error(transparent)]
    Producer(#[from] ProducerCheckError),
    #[error("log can't be written")]
    Storage(#[source] Arc<StorageError>),
    #[error(transparent)]
    Log(#[from] crate::log::error::AppendError),
    #[error("this broker does not lead the partition")]
    NotLeader,
    /// The coordinator has not confirmed the transaction of this batch. The client may retry.
    #[error("the batch's transaction is not verified")]
    Unverified,
    /// The client may retry, after it has retried the earlier batch.
    #[error("an earlier batch of the producer was rejected")]
    BehindRejected,
    /// The producer has an open transaction, and this batch is not part of it.
    #[error("the producer has an open transaction, and the batch is not part of it")]
    OpenTransaction,
    #[error("the log does not end at the base offset of the conditional batch")]
    OtherEnd,
}

/// Why a client must retry its batch, here or at another broker.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Inadmissible {
    NotLeader,
    NotEnoughReplicas,
}

/// A batch that has offsets and is queued to be written to the disk.
#[derive(Debug)]
pub struct Appended {
    pub base_offset: Offset,
    pub log_start_offset: Offset,
    /// Set if the broker sets the records' timestamps (`LogAppendTime`).
    pub append_time_ms: Option<i64>,
    /// Number of records added to the log: 0 for a duplicate.
    pub records: i64,
    /// The indexes of the records that an ingest hook has left out.
    pub dropped: Vec<std::ops::Range<i32>>,
    /// Resolves when the records are on this broker's disk.
    pub stored: ProduceDone,
    /// Resolves when the replicas that the producer's `acks` names have the records on disk.
    pub done: ProduceDone,
}

/// A client's batch, checked before an ingest hook receives it.
#[derive(Debug)]
pub(crate) enum Sent {
    New(BatchMeta),
    /// The log already contains the batch.
    Duplicate(Appended),
}

impl Partition {
    /// Checks that this broker leads the partition and, for acks=all, that enough replicas are in sync. A client
    /// retries a rejected batch, so its later batches must not be appended before the retry.
    pub(crate) fn admit(&self, bytes: &[u8], acks: Acks) -> Result<(), Inadmissible> {
        let why = match &self.state().role {
            Role::Follower(_) => Inadmissible::NotLeader,
            Role::Leader(leader) if acks == Acks::All && !leader.has_enough_replicas() => {
                Inadmissible::NotEnoughReplicas
            }
            Role::Leader(_) => return Ok(()),
        };
        if let Some(producer) = ProducerBatch::read(bytes) {
            self.expect_retry(&producer);
        }
        Err(why)
    }

    /// Checks a client's batch before an ingest hook receives it, as far as that is possible before the hook has
    /// decided what is stored. A gap in the producer's sequences can't be detected yet: earlier batches may still be
    /// in a hook.
    pub(crate) fn check_sent(&self, bytes: &Bytes, acks: Acks) -> Result<Sent, AppendError> {
        let config = self.config();
        let meta = validate_sent(bytes, &config)?;
        let mut state = self.state();
        state.leader_for(meta.producer.as_ref(), self.clock.wall_ms())?;
        let Some(producer) = &meta.producer else { return Ok(Sent::New(meta)) };
        match state.producers.check(producer, meta.last_offset.0 as i32) {
            Ok(ProducerCheck::Duplicate { base_offset, last_offset }) => {
                let is_stamped = config.message_timestamp_type == TimestampType::LogAppendTime;
                let append_time_ms = is_stamped.then(|| self.clock.wall_ms());
                let end = last_offset.plus(1);
                let before = self.appended_before(&mut state, base_offset, end, append_time_ms, acks)?;
                Ok(Sent::Duplicate(before))
            }
            Err(error @ ProducerCheckError::InvalidProducerEpoch { .. }) => Err(error.into()),
            Ok(ProducerCheck::New) | Err(ProducerCheckError::OutOfOrderSequence { .. }) => {
                Ok(Sent::New(meta))
            }
        }
    }

    /// Returns false if the batch would now be a duplicate, or be rejected for its producer's sequence or epoch.
    pub(crate) fn is_next_in_sequence(&self, meta: &BatchMeta) -> bool {
        meta.producer.as_ref().is_none_or(|producer| {
            matches!(
                self.state().producers.check(producer, meta.last_offset.0 as i32),
                Ok(ProducerCheck::New)
            )
        })
    }

    /// Records that a batch was rejected and that its producer will retry it. Later batches of the producer are
    /// rejected until the retry arrives.
    pub(crate) fn expect_retry(&self, producer: &ProducerBatch) {
        self.state().producers.expect_retry(producer, self.clock.wall_ms());
    }

    /// Checks the batch, assigns its offsets and queues it for the disk. Does not wait for the disk: a caller that
    /// needs the acknowledgement awaits `done`.
    pub fn append(&self, bytes: Bytes, origin: Origin, acks: Acks) -> Result<Appended, AppendError> {
        let now_ms = self.clock.wall_ms();
        let config = self.config();
        let condition = RecordBatch::split_first(&bytes).ok().and_then(|(batch, _)| {
            (batch.partition_leader_epoch() == CONDITIONAL_EPOCH).then(|| Offset(batch.base_offset()))
        });
        let batch = validate(bytes, &config, origin, now_ms)?;
        let mut state = self.state();
        let leader_epoch = state.leader_for(batch.meta.producer.as_ref(), now_ms)?.epoch;
        if matches!(origin, Origin::Coordinator(epoch) if epoch != leader_epoch) {
            return Err(AppendError::NotLeader);
        }
        if let Some(end) = condition
            && state.leader()?.next_offset() != end
        {
            return Err(AppendError::OtherEnd);
        }
        if let (Some(producer), Origin::Client | Origin::Ingest) = (&batch.meta.producer, origin) {
            let checked = state.producers.check_for_append(producer, batch.meta.last_offset.0 as i32)?;
            if let ProducerCheck::Duplicate { base_offset, last_offset } = checked {
                let end = last_offset.plus(1);
                return self.appended_before(&mut state, base_offset, end, batch.append_time_ms, acks);
            }
            let checked = state.producers.check_transaction(producer, batch.meta.is_transactional);
            if let Err(AppendError::Unverified) = checked {
                state.producers.expect_retry(producer, now_ms);
            }
            checked?;
        }
        self.append_valid(&mut state, batch, acks, now_ms)
    }

    /// Assigns the offsets of a checked batch, and queues it for the disk.
    pub(super) fn append_valid(
        &self,
        state: &mut State,
        batch: ValidBatch,
        acks: Acks,
        now_ms: i64,
    ) -> Result<Appended, AppendError> {
        let ValidBatch { bytes, mut meta, records, append_time_ms } = batch;
        // Every record that the client sent keeps its offset, even if a hook has dropped the record.
        let offsets = meta.last_offset.0 + 1;
        let log_start_offset = state.start(self.log.log_start_offset());
        let leader = state.leader()?;
        let base_offset = leader.next_offset();
        meta.base_offset = base_offset;
        meta.last_offset = base_offset.plus(offsets - 1);
        meta.leader_epoch = leader.epoch;
        if let Err(error) = self.log.append(bytes, vec![meta]) {
            // A marker has no sequence.
            if let Some(producer) = meta.producer.filter(|_| !meta.is_control) {
                state.producers.expect_retry(&producer, now_ms);
            }
            return Err(error.into());
        }
        state.leader()?.assign(offsets);
        let high_watermark = state.role.high_watermark();
        state.producers.add(&meta, high_watermark, now_ms);
        let [stored, done] = state.leader()?.when_stored_and_acknowledged(meta.end_offset(), acks);
        Ok(Appended {
            base_offset,
            log_start_offset,
            append_time_ms,
            records,
            dropped: Vec::new(),
            stored,
            done,
        })
    }

    /// Returns the result for a batch that the log already contains, below `end`. The first append may not be on disk
    /// yet, so the duplicate waits for it, too.
    pub(super) fn appended_before(
        &self,
        state: &mut State,
        base_offset: Offset,
        end: Offset,
        append_time_ms: Option<i64>,
        acks: Acks,
    ) -> Result<Appended, AppendError> {
        let log_start_offset = state.start(self.log.log_start_offset());
        let [stored, done] = state.leader()?.when_stored_and_acknowledged(end, acks);
        Ok(Appended {
            base_offset,
            log_start_offset,
            append_time_ms,
            records: 0,
            dropped: Vec::new(),
            stored,
            done,
        })
    }
}

impl State {
    /// Returns the leader state for a client's batch. On an error, the producer's later batches are rejected until it
    /// retries this one.
    fn leader_for(
        &mut self,
        producer: Option<&ProducerBatch>,
        now_ms: i64,
    ) -> Result<&mut Leader, AppendError> {
        if let Some(producer) = producer
            && self.leader().is_err()
        {
            self.producers.expect_retry(producer, now_ms);
        }
        self.leader()
    }
}
