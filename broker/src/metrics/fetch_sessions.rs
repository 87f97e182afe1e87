//! Gauges of the fetch sessions of consumers (KIP-227).

use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::registry::Registry;

use super::NewMetric;

pub(crate) struct FetchSessionMetrics {
    sessions: Gauge,
    partitions: Gauge,
}

impl FetchSessionMetrics {
    pub(super) fn new(registry: &mut Registry) -> Self {
        Self {
            sessions: registry.metric(
                "fetch_sessions",
                "Fetch sessions of consumers; max.incremental.fetch.session.cache.slots limits them",
            ),
            partitions: registry.metric("fetch_session_partitions", "Partitions in these sessions"),
        }
    }

    pub(crate) fn set(&self, sessions: usize, partitions: usize) {
        self.sessions.set(i64::try_from(sessions).unwrap_or(i64::MAX));
        self.partitions.set(i64::try_from(partitions).unwrap_or(i64::MAX));
    }
}
