//! The producer of a port. In a cluster that is being upgraded, it writes without transactions until all brokers
//! support them: stages that worked before the upgrade go on working.
//!
//! Until then, the coordinator refuses InitProducerId. In a cluster that has never had a transaction, the coordinator
//! also refuses while a broker is down, because that broker may run the older release. A coordinator that can't write
//! its records returns the same error, so a refusal indicates an upgrade only in a cluster without transactions.

use std::sync::Arc;
use std::time::Duration;

use millstream_port::TopicPartition;
use millstream_wire::{ApiKey, ErrorCode};
use tokio::time::Instant;

use crate::LOG_TARGET;
use crate::backoff::Backoff;
use crate::cluster::Cluster;
use crate::config::RETRY_TIMEOUT;
use crate::error::ClientError;
use crate::offsets::high_watermarks;
use crate::producer::{Producer, TransactionalProducer};
use crate::topics::partition_counts;

/// How often a port tries to begin with transactions during an upgrade.
const ATTEMPT_INTERVAL: Duration = Duration::from_secs(60);

/// How long such an attempt may delay a commit.
const ATTEMPT_TIME_MAX: Duration = Duration::from_secs(1);

/// The topic in which the coordinators keep the transactions.
const TRANSACTIONS_TOPIC: &str = "__transaction_state";

/// The producer of a port. Its kind decides what a crash does to the outputs of a commit.
pub(super) enum PortProducer {
    /// A crash may duplicate outputs.
    Idempotent { producer: Producer, successor: Option<Successor> },
    /// Outputs, offsets and the position are committed in one transaction.
    Transactional(TransactionalProducer),
}

/// The producer that takes over when all brokers know transactions.
pub(super) struct Successor {
    producer: TransactionalProducer,
    next_attempt: Instant,
}

impl PortProducer {
    pub(super) fn idempotent(cluster: &Arc<Cluster>, epoch: Option<i16>) -> Self {
        Self::Idempotent { producer: Producer::new(Arc::clone(cluster), epoch), successor: None }
    }

    /// Prepares the first transaction, unless the cluster does not serve transactions yet.
    pub(super) async fn transactional(
        cluster: &Arc<Cluster>,
        transactional_id: &str,
    ) -> Result<Self, ClientError> {
        let mut producer = TransactionalProducer::new(Arc::clone(cluster), transactional_id);
        let mut backoff = Backoff::new(RETRY_TIMEOUT);
        // Only Millstream has had a release without transactions. An external cluster that refuses them is an error.
        if cluster.is_external() {
            producer.prepare(&mut backoff).await?;
            return Ok(Self::Transactional(producer));
        }
        let prepared = tokio::select! {
            biased;
            prepared = producer.prepare(&mut backoff) => Some(prepared),
            // If a broker lacks the API, retrying at the coordinator is useless.
            () = cluster.until_found_without(ApiKey::EndTxn) => None,
        };
        match prepared {
            Some(Ok(())) => return Ok(Self::Transactional(producer)),
            Some(Err(error)) if !is_too_early(cluster, &error).await => return Err(error),
            Some(Err(_)) | None => {}
        }
        tracing::warn!(
            target: LOG_TARGET, transactional_id,
            "the cluster does not serve transactions yet: delivering at least once until it does"
        );
        let successor = Successor { producer, next_attempt: Instant::now() + ATTEMPT_INTERVAL };
        Ok(Self::Idempotent {
            producer: Producer::new(Arc::clone(cluster), None),
            successor: Some(successor),
        })
    }

    /// Lets the successor take over if all brokers know transactions now. Checks that only once in a while.
    pub(super) async fn upgrade(&mut self) {
        let Self::Idempotent { successor, .. } = self else { return };
        let due = successor.as_mut().filter(|successor| successor.next_attempt <= Instant::now());
        let Some(Successor { producer, next_attempt }) = due else { return };
        *next_attempt = Instant::now() + ATTEMPT_INTERVAL;
        let mut backoff = Backoff::new(Duration::ZERO);
        let prepared = tokio::time::timeout(ATTEMPT_TIME_MAX, producer.prepare(&mut backoff)).await;
        if matches!(prepared, Ok(Ok(())))
            && let Some(Successor { producer, .. }) = successor.take()
        {
            *self = Self::Transactional(producer);
        }
    }
}

/// True if the coordinator has an older release, or has refused to begin for `RETRY_TIMEOUT` because another broker may
/// have one. While the coordinator can't be found, loads, or can't write, the port has to wait for it.
async fn is_too_early(cluster: &Cluster, error: &ClientError) -> bool {
    let is_refused = matches!(
        error,
        ClientError::Refused { key: ApiKey::InitProducerId, code: ErrorCode::COORDINATOR_NOT_AVAILABLE }
    );
    error.is_unsupported() || (is_refused && matches!(has_transactions(cluster).await, Ok(false)))
}

/// Returns true if the cluster has ever had a transaction. All brokers knew them then.
async fn has_transactions(cluster: &Cluster) -> Result<bool, ClientError> {
    let counts = partition_counts(cluster, [TRANSACTIONS_TOPIC]).await?;
    let count = counts.get(TRANSACTIONS_TOPIC).copied().unwrap_or(0);
    let partition = |partition| TopicPartition { topic: TRANSACTIONS_TOPIC.into(), partition };
    let partitions: Vec<_> = (0..count).map(partition).collect();
    let ends = high_watermarks(cluster, &partitions).await?;
    Ok(ends.values().any(|end| *end > 0))
}
