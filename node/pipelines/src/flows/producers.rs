//! Finds transactional producers that write to a topic beside its stages.

use std::collections::BTreeSet;
use std::sync::Arc;

use millstream_client::{ClientError, producer_ids, transactional_ids};

use super::NodeFlows;
use crate::client_ids::TRANSACTIONAL_ID_PREFIX;
use crate::offsets::partitions_of;

impl NodeFlows {
    /// Returns the first of these topics that has records of such a producer.
    pub(super) async fn find_foreign_transactions(
        &self,
        topics: &[Arc<str>],
    ) -> Result<Option<Arc<str>>, ClientError> {
        if topics.is_empty() {
            return Ok(None);
        }
        let snapshot = self.documents.snapshot();
        let alive = snapshot.brokers().into_iter().filter(|broker| broker.is_alive);
        let brokers: Vec<i32> = alive.map(|broker| broker.id.0).collect();
        let mut foreign = BTreeSet::new();
        for broker in &brokers {
            let ids = transactional_ids(&self.cluster, *broker).await?.into_iter();
            foreign.extend(ids.filter(|(id, _)| !id.starts_with(TRANSACTIONAL_ID_PREFIX)).map(|(_, id)| id));
        }
        if foreign.is_empty() {
            return Ok(None);
        }
        for topic in topics {
            let partitions: Vec<i32> =
                partitions_of(&snapshot, [&**topic]).iter().map(|of| of.partition).collect();
            for broker in &brokers {
                let ids = producer_ids(&self.cluster, *broker, topic, partitions.clone()).await?;
                if ids.iter().any(|id| foreign.contains(id)) {
                    return Ok(Some(Arc::clone(topic)));
                }
            }
        }
        Ok(None)
    }
}
