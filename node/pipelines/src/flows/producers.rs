//! Tells the transactional producers of stages from those of clients, sources and sinks.

use std::collections::BTreeMap;
use std::time::Duration;

use futures_util::future::join_all;
use millstream_client::transactional_ids;

use super::NodeFlows;
use crate::client_ids::TRANSACTIONAL_ID_PREFIX;

/// A stage waits for the answers, so a broker that hangs must not delay it for long.
const ASK_TIME_MAX: Duration = Duration::from_secs(1);
/// A producer that no broker has listed is looked up again after this time.
const UNLISTED_AGE_MAX: Duration = Duration::from_secs(60);
/// With more producers, all are forgotten.
const KNOWN_MAX: usize = 100_000;

/// By producer id: true if it is no stage, and the time on the monotonic clock until which that holds.
pub(super) type Known = BTreeMap<i64, (bool, Duration)>;

impl NodeFlows {
    /// Returns false, too, if the cluster does not tell. Not every service that speaks Kafka's protocol does.
    pub(super) async fn is_listed_as_foreign(&self, producer_id: i64) -> bool {
        let now = self.clock.monotonic();
        let known = self.producers.lock().get(&producer_id).copied();
        if let Some((is_foreign, _)) = known.filter(|(_, until)| now < *until) {
            return is_foreign;
        }
        let snapshot = self.documents.snapshot();
        let alive = snapshot.brokers().into_iter().filter(|broker| broker.is_alive);
        let asked: Vec<_> = alive
            .map(|of| tokio::time::timeout(ASK_TIME_MAX, transactional_ids(&self.cluster, of.id.0)))
            .collect();
        let listed = join_all(asked).await.into_iter().flatten().flatten().flatten();
        let mut runners = Vec::new();
        for spec in self.pipelines(&snapshot).iter() {
            let names =
                spec.stages.iter().filter(|of| of.runner.is_some()).map(|of| of.stored_name(&spec.name));
            runners.extend(names.map(|name| format!("{TRANSACTIONAL_ID_PREFIX}{name}/")));
        }
        let mut known = self.producers.lock();
        if known.len() > KNOWN_MAX {
            known.clear();
        }
        known.insert(producer_id, (false, now + UNLISTED_AGE_MAX));
        for (name, id) in listed {
            let is_foreign =
                !name.starts_with(TRANSACTIONAL_ID_PREFIX) || runners.iter().any(|of| name.starts_with(of));
            known.insert(id, (is_foreign, Duration::MAX));
        }
        known[&producer_id].0
    }
}
