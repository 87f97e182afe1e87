//! OffsetFetch: returns the committed offsets of groups.

use std::collections::HashSet;

use millstream_wire::ErrorCode;
use millstream_wire::offset_fetch_request::{
    OffsetFetchRequest, OffsetFetchRequestGroup, OffsetFetchRequestTopics,
};
use millstream_wire::offset_fetch_response::{
    OffsetFetchResponse, OffsetFetchResponseGroup, OffsetFetchResponsePartition,
    OffsetFetchResponsePartitions, OffsetFetchResponseTopic, OffsetFetchResponseTopics,
};

use crate::api::error_code::of_group;
use crate::api::{Needs, RequestContext};
use crate::group::{
    CommittedOffset, FetchOffsets, FetchOffsetsTopic, GroupError, GroupId, MemberEpoch, MemberId,
};
use crate::ids::{PartitionIndex, TopicId, TopicName};
use crate::metadata::MetadataImage;
use crate::security::acl::{Operation, ResourceType};

pub(in crate::api) const NEEDS: Needs =
    &[(Operation::Describe, ResourceType::Group), (Operation::Describe, ResourceType::Topic)];

/// From this version on, the response has an error of the whole request.
const TOP_LEVEL_ERROR_VERSION: i16 = 2;
/// From this version on, a request may name several groups.
const GROUPS_VERSION: i16 = 8;
/// From this version on, topics have ids instead of names (KIP-848).
const TOPIC_ID_VERSION: i16 = 10;

const NO_OFFSET: i64 = -1;
const NO_LEADER_EPOCH: i32 = -1;

pub(in crate::api) async fn handle(
    context: &RequestContext,
    request: OffsetFetchRequest<'_>,
) -> OffsetFetchResponse<'static> {
    let require_stable = request.require_stable;
    if context.version < GROUPS_VERSION {
        return single(context, request).await;
    }
    let mut seen = HashSet::new();
    let mut groups = Vec::new();
    for group in request.groups {
        // Each group is described once: its name takes bytes in the request, but its offsets may take megabytes.
        if seen.insert(group.group_id.clone()) {
            groups.push(fetch(context, group, require_stable).await);
        }
    }
    OffsetFetchResponse { groups, ..Default::default() }
}

/// Handles the versions in which a request names one group, and the response has only that group's offsets.
async fn single(context: &RequestContext, request: OffsetFetchRequest<'_>) -> OffsetFetchResponse<'static> {
    let topics = request.topics.map(|topics| {
        topics
            .into_iter()
            .map(|topic| OffsetFetchRequestTopics {
                name: topic.name,
                partition_indexes: topic.partition_indexes,
                ..Default::default()
            })
            .collect::<Vec<_>>()
    });
    let asked = if context.version < TOP_LEVEL_ERROR_VERSION { topics.clone() } else { None };
    let group = OffsetFetchRequestGroup { group_id: request.group_id, topics, ..Default::default() };
    let mut group = fetch(context, group, request.require_stable).await;
    if group.error_code.is_error() {
        // Without an error of the whole request, each partition has the error.
        group.topics = asked.into_iter().flatten().map(|topic| absent(topic, group.error_code)).collect();
    }
    let topics = group
        .topics
        .into_iter()
        .map(|topic| OffsetFetchResponseTopic {
            name: topic.name,
            partitions: topic
                .partitions
                .into_iter()
                .map(|partition| OffsetFetchResponsePartition {
                    partition_index: partition.partition_index,
                    committed_offset: partition.committed_offset,
                    committed_leader_epoch: partition.committed_leader_epoch,
                    metadata: partition.metadata,
                    error_code: partition.error_code,
                })
                .collect(),
        })
        .collect();
    let error_code =
        if context.version < TOP_LEVEL_ERROR_VERSION { ErrorCode::NONE } else { group.error_code };
    OffsetFetchResponse { topics, error_code, ..Default::default() }
}

async fn fetch(
    context: &RequestContext,
    group: OffsetFetchRequestGroup<'_>,
    require_stable: bool,
) -> OffsetFetchResponseGroup<'static> {
    // As in Kafka, a request without both fields is from an administrator, or from a member of a classic group.
    let is_member = group.member_id.is_some() || group.member_epoch >= 0;
    let member_id = MemberId::new(group.member_id.as_deref().unwrap_or_default());
    let member = is_member.then_some((member_id, MemberEpoch(group.member_epoch)));
    let request =
        FetchOffsets { group_id: GroupId::new(&group.group_id), member, topics: None, require_stable };
    let fetched = match context.check_group(Operation::Describe, &group.group_id) {
        Err(denied) => Err(denied),
        Ok(()) => {
            let fetched = match group.topics {
                Some(topics) => asked_topics(context, request, topics).await,
                None => all_topics(context, request).await,
            };
            fetched.map_err(of_group)
        }
    };
    let (topics, error_code) = match fetched {
        Ok(topics) => (topics, ErrorCode::NONE),
        Err(error_code) => {
            context.count_error(error_code);
            (Vec::new(), error_code)
        }
    };
    OffsetFetchResponseGroup { group_id: group.group_id.into_owned().into(), topics, error_code }
}

async fn asked_topics(
    context: &RequestContext,
    request: FetchOffsets,
    topics: Vec<OffsetFetchRequestTopics<'_>>,
) -> Result<Vec<OffsetFetchResponseTopics<'static>>, GroupError> {
    let by_id = context.version >= TOPIC_ID_VERSION;
    let image = context.broker.metadata.image();
    let mut known = Vec::new();
    let mut answered = Vec::new();
    let mut seen = HashSet::new();
    for mut topic in topics {
        // Each offset is returned once, so that a small request can't cause a large response.
        if !seen.insert((topic.name.clone(), topic.topic_id)) {
            continue;
        }
        topic.partition_indexes.sort_unstable();
        topic.partition_indexes.dedup();
        match name(context, &image, &topic) {
            Ok((name, topic_id)) => {
                let partitions = topic.partition_indexes.into_iter().map(PartitionIndex).collect();
                known.push(FetchOffsetsTopic { topic: name, topic_id, partitions });
            }
            Err(error_code) => answered.push(absent(topic, error_code)),
        }
    }
    let topic_ids: Vec<_> = known.iter().map(|topic| topic.topic_id).collect();
    let asked = if request.require_stable { known.clone() } else { Vec::new() };
    let request = FetchOffsets { topics: Some(known), ..request };
    let fetched = match context.broker.groups.fetch_offsets(request).await {
        // An earlier commit takes long. Consumers retry after this error of a partition, but not after that of the
        // group (librdkafka, Java).
        Err(GroupError::UnstableOffsets) => {
            answered.extend(asked.into_iter().map(|topic| unstable(topic, by_id)));
            return Ok(answered);
        }
        fetched => fetched?,
    };
    answered.extend(
        fetched.into_iter().zip(topic_ids).map(|(topic, topic_id)| {
            topic_response(&topic.topic, topic_id.filter(|_| by_id), topic.partitions)
        }),
    );
    Ok(answered)
}

/// Returns the offsets of all topics that the client may describe.
async fn all_topics(
    context: &RequestContext,
    request: FetchOffsets,
) -> Result<Vec<OffsetFetchResponseTopics<'static>>, GroupError> {
    let fetched = context.broker.groups.fetch_offsets(request).await.map_err(|error| match error {
        // Admin clients retry after this error.
        GroupError::UnstableOffsets => GroupError::CoordinatorLoadInProgress,
        error => error,
    })?;
    let image = context.broker.metadata.image();
    let respond = |topic: crate::group::FetchedTopic| {
        context.check_topic(Operation::Describe, topic.topic.as_str()).ok()?;
        let topic_id = match context.version >= TOPIC_ID_VERSION {
            // A deleted topic has no id that could be returned.
            true => Some(image.listed(topic.topic.as_str())?.id()),
            false => None,
        };
        Some(topic_response(&topic.topic, topic_id, topic.partitions))
    };
    Ok(fetched.into_iter().filter_map(respond).collect())
}

/// Returns the topic's name, and its id if it exists. The id keeps out the offsets of an earlier topic of that name.
/// Offsets of a topic that does not exist can be fetched by name. Fails if the client may not describe the topic.
fn name(
    context: &RequestContext,
    image: &MetadataImage,
    topic: &OffsetFetchRequestTopics<'_>,
) -> Result<(TopicName, Option<TopicId>), ErrorCode> {
    if context.version >= TOPIC_ID_VERSION {
        let known = image.listed_by_id(TopicId(topic.topic_id)).ok_or(ErrorCode::UNKNOWN_TOPIC_ID)?;
        context.check_topic(Operation::Describe, known.name().as_str())?;
        return Ok((known.name().clone(), Some(known.id())));
    }
    context.check_topic(Operation::Describe, &topic.name)?;
    match image.listed(&topic.name) {
        Some(known) => Ok((known.name().clone(), Some(known.id()))),
        // No topic can have this name, so it has no offsets.
        None => TopicName::new(&topic.name).map(|name| (name, None)).map_err(|_| ErrorCode::NONE),
    }
}

fn topic_response(
    name: &TopicName,
    topic_id: Option<TopicId>,
    partitions: Vec<(PartitionIndex, Result<Option<CommittedOffset>, GroupError>)>,
) -> OffsetFetchResponseTopics<'static> {
    OffsetFetchResponseTopics {
        name: name.as_str().to_owned().into(),
        topic_id: topic_id.map(|id| id.0).unwrap_or_default(),
        partitions: partitions
            .into_iter()
            .map(|(partition, offset)| match offset {
                Ok(Some(offset)) => OffsetFetchResponsePartitions {
                    partition_index: partition.0,
                    committed_offset: offset.offset.0,
                    committed_leader_epoch: offset.leader_epoch.map_or(NO_LEADER_EPOCH, |epoch| epoch.0),
                    metadata: Some(offset.metadata.to_string().into()),
                    error_code: ErrorCode::NONE,
                },
                Ok(None) => nothing(partition.0, ErrorCode::NONE),
                Err(error) => nothing(partition.0, of_group(error)),
            })
            .collect(),
    }
}

fn unstable(topic: FetchOffsetsTopic, by_id: bool) -> OffsetFetchResponseTopics<'static> {
    let partitions = topic.partitions.into_iter().map(|index| (index, Err(GroupError::UnstableOffsets)));
    topic_response(&topic.topic, topic.topic_id.filter(|_| by_id), partitions.collect())
}

fn absent(topic: OffsetFetchRequestTopics<'_>, error_code: ErrorCode) -> OffsetFetchResponseTopics<'static> {
    OffsetFetchResponseTopics {
        name: topic.name.into_owned().into(),
        topic_id: topic.topic_id,
        partitions: topic.partition_indexes.into_iter().map(|index| nothing(index, error_code)).collect(),
    }
}

fn nothing(partition_index: i32, error_code: ErrorCode) -> OffsetFetchResponsePartitions<'static> {
    OffsetFetchResponsePartitions {
        partition_index,
        committed_offset: NO_OFFSET,
        committed_leader_epoch: NO_LEADER_EPOCH,
        metadata: Some("".into()),
        error_code,
    }
}
