//! OffsetDelete: deletes the offsets of a group in some partitions.

use millstream_wire::ErrorCode;
use millstream_wire::offset_delete_request::OffsetDeleteRequest;
use millstream_wire::offset_delete_response::{
    OffsetDeleteResponse, OffsetDeleteResponsePartition, OffsetDeleteResponseTopic,
};

use crate::api::error_code::of_group;
use crate::api::{Needs, RequestContext};
use crate::group::{DeleteOffsets, GroupId};
use crate::ids::{PartitionIndex, TopicPartition};
use crate::security::acl::{Operation, ResourceType};

pub(in crate::api) const NEEDS: Needs =
    &[(Operation::Delete, ResourceType::Group), (Operation::Read, ResourceType::Topic)];

pub(in crate::api) async fn handle(
    context: &RequestContext,
    request: OffsetDeleteRequest<'_>,
) -> Result<OffsetDeleteResponse<'static>, ErrorCode> {
    context.check_group(Operation::Delete, &request.group_id)?;
    let image = context.broker.metadata.image();
    let mut asked = Vec::new();
    let mut topics = Vec::with_capacity(request.topics.len());
    for topic in request.topics {
        let checked = context.check_topic(Operation::Read, &topic.name);
        let known =
            checked.and_then(|()| image.listed(&topic.name).ok_or(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION));
        let mut partitions = Vec::with_capacity(topic.partitions.len());
        for partition in topic.partitions {
            let partition_index = partition.partition_index;
            let error_code = match known {
                Err(error_code) => error_code,
                Ok(known) => {
                    let partition = PartitionIndex(partition_index);
                    asked.push(TopicPartition { topic: known.name().clone(), partition });
                    ErrorCode::NONE
                }
            };
            partitions.push(OffsetDeleteResponsePartition { partition_index, error_code });
        }
        topics.push(OffsetDeleteResponseTopic { name: topic.name.into_owned().into(), partitions });
    }
    let delete = DeleteOffsets { group_id: GroupId::new(&request.group_id), partitions: asked };
    let results = context.broker.groups.delete_offsets(delete).await.map_err(of_group)?;
    // There is a result for each requested partition, in order. These are the partitions without an error.
    let partitions = topics.iter_mut().flat_map(|topic| &mut topic.partitions);
    for (partition, result) in partitions.filter(|partition| !partition.error_code.is_error()).zip(results) {
        partition.error_code = result.map_or_else(of_group, |()| ErrorCode::NONE);
    }
    let partitions = topics.iter().flat_map(|topic| &topic.partitions);
    for failed in partitions.filter(|partition| partition.error_code.is_error()) {
        context.count_error(failed.error_code);
    }
    Ok(OffsetDeleteResponse { topics, ..Default::default() })
}
