//! Notices when the log deletes records that a stage or a sink has not read.
//!
//! ```text
//! watch      compares each group with the log: the lag, the records that expire soon, the losses of halted stages
//! port       sees the offsets that a running stage skips, and stops one that may have missed a delete
//! deletion   notes what was read of a topic, before a client deletes it or its pipeline
//! progress   the rules, for one group and one topic
//! stored     keeps that progress in documents, from which the brokers also learn which tombstones to keep
//! report     the warnings, metrics and problems that follow from it
//! ```
//!
//! **Invariant**: no offset behind a loss is committed before the loss is stored. So a restart can't hide one.

mod deletion;
pub(crate) mod holds;
mod port;
mod progress;
mod report;
mod stored;
pub(crate) mod watch;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use millstream_api::pipelines::ResetOffset;
use millstream_client::{
    ClientError, Cluster, Connector, TIMESTAMP_EARLIEST, TIMESTAMP_LATEST, offsets_at, retry,
};
use millstream_runtime::clock::SharedClock;
use millstream_runtime::pipeline::StageDefinition;
use millstream_runtime::stage::{REPARTITION_PREFIX, TopicPartition};
use parking_lot::Mutex;
use uuid::Uuid;

use self::holds::Holds;
pub use self::port::GuardedPorts;
pub(crate) use self::progress::UnreadDeletes;
use self::progress::{Bounds, Keeper, Progress, Retention};
pub use self::report::InputReport;
pub use self::stored::unread_tombstones;
use crate::backend::{DocumentError, Documents, Snapshot, TopicError, Topics};
use crate::client_ids::PRINCIPAL;
use crate::flows::NodeFlows;
use crate::offsets::{RETRY_TIME_MAX, commit, group_client, partitions_of, source_of};

const CLIENT_ID: &str = "millstream-lag";

/// The inputs of all applied stages and sinks.
pub struct Inputs {
    documents: Arc<dyn Documents>,
    topics: Arc<dyn Topics>,
    flows: Arc<NodeFlows>,
    connector: Arc<dyn Connector>,
    clock: SharedClock,
    /// The groups for which this process has opened a port.
    opened: Mutex<BTreeSet<String>>,
    /// The unread records that expire soon, in the inputs that this node watches.
    risks: Mutex<BTreeMap<Key, report::Risk>>,
    /// Lets a checkpoint hold the commits of this process for a moment.
    pub(crate) holds: Holds,
}

/// A group and the name of a topic or a view. Offsets belong to the group, so a renamed stage keeps its progress.
type Key = (String, String);

/// A topic or a view that a stage reads.
#[derive(Debug, Clone)]
struct Input {
    key: Key,
    /// The topic that stores the records.
    source: String,
    source_id: Uuid,
    retention: Retention,
    /// True if the stage's results keep a row whose delete it has missed.
    needs_deletes: bool,
    /// True for a check stage, which must get each version of a row.
    needs_versions: bool,
    /// True if its file says `read: events`.
    ignores_deletes: bool,
    /// True if the topic is compacted, and the stage's results follow its rows. An uncompacted topic only carries changes.
    is_table: bool,
    /// The places that get the rows of that table.
    keepers: Vec<Keeper>,
}

#[derive(Debug, thiserror::Error)]
pub(crate) enum InputError {
    #[error("{}", .0.to_port_error())]
    Offsets(#[from] ClientError),
    #[error(transparent)]
    Document(#[from] DocumentError),
    #[error(transparent)]
    Topics(#[from] TopicError),
}

impl Inputs {
    pub fn new(
        backend: Arc<impl Documents + Topics + 'static>,
        flows: Arc<NodeFlows>,
        connector: Arc<dyn Connector>,
        clock: SharedClock,
    ) -> Self {
        Self {
            documents: backend.clone(),
            topics: backend,
            flows,
            connector,
            clock,
            opened: Mutex::default(),
            risks: Mutex::default(),
            holds: Holds::default(),
        }
    }

    /// True if the stage has stopped, or will stop, because it may have missed a delete.
    pub(crate) fn is_stopped(&self, stage: &StageDefinition) -> bool {
        stage.needs_deletes(true) && self.losses_of(stage).iter().any(|progress| progress.loss.stops_stage())
    }

    /// Looks for tombstones that the stage has not read. It would notice their loss only when it reads on.
    pub(crate) async fn unread_deletes(&self, stage: &StageDefinition) -> Result<UnreadDeletes, ClientError> {
        if stage.needs_deletes(true) && self.losses_of(stage).iter().any(|of| of.loss.may_lack_deletes) {
            return Ok(UnreadDeletes::MayHaveExpired);
        }
        let (snapshot, cluster) = (self.documents.snapshot(), self.cluster());
        let mut found = UnreadDeletes::None;
        for input in self.inputs_of(&snapshot, stage).into_iter().filter(|input| input.needs_deletes) {
            let progress = Progress::of(&input, stored::find(&snapshot, &input.key));
            let partitions = input.partitions(&snapshot);
            let bounds = retry(RETRY_TIME_MAX, || read_bounds(&cluster, &input.key.0, &partitions)).await?;
            found = found.max(progress.unread_deletes(self.clock.wall_ms(), &bounds));
        }
        Ok(found)
    }

    /// Returns the inputs with deletes that the stage has not read, each with the time from which a later reader may miss one.
    pub(crate) async fn expiry_of_unread_deletes(
        &self,
        stage: &StageDefinition,
    ) -> Result<Vec<(String, i64)>, ClientError> {
        let (snapshot, cluster) = (self.documents.snapshot(), self.cluster());
        let mut found = Vec::new();
        for input in self.inputs_of(&snapshot, stage).into_iter().filter(|input| input.needs_deletes) {
            let progress = Progress::of(&input, stored::find(&snapshot, &input.key));
            let partitions = input.partitions(&snapshot);
            let bounds = retry(RETRY_TIME_MAX, || read_bounds(&cluster, &input.key.0, &partitions)).await?;
            found.extend(
                progress.unheld_expiry_ms(&bounds, &input.retention).map(|at_ms| (input.key.1, at_ms)),
            );
        }
        Ok(found)
    }

    /// Returns the topics in which the stage has a loss that nobody has acknowledged.
    pub(crate) fn topics_with_losses(&self, stage: &StageDefinition) -> Vec<String> {
        self.losses_of(stage).into_iter().map(|progress| progress.topic).collect()
    }

    /// Accepts the losses of a stage, which may then run again.
    pub(crate) async fn acknowledge(&self, stage: &StageDefinition) -> Result<(), InputError> {
        self.topics.refresh().await?;
        let (snapshot, cluster) = (self.documents.snapshot(), self.cluster());
        let inputs = self.inputs_of(&snapshot, stage);
        for key in self.losses_of(stage).iter().map(Progress::key) {
            let Some(input) = inputs.iter().find(|input| input.key == key) else {
                stored::restart(&*self.documents, &key).await?;
                continue;
            };
            let now_ms = self.clock.wall_ms();
            let bounds = read_bounds(&cluster, &input.key.0, &input.partitions(&snapshot)).await?;
            let accept = |progress: &mut Progress| progress.acknowledge(now_ms, &bounds, input);
            stored::change(&*self.documents, input, accept).await?;
            if stage.is_check() {
                skip_deleted(&cluster, input, &bounds).await?;
            }
        }
        Ok(())
    }

    /// Forgets the progress and the losses of a stage that starts over.
    pub(crate) async fn forget(&self, stage: &StageDefinition) -> Result<(), DocumentError> {
        for (topic, _) in &stage.from {
            stored::restart(&*self.documents, &(stage.group.clone(), topic.clone())).await?;
        }
        Ok(())
    }

    /// Notes that a reset has moved a stage to the end of its inputs.
    pub(crate) async fn skip_to_end(&self, stage: &StageDefinition) -> Result<(), InputError> {
        self.topics.refresh().await?;
        let (snapshot, cluster) = (self.documents.snapshot(), self.cluster());
        for input in self.inputs_of(&snapshot, stage) {
            let (now_ms, partitions) = (self.clock.wall_ms(), input.partitions(&snapshot));
            let bounds = retry(RETRY_TIME_MAX, || read_bounds(&cluster, &input.key.0, &partitions)).await?;
            stored::change(&*self.documents, &input, |of| of.skip_to_end(now_ms, &bounds, &input)).await?;
        }
        Ok(())
    }

    /// False if the topic was deleted. Offsets are read by its name, so they may then be those of the next topic.
    async fn is_current(&self, input: &Input) -> Result<bool, TopicError> {
        self.topics.refresh().await?;
        Ok(source_of(&self.documents.snapshot(), &input.key.1).is_some_and(|(_, id)| id == input.source_id))
    }

    fn losses_of(&self, stage: &StageDefinition) -> Vec<Progress> {
        let snapshot = self.documents.snapshot();
        let current = |(topic, _): &(String, _)| {
            let progress = stored::find(&snapshot, &(stage.group.clone(), topic.clone()))?;
            let progress = progress.in_topic(source_of(&snapshot, topic).unwrap_or_default().1);
            progress.loss.exists().then_some(progress)
        };
        stage.from.iter().filter_map(current).collect()
    }

    /// Returns the inputs of a stage that exist.
    fn inputs_of(&self, snapshot: &Snapshot, stage: &StageDefinition) -> Vec<Input> {
        let input = |(topic, _): &(String, _)| {
            let (source, source_id) = source_of(snapshot, topic)?;
            let retention = self.retention_of(&source, stage.needs_deletes(false));
            let needs_deletes = stage.needs_deletes(retention.tombstones_ms.is_some());
            let (key, ignores_deletes) = ((stage.group.clone(), topic.clone()), !stage.needs_deletes(true));
            let follows_rows =
                || stage.needs_deletes(false) || (needs_deletes && self.copies_to_table(stage));
            let is_table = retention.tombstones_ms.is_some() && follows_rows();
            let keepers = if is_table { self.keepers_of(snapshot, stage) } else { Vec::new() };
            Some(Input {
                key,
                source,
                source_id,
                retention,
                needs_deletes,
                needs_versions: stage.is_check(),
                ignores_deletes,
                is_table,
                keepers,
            })
        };
        stage.from.iter().filter_map(input).collect()
    }

    /// Returns the places in which the rows that a stage has read outlive its pipeline: the system of a sink, the state,
    /// or else the outputs. The stage behind its shuffle counts as a part of it.
    fn keepers_of(&self, snapshot: &Snapshot, stage: &StageDefinition) -> Vec<Keeper> {
        let specs = self.flows.pipelines(snapshot);
        let spec = specs.iter().find(|spec| spec.stages.iter().any(|other| other.group == stage.group));
        let Some(spec) = spec else { return Vec::new() };
        let is_shuffle = |topic: &String| {
            topic.starts_with(REPARTITION_PREFIX) && stage.to.iter().any(|(output, _)| output == topic)
        };
        let readers =
            spec.stages.iter().filter(|other| other.from.iter().any(|(topic, _)| is_shuffle(topic)));
        let changelog = |of: &StageDefinition| snapshot.topic(&of.stored_name(&spec.name).changelog());
        let halves: Vec<_> = std::iter::once(stage).chain(readers).collect();
        if halves.iter().any(|half| half.runner.is_some()) {
            return vec![Keeper::Outside];
        }
        if let Some(state) = halves.iter().copied().find_map(changelog) {
            return vec![Keeper::Topic(state.id)];
        }
        let outputs = halves.iter().flat_map(|half| &half.to).filter(|(topic, _)| !is_shuffle(topic));
        outputs.filter_map(|(topic, _)| snapshot.topic(topic)).map(|topic| Keeper::Topic(topic.id)).collect()
    }

    /// True if a stage without state writes a compacted topic, which then keeps the rows that the stage passes on.
    fn copies_to_table(&self, stage: &StageDefinition) -> bool {
        let is_compacted = |(topic, _): &(String, _)| self.retention_of(topic, false).tombstones_ms.is_some();
        stage.piece.is_none()
            && !stage.descriptions().any(|plugin| plugin.has_state)
            && stage.to.iter().any(is_compacted)
    }

    /// A worker may lack the permission to read a topic's settings. It then assumes that a table is compacted.
    fn retention_of(&self, topic: &str, is_table: bool) -> Retention {
        /// Kafka's default, for a cluster that does not show the setting.
        const TOMBSTONES_MS_DEFAULT: i64 = 24 * 60 * 60 * 1000;
        let limit = |key| self.topics.config(topic, key)?.parse().ok().filter(|limit: &i64| *limit >= 0);
        let policy = self.topics.config(topic, "cleanup.policy");
        let deletes = policy.as_ref().is_some_and(|policy| policy.contains("delete"));
        let is_compacted = policy.map_or(is_table, |policy| policy.contains("compact"));
        Retention {
            records_ms: limit("retention.ms").filter(|_| deletes && !self.topics.keeps_unread(topic)),
            is_limited_by_size: deletes && limit("retention.bytes").is_some(),
            tombstones_ms: is_compacted
                .then(|| limit("delete.retention.ms").unwrap_or(TOMBSTONES_MS_DEFAULT)),
            hold_ms: self.topics.tombstone_hold_ms(),
        }
    }

    fn cluster(&self) -> Arc<Cluster> {
        Arc::new(Cluster::new(Arc::clone(&self.connector), CLIENT_ID, PRINCIPAL))
    }
}

impl Input {
    fn partitions(&self, snapshot: &Snapshot) -> Vec<TopicPartition> {
        partitions_of(snapshot, [&self.key.1])
    }
}

/// Moves a stopped group past the records that were deleted. It would commit that only with the next record of each
/// partition, and other stages wait for the commits of a check stage.
async fn skip_deleted(cluster: &Arc<Cluster>, input: &Input, bounds: &[Bounds]) -> Result<(), ClientError> {
    let (group, topic) = &input.key;
    let mut offsets = Vec::new();
    for (partition, bounds) in (0..).zip(bounds) {
        if bounds.committed.is_some_and(|offset| offset < bounds.start) {
            offsets.push(ResetOffset {
                topic: topic.clone(),
                partition,
                from: bounds.committed,
                to: bounds.start,
            });
        }
    }
    commit(&group_client(cluster, group), &offsets).await
}

/// Returns the bounds of these partitions, in their order.
async fn read_bounds(
    cluster: &Arc<Cluster>,
    group: &str,
    partitions: &[TopicPartition],
) -> Result<Vec<Bounds>, ClientError> {
    let ends = offsets_at(cluster, partitions, TIMESTAMP_LATEST).await?;
    let starts = offsets_at(cluster, partitions, TIMESTAMP_EARLIEST).await?;
    // This comes last. Otherwise records that are read and then deleted in between would look like a loss.
    let committed = group_client(cluster, group).last_committed(partitions).await?;
    let bounds =
        |of| Bounds { start: starts[of], end: ends[of], committed: committed.get(of).map(|of| of.0) };
    Ok(partitions.iter().map(bounds).collect())
}
