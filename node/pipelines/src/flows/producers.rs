//! Finds transactional producers that write to a topic beside its stages.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use millstream_client::{ClientError, producer_ids, transactional_ids};

use super::{NodeFlows, READ_TIME_MAX};
use crate::client_ids::TRANSACTIONAL_ID_PREFIX;
use crate::offsets::partitions_of;

/// A stage asks at each late record, and an answer takes a request to each broker.
const ANSWER_AGE_MAX: Duration = Duration::from_secs(5);

/// The answer for each list of topics, with its time on the monotonic clock.
pub(super) type Known = BTreeMap<Vec<Arc<str>>, (Duration, Option<Arc<str>>)>;

impl NodeFlows {
    /// Returns the first of these topics that has records of such a producer. `None`, too, if the cluster does not tell.
    pub(super) async fn recent_foreign_transactions(&self, topics: &[Arc<str>]) -> Option<Arc<str>> {
        let now = self.clock.monotonic();
        self.foreign_writers.lock().retain(|_, (at, _)| now < *at + ANSWER_AGE_MAX);
        if let Some((_, known)) = self.foreign_writers.lock().get(topics) {
            return known.clone();
        }
        // Not every service that speaks Kafka's protocol has these requests, and no stage may fail for that.
        let found = tokio::time::timeout(READ_TIME_MAX, self.find_foreign_transactions(topics)).await;
        let found = found.ok().and_then(Result::ok).flatten();
        self.foreign_writers.lock().insert(topics.to_vec(), (self.clock.monotonic(), found.clone()));
        found
    }

    async fn find_foreign_transactions(&self, topics: &[Arc<str>]) -> Result<Option<Arc<str>>, ClientError> {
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
