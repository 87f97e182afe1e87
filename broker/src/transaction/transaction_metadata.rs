//! The state of a transactional id, and its transitions.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use crate::ids::{Producer, ProducerEpoch, ProducerId, TopicPartition};

use super::{AddPartitions, TransactionConfig, TransactionError, TransactionState, TransactionVersion};

/// The highest epoch that a client gets. Only markers have the next one.
pub(super) const CLIENT_EPOCH_MAX: ProducerEpoch = ProducerEpoch(i16::MAX - 1);

/// Has the fields of Kafka's class of the same name.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct TransactionMetadata {
    /// The producer as the markers of a decided transaction have it.
    pub(super) producer: Producer,
    /// The producer's id before its epoch was last raised. `None` if that has fenced its client.
    pub(super) previous_producer_id: Option<ProducerId>,
    /// The id with which the client continues after a decided transaction, if the old id has no epochs left.
    pub(super) next_producer_id: Option<ProducerId>,
    pub(super) timeout_ms: i32,
    pub(super) state: TransactionState,
    /// Empty unless the transaction is open or decided.
    pub(super) partitions: Arc<BTreeSet<TopicPartition>>,
    pub(super) start_ms: Option<i64>,
    pub(super) last_update_ms: i64,
    /// The version in which the transaction was last changed.
    pub(super) version: TransactionVersion,
}

impl TransactionMetadata {
    /// Creates the state of a producer that has just been initialized.
    pub(super) fn new(producer: Producer, timeout_ms: i32, now_ms: i64) -> Self {
        Self {
            producer,
            previous_producer_id: None,
            next_producer_id: None,
            timeout_ms,
            state: TransactionState::Empty,
            partitions: Arc::default(),
            start_ms: None,
            last_update_ms: now_ms,
            version: TransactionVersion::V0,
        }
    }

    /// Returns the producer as its client has it.
    pub(super) fn client_producer(&self) -> Producer {
        match self.next_producer_id {
            Some(id) => Producer { id, epoch: ProducerEpoch(0) },
            None => self.producer,
        }
    }

    /// Returns the producer from before its epoch was last raised, if its client may not know about that: the answer
    /// may have been lost, or the transaction has timed out. A client that has begun a transaction does know.
    pub(super) fn previous_producer(&self) -> Option<Producer> {
        let id = self.previous_producer_id.filter(|_| self.state != TransactionState::Ongoing)?;
        let epoch = match self.client_producer().epoch {
            ProducerEpoch(0) => CLIENT_EPOCH_MAX,
            ProducerEpoch(epoch) => ProducerEpoch(epoch.saturating_sub(1)),
        };
        Some(Producer { id, epoch })
    }

    /// Checks that a client has the current producer.
    pub(super) fn check(&self, producer: Producer) -> Result<(), TransactionError> {
        let current = self.client_producer();
        if producer.id != current.id {
            return Err(TransactionError::InvalidProducerIdMapping);
        }
        if producer.epoch != current.epoch {
            return Err(TransactionError::ProducerFenced);
        }
        Ok(())
    }

    /// Returns how long the transaction may stay open, or how long the idle id is kept. `None` for a decided
    /// transaction, which takes as long as its markers.
    pub(super) fn time_left(&self, config: &TransactionConfig, now_ms: i64) -> Option<Duration> {
        let (since_ms, limit_ms) = match self.state {
            state if state.is_decided() => return None,
            TransactionState::Ongoing => (self.start_ms.unwrap_or(self.last_update_ms), self.timeout_ms),
            _ => (self.last_update_ms, config.id_expiration_ms),
        };
        let limit_ms = i64::from(limit_ms).max(0);
        // The broker that has written the record may have another time.
        let left_ms = since_ms.saturating_add(limit_ms).saturating_sub(now_ms).clamp(0, limit_ms);
        Some(Duration::from_millis(left_ms.unsigned_abs()))
    }

    /// Adds partitions to the open transaction, or begins one.
    pub(super) fn with_partitions(&self, request: &AddPartitions, now_ms: i64) -> Self {
        let start_ms = self.start_ms.filter(|_| self.state == TransactionState::Ongoing);
        let mut partitions = BTreeSet::clone(&self.partitions);
        partitions.extend(request.partitions.iter().cloned());
        Self {
            state: TransactionState::Ongoing,
            partitions: Arc::new(partitions),
            start_ms: start_ms.or(Some(now_ms)),
            last_update_ms: now_ms,
            version: request.version,
            ..self.clone()
        }
    }

    /// Ends the transaction. With transactions v2, this raises the producer's epoch. `next_producer_id` must be set if
    /// that leaves no epoch for the client.
    pub(super) fn ended(
        &self,
        is_commit: bool,
        version: TransactionVersion,
        next_producer_id: Option<ProducerId>,
        now_ms: i64,
    ) -> Self {
        let Producer { id, epoch } = self.producer;
        let raises_epoch = version.raises_epoch();
        let epoch = if raises_epoch { ProducerEpoch(epoch.0.saturating_add(1)) } else { epoch };
        let start_ms = self.start_ms.filter(|_| self.state == TransactionState::Ongoing);
        let decided = Self {
            producer: Producer { id, epoch },
            previous_producer_id: raises_epoch.then_some(id),
            next_producer_id,
            state: if is_commit { TransactionState::PrepareCommit } else { TransactionState::PrepareAbort },
            start_ms: start_ms.or(Some(now_ms)),
            last_update_ms: now_ms,
            version,
            ..self.clone()
        };
        // Without partitions, there are no markers to wait for.
        if decided.partitions.is_empty() { decided.completed(now_ms) } else { decided }
    }

    /// Aborts the transaction with a raised epoch, whatever version its client uses. The client can't continue this
    /// transaction. It gets the raised epoch for the next one if it aborts or initializes with its old epoch.
    pub(super) fn given_up(&self, now_ms: i64) -> Self {
        self.ended(false, TransactionVersion::V2, None, now_ms)
    }

    /// Aborts the transaction for a new producer. The old client never gets another epoch.
    pub(super) fn fenced(&self, now_ms: i64) -> Self {
        Self { previous_producer_id: None, ..self.given_up(now_ms) }
    }

    /// Completes a decided transaction.
    pub(super) fn completed(&self, now_ms: i64) -> Self {
        let state = match self.state {
            TransactionState::PrepareCommit => TransactionState::CompleteCommit,
            TransactionState::PrepareAbort => TransactionState::CompleteAbort,
            state => unreachable!("a transaction in state {state} is not decided"),
        };
        Self {
            producer: self.client_producer(),
            next_producer_id: None,
            state,
            partitions: Arc::default(),
            last_update_ms: now_ms,
            ..self.clone()
        }
    }

    /// Returns an upper bound for the size of the partitions in a record.
    pub(super) fn partitions_size_bound(&self) -> usize {
        // The number itself, and for each topic its name with the lengths of name and numbers.
        const PARTITION: usize = 4;
        const TOPIC: usize = 16;
        let mut topic = None;
        let mut bytes = 0;
        for partition in &*self.partitions {
            bytes += PARTITION;
            if topic.replace(&partition.topic) != Some(&partition.topic) {
                bytes += TOPIC + partition.topic.as_str().len();
            }
        }
        bytes
    }
}
