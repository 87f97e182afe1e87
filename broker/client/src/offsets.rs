//! Reads and commits the offsets of a group, and looks up offsets of partitions.

use std::borrow::Cow;
use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

use futures_util::future::BoxFuture;
use futures_util::future::join_all;
use millstream_port::{CommittedOffset, TopicPartition};
use millstream_wire::list_offsets_request::{ListOffsetsPartition, ListOffsetsRequest, ListOffsetsTopic};
use millstream_wire::offset_commit_request::{
    OffsetCommitRequest, OffsetCommitRequestPartition, OffsetCommitRequestTopic,
};
use millstream_wire::offset_fetch_request::{
    OffsetFetchRequest, OffsetFetchRequestGroup, OffsetFetchRequestTopics,
};
use millstream_wire::{ApiKey, ErrorCode};

use super::by_topic::by_topic;
use super::cluster::Cluster;
use super::connection::REQUEST_TIMEOUT;
use super::error::{ClientError, check};
use super::membership::{GroupClient, Membership};
use super::topic_ids::TopicIds;
use crate::error::refused;

/// Marks a request as that of a consumer, not of a follower.
pub(crate) const REPLICA_ID_CONSUMER: i32 = -1;
/// Asks ListOffsets for the whole log, without being a follower.
const REPLICA_ID_DEBUGGING: i32 = -2;

/// The isolation levels of requests. Records of open and aborted transactions are invisible with `read_committed`,
/// which ends at the last stable offset.
const READ_UNCOMMITTED: i8 = 0;
pub(crate) const READ_COMMITTED: i8 = 1;

/// The timestamps that ListOffsets has for the beginning and the end of a partition.
pub const TIMESTAMP_EARLIEST: i64 = -2;
pub const TIMESTAMP_LATEST: i64 = -1;

/// The offset that the coordinator returns for "nothing committed", and ListOffsets for "no such record".
pub(crate) const NO_OFFSET: i64 = -1;

/// The records that ListOffsets looks at.
#[derive(Clone, Copy)]
pub(crate) enum Visible {
    Committed,
    Replicated,
    All,
}

/// Offsets by partition.
pub type Offsets = HashMap<TopicPartition, i64>;
/// Committed offsets with their metadata, by partition.
pub type NotedOffsets = HashMap<TopicPartition, (i64, String)>;

impl GroupClient {
    /// Returns the group's committed offsets in the topics that exist now. Leaves out partitions without one.
    pub fn committed<'a>(
        &'a self,
        partitions: &'a [TopicPartition],
    ) -> BoxFuture<'a, Result<Offsets, ClientError>> {
        Box::pin(async move {
            let topics = TopicIds::find(&self.cluster, partitions).await?;
            self.committed_of(&topics, partitions).await
        })
    }

    /// Returns the group's committed offsets in the topics with these ids.
    pub(super) async fn committed_of(
        &self,
        ids: &TopicIds,
        partitions: &[TopicPartition],
    ) -> Result<Offsets, ClientError> {
        let found = self.fetch_offsets(ids, partitions, true).await?;
        Ok(found.into_iter().map(|(partition, (offset, _))| (partition, offset)).collect())
    }

    /// Returns the group's committed offsets with their metadata, without waiting for open transactions.
    pub fn last_committed<'a>(
        &'a self,
        partitions: &'a [TopicPartition],
    ) -> BoxFuture<'a, Result<NotedOffsets, ClientError>> {
        Box::pin(async move {
            let topics = TopicIds::find(&self.cluster, partitions).await?;
            self.fetch_offsets(&topics, partitions, false).await
        })
    }

    pub(super) async fn fetch_offsets(
        &self,
        ids: &TopicIds,
        partitions: &[TopicPartition],
        require_stable: bool,
    ) -> Result<NotedOffsets, ClientError> {
        let key = ApiKey::OffsetFetch;
        let known = partitions.iter().filter(|of| ids.exists(&of.topic));
        let topics = by_topic(known.map(|of| (Arc::clone(&of.topic), of.partition)));
        if topics.is_empty() {
            return Ok(NotedOffsets::new());
        }
        let topics = topics.into_iter().map(|(name, partition_indexes)| OffsetFetchRequestTopics {
            name: Cow::Owned(name.as_ref().to_owned()),
            topic_id: ids.id(&name),
            partition_indexes,
        });
        // Member and epoch belong to the new consumer protocol. Classic groups leave them out.
        let group = OffsetFetchRequestGroup {
            group_id: Cow::Borrowed(&self.config.group_id),
            topics: Some(topics.collect()),
            ..Default::default()
        };
        let request = OffsetFetchRequest { groups: vec![group], require_stable, ..Default::default() };
        let answer = self.call(REQUEST_TIMEOUT, &request, |response, _| {
            let missing = || ClientError::Incomplete { key, missing: "the group".to_owned() };
            let group = response.groups.into_iter().next().ok_or_else(missing)?;
            check(key, group.error_code)?;
            let mut offsets = NotedOffsets::new();
            for topic in group.topics {
                let Some(name) = ids.name_in_answer(&topic.name, topic.topic_id) else { continue };
                for found in topic.partitions {
                    let partition =
                        TopicPartition { topic: Arc::clone(name), partition: found.partition_index };
                    if found.error_code.is_error() {
                        ids.check_error(found.error_code);
                        return Err(refused(key, partition, found.error_code));
                    }
                    if found.committed_offset != NO_OFFSET {
                        let metadata = found.metadata.unwrap_or_default().into_owned();
                        offsets.insert(partition, (found.committed_offset, metadata));
                    }
                }
            }
            Ok(offsets)
        });
        answer.await
    }

    /// Commits offsets for a group without members. A group with members refuses them.
    pub fn commit_to_empty_group<'a>(
        &'a self,
        offsets: &'a [CommittedOffset],
    ) -> BoxFuture<'a, Result<(), ClientError>> {
        self.commit_as("", -1, offsets)
    }

    /// Commits offsets of partitions that were not assigned.
    pub(crate) fn commit_as<'a>(
        &'a self,
        member_id: &'a str,
        generation_id: i32,
        offsets: &'a [CommittedOffset],
    ) -> BoxFuture<'a, Result<(), ClientError>> {
        Box::pin(async move {
            let partition = |of: &CommittedOffset| TopicPartition {
                topic: Arc::clone(&of.topic),
                partition: of.partition,
            };
            let partitions: Vec<TopicPartition> = offsets.iter().map(partition).collect();
            let topics = Arc::new(TopicIds::find(&self.cluster, &partitions).await?);
            let membership = Membership {
                is_alone: false,
                member_id: member_id.to_owned(),
                generation_id,
                partitions,
                topics,
                assigned_topics: None,
            };
            self.commit(&membership, offsets).await
        })
    }

    /// Commits as a member of the generation; fails if any of the partitions was refused.
    pub(crate) async fn commit(
        &self,
        membership: &Membership,
        offsets: &[CommittedOffset],
    ) -> Result<(), ClientError> {
        let key = ApiKey::OffsetCommit;
        let ids = &membership.topics;
        let topics = by_topic(offsets.iter().map(|offset| (Arc::clone(&offset.topic), offset)));
        let topics = topics.iter().map(|(name, offsets)| OffsetCommitRequestTopic {
            name: Cow::Borrowed(name),
            topic_id: ids.id(name),
            partitions: offsets.iter().copied().map(committed_partition).collect(),
        });
        let request = OffsetCommitRequest {
            group_id: Cow::Borrowed(&self.config.group_id),
            generation_id_or_member_epoch: membership.generation_id,
            member_id: Cow::Borrowed(&membership.member_id),
            group_instance_id: self.config.group_instance_id.as_deref().map(Cow::Borrowed),
            topics: topics.collect(),
            ..Default::default()
        };
        let answer = self.call(REQUEST_TIMEOUT, &request, |response, _| {
            let partitions = response.topics.into_iter().flat_map(|topic| {
                let name = ids.name_in_answer(&topic.name, topic.topic_id);
                topic.partitions.into_iter().map(move |found| (name, found.partition_index, found.error_code))
            });
            StoredOffsets::read(key, ids, offsets.len(), partitions)
        });
        answer.await?.check(self, ids).await.map(drop)
    }
}

/// The answer to a commit of offsets.
pub(super) struct StoredOffsets {
    has_any: bool,
    /// The error of a topic that the coordinator does not know.
    unknown: Option<ClientError>,
}

impl StoredOffsets {
    /// Reads the answers for partitions: the topic, the partition, and its error code. Fails if a partition
    /// was refused, or is missing.
    pub(super) fn read<'a>(
        key: ApiKey,
        ids: &TopicIds,
        expected: usize,
        partitions: impl Iterator<Item = (Option<&'a Arc<str>>, i32, ErrorCode)>,
    ) -> Result<Self, ClientError> {
        let (mut answered, mut stored) = (0, Self { has_any: false, unknown: None });
        for (topic, partition, code) in partitions {
            answered += 1;
            if !code.is_error() {
                stored.has_any = true;
                continue;
            }
            ids.check_error(code);
            let topic = topic.cloned().unwrap_or_default();
            let refused = refused(key, TopicPartition { topic, partition }, code);
            match code {
                ErrorCode::UNKNOWN_TOPIC_ID | ErrorCode::UNKNOWN_TOPIC_OR_PARTITION => {
                    stored.unknown = Some(refused)
                }
                _ => return Err(refused),
            }
        }
        if answered < expected {
            return Err(ClientError::Incomplete { key, missing: "each partition".to_owned() });
        }
        Ok(stored)
    }

    /// Returns true if any offset was stored. Offsets of a topic that was deleted meanwhile are dropped: a new topic
    /// with the same name is read from its beginning.
    pub(super) async fn check(self, group: &GroupClient, ids: &TopicIds) -> Result<bool, ClientError> {
        if let Some(unknown) = self.unknown
            // If the topic still exists, the coordinator does not know it yet.
            && ids.are_current(&group.cluster).await?
        {
            return Err(unknown);
        }
        Ok(self.has_any)
    }
}

fn committed_partition(offset: &CommittedOffset) -> OffsetCommitRequestPartition<'_> {
    OffsetCommitRequestPartition {
        partition_index: offset.partition,
        committed_offset: offset.next_offset,
        committed_metadata: Some(Cow::Borrowed(&offset.metadata)),
        ..Default::default()
    }
}

/// Returns the first offset with at least this timestamp for each partition, or its beginning or end, as readers of
/// committed records see it. A partition without such a record has `NO_OFFSET`. Fails if the offset of any partition
/// is not known now: a sum over only some partitions would mislead.
pub fn offsets_at<'a>(
    cluster: &'a Cluster,
    partitions: &'a [TopicPartition],
    timestamp: i64,
) -> BoxFuture<'a, Result<Offsets, ClientError>> {
    Box::pin(async move { list_offsets(cluster, partitions, timestamp, Visible::Committed).await })
}

/// Returns the end of each partition, including the records of open transactions.
pub fn high_watermarks<'a>(
    cluster: &'a Cluster,
    partitions: &'a [TopicPartition],
) -> BoxFuture<'a, Result<Offsets, ClientError>> {
    Box::pin(async move { list_offsets(cluster, partitions, TIMESTAMP_LATEST, Visible::Replicated).await })
}

/// Returns the end of each leader's log, including the records that its followers don't have yet.
pub fn log_ends<'a>(
    cluster: &'a Cluster,
    partitions: &'a [TopicPartition],
) -> BoxFuture<'a, Result<Offsets, ClientError>> {
    Box::pin(async move { list_offsets(cluster, partitions, TIMESTAMP_LATEST, Visible::All).await })
}

async fn list_offsets(
    cluster: &Cluster,
    partitions: &[TopicPartition],
    timestamp: i64,
    visible: Visible,
) -> Result<Offsets, ClientError> {
    let leaders = cluster.leaders(partitions).await?;
    let mut by_leader: BTreeMap<i32, Vec<(TopicPartition, i64)>> = BTreeMap::new();
    for (partition, leader) in partitions.iter().zip(leaders) {
        let leader = leader.map_err(|code| refused(ApiKey::ListOffsets, partition.clone(), code))?;
        by_leader.entry(leader).or_default().push((partition.clone(), timestamp));
    }
    let answers =
        by_leader.iter().map(|(leader, questions)| list_offsets_at(cluster, *leader, questions, visible));
    let mut offsets = Offsets::new();
    for answer in join_all(answers).await {
        offsets.extend(answer?);
    }
    match partitions.iter().find(|partition| !offsets.contains_key(*partition)) {
        Some(missing) => Err(refused(ApiKey::ListOffsets, missing.clone(), ErrorCode::LEADER_NOT_AVAILABLE)),
        None => Ok(offsets),
    }
}

/// Returns the first offset with at least the given timestamp for each partition. All of them have this leader. A
/// partition that can't be read now is left out, and one that can never be read is an error.
pub(crate) async fn list_offsets_at(
    cluster: &Cluster,
    leader: i32,
    questions: &[(TopicPartition, i64)],
    visible: Visible,
) -> Result<Offsets, ClientError> {
    let partitions: Vec<TopicPartition> = questions.iter().map(|(partition, _)| partition.clone()).collect();
    let topics = by_topic(questions.iter().map(|(of, at)| (Arc::clone(&of.topic), (of.partition, *at))));
    let question = |&(partition_index, timestamp): &(i32, i64)| ListOffsetsPartition {
        partition_index,
        timestamp,
        ..Default::default()
    };
    let topics = topics.iter().map(|(name, partitions)| ListOffsetsTopic {
        name: Cow::Borrowed(name),
        partitions: partitions.iter().map(question).collect(),
    });
    let (replica_id, isolation_level) = match visible {
        Visible::Committed => (REPLICA_ID_CONSUMER, READ_COMMITTED),
        Visible::Replicated => (REPLICA_ID_CONSUMER, READ_UNCOMMITTED),
        Visible::All => (REPLICA_ID_DEBUGGING, READ_UNCOMMITTED),
    };
    let request =
        ListOffsetsRequest { replica_id, isolation_level, topics: topics.collect(), ..Default::default() };
    let answer = cluster.call_leader(leader, &partitions, REQUEST_TIMEOUT, &request, |response, _| {
        let mut offsets = Offsets::new();
        for topic in response.topics {
            let name: Arc<str> = topic.name.as_ref().into();
            for found in topic.partitions {
                let partition = TopicPartition { topic: Arc::clone(&name), partition: found.partition_index };
                match found.error_code {
                    ErrorCode::NONE => {
                        offsets.insert(partition, found.offset);
                    }
                    code if code.is_retriable() => {}
                    code => return Err(refused(ApiKey::ListOffsets, partition, code)),
                }
            }
        }
        Ok(offsets)
    });
    let offsets = answer.await??;
    cluster.forget_leaders(partitions.iter().filter(|partition| !offsets.contains_key(*partition)));
    Ok(offsets)
}
