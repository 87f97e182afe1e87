//! OffsetCommit: stores the offsets that a group has reached.

use millstream_wire::ErrorCode;
use millstream_wire::offset_commit_request::{OffsetCommitRequest, OffsetCommitRequestTopic};
use millstream_wire::offset_commit_response::{
    OffsetCommitResponse, OffsetCommitResponsePartition, OffsetCommitResponseTopic,
};

use crate::api::error_code::of_group;
use crate::api::{Needs, RequestContext};
use crate::group::{
    CommitOffsets, GenerationId, GroupError, GroupId, GroupInstanceId, MemberId, OffsetToCommit,
};
use crate::ids::{LeaderEpoch, Offset, PartitionIndex, TopicId};
use crate::metadata::{ListedTopic, MetadataImage};
use crate::security::acl::{Operation, ResourceType};

pub(in crate::api) const NEEDS: Needs =
    &[(Operation::Read, ResourceType::Group), (Operation::Read, ResourceType::Topic)];

/// From this version on, a group that does not exist has its own error.
const NOT_FOUND_VERSION: i16 = 9;
/// From this version on, topics have ids instead of names (KIP-848).
const TOPIC_ID_VERSION: i16 = 10;

pub(in crate::api) async fn handle(
    context: &RequestContext,
    request: OffsetCommitRequest<'_>,
) -> OffsetCommitResponse<'static> {
    let group = context.check_group(Operation::Read, &request.group_id);
    let by_id = context.version >= TOPIC_ID_VERSION;
    let (mut topics, offsets) = read_offsets(context, group, by_id, request.topics);
    if !offsets.is_empty() {
        let commit = CommitOffsets {
            group_id: GroupId::new(&request.group_id),
            generation_id: GenerationId(request.generation_id_or_member_epoch),
            member_id: MemberId::new(&request.member_id),
            group_instance_id: request.group_instance_id.as_deref().map(GroupInstanceId::new),
            retention_time_ms: Some(request.retention_time_ms).filter(|retention| *retention >= 0),
            knows_group_id_not_found: context.version >= NOT_FOUND_VERSION,
            offsets,
        };
        set_codes(&mut topics, codes(context.broker.groups.commit_offsets(commit).await));
    }
    let partitions = topics.iter().flat_map(|topic| &topic.partitions);
    for failed in partitions.filter(|partition| partition.error_code.is_error()) {
        context.count_error(failed.error_code);
    }
    OffsetCommitResponse { topics, ..Default::default() }
}

/// Returns the offsets that can be committed, and the topics of the response. These have the errors of all other
/// offsets. An error in `access` counts for each offset.
pub(in crate::api) fn read_offsets(
    context: &RequestContext,
    access: Result<(), ErrorCode>,
    by_id: bool,
    asked: Vec<OffsetCommitRequestTopic<'_>>,
) -> (Vec<OffsetCommitResponseTopic<'static>>, Vec<OffsetToCommit>) {
    let image = context.broker.metadata.image();
    let (mut topics, mut offsets) = (Vec::with_capacity(asked.len()), Vec::new());
    for topic in asked {
        let known = access.and_then(|()| find(context, &image, by_id, &topic));
        topics.push(collect(known, topic, &mut offsets));
    }
    (topics, offsets)
}

/// Returns the topic, if the client may commit offsets for it.
fn find<'a>(
    context: &RequestContext,
    image: &'a MetadataImage,
    by_id: bool,
    topic: &OffsetCommitRequestTopic<'_>,
) -> Result<ListedTopic<'a>, ErrorCode> {
    if !by_id {
        context.check_topic(Operation::Read, &topic.name)?;
        return image.listed(&topic.name).ok_or(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION);
    }
    let known = image.listed_by_id(TopicId(topic.topic_id)).ok_or(ErrorCode::UNKNOWN_TOPIC_ID)?;
    context.check_topic(Operation::Read, known.name().as_str())?;
    Ok(known)
}

/// Adds the offsets of partitions that exist to `offsets`. These partitions get their results after the commit. The
/// others get an error at once.
fn collect(
    known: Result<ListedTopic<'_>, ErrorCode>,
    topic: OffsetCommitRequestTopic<'_>,
    offsets: &mut Vec<OffsetToCommit>,
) -> OffsetCommitResponseTopic<'static> {
    let mut partitions = Vec::with_capacity(topic.partitions.len());
    for partition in topic.partitions {
        let index = PartitionIndex(partition.partition_index);
        let error_code = match known {
            Err(error_code) => error_code,
            // Offsets are stored only for partitions that exist. Otherwise a client could fill the memory with them.
            Ok(known) if known.partition(index).is_none() => ErrorCode::UNKNOWN_TOPIC_OR_PARTITION,
            Ok(known) => {
                offsets.push(OffsetToCommit {
                    topic: known.name().clone(),
                    topic_id: Some(known.id()),
                    partition: index,
                    offset: Offset(partition.committed_offset),
                    leader_epoch: (partition.committed_leader_epoch >= 0)
                        .then_some(LeaderEpoch(partition.committed_leader_epoch)),
                    metadata: partition.committed_metadata.unwrap_or_default().into(),
                });
                ErrorCode::NONE
            }
        };
        partitions.push(OffsetCommitResponsePartition { partition_index: index.0, error_code });
    }
    OffsetCommitResponseTopic { name: topic.name.into_owned().into(), topic_id: topic.topic_id, partitions }
}

/// Returns the code for each offset, or that for all of them.
pub(in crate::api) fn codes(
    committed: Result<Vec<Result<(), GroupError>>, GroupError>,
) -> Result<Vec<ErrorCode>, ErrorCode> {
    let code = |result: Result<(), GroupError>| result.map_or_else(of_group, |()| ErrorCode::NONE);
    Ok(committed.map_err(of_group)?.into_iter().map(code).collect())
}

/// Sets the codes of the offsets that could be committed, which are those without an error.
pub(in crate::api) fn set_codes(
    topics: &mut [OffsetCommitResponseTopic<'static>],
    codes: Result<Vec<ErrorCode>, ErrorCode>,
) {
    let partitions = topics.iter_mut().flat_map(|topic| &mut topic.partitions);
    let taken = partitions.filter(|partition| !partition.error_code.is_error());
    match codes {
        Ok(codes) => taken.zip(codes).for_each(|(partition, code)| partition.error_code = code),
        Err(code) => taken.for_each(|partition| partition.error_code = code),
    }
}
