//! OffsetForLeaderEpoch: returns the end of a leader epoch. A reader can find out from it whether the log was truncated
//! below its position (KIP-320).

use millstream_wire::ErrorCode;
use millstream_wire::offset_for_leader_epoch_request::{
    OffsetForLeaderEpochRequest, OffsetForLeaderPartition,
};
use millstream_wire::offset_for_leader_epoch_response::{
    EpochEndOffset, OffsetForLeaderEpochResponse, OffsetForLeaderTopicResult,
};

use crate::api::{Needs, RequestContext};
use crate::ids::LeaderEpoch;
use crate::partition::LocalTopic;
use crate::security::Resource;
use crate::security::acl::{Operation, ResourceType};

pub(in crate::api) const NEEDS: Needs =
    &[(Operation::ClusterAction, ResourceType::Cluster), (Operation::Describe, ResourceType::Topic)];

const UNDEFINED: i32 = -1;

pub(in crate::api) async fn handle(
    context: &RequestContext,
    request: OffsetForLeaderEpochRequest<'_>,
) -> OffsetForLeaderEpochResponse<'static> {
    // As in Kafka, whoever may act as a broker needs no permission for each topic.
    let may_all = context.may(Operation::ClusterAction, Resource::Cluster);
    let mut topics = Vec::with_capacity(request.topics.len());
    for topic in request.topics {
        let checked = match may_all {
            true => Ok(()),
            false => context.check_topic(Operation::Describe, &topic.topic),
        };
        let local = checked.and_then(|()| {
            let readable =
                context.broker.readable(&topic.topic).ok_or(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION)?;
            Ok(readable.topic)
        });
        let end = |wanted: OffsetForLeaderPartition| {
            let ended = local.as_deref().map_err(|&code| code).and_then(|topic| end_offset(topic, &wanted));
            ended.unwrap_or_else(|code| {
                context.count_error(code);
                EpochEndOffset { error_code: code, partition: wanted.partition, ..Default::default() }
            })
        };
        let partitions = topic.partitions.into_iter().map(end).collect();
        topics.push(OffsetForLeaderTopicResult { topic: topic.topic.into_owned().into(), partitions });
    }
    OffsetForLeaderEpochResponse { topics, ..Default::default() }
}

fn end_offset(topic: &LocalTopic, wanted: &OffsetForLeaderPartition) -> Result<EpochEndOffset, ErrorCode> {
    let partition = topic.partition(wanted.partition).map_err(crate::api::error_code::of_unavailable)?;
    let believed = (wanted.current_leader_epoch >= 0).then_some(LeaderEpoch(wanted.current_leader_epoch));
    partition.check_epoch(believed).map_err(|error| crate::api::error_code::of_position(&error))?;
    let asked = LeaderEpoch(wanted.leader_epoch);
    let (leader_epoch, end_offset) = match asked {
        LeaderEpoch(UNDEFINED) => (UNDEFINED, i64::from(UNDEFINED)),
        // The present epoch ends at the high watermark.
        asked if asked == partition.leader_epoch() => (asked.0, partition.bounds().high_watermark.0),
        asked => partition
            .epoch_end(asked)
            .map_or((UNDEFINED, i64::from(UNDEFINED)), |(epoch, offset)| (epoch.0, offset.0)),
    };
    Ok(EpochEndOffset { error_code: ErrorCode::NONE, partition: wanted.partition, leader_epoch, end_offset })
}
