//! Deletes the records of repartition topics that their readers have committed.
//!
//! A deletion must not reach a topic after a reset has moved its reader back, or has created the topic again. So it is
//! sent under the lock of the pauses, and only for a reader that is not paused. A reset waits until each live node has
//! applied the pause under that lock.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use millstream_client::{
    ClientError, Cluster, Connector, GroupClient, Offsets, TIMESTAMP_EARLIEST, TopicAdmin, TopicAdminError,
    high_watermarks, offsets_at,
};
use millstream_runtime::pipeline::{OnErrorSpec, StageDefinition};
use millstream_runtime::stage::{PortError, PortRequest, TopicPartition};
use tokio::time::{Instant, sleep, timeout};

use crate::attempts::NodeLock;
use crate::backend::{DocumentError, Snapshot};
use crate::client_ids::PRINCIPAL;
use crate::dead_letters::replay_group;
use crate::dependencies::Dependencies;
use crate::offsets::{group_client, partitions_of};
use crate::run_state::RunState;
use crate::stage_topics::repartition::{CLIENT_ID, TRIMMED_SHUFFLE};
use crate::stored::document::{PAUSES, PIPELINE};
use crate::stored::{applied_specs, effective_pauses};

const INTERVAL: Duration = Duration::from_secs(20);
/// The wait after the cluster has forbidden a deletion.
const FORBIDDEN_WAIT: Duration = Duration::from_secs(3600);
/// The longest time for which a deletion delays a pause. A leader deletes at once, and then waits for its followers.
const DELETE_TIME_MAX: Duration = Duration::from_secs(2);
/// The processed offsets that stay in each partition, for `plugin diff --recent`.
const KEPT_OFFSETS: i64 = 1000;
/// Fewer offsets are not worth a sync.
const DELETED_OFFSETS_MIN: i64 = 1000;

#[derive(Debug, thiserror::Error)]
enum TrimError {
    #[error(transparent)]
    Offsets(#[from] ClientError),
    #[error(transparent)]
    Document(#[from] DocumentError),
    #[error(transparent)]
    Deletion(#[from] TopicAdminError),
    #[error("the brokers have not confirmed the deletion in time")]
    Unconfirmed,
}

/// Trims the partitions that this node owns.
pub(crate) struct Trimmer {
    node: Arc<Dependencies>,
    run_state: Arc<RunState>,
    pausing: NodeLock,
    cluster: Arc<Cluster>,
    /// The time of the next attempt, by topic.
    forbidden: BTreeMap<String, Instant>,
}

impl Trimmer {
    pub(crate) fn new(node: &Arc<Dependencies>, run_state: &Arc<RunState>, pausing: &NodeLock) -> Self {
        Self {
            node: Arc::clone(node),
            run_state: Arc::clone(run_state),
            pausing: pausing.clone(),
            cluster: node.cluster(CLIENT_ID),
            forbidden: BTreeMap::new(),
        }
    }

    /// Runs until it is dropped.
    pub(crate) async fn run(mut self) {
        loop {
            sleep(INTERVAL).await;
            self.trim_all().await;
        }
    }

    pub(crate) async fn trim_all(&mut self) {
        self.forbidden.retain(|_, until| *until > Instant::now());
        let snapshot = self.node.snapshot();
        for spec in applied_specs(&snapshot) {
            // Nodes below cluster level 4, which make no plans, expect all records at a reset. And a reset does not wait
            // for a node that can't run the pipeline.
            if spec.plan.is_none() || self.run_state.running_version(&spec.name).is_none() {
                continue;
            }
            let (Ok(pauses), _) = effective_pauses(&snapshot, &spec.name) else { continue };
            for stage in &spec.stages {
                let Some(topic) = stage.shuffle_input() else { continue };
                if pauses.is_paused(&stage.name) || self.forbidden.contains_key(topic) {
                    continue;
                }
                let trimmed = self.trim(&snapshot, &spec.name, stage, topic).await;
                match trimmed {
                    Ok(()) => {}
                    Err(TrimError::Deletion(error @ TopicAdminError::Forbidden(_))) => {
                        tracing::warn!(topic, %error, "can't delete processed records: grant Delete on the topic");
                        self.forbidden.insert(topic.to_owned(), Instant::now() + FORBIDDEN_WAIT);
                    }
                    Err(error) => tracing::debug!(topic, %error, "can't delete processed records now"),
                }
            }
        }
    }

    async fn trim(
        &self,
        snapshot: &Snapshot,
        pipeline: &str,
        reader: &StageDefinition,
        topic: &str,
    ) -> Result<(), TrimError> {
        let Some(id) = snapshot.topic(topic).map(|topic| topic.id) else { return Ok(()) };
        let mut partitions = partitions_of(snapshot, [topic]);
        partitions.retain(|of| snapshot.owner(topic, of.partition) == Some(self.node.peers.own_id()));
        let starts = self.new_starts(&reader.group, partitions).await?;
        // The letters are counted after the offsets were read, so they include those of all records to delete.
        if starts.is_empty() || self.has_letters_to_verify(snapshot, reader).await? {
            return Ok(());
        }
        if snapshot.version(TRIMMED_SHUFFLE, topic) == 0 {
            match self.node.documents.put(TRIMMED_SHUFFLE, topic, id.to_string().into_bytes(), Some(0)).await
            {
                Ok(_) | Err(DocumentError::Conflict(_)) => {}
                Err(error) => return Err(error.into()),
            }
        }
        let _pausing = self.pausing.lock().await;
        let now = self.node.snapshot();
        let has_changed = |kind: &str| now.version(kind, pipeline) != snapshot.version(kind, pipeline);
        if has_changed(PAUSES) || has_changed(PIPELINE) || now.version(TRIMMED_SHUFFLE, topic) == 0 {
            return Ok(());
        }
        let admin = TopicAdmin(Arc::clone(&self.cluster));
        let deleted = timeout(DELETE_TIME_MAX, admin.delete_records(&starts)).await;
        deleted.map_err(|_| TrimError::Unconfirmed)?.map_err(TrimError::Deletion)
    }

    /// Returns the new log start offsets of the partitions that have enough to delete.
    async fn new_starts(
        &self,
        group: &str,
        mut partitions: Vec<TopicPartition>,
    ) -> Result<Offsets, ClientError> {
        let starts = offsets_at(&self.cluster, &partitions, TIMESTAMP_EARLIEST).await?;
        let ends = high_watermarks(&self.cluster, &partitions).await?;
        let is_due = |of: &TopicPartition, read: i64| read - KEPT_OFFSETS >= starts[of] + DELETED_OFFSETS_MIN;
        partitions.retain(|of| is_due(of, ends[of]));
        if partitions.is_empty() {
            return Ok(Offsets::new());
        }
        let committed = group_client(&self.cluster, group).last_committed(&partitions).await?;
        let new_start = |of: TopicPartition| {
            let read = committed.get(&of)?.0.min(ends[&of]);
            is_due(&of, read).then_some((of, read - KEPT_OFFSETS))
        };
        Ok(partitions.into_iter().filter_map(new_start).collect())
    }

    /// True if dead letters wait whose replay may need the original records, because users could forge letters.
    async fn has_letters_to_verify(
        &self,
        snapshot: &Snapshot,
        reader: &StageDefinition,
    ) -> Result<bool, ClientError> {
        let OnErrorSpec::DeadLetter { topic, .. } = &reader.on_error else { return Ok(false) };
        // No letter is replayed into the shuffle of a query.
        if reader.piece.is_some() || !self.node.peers.may_have_acls() {
            return Ok(false);
        }
        let partitions = partitions_of(snapshot, [topic]);
        let starts = offsets_at(&self.cluster, &partitions, TIMESTAMP_EARLIEST).await?;
        let ends = high_watermarks(&self.cluster, &partitions).await?;
        if starts == ends {
            return Ok(false);
        }
        let replayed = group_client(&self.cluster, &replay_group(topic)).last_committed(&partitions).await?;
        let first_waiting =
            |of: &TopicPartition| replayed.get(of).map_or(0, |(offset, _)| *offset).max(starts[of]);
        Ok(partitions.iter().any(|of| first_waiting(of) < ends[of]))
    }
}

/// Returns an error if the group of a task has lost its offsets in a repartition topic that was trimmed. The task would
/// compute its state again from the few records that are left.
pub fn check_shuffle_offsets(
    snapshot: Snapshot,
    connector: Arc<dyn Connector>,
    task: &PortRequest,
) -> BoxFuture<'_, Result<(), PortError>> {
    Box::pin(async move {
        let PortRequest { pipeline, stage, group, from, .. } = task;
        let Some(topic) = from.first() else { return Ok(()) };
        if snapshot.version(TRIMMED_SHUFFLE, topic) == 0 {
            return Ok(());
        }
        let readers = group_client(&Arc::new(Cluster::new(connector, CLIENT_ID, PRINCIPAL)), group);
        let partitions = partitions_of(&snapshot, [topic]);
        let is_lost = has_lost_offsets(&readers, partitions).await;
        if !is_lost.map_err(|error| error.to_port_error())? {
            return Ok(());
        }
        Err(PortError::Fatal(format!(
            "group {group} has no offsets in topic {topic}, whose processed records were deleted, so the results of \
             {stage} would lack them; to compute them again, run `millstream pipeline pause {pipeline}`, `millstream \
             pipeline reset {pipeline} --to beginning` and `millstream pipeline resume {pipeline}`"
        )))
    })
}

async fn has_lost_offsets(
    readers: &GroupClient,
    mut partitions: Vec<TopicPartition>,
) -> Result<bool, ClientError> {
    let committed = readers.last_committed(&partitions).await?;
    partitions.retain(|of| !committed.contains_key(of));
    let starts = match offsets_at(&readers.cluster, &partitions, TIMESTAMP_EARLIEST).await {
        // An unused partition without a leader must not stop the others.
        Err(_) if !committed.is_empty() => return Ok(false),
        starts => starts?,
    };
    partitions.retain(|of| starts[of] > 0);
    // Another task may have made its first commit in the meantime.
    Ok(!partitions.is_empty() && readers.last_committed(&partitions).await?.len() < partitions.len())
}
