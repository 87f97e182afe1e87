//! Lists the partitions of topics, finds positions in them, and commits offsets for the group of a stage that does not run.

use std::sync::Arc;
use std::time::Duration;

use millstream_api::pipelines::ResetOffset;
use millstream_api::position::Position;
use millstream_client::{
    ClientError, Cluster, GroupClient, Offsets, PortConfig, TIMESTAMP_EARLIEST, TIMESTAMP_LATEST,
    high_watermarks, offsets_at, retry,
};
use millstream_runtime::pipeline::{PipelineSpec, StageDefinition};
use millstream_runtime::stage::{CommittedOffset, TopicPartition};
use tokio::time::Instant;
use uuid::Uuid;

use crate::backend::Snapshot;
use crate::stored::parts::Part;

/// How long a request is retried while leaders and coordinators move.
pub(crate) const RETRY_TIME_MAX: Duration = Duration::from_secs(15);
/// How long the members of a stage that has just been paused may take to leave its group.
const LEAVE_TIME_MAX: Duration = Duration::from_secs(5);
const LEAVE_INTERVAL: Duration = Duration::from_millis(200);

/// Returns all partitions of these topics and views.
pub(crate) fn partitions_of(
    snapshot: &Snapshot,
    topics: impl IntoIterator<Item: AsRef<str>>,
) -> Vec<TopicPartition> {
    let mut partitions = Vec::new();
    for topic in topics {
        let topic: Arc<str> = topic.as_ref().into();
        let count = snapshot.partition_count(&topic).unwrap_or(0);
        partitions
            .extend((0..count).map(|partition| TopicPartition { topic: Arc::clone(&topic), partition }));
    }
    partitions
}

/// Returns a client for the offsets and the members of a group. Its requests have the client id of `cluster`.
pub fn group_client(cluster: &Arc<Cluster>, group: &str) -> GroupClient {
    GroupClient { cluster: Arc::clone(cluster), config: Arc::new(PortConfig::new("", group, Vec::new())) }
}

/// False if these topics are known to be missing, or to have had no record.
pub(crate) async fn has_records(snapshot: &Snapshot, cluster: &Cluster, topics: &[String]) -> bool {
    let partitions = partitions_of(snapshot, topics);
    !high_watermarks(cluster, &partitions).await.is_ok_and(|ends| ends.values().all(|end| *end == 0))
}

/// False if no group of a part has an offset in an input. The offsets of a deleted pipeline expire.
pub(crate) async fn has_offsets(
    snapshot: &Snapshot,
    cluster: &Arc<Cluster>,
    part: &Part,
) -> Result<bool, ClientError> {
    let partitions = partitions_of(snapshot, &part.from);
    if partitions.is_empty() {
        return Ok(false);
    }
    for group in part.groups() {
        let group = group_client(cluster, &group);
        if !retry(RETRY_TIME_MAX, || group.last_committed(&partitions)).await?.is_empty() {
            return Ok(true);
        }
    }
    Ok(false)
}

/// Returns the offsets of a position in these partitions, in the same order. A time after the last record stands for
/// the end.
pub async fn reset_targets(
    cluster: &Cluster,
    partitions: &[TopicPartition],
    to: Position,
) -> Result<Vec<i64>, ClientError> {
    let find = |timestamp| retry(RETRY_TIME_MAX, move || offsets_at(cluster, partitions, timestamp));
    let (starts, ends) = (find(TIMESTAMP_EARLIEST).await?, find(TIMESTAMP_LATEST).await?);
    let found = match to {
        Position::Timestamp(ms) => find(ms).await?,
        _ => Offsets::new(),
    };
    let target = |of: &TopicPartition| match to {
        Position::Beginning => starts[of],
        Position::End => ends[of],
        Position::Offset(offset) => Position::within(offset, starts[of], ends[of]),
        Position::Timestamp(_) => found.get(of).copied().filter(|offset| *offset >= 0).unwrap_or(ends[of]),
    };
    Ok(partitions.iter().map(target).collect())
}

/// Returns the `start` of a sink that the pipeline has not had `before`, unless that is the beginning.
pub(crate) fn start_of_new(sink: &StageDefinition, before: Option<&PipelineSpec>) -> Option<Position> {
    let is_new = before.iter().flat_map(|before| &before.stages).all(|old| old.group != sink.group);
    sink.start.filter(|to| is_new && *to != Position::Beginning)
}

/// Returns the name and the id of the topic that stores the records of a topic or a view.
pub(crate) fn source_of(snapshot: &Snapshot, name: &str) -> Option<(String, Uuid)> {
    let source = snapshot.topic(name).or_else(|| {
        let id = snapshot.views().into_iter().find(|view| view.name == name)?.source_id;
        snapshot.topics().into_iter().find(|topic| topic.id == id)
    })?;
    Some((source.name.to_owned(), source.id))
}

/// Commits the new offsets. Waits a moment if the group still has members.
pub(crate) async fn commit(group: &GroupClient, offsets: &[ResetOffset]) -> Result<(), ClientError> {
    commit_noted(group, &without_metadata(offsets)).await
}

/// Does the same for offsets with metadata.
pub(crate) async fn commit_noted(
    group: &GroupClient,
    offsets: &[CommittedOffset],
) -> Result<(), ClientError> {
    if offsets.is_empty() {
        return Ok(());
    }
    let began = Instant::now();
    loop {
        let committed = retry(RETRY_TIME_MAX, || group.commit_to_empty_group(offsets)).await;
        if !committed.as_ref().is_err_and(ClientError::is_about_members) || began.elapsed() >= LEAVE_TIME_MAX
        {
            return committed;
        }
        tokio::time::sleep(LEAVE_INTERVAL).await;
    }
}

/// Commits the new offsets. Fails if the group has members.
pub async fn commit_reset(group: &GroupClient, offsets: &[ResetOffset]) -> Result<(), ClientError> {
    let offsets = without_metadata(offsets);
    retry(RETRY_TIME_MAX, || group.commit_to_empty_group(&offsets)).await
}

fn without_metadata(offsets: &[ResetOffset]) -> Vec<CommittedOffset> {
    let committed = |offset: &ResetOffset| CommittedOffset {
        topic: offset.topic.as_str().into(),
        partition: offset.partition,
        next_offset: offset.to,
        metadata: "".into(),
    };
    offsets.iter().map(committed).collect()
}
