//! Connects the stages of a worker to its cluster, and takes over the partitions of dead workers.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use millstream_client::{ClientPort, Connector, Eviction, PortConfig};
use millstream_pipelines::backend::{Documents as _, Peers as _, Topics as _};
use millstream_pipelines::{
    KafkaBackend, OrderedTopics, check_shuffle_offsets, client_id_of, grows_with_input,
};
use millstream_runtime::stage::{
    AnyPort, Commit, CommittedOffset, Delivery, Polled, PortError, PortFactory, PortRequest,
    REPARTITION_PREFIX, SeekTo, StagePort, TopicInfo, TopicPartition,
};
use millstream_runtime::state::{Changelog, Placement};
use tokio_util::task::TaskTracker;

use crate::ports::{instance_id, transactional_id};

pub(super) struct KafkaPorts {
    pub(super) backend: Arc<KafkaBackend>,
    pub(super) connector: Arc<dyn Connector>,
    pub(super) tasks: TaskTracker,
}

impl PortFactory for KafkaPorts {
    fn open(&self, request: PortRequest) -> BoxFuture<'_, Result<AnyPort, PortError>> {
        Box::pin(async move {
            let Self { backend, connector, tasks } = self;
            backend.until_known().await?;
            backend.check_offsets(&request).await?;
            check_shuffle_offsets(backend.snapshot(), Arc::clone(connector), &request).await?;
            let client_id = client_id_of(&request.pipeline, &request.stage);
            // Without `changelog`, the group assigns ranges. The replicas of a changelog say nothing about workers.
            let config = PortConfig {
                group_instance_id: Some(instance_id(&client_id, None, request.task, backend.own_id())),
                shares_state: request.changelog.is_some(),
                producer_epoch: millstream_runtime::time::producer_epoch_of(&request),
                skips: request.skips.clone(),
                is_strict: request.is_strict,
                fetch_bytes_max: request.fetch_bytes_max,
                ..PortConfig::new(&client_id, &request.group, request.from.clone())
            };
            let ordered = backend.ordered_topics(&request).await?;
            let may_grow =
                |topic: &&Arc<str>| request.changelog.is_some() && !topic.starts_with(REPARTITION_PREFIX);
            let watched =
                request.from.iter().filter(may_grow).map(ToString::to_string).chain(ordered.inputs.clone());
            let watched = BTreeSet::from_iter(watched).into_iter().collect();
            let port = match request.delivery {
                Delivery::ExactlyOnce => {
                    let id = transactional_id(&request, backend.own_id());
                    let port =
                        ClientPort::open_transactional(Arc::clone(connector), config, &id, tasks).await?;
                    let evict = |eviction| evict_dead(Arc::clone(backend), request, eviction);
                    port.spawn_evictions(Arc::clone(connector), tasks, evict);
                    port
                }
                Delivery::AtLeastOnce => ClientPort::open(Arc::clone(connector), config, tasks),
            };
            Ok(Box::new(KafkaPort { port, backend: Arc::clone(backend), watched, ordered }) as AnyPort)
        })
    }
}

/// Removes the counterparts of a task on dead workers from its group, and aborts their transactions. Otherwise, readers
/// of their outputs would wait until these time out.
async fn evict_dead(backend: Arc<KafkaBackend>, task: PortRequest, eviction: Eviction) {
    let (mut watch, mut handled) = (backend.watch(), BTreeSet::new());
    let PortRequest { pipeline, stage, .. } = &task;
    loop {
        let dead = backend.dead_workers();
        for &(worker, _) in dead.difference(&handled).filter(|(worker, _)| *worker != backend.own_id()) {
            let instance_id = instance_id(&client_id_of(pipeline, stage), None, task.task, worker);
            if let Err(error) = eviction.evict(&instance_id, &transactional_id(&task, worker)).await {
                tracing::warn!(
                    pipeline, stage, %worker, %error,
                    "can't take over from a dead worker at once: its partitions wait until its session ends"
                );
            }
        }
        handled = dead;
        if watch.changed().await.is_none() {
            return;
        }
    }
}

pub(super) struct KafkaPort {
    port: ClientPort,
    backend: Arc<KafkaBackend>,
    /// The inputs whose added partitions the stage must know of.
    watched: Vec<String>,
    ordered: OrderedTopics,
}

impl StagePort for KafkaPort {
    /// A stage with state or with rows must know that its input has grown before it maps a record that was written later.
    /// Nobody tells a worker of new partitions, so it asks after each fetch.
    fn poll(&self, max_wait: Duration) -> BoxFuture<'_, Result<Polled, PortError>> {
        Box::pin(async move {
            let polled = self.port.poll(max_wait).await?;
            self.backend.require_neighbours()?;
            if !polled.fetched.is_empty() && !self.watched.is_empty() {
                self.backend.update_partitions(&self.watched).await.map_err(PortError::Unavailable)?;
            }
            self.backend.require_order(&self.ordered, !polled.fetched.is_empty()).await.map(|()| polled)
        })
    }

    fn poll_revoked(&self) -> BoxFuture<'_, Vec<TopicPartition>> {
        self.port.poll_revoked()
    }

    fn commit(&self, commit: Commit) -> BoxFuture<'_, Result<(), PortError>> {
        self.port.commit(commit)
    }

    fn describe_topics<'a>(
        &'a self,
        topics: &'a [Arc<str>],
    ) -> BoxFuture<'a, Result<Vec<Option<TopicInfo>>, PortError>> {
        self.port.describe_topics(topics)
    }

    fn seek(&self, partition: &TopicPartition, to: SeekTo) {
        self.port.seek(partition, to);
    }

    fn committed<'a>(
        &'a self,
        partitions: &'a [TopicPartition],
    ) -> BoxFuture<'a, Result<Vec<Option<i64>>, PortError>> {
        self.port.committed(partitions)
    }

    fn last_commits<'a>(
        &'a self,
        partitions: &'a [TopicPartition],
    ) -> BoxFuture<'a, Result<Vec<Option<CommittedOffset>>, PortError>> {
        self.port.last_commits(partitions)
    }

    fn last_value<'a>(
        &'a self,
        partition: &'a TopicPartition,
        key: &'a [u8],
    ) -> BoxFuture<'a, Result<Option<Bytes>, PortError>> {
        self.port.last_value(partition, key)
    }

    fn close(self: Box<Self>) -> BoxFuture<'static, ()> {
        Box::pin(async move {
            self.port.close().await;
        })
    }
}

/// Any worker can get any partition in the next rebalance. So with `standby`, each has a copy of all state.
pub(super) struct AnyWorker(pub(super) Arc<KafkaBackend>);

impl Placement for AnyWorker {
    fn partitions(&self, topic: &str) -> Option<i32> {
        self.0.snapshot().partition_count(topic)
    }

    fn rank(&self, _of: &Changelog) -> Option<usize> {
        Some(1)
    }

    fn config(&self, topic: &str, key: &str) -> Option<String> {
        self.0.config(topic, key)
    }

    fn is_alone(&self) -> bool {
        self.0.live_members().len() <= 1
    }

    fn grows_with_input(&self, of: &Changelog) -> bool {
        grows_with_input(&self.0.snapshot(), &of.pipeline, &of.stage)
    }
}
