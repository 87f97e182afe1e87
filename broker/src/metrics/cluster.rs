//! Gauges of the cluster's partitions that have problems. Each broker shows the same numbers.

use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::registry::Registry;

use super::NewMetric;

pub(crate) struct ClusterMetrics {
    without_leader: Gauge,
    under_replicated: Gauge,
    under_min_isr: Gauge,
}

impl ClusterMetrics {
    pub(super) fn new(registry: &mut Registry) -> Self {
        let cluster = registry.sub_registry_with_prefix("cluster_partitions");
        Self {
            without_leader: cluster.metric(
                "without_leader",
                "Partitions of the cluster that have no leader: they can't be read or written",
            ),
            under_replicated: cluster
                .metric("under_replicated", "Partitions of the cluster with replicas that are not in sync"),
            under_min_isr: cluster.metric(
                "under_min_isr",
                "Partitions of the cluster with fewer replicas in sync than min.insync.replicas: acks=all is refused",
            ),
        }
    }

    pub(crate) fn set(&self, without_leader: usize, under_replicated: usize, under_min_isr: usize) {
        let gauges = [&self.without_leader, &self.under_replicated, &self.under_min_isr];
        for (gauge, count) in gauges.into_iter().zip([without_leader, under_replicated, under_min_isr]) {
            gauge.set(i64::try_from(count).unwrap_or(i64::MAX));
        }
    }
}
