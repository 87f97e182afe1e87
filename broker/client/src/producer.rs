//! Writes each batch exactly once, as long as the process lives: with an idempotent producer, which has a sequence for
//! each partition. [`TransactionalProducer`] also writes the batches of a commit together or not at all.

mod enlist;
mod outcome;
mod pending_batch;
mod plan;
mod sequence;
mod transactional;
mod writer;

use std::sync::Arc;

use millstream_port::OutputBatch;
use millstream_record::{NO_PRODUCER_EPOCH, NO_PRODUCER_ID};
use millstream_wire::ApiKey;
use millstream_wire::init_producer_id_request::InitProducerIdRequest;

pub(crate) use self::pending_batch::{PendingBatch, StoredBatch};
pub(crate) use self::transactional::{Transaction, TransactionalProducer};
use self::writer::{Identity, Writer};
use super::backoff::Backoff;
use super::cluster::Cluster;
use super::config::RETRY_TIMEOUT;
use super::error::{ClientError, check};

pub(crate) struct Producer {
    writer: Writer,
    /// None while it is unknown whether a batch was written. Then the next batch gets a new producer.
    identity: Option<Identity>,
    /// A producer without transactions may raise its epoch by itself (KIP-360).
    epoch: Option<i16>,
}

impl Producer {
    pub(crate) fn new(cluster: Arc<Cluster>, epoch: Option<i16>) -> Self {
        Self { writer: Writer::new(cluster, None), identity: None, epoch }
    }

    /// Writes all batches, or fails. After an error, some batches may have been written.
    pub(crate) async fn produce(&mut self, outputs: Vec<OutputBatch>) -> Result<(), ClientError> {
        let mut pending = PendingBatch::all(outputs)?;
        if pending.is_empty() {
            return Ok(());
        }
        // The identity is restored when everything is written. If this ends early, by an error or because it is
        // dropped, the next sequence number is unknown.
        let identity = self.identity.take();
        let mut backoff = Backoff::new(RETRY_TIMEOUT);
        let mut identity = match identity {
            Some(identity) => identity,
            None => self.init_producer_id(&mut backoff).await?,
        };
        loop {
            pending = self.writer.write(&mut identity, pending, &mut backoff).await?.refused;
            if pending.is_empty() {
                self.identity = Some(identity);
                return Ok(());
            }
            identity = self.init_producer_id(&mut backoff).await?;
            pending.iter_mut().for_each(|batch| batch.base_sequence = None);
        }
    }

    async fn init_producer_id(&self, backoff: &mut Backoff) -> Result<Identity, ClientError> {
        let request = InitProducerIdRequest {
            transactional_id: None,
            transaction_timeout_ms: i32::MAX,
            producer_id: NO_PRODUCER_ID,
            producer_epoch: NO_PRODUCER_EPOCH,
        };
        loop {
            let answer = self.writer.cluster.call_any(&request, |response, _| {
                check(ApiKey::InitProducerId, response.error_code)?;
                Ok(Identity::new(response.producer_id, self.epoch.unwrap_or(response.producer_epoch)))
            });
            match answer.await.map_err(ClientError::from).flatten() {
                Err(error) if error.is_retriable() && backoff.wait_after(&error).await => {}
                result => return result,
            }
        }
    }
}
