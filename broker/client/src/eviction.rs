//! Removes another member from a port's group, and aborts its transaction. Without this, the partitions of a member that has
//! died wait for the end of its session, and their consumers for the timeout of its transaction.
//!
//! A member that still lives loses only the work that it has not committed, and joins again.

use std::sync::Arc;

use futures_util::future::BoxFuture;
use millstream_wire::ErrorCode;
use tokio::sync::Notify;

use super::backoff::{Backoff, retry};
use super::cluster::Cluster;
use super::config::{PortConfig, RETRY_TIMEOUT};
use super::error::ClientError;
use super::membership::GroupClient;
use super::producer::TransactionalProducer;
use super::transport::Connector;

/// Evicts members on behalf of a port.
pub struct Eviction {
    pub(super) connector: Arc<dyn Connector>,
    pub(super) config: Arc<PortConfig>,
    /// Lets the port's own member learn of the rebalance.
    pub(super) heartbeat_now: Arc<Notify>,
}

impl Eviction {
    /// Evicts the static member with these ids. It is no error if there is none.
    pub fn evict<'a>(
        &'a self,
        instance_id: &'a str,
        transactional_id: &'a str,
    ) -> BoxFuture<'a, Result<(), ClientError>> {
        Box::pin(async move {
            let (removed, aborted) = tokio::join!(self.remove(instance_id), self.abort(transactional_id));
            removed.and(aborted)
        })
    }

    async fn remove(&self, instance_id: &str) -> Result<(), ClientError> {
        let config = PortConfig { group_instance_id: Some(instance_id.to_owned()), ..(*self.config).clone() };
        let group = GroupClient { cluster: self.cluster(&config.reads_as), config: Arc::new(config) };
        let removed = retry(RETRY_TIMEOUT, || group.leave("")).await;
        self.heartbeat_now.notify_one();
        match removed {
            // It has left, or another member has removed it.
            Err(ClientError::Refused { code: ErrorCode::UNKNOWN_MEMBER_ID, .. }) => Ok(()),
            removed => removed,
        }
    }

    async fn abort(&self, transactional_id: &str) -> Result<(), ClientError> {
        let mut producer = TransactionalProducer::new(self.cluster(&self.config.writes_as), transactional_id);
        producer.prepare(&mut Backoff::new(RETRY_TIMEOUT)).await
    }

    /// Returns connections of its own: on those of the port, a JoinGroup may be waiting for the evicted member.
    fn cluster(&self, principal: &str) -> Arc<Cluster> {
        Arc::new(Cluster::new(Arc::clone(&self.connector), &self.config.client_id, principal))
    }
}
