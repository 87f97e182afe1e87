//! Gauges of the cluster's partitions that have problems. Each broker shows the same numbers.

use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::registry::Registry;

#[derive(Default)]
pub(crate) struct ClusterMetrics {
    without_leader: Gauge,
    under_replicated: Gauge,
    under_min_isr: Gauge,
}

impl ClusterMetrics {
    pub(super) fn new(registry: &mut Registry) -> Self {
        let metrics = Self::default();
        let cluster = registry.sub_registry_with_prefix("cluster_partitions");
        cluster.register(
            "without_leader",
            "Partitions of the cluster that have no leader: they can't be read or written",
            metrics.without_leader.clone(),
        );
        cluster.register(
            "under_replicated",
            "Partitions of the cluster with replicas that are not in sync",
            metrics.under_replicated.clone(),
        );
        cluster.register(
            "under_min_isr",
            "Partitions of the cluster with fewer replicas in sync than min.insync.replicas: acks=all is refused",
            metrics.under_min_isr.clone(),
        );
        metrics
    }

    pub(crate) fn set(&self, without_leader: usize, under_replicated: usize, under_min_isr: usize) {
        let gauges = [&self.without_leader, &self.under_replicated, &self.under_min_isr];
        for (gauge, count) in gauges.into_iter().zip([without_leader, under_replicated, under_min_isr]) {
            gauge.set(i64::try_from(count).unwrap_or(i64::MAX));
        }
    }
}
