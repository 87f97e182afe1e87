//! The groups that this broker coordinates: their states, and their lag by topic.

use std::collections::HashSet;

use parking_lot::Mutex;
use prometheus_client::encoding::EncodeLabelSet;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::registry::Registry;

use super::new_metric::NewMetric;

#[derive(Debug, Clone, PartialEq, Eq, Hash, EncodeLabelSet)]
struct GroupLabels {
    group: String,
    topic: String,
}

#[derive(Debug, Clone, PartialEq, Eq, Hash, EncodeLabelSet)]
struct StateLabels {
    protocol: &'static str,
    state: &'static str,
}

/// The lag of a group at one topic.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct GroupLag {
    pub(crate) group: String,
    pub(crate) topic: String,
    pub(crate) records: i64,
}

/// The numbers of lags that are not shown.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct LagTotals {
    /// Topics of groups that are left out because there are too many.
    pub(crate) left_out: usize,
    /// Partitions without a replica on this broker.
    pub(crate) unknown_partitions: usize,
}

pub(crate) struct GroupMetrics {
    states: Family<StateLabels, Gauge>,
    lag: Family<GroupLabels, Gauge>,
    left_out: Gauge,
    unknown_partitions: Gauge,
    shown: Mutex<HashSet<GroupLabels>>,
}

impl GroupMetrics {
    pub(super) fn new(registry: &mut Registry) -> Self {
        let states = registry.metric("groups", "Groups that this broker coordinates, by protocol and state");
        let groups = registry.sub_registry_with_prefix("group");
        Self {
            states,
            lag: groups.records(
                "lag",
                "Records between a group's committed offsets and the end of a topic, where this broker coordinates the group",
            ),
            left_out: groups
                .metric("lag_left_out", "Topics of groups whose lag is not shown because there are too many"),
            unknown_partitions: groups.metric(
                "lag_unknown_partitions",
                "Partitions that the lag does not count because this broker has no replica of them",
            ),
            shown: Mutex::default(),
        }
    }

    /// Sets the number of groups of a protocol that are in a state. States that no group has had are not shown.
    pub(crate) fn set_state(&self, protocol: &'static str, state: &'static str, groups: usize) {
        let labels = StateLabels { protocol, state };
        if groups > 0 || self.states.get(&labels).is_some() {
            self.states.get_or_create(&labels).set(i64::try_from(groups).unwrap_or(i64::MAX));
        }
    }

    /// Shows these lags, and removes all others.
    pub(crate) fn set(&self, lags: Vec<GroupLag>, totals: LagTotals) {
        let mut shown = self.shown.lock();
        let mut gone = std::mem::take(&mut *shown);
        for GroupLag { group, topic, records } in lags {
            let labels = GroupLabels { group, topic };
            self.lag.get_or_create(&labels).set(records);
            gone.remove(&labels);
            shown.insert(labels);
        }
        for labels in gone {
            self.lag.remove(&labels);
        }
        let gauge = |count: usize| i64::try_from(count).unwrap_or(i64::MAX);
        self.left_out.set(gauge(totals.left_out));
        self.unknown_partitions.set(gauge(totals.unknown_partitions));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_lag_of_a_deleted_group_is_removed() {
        let mut registry = Registry::default();
        let metrics = GroupMetrics::new(&mut registry);
        let lag = |group: &str, records| GroupLag { group: group.to_owned(), topic: "t".to_owned(), records };
        metrics.set(vec![lag("a", 7), lag("b", 1)], LagTotals { left_out: 2, unknown_partitions: 3 });
        metrics.set(vec![lag("b\n\"", 5), lag("b", 0)], LagTotals { left_out: 1, unknown_partitions: 3 });
        let mut text = String::new();
        prometheus_client::encoding::text::encode(&mut text, &registry).unwrap();
        for line in [
            "group_lag_records{group=\"b\",topic=\"t\"} 0\n",
            "group_lag_records{group=\"b\\n\\\"\",topic=\"t\"} 5\n",
            "group_lag_left_out 1\n",
            "group_lag_unknown_partitions 3\n",
        ] {
            assert!(text.contains(line), "{line} is missing in {text}");
        }
        assert!(!text.contains("group=\"a\""), "{text}");
    }
}
