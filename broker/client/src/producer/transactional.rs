//! A producer of transactions, each with an epoch of its own (KIP-890) if the cluster supports that.
//!
//! ```text
//!               +----------- next epoch ------------+
//!               v                                   |
//! prepare ──> begin ──> write, store offsets ──> commit ──> no answer: ask again. With the same epoch, the
//!    ^                          | an error                  coordinator returns the outcome
//!    +────────── abort ─────────+
//! ```
//!
//! InitProducerId with the current epoch prepares the next transaction, whatever has become of the last one: if it is
//! open, the coordinator aborts it. Requests of that transaction that are still on their way have an old epoch then.

use std::borrow::Cow;
use std::sync::Arc;

use millstream_record::{NO_PRODUCER_EPOCH, NO_PRODUCER_ID};
use millstream_wire::end_txn_request::EndTxnRequest;
use millstream_wire::init_producer_id_request::InitProducerIdRequest;
use millstream_wire::{ApiKey, ErrorCode};

use super::pending_batch::{PendingBatch, StoredBatch};
use super::writer::{Identity, Writer, Written};
use crate::LOG_TARGET;
use crate::backoff::Backoff;
use crate::cluster::{Cluster, Coordinated};
use crate::config::{ABORT_TIMEOUT, TRANSACTION_TIMEOUT, millis};
use crate::connection::{CallLimits, REQUEST_TIMEOUT};
use crate::error::{ClientError, check};
use crate::versions::TransactionProtocol;

/// A transaction in progress, as the requests name it.
#[derive(Debug, Clone)]
pub(crate) struct Transaction {
    pub(crate) transactional_id: String,
    pub(crate) producer_id: i64,
    pub(crate) producer_epoch: i16,
    protocol: TransactionProtocol,
}

impl Transaction {
    /// Returns the limits of a request to a coordinator in this transaction.
    pub(crate) fn limits(&self) -> CallLimits {
        CallLimits { timeout: REQUEST_TIMEOUT, protocol: self.protocol }
    }
}

pub(crate) struct TransactionalProducer {
    writer: Writer,
    transactional_id: String,
    coordinated: Coordinated,
    /// None before the first transaction, and after another producer has taken over.
    identity: Option<Identity>,
    /// True from the begin of a transaction until its end is confirmed, also if a commit is dropped.
    is_open: bool,
}

impl TransactionalProducer {
    pub(crate) fn new(cluster: Arc<Cluster>, transactional_id: &str) -> Self {
        let id = || transactional_id.to_owned();
        Self {
            writer: Writer::new(cluster, Some(id())),
            transactional_id: id(),
            coordinated: Coordinated::Transactions(id()),
            identity: None,
            is_open: false,
        }
    }

    /// Prepares the next transaction. Then none is open: neither one of this producer, nor one that an earlier producer
    /// with the same transactional id has left behind.
    pub(crate) async fn prepare(&mut self, backoff: &mut Backoff) -> Result<(), ClientError> {
        if self.identity.is_some() && !self.is_open {
            return Ok(());
        }
        if self.is_open && self.writer.cluster.is_external() && !self.is_fenced_by_its_abort() {
            self.request_abort(backoff).await?;
            if !self.is_open {
                return Ok(());
            }
        }
        let current = self.identity.as_ref();
        let request = InitProducerIdRequest {
            transactional_id: Some(Cow::Borrowed(&self.transactional_id)),
            transaction_timeout_ms: millis(TRANSACTION_TIMEOUT),
            producer_id: current.map_or(NO_PRODUCER_ID, |current| current.producer_id),
            producer_epoch: current.map_or(NO_PRODUCER_EPOCH, |current| current.producer_epoch),
        };
        let initialized = loop {
            match self.init_producer_id(&request).await {
                Err(error) if error.is_retriable() && backoff.wait_after(&error).await => {}
                result => break result,
            }
        };
        let (identity, protocol) = initialized.inspect_err(|error| self.forget_if_fenced(error))?;
        self.writer.protocol = protocol;
        (self.identity, self.is_open) = (Some(identity), false);
        Ok(())
    }

    /// True if Apache Kafka fences this producer when it aborts a transaction. In the explicit protocol, EndTxn would
    /// avoid that, but it keeps the epoch: a batch that is still on its way would then join the next transaction.
    pub(crate) fn is_fenced_by_its_abort(&self) -> bool {
        self.writer.protocol == TransactionProtocol::Explicit
    }

    /// Aborts the open transaction with EndTxn. If InitProducerId has to abort it, Apache Kafka fences the producer that
    /// asks. A refusal leaves the decision to InitProducerId: the transaction may have ended, or never begun.
    async fn request_abort(&mut self, backoff: &mut Backoff) -> Result<(), ClientError> {
        loop {
            match self.end_transaction(false).await {
                Ok(next) => {
                    (self.identity, self.is_open) = (Some(next), false);
                    return Ok(());
                }
                Err(error) if error.is_retriable() => {
                    if !backoff.wait_after(&error).await {
                        return Err(error);
                    }
                }
                Err(_) => return Ok(()),
            }
        }
    }

    /// Sends EndTxn once. In the implicit protocol, it returns the producer of the next transaction.
    async fn end_transaction(&self, committed: bool) -> Result<Identity, ClientError> {
        let transaction = self.transaction();
        let request = EndTxnRequest {
            transactional_id: Cow::Borrowed(&transaction.transactional_id),
            producer_id: transaction.producer_id,
            producer_epoch: transaction.producer_epoch,
            committed,
        };
        let (cluster, limits) = (&self.writer.cluster, transaction.limits());
        let answer = cluster.call_coordinator(&self.coordinated, limits, &request, |response, _| {
            check(ApiKey::EndTxn, response.error_code)?;
            Ok(Identity::new(response.producer_id, response.producer_epoch))
        });
        answer.await
    }

    async fn init_producer_id(
        &self,
        request: &InitProducerIdRequest<'_>,
    ) -> Result<(Identity, TransactionProtocol), ClientError> {
        let cluster = &self.writer.cluster;
        let protocol = cluster.transaction_protocol().await?;
        let answer = cluster.call_coordinator(&self.coordinated, REQUEST_TIMEOUT, request, |response, _| {
            check(ApiKey::InitProducerId, response.error_code)?;
            Ok(Identity::new(response.producer_id, response.producer_epoch))
        });
        let identity = answer.await?;
        // Without this API, no transaction can be committed.
        cluster.check_offered(&self.coordinated, ApiKey::EndTxn).await?;
        Ok((identity, protocol))
    }

    /// Begins a transaction for these batches, and for offsets of the group. In the implicit protocol, the brokers learn
    /// of it with its first records or offsets.
    pub(crate) async fn begin(
        &mut self,
        batches: &[PendingBatch],
        group_id: Option<&str>,
        backoff: &mut Backoff,
    ) -> Result<Transaction, ClientError> {
        self.prepare(backoff).await?;
        self.is_open = true;
        let transaction = self.transaction();
        if transaction.protocol == TransactionProtocol::Explicit {
            transaction.add(&self.writer.cluster, batches, group_id, backoff).await?;
        }
        Ok(transaction)
    }

    /// Writes batches in the transaction, as the principal of `cluster`. Returns those that are known to be stored as they
    /// were sent.
    pub(crate) async fn write(
        &mut self,
        cluster: &Arc<Cluster>,
        batches: Vec<PendingBatch>,
        backoff: &mut Backoff,
    ) -> Result<Vec<StoredBatch>, ClientError> {
        let identity = self.identity.as_mut().expect("a transaction has begun");
        let Written { stored, refused } =
            self.writer.through(cluster).write(identity, batches, backoff).await?;
        let Some(PendingBatch { partition, .. }) = refused.into_iter().next() else { return Ok(stored) };
        // A new producer would not help, because it would not be in this transaction.
        let (key, code) = (ApiKey::Produce, ErrorCode::TRANSACTION_ABORTABLE);
        let detail = ": the leader does not accept the producer's sequence".to_owned();
        Err(ClientError::PartitionRefused { key, partition, code, detail })
    }

    /// Commits the transaction, which must have records or offsets. After any error but [`ClientError::Undecided`], it
    /// is not committed.
    pub(crate) async fn commit(&mut self, backoff: &mut Backoff) -> Result<(), ClientError> {
        let mut is_repeated = false;
        loop {
            let error = match self.end_transaction(true).await {
                Ok(next) => {
                    self.continue_after_commit(next, is_repeated);
                    return Ok(());
                }
                Err(error) => error,
            };
            if error.is_retriable() {
                tracing::debug!(target: LOG_TARGET, %error, "retrying to end the transaction");
                is_repeated = true;
                if backoff.wait_after(&error).await {
                    continue;
                }
            }
            self.forget_if_fenced(&error);
            // If a repeated request is refused, an earlier one may still have committed the transaction.
            let is_refusal = matches!(error, ClientError::Refused { .. }) && !is_repeated;
            return Err(if is_refusal { error } else { ClientError::Undecided(Box::new(error)) });
        }
    }

    fn continue_after_commit(&mut self, next: Identity, is_repeated: bool) {
        match (self.writer.protocol, &mut self.identity) {
            (TransactionProtocol::Explicit, Some(identity)) => {
                identity.continue_in_next_transaction();
                // An earlier EndTxn may still be on its way. With the same epoch, it would commit half of the next
                // transaction, so `prepare` has to raise the epoch.
                self.is_open = is_repeated;
            }
            _ => (self.identity, self.is_open) = (Some(next), false),
        }
    }

    /// Aborts the transaction that may be open. Fails only if another producer has taken over. If the coordinator can't
    /// be reached in time, the next transaction or the timeout aborts this transaction.
    pub(crate) async fn abort(&mut self) -> Result<(), ClientError> {
        if !self.is_open {
            return Ok(());
        }
        let mut backoff = Backoff::new(ABORT_TIMEOUT);
        match tokio::time::timeout(ABORT_TIMEOUT, self.prepare(&mut backoff)).await {
            Ok(Err(error)) if error.is_fenced() => Err(error),
            Ok(Err(error)) => {
                tracing::debug!(target: LOG_TARGET, %error, "the transaction can't be aborted now");
                Ok(())
            }
            Ok(Ok(())) | Err(_) => Ok(()),
        }
    }

    pub(crate) fn transaction(&self) -> Transaction {
        let Identity { producer_id, producer_epoch, .. } =
            *self.identity.as_ref().expect("a transaction has begun");
        Transaction {
            transactional_id: self.transactional_id.clone(),
            producer_id,
            producer_epoch,
            protocol: self.writer.protocol,
        }
    }

    /// Another producer has ended the transaction, if this one is fenced. The next transaction takes over again.
    fn forget_if_fenced(&mut self, error: &ClientError) {
        if error.is_fenced() {
            (self.identity, self.is_open) = (None, false);
        }
    }
}
