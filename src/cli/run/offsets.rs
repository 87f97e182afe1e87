//! Asks the Kafka cluster how far the parts of a run have read.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use millstream_api::stage::Stage;
use millstream_base::gather::Gather as _;
use millstream_client::{
    ClientError, ClientPort, Cluster, Connector, GroupClient, PortConfig, TIMESTAMP_EARLIEST,
    high_watermarks, offsets_at, retry,
};
use millstream_runtime::stage::{StagePort as _, TopicPartition};
use tokio::runtime::Handle;
use tokio_util::task::TaskTracker;

use crate::terminal::failure::Failure;

pub(super) const CLIENT_ID: &str = "millstream-run";
/// How long a query is retried while a leader or a coordinator is not ready.
const RETRY_TIME_MAX: Duration = Duration::from_secs(60);

pub(super) type Offsets = BTreeMap<TopicPartition, i64>;

/// A client whose calls block.
pub(super) struct Kafka {
    pub(super) connector: Arc<dyn Connector>,
    pub(super) runtime: Handle,
    pub(super) cluster: Arc<Cluster>,
    /// Describes topics. It is a member of no group.
    port: ClientPort,
}

impl Kafka {
    pub(super) fn new(connector: &Arc<dyn Connector>, runtime: &Handle) -> Self {
        let _entered = runtime.enter();
        let config = PortConfig::new(CLIENT_ID, "", Vec::new());
        Self {
            connector: Arc::clone(connector),
            runtime: runtime.clone(),
            cluster: Arc::new(Cluster::new(Arc::clone(connector), CLIENT_ID, "")),
            port: ClientPort::open(Arc::clone(connector), config, &TaskTracker::new()),
        }
    }

    pub(super) fn open_port(&self, config: PortConfig) -> ClientPort {
        let _entered = self.runtime.enter();
        ClientPort::open(Arc::clone(&self.connector), config, &TaskTracker::new())
    }

    /// Returns the end of each partition of these topics that has had a record.
    pub(super) fn ends(&self, topics: &[String]) -> Result<Offsets, Failure> {
        let topics: Vec<Arc<str>> = topics.iter().map(|topic| topic.as_str().into()).collect();
        let described = self.runtime.block_on(self.port.describe_topics(&topics)).map_err(failure)?;
        let mut partitions = Vec::new();
        for (topic, info) in topics.iter().zip(described) {
            let numbers = 0..info.map_or(0, |info| info.partitions);
            partitions
                .extend(numbers.map(|partition| TopicPartition { topic: Arc::clone(topic), partition }));
        }
        let ends = self.ask(|| high_watermarks(&self.cluster, &partitions))?;
        Ok(ends.into_iter().filter(|(_, end)| *end > 0).gather())
    }

    /// Returns the next offset that a group reads in each partition of `ends`.
    pub(super) fn positions(&self, group: &str, ends: &Offsets) -> Result<Offsets, Failure> {
        if ends.is_empty() {
            return Ok(Offsets::new());
        }
        let partitions: Vec<TopicPartition> = ends.keys().cloned().collect();
        let config = Arc::new(PortConfig::new(CLIENT_ID, group, Vec::new()));
        let client = GroupClient { cluster: Arc::clone(&self.cluster), config };
        let committed = self.ask(|| client.last_committed(&partitions))?;
        let starts = self.ask(|| offsets_at(&self.cluster, &partitions, TIMESTAMP_EARLIEST))?;
        let position = |of: &TopicPartition| {
            committed.get(of).map(|(offset, _)| *offset).max(starts.get(of).copied()).unwrap_or(0)
        };
        Ok(partitions.iter().map(|of| (of.clone(), position(of))).gather())
    }

    fn ask<T, F: Future<Output = Result<T, ClientError>>>(
        &self,
        query: impl Fn() -> F,
    ) -> Result<T, Failure> {
        self.runtime.block_on(retry(RETRY_TIME_MAX, query)).map_err(|error| failure(error.to_port_error()))
    }

    /// Returns the number of offsets before `ends` that a consumer has neither committed nor, as a sink, polled.
    pub(super) fn unread(&self, group: &str, ends: &Offsets, stage: Option<&Stage>) -> Result<u64, Failure> {
        let positions = self.positions(group, ends)?;
        let unread = |(of, end): (&TopicPartition, &i64)| {
            let polled =
                stage.and_then(|stage| stage.polled_offsets.get(&format!("{}-{}", of.topic, of.partition)));
            u64::try_from(end - positions.get(of).max(polled).unwrap_or(&0)).unwrap_or(0)
        };
        Ok(ends.iter().map(unread).sum())
    }
}

fn failure(error: impl ToString) -> Failure {
    Failure::client("read the offsets of the pipeline", error)
}
