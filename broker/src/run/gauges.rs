//! Sets the gauges that are computed only when the metrics are requested: the states and the lag of groups, partitions
//! with problems, and fetch sessions.
//!
//! All data is in memory. The gauges are computed every few seconds at most, however many requests there are.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use tokio::time::Instant;

use super::RunningBroker;
use crate::admin::{Observations, cluster_health};
use crate::blocking::blocking;
use crate::broker::Broker;
use crate::group::{CommittedTopics, GroupState, GroupType, ListGroups};
use crate::metrics::{GroupLag, LagTotals};

/// Most topics of groups whose lag is shown.
pub(super) const LAGS_MAX: usize = 1_000;
const INTERVAL: Duration = Duration::from_secs(5);
/// After this time, the metrics are returned with the old values of the gauges.
const TIME_MAX: Duration = Duration::from_secs(2);

impl RunningBroker {
    /// Computes the gauges again if they are some seconds old.
    pub fn set_gauges(&self) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            if tokio::time::timeout(TIME_MAX, self.refresh_gauges()).await.is_err() {
                tracing::debug!("the broker is too busy to measure the lag of groups");
            }
        })
    }

    pub(super) async fn refresh_gauges(&self) {
        let mut set = self.gauges_set.lock().await;
        if set.is_some_and(|at: Instant| at.elapsed() < INTERVAL) {
            return;
        }
        let committed = self.broker.groups.committed_topics(LAGS_MAX).await;
        let broker = Arc::clone(&self.broker);
        blocking(move || measure(&broker, committed)).await;
        *set = Some(Instant::now());
        count_groups(&self.broker).await;
    }
}

/// Counts the groups in each state. While a partition of groups is loading, the old numbers stay.
async fn count_groups(broker: &Broker) {
    let Ok(groups) = broker.groups.list_groups(ListGroups::default()).await else { return };
    for kind in [GroupType::Classic, GroupType::Consumer] {
        for state in GroupState::ALL {
            let count =
                groups.iter().filter(|group| group.group_type == kind && group.state == state).count();
            broker.metrics.groups.set_state(kind.as_str(), state.as_str(), count);
        }
    }
}

/// Returns the lag in a partition. Records that retention has removed don't count, because they can't be read.
pub(super) fn lag_of(committed: i64, (start, end): (i64, i64)) -> i64 {
    (end - committed.max(start)).max(0)
}

fn measure(broker: &Broker, committed: CommittedTopics) {
    let image = broker.metadata.image();
    broker.metrics.topics.retain(|topic| image.listed(topic).is_some());
    let managed = broker.metadata.managed_topics();
    let health = cluster_health(&image, &Observations::default(), &broker.config, managed);
    broker.metrics.without_leader.set(health.without_leader.count as i64);
    broker.metrics.under_replicated.set(health.under_replicated.count as i64);
    broker.metrics.under_min_isr.set(health.under_min_in_sync.count as i64);
    let (sessions, partitions) = broker.fetch_sessions.totals();
    broker.metrics.fetch_sessions.set(sessions as i64);
    broker.metrics.fetch_session_partitions.set(partitions as i64);
    let mut totals = LagTotals { left_out: committed.left_out, unknown_partitions: 0 };
    let mut lags = Vec::with_capacity(committed.topics.len());
    for of in committed.topics {
        let Some(readable) = broker.readable(of.topic.as_str()) else { continue };
        let mut records = 0;
        for (partition, offset) in of.offsets {
            match readable.topic.replica(partition.0) {
                Ok(replica) => {
                    records +=
                        lag_of(offset.0, (replica.bounds().log_start.0, replica.log.log_end_offset().0))
                }
                Err(_) => totals.unknown_partitions += 1,
            }
        }
        lags.push(GroupLag { group: of.group_id.to_string(), topic: of.topic.into(), records });
    }
    broker.metrics.groups.set(lags, totals);
}
