//! Tells stages with timers which stages are upstream of them, how far these have come, and which faults delay
//! their records.

mod checking;
mod copies;
mod faults;
mod loading;
mod outdated;
mod producers;
mod watch;

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::{BoxFuture, try_join_all};
use millstream_client::{
    ClientError, Cluster, Connector, NotedOffsets, Offsets, TIMESTAMP_EARLIEST, high_watermarks, log_ends,
    offsets_at, retry,
};
use millstream_runtime::clock::SharedClock;
use millstream_runtime::growth::{CopiedRows, Cuts};
use millstream_runtime::partitioner::Partitioner;
use millstream_runtime::pipeline::{PipelineSpec, flow_to, ordered_rows};
use millstream_runtime::stage::TopicPartition;
use millstream_runtime::time::{Flow, Flows, Reading, Readings, TimeNote};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tokio::runtime::Handle;
use tokio::sync::Notify;
use tokio_util::context::TokioContext;
use tokio_util::sync::CancellationToken;

use self::faults::Faults;
use crate::backend::{Documents, Snapshot, Topics};
use crate::client_ids::PRINCIPAL;
use crate::offsets::{group_client, partitions_of};
use crate::stored::cuts::cuts_of;
use crate::stored::document::{FLUSH, PIPELINE};
use crate::stored::history::History;
use crate::stored::{applied_specs, pauses_of, unit_of};

const CLIENT_ID: &str = "millstream-event-time";
/// How long a stage that starts waits for its notes.
const NOTES_TIME_MAX: Duration = Duration::from_secs(30);
/// A broker that hangs must not keep a reading from being tried again.
const READ_TIME_MAX: Duration = Duration::from_secs(5);

#[derive(Serialize, Deserialize)]
pub(crate) struct FlushDocument {
    /// The request is void after this time, in case its broker has died before it could delete the document.
    pub(crate) until_ms: i64,
}

/// The number of the pipelines' documents and their newest version, and the pipelines.
type ParsedPipelines = ((usize, u64), Arc<[PipelineSpec]>);

/// Reads the offsets and the event times of the stages of all pipelines.
pub struct NodeFlows {
    documents: Arc<dyn Documents>,
    topics: Arc<dyn Topics>,
    faults: Mutex<Faults>,
    cluster: Arc<Cluster>,
    /// That of the node. The thread of a stage has no I/O, and ends before the connections that it opens.
    runtime: Handle,
    clock: SharedClock,
    parsed: Mutex<ParsedPipelines>,
    outdated: Mutex<outdated::Known>,
    producers: Mutex<producers::Known>,
    /// Wakes the stages of this node when a flush is requested.
    flush_requested: Notify,
}

impl NodeFlows {
    /// The connections of `connector` stay open as long as the flows exist. The node reads the offsets as itself, because
    /// a stage may not read the groups of other pipelines.
    pub fn new(
        backend: Arc<impl Documents + Topics + 'static>,
        connector: Arc<dyn Connector>,
        clock: SharedClock,
    ) -> Self {
        let mut faults = Faults::default();
        // A worker has no clients, and a broker that finds no pipeline has no windows that they could miss.
        if !connector.is_external() && backend.snapshot().documents(PIPELINE).next().is_some() {
            faults.note_restart(clock.monotonic());
        }
        let cluster = Arc::new(Cluster::new(connector, CLIENT_ID, PRINCIPAL));
        Self {
            documents: backend.clone(),
            topics: backend,
            faults: Mutex::new(faults),
            cluster,
            runtime: Handle::current(),
            clock,
            parsed: Mutex::default(),
            outdated: Mutex::default(),
            producers: Mutex::default(),
            flush_requested: Notify::new(),
        }
    }

    /// Wakes the stages whenever any node requests a flush, until this node stops.
    pub(crate) async fn follow_flushes(self: Arc<Self>, stop: CancellationToken) {
        let mut watch = self.documents.watch();
        let (mut snapshot, mut known) = (Some(watch.snapshot()), 0);
        while let Some(newest) = snapshot.map(|snapshot| snapshot.newest_document(FLUSH)) {
            if std::mem::replace(&mut known, newest) != newest {
                self.flush_requested.notify_waiters();
            }
            snapshot = stop.run_until_cancelled(watch.changed()).await.flatten();
        }
    }

    /// Returns the applied pipelines. They are parsed again only if one has changed.
    pub(crate) fn pipelines(&self, snapshot: &Snapshot) -> Arc<[PipelineSpec]> {
        let version = (snapshot.documents(PIPELINE).count(), snapshot.newest_document(PIPELINE));
        let mut parsed = self.parsed.lock();
        if parsed.0 != version {
            *parsed = (version, applied_specs(snapshot).into());
        }
        Arc::clone(&parsed.1)
    }

    fn with_node_runtime<'a, T>(&self, work: impl Future<Output = T> + Send + 'a) -> BoxFuture<'a, T> {
        Box::pin(TokioContext::new(work, self.runtime.clone()))
    }

    async fn offsets(&self, group: &str, partitions: &[TopicPartition]) -> Result<NotedOffsets, ClientError> {
        group_client(&self.cluster, group).last_committed(partitions).await
    }

    /// A follower that hangs stops the high watermark, and its partition would seem idle until it has left the ISR. Not
    /// every service that speaks Kafka's protocol shows the ends of its logs, so an error returns none of them.
    async fn log_ends_of_origins(&self, snapshot: &Snapshot, flow: &Flow) -> Offsets {
        let mut partitions = Vec::new();
        for input in flow.stages.iter().flat_map(|stage| &stage.inputs) {
            if input.writers.is_empty() && snapshot.topic(&input.topic).is_none_or(|topic| topic.replicas > 1)
            {
                partitions.extend(partitions_of(snapshot, [&*input.topic]));
            }
        }
        partitions.sort_unstable();
        partitions.dedup();
        log_ends(&self.cluster, &partitions).await.unwrap_or_default()
    }

    async fn readings(&self, flow: &Flow) -> Result<Readings, ClientError> {
        let snapshot = self.documents.snapshot();
        let partitions = |topic: &str| partitions_of(&snapshot, [topic]);
        let inputs: Vec<Vec<Vec<TopicPartition>>> = flow
            .stages
            .iter()
            .map(|stage| stage.inputs.iter().map(|input| partitions(&input.topic)).collect())
            .collect();
        let of_stages: Vec<Vec<TopicPartition>> = inputs.iter().map(|inputs| inputs.concat()).collect();
        let offsets = flow.stages.iter().zip(&of_stages).map(|(stage, of)| self.offsets(&stage.group, of));
        let offsets = try_join_all(offsets).await?;
        let mut all = of_stages.concat();
        all.sort_unstable();
        all.dedup();
        // After the offsets, so that the ends include all outputs of the records before these.
        let mut ends = high_watermarks(&self.cluster, &all).await?;
        for (partition, log_end) in self.log_ends_of_origins(&snapshot, flow).await {
            ends.entry(partition).and_modify(|end| *end = log_end.max(*end));
        }
        let is_unread = |of: &TopicPartition| {
            let mut readers = of_stages.iter().zip(&offsets).filter(|(read, _)| read.contains(of));
            readers.any(|(_, offsets)| offsets.get(of).map_or(0, |(offset, _)| *offset) < ends[of])
        };
        all.retain(is_unread);
        let starts = offsets_at(&self.cluster, &all, TIMESTAMP_EARLIEST).await?;
        let of_stage = |(inputs, offsets): (&Vec<Vec<TopicPartition>>, &NotedOffsets)| {
            let reading = |of: &TopicPartition| Reading {
                committed: offsets.get(of).map(|(offset, _)| *offset),
                note: offsets.get(of).and_then(|(_, metadata)| TimeNote::of_metadata(metadata)),
                start: starts.get(of).copied().unwrap_or(0),
                end: ends[of],
            };
            inputs.iter().map(|partitions| partitions.iter().map(reading).collect()).collect()
        };
        Ok(inputs.iter().zip(&offsets).map(of_stage).collect())
    }
}

impl Flows for NodeFlows {
    fn find_upstream(&self) -> BoxFuture<'_, ()> {
        self.topics.find_upstream()
    }

    fn flow(&self, pipeline: &str, stage: &str) -> Option<Flow> {
        let snapshot = self.documents.snapshot();
        let pipelines = self.pipelines(&snapshot);
        let mut flow = flow_to(pipelines.iter().chain(&*self.topics.upstream()), pipeline, stage)?;
        for stage in &mut flow.stages {
            let (pauses, _) = pauses_of(&snapshot, &stage.pipeline);
            let mut parts = pipelines.iter().filter(|of| of.name == stage.pipeline).flat_map(|of| &of.stages);
            let unit = parts.find(|part| part.name == stage.name).map_or(stage.name.as_str(), unit_of);
            stage.is_paused = pauses.is_ok_and(|pauses| pauses.is_paused(unit));
        }
        Some(flow)
    }

    fn read<'a>(&'a self, flow: &'a Flow) -> BoxFuture<'a, Result<Readings, String>> {
        self.with_node_runtime(async move {
            let read = tokio::time::timeout(READ_TIME_MAX, self.readings(flow)).await;
            let read = read.map_err(|_| "a broker does not answer".to_owned())?;
            read.map_err(|error| error.to_port_error().to_string())
        })
    }

    fn is_foreign_producer(&self, producer_id: i64) -> BoxFuture<'_, bool> {
        self.with_node_runtime(self.is_listed_as_foreign(producer_id))
    }

    fn fault(&self, flow: &Flow) -> Option<String> {
        self.fault_of(flow)
    }

    fn cuts(&self, topic: &str) -> Option<Cuts> {
        cuts_of(&self.documents.snapshot(), topic)
    }

    fn ordered_rows(&self, pipeline: &str, stage: &str) -> Option<CopiedRows> {
        let all = self.pipelines(&self.documents.snapshot());
        let spec = all.iter().find(|spec| spec.name == pipeline)?;
        ordered_rows(&all, spec, spec.stages.iter().find(|of| of.name == stage)?)
    }

    fn partitioner_of<'a>(
        &'a self,
        group: &'a str,
        input: &'a str,
        outputs: &'a [Arc<str>],
    ) -> BoxFuture<'a, Result<Option<Partitioner>, String>> {
        self.with_node_runtime(async move {
            let found = self.find_partitioner(group, input, outputs).await;
            found.map_err(|error| error.to_port_error().to_string())
        })
    }

    fn former_partitioner(&self, changelog: &str) -> Option<Partitioner> {
        let snapshot = self.documents.snapshot();
        History::of_all(&snapshot).placed_by.remove(&snapshot.topic(changelog)?.id.to_string())
    }

    fn reason_to_stop(&self, pipeline: &str, stage: &str) -> Option<String> {
        self.outdated(&self.documents.snapshot(), pipeline, stage).filter(|of| of.stops).map(|of| of.message)
    }

    fn notes<'a>(
        &'a self,
        group: &'a str,
        partitions: &'a [(Arc<str>, i32)],
    ) -> BoxFuture<'a, Result<Vec<Option<TimeNote>>, String>> {
        self.with_node_runtime(async move {
            let of = |(topic, partition): &(Arc<str>, i32)| TopicPartition {
                topic: Arc::clone(topic),
                partition: *partition,
            };
            let partitions: Vec<TopicPartition> = partitions.iter().map(of).collect();
            let offsets = retry(NOTES_TIME_MAX, || self.offsets(group, &partitions)).await;
            let offsets = offsets.map_err(|error| error.to_port_error().to_string())?;
            Ok(partitions.iter().map(|of| TimeNote::of_metadata(&offsets.get(of)?.1)).collect())
        })
    }

    fn committed<'a>(&'a self, group: &'a str, topic: &'a str) -> BoxFuture<'a, Result<Vec<i64>, String>> {
        self.with_node_runtime(async move {
            let partitions = partitions_of(&self.documents.snapshot(), [topic]);
            let offsets = retry(NOTES_TIME_MAX, || self.offsets(group, &partitions)).await;
            let offsets = offsets.map_err(|error| error.to_port_error().to_string())?;
            Ok(partitions.iter().map(|of| offsets.get(of).map_or(0, |(offset, _)| *offset)).collect())
        })
    }

    fn note_caught_up<'a>(
        &'a self,
        pipeline: &'a str,
        source: &'a str,
        topics: &'a [Arc<str>],
    ) -> BoxFuture<'a, ()> {
        Box::pin(self.store_caught_up(pipeline, source, topics))
    }

    fn until_loaded<'a>(
        &'a self,
        pipeline: &'a str,
        stage: &'a str,
        report: &'a (dyn Fn(String) + Sync),
    ) -> BoxFuture<'a, ()> {
        Box::pin(self.wait_for_tables(pipeline, stage, report))
    }

    fn until_checked<'a>(
        &'a self,
        pipeline: &'a str,
        stage: &'a str,
        inputs: &'a [Arc<str>],
        report: &'a (dyn Fn(String) + Sync),
    ) -> BoxFuture<'a, ()> {
        Box::pin(self.wait_for_checks(pipeline, stage, inputs, report))
    }

    fn next_flush(&self) -> BoxFuture<'_, ()> {
        Box::pin(self.flush_requested.notified())
    }

    fn flush(&self, pipeline: &str, stage: &str) -> Option<u64> {
        let snapshot = self.documents.snapshot();
        let document = snapshot.document(FLUSH, &format!("{pipeline}/{stage}"))?;
        let FlushDocument { until_ms } = serde_json::from_slice(document.bytes).ok()?;
        (self.clock.wall_ms() < until_ms).then_some(document.version)
    }
}
