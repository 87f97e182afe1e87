//! Measures the lag of stages and sinks that have failed or are paused. They have no consumer that reports a lag, but
//! alerts depend on it. Those that are behind get the present ends of their partitions, because they fetch rarely.

use std::sync::Arc;
use std::time::Duration;

use millstream_api::stage::StageState;
use millstream_client::{ClientError, Cluster, TIMESTAMP_EARLIEST, TIMESTAMP_LATEST, offsets_at};
use millstream_runtime::stage::{StageStatus, TopicPartition, consumer_lag};

use crate::dependencies::Dependencies;
use crate::offsets::{group_client, partitions_of};

const INTERVAL: Duration = Duration::from_secs(5);
const CLIENT_ID: &str = "millstream-lag";

/// Updates the lag of stalled stages every few seconds, until the node stops.
pub(crate) async fn watch(node: Arc<Dependencies>) {
    let cluster = node.cluster(CLIENT_ID);
    while node.stop.run_until_cancelled(tokio::time::sleep(INTERVAL)).await.is_some() {
        for status in node.runtime.status().iter().filter(|status| !status.group.is_empty()) {
            if let Err(error) = update(&node, &cluster, status).await {
                let StageStatus { pipeline, stage, .. } = status;
                tracing::debug!(pipeline, stage, %error, "the lag can't be read now");
            }
        }
    }
}

async fn update(
    node: &Dependencies,
    cluster: &Arc<Cluster>,
    status: &StageStatus,
) -> Result<(), ClientError> {
    let StageStatus { pipeline, stage, .. } = status;
    if matches!(status.state, StageState::Failed | StageState::Paused) {
        node.runtime.set_stalled_lag(pipeline, stage, lag_of(node, cluster, status).await?);
    } else if status.lag > 0 {
        let partitions = partitions_of(&node.snapshot(), &status.from);
        let ends = offsets_at(cluster, &partitions, TIMESTAMP_LATEST).await?;
        node.runtime.set_input_ends(pipeline, stage, ends.into_iter().collect());
    }
    Ok(())
}

/// Returns the lag of a stage in the partitions that this broker leads. All brokers report a lag, and the status
/// adds them.
pub(crate) async fn lag_of(
    node: &Dependencies,
    cluster: &Arc<Cluster>,
    status: &StageStatus,
) -> Result<i64, ClientError> {
    let snapshot = node.snapshot();
    let mut partitions = partitions_of(&snapshot, &status.from);
    partitions.retain(|of| snapshot.owner(&of.topic, of.partition) == Some(node.peers.own_id()));
    lag_in(cluster, status, partitions).await
}

/// Returns the first of these stages that lags in any partition, or whose lag can't be read, as `PIPELINE/STAGE`.
pub(crate) async fn first_lagging(node: &Dependencies, names: &[String]) -> Option<String> {
    let cluster = node.cluster(CLIENT_ID);
    for status in node.runtime.status() {
        let name = format!("{}/{}", status.pipeline, status.stage);
        let partitions = partitions_of(&node.snapshot(), &status.from);
        if names.contains(&name)
            && !status.group.is_empty()
            && !matches!(lag_in(&cluster, &status, partitions).await, Ok(0))
        {
            return Some(name);
        }
    }
    None
}

async fn lag_in(
    cluster: &Arc<Cluster>,
    status: &StageStatus,
    partitions: Vec<TopicPartition>,
) -> Result<i64, ClientError> {
    if partitions.is_empty() {
        return Ok(0);
    }
    let group = group_client(cluster, &status.group);
    let committed = group.committed(&partitions).await?;
    // The lag of only some partitions could end an alert. So this fails if one of them has no leader.
    let ends = offsets_at(cluster, &partitions, TIMESTAMP_LATEST).await?;
    let starts = offsets_at(cluster, &partitions, TIMESTAMP_EARLIEST).await?;
    // Without a committed offset, the stage would begin at the log start.
    let position = |of: &TopicPartition| committed.get(of).copied().unwrap_or_default();
    Ok(partitions.iter().map(|of| consumer_lag(position(of), starts[of], ends[of])).sum())
}
