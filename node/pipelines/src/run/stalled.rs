//! Measures the lag of stages and sinks that have failed or are paused. They have no consumer that reports a lag, but
//! alerts depend on it. Those that are behind get the present ends of their partitions, because they fetch rarely.

use std::sync::Arc;
use std::time::Duration;

use millstream_api::stage::StageState;
use millstream_client::{
    ClientError, Cluster, Connector, GroupClient, PortConfig, TIMESTAMP_EARLIEST, TIMESTAMP_LATEST,
    offsets_at,
};
use millstream_runtime::runtime::Runtime;
use millstream_runtime::stage::{StageStatus, TopicPartition, consumer_lag};
use tokio_util::sync::CancellationToken;

use crate::backend::{Documents, Peers};
use crate::client_ids::PRINCIPAL;
use crate::dependencies::Dependencies;
use crate::offsets::partitions_of;

const INTERVAL: Duration = Duration::from_secs(5);
const CLIENT_ID: &str = "millstream-lag";

/// Reports the lag of stalled stages to the runtime.
pub(crate) struct StalledLag {
    documents: Arc<dyn Documents>,
    peers: Arc<dyn Peers>,
    connector: Arc<dyn Connector>,
    runtime: Arc<Runtime>,
}

impl StalledLag {
    pub(crate) fn new(dependencies: &Dependencies) -> Self {
        Self {
            documents: Arc::clone(&dependencies.documents),
            peers: Arc::clone(&dependencies.peers),
            connector: Arc::clone(&dependencies.connector),
            runtime: Arc::clone(&dependencies.runtime),
        }
    }

    /// Updates the lag of stalled stages every few seconds, until the node stops.
    pub(crate) async fn watch(self: Arc<Self>, stop: CancellationToken) {
        let cluster = Arc::new(Cluster::new(Arc::clone(&self.connector), CLIENT_ID, PRINCIPAL));
        while stop.run_until_cancelled(tokio::time::sleep(INTERVAL)).await.is_some() {
            for status in self.runtime.status().iter().filter(|status| !status.group.is_empty()) {
                if let Err(error) = self.update(&cluster, status).await {
                    let StageStatus { pipeline, stage, .. } = status;
                    tracing::debug!(pipeline, stage, %error, "the lag can't be read now");
                }
            }
        }
    }

    async fn update(&self, cluster: &Arc<Cluster>, status: &StageStatus) -> Result<(), ClientError> {
        let StageStatus { pipeline, stage, .. } = status;
        if matches!(status.state, StageState::Failed | StageState::Paused) {
            self.runtime.set_stalled_lag(pipeline, stage, self.lag_of(cluster, status).await?);
        } else if status.lag > 0 {
            let partitions =
                partitions_of(&self.documents.snapshot(), status.from.iter().map(String::as_str));
            let ends = offsets_at(cluster, &partitions, TIMESTAMP_LATEST).await?;
            self.runtime.set_input_ends(pipeline, stage, ends.into_iter().collect());
        }
        Ok(())
    }

    /// Returns the lag of a stage in the partitions that this broker leads. All brokers report a lag, and the status
    /// adds them.
    pub(crate) async fn lag_of(
        &self,
        cluster: &Arc<Cluster>,
        status: &StageStatus,
    ) -> Result<i64, ClientError> {
        let snapshot = self.documents.snapshot();
        let mut partitions = partitions_of(&snapshot, status.from.iter().map(String::as_str));
        partitions.retain(|of| snapshot.owner(&of.topic, of.partition) == Some(self.peers.own_id()));
        Self::lag_in(cluster, status, partitions).await
    }

    /// Returns the first of these stages that lags in any partition, or whose lag can't be read, as `PIPELINE/STAGE`.
    pub(crate) async fn first_lagging(&self, names: &[String]) -> Option<String> {
        let cluster = Arc::new(Cluster::new(Arc::clone(&self.connector), CLIENT_ID, PRINCIPAL));
        for status in self.runtime.status() {
            let name = format!("{}/{}", status.pipeline, status.stage);
            let partitions =
                partitions_of(&self.documents.snapshot(), status.from.iter().map(String::as_str));
            if names.contains(&name)
                && !status.group.is_empty()
                && !matches!(Self::lag_in(&cluster, &status, partitions).await, Ok(0))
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
        let config = PortConfig::new(CLIENT_ID, &status.group, Vec::new());
        let group = GroupClient { cluster: Arc::clone(cluster), config: Arc::new(config) };
        let committed = group.committed(&partitions).await?;
        // The lag of only some partitions could end an alert. So this fails if one of them has no leader.
        let ends = offsets_at(cluster, &partitions, TIMESTAMP_LATEST).await?;
        let starts = offsets_at(cluster, &partitions, TIMESTAMP_EARLIEST).await?;
        // Without a committed offset, the stage would begin at the log start.
        let position = |of: &TopicPartition| committed.get(of).copied().unwrap_or_default();
        Ok(partitions.iter().map(|of| consumer_lag(position(of), starts[of], ends[of])).sum())
    }
}
