//! DeleteRecords: deletes the records of partitions before an offset.

use futures_util::future::join_all;
use millstream_wire::ErrorCode;
use millstream_wire::delete_records_request::{DeleteRecordsPartition, DeleteRecordsRequest};
use millstream_wire::delete_records_response::{
    DeleteRecordsPartitionResult, DeleteRecordsResponse, DeleteRecordsTopicResult,
};
use tokio::time::Instant;

use crate::api::{Needs, RequestContext, admin_timeout};
use crate::broker::Readable;
use crate::ids::Offset;
use crate::partition::DeleteRecordsError;
use crate::security::Resource;
use crate::security::acl::{Operation, ResourceType};

pub(in crate::api) const NEEDS: Needs = &[(Operation::Delete, ResourceType::Topic)];

/// Stands for the high watermark: all records that consumers can read are deleted.
const HIGH_WATERMARK: i64 = -1;
const NO_WATERMARK: i64 = -1;
/// From this cluster level on, each reader of a changelog notices if records are deleted before it has read them.
const TRIMMED_CHANGELOGS_LEVEL: i32 = 4;

pub(in crate::api) async fn handle(
    context: &RequestContext,
    request: DeleteRecordsRequest<'_>,
) -> DeleteRecordsResponse<'static> {
    let deadline = Instant::now() + admin_timeout(request.timeout_ms);
    // Stages trim their changelogs, which are compacted. Only the clients of pipelines have no quotas.
    let may_trim =
        !context.peer.has_quotas && context.broker.metadata.image().level() >= TRIMMED_CHANGELOGS_LEVEL;
    let mut topics = Vec::with_capacity(request.topics.len());
    for topic in request.topics {
        // A client that may not delete records doesn't learn whether the topic exists.
        let readable = match context.may(Operation::Delete, Resource::Topic(&topic.name)) {
            true => context.broker.readable(&topic.name).ok_or(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION),
            false => Err(ErrorCode::TOPIC_AUTHORIZATION_FAILED),
        };
        let deleting = topic.partitions.iter().map(async |wanted| {
            // Replicas that don't answer are removed from the ISR, which may take longer than the client waits.
            let readable = readable.as_ref().map_err(|error_code| *error_code);
            let deleted =
                tokio::time::timeout_at(deadline, delete(context, readable, wanted, may_trim)).await;
            let deleted = deleted.unwrap_or(Err(ErrorCode::REQUEST_TIMED_OUT));
            DeleteRecordsPartitionResult {
                partition_index: wanted.partition_index,
                low_watermark: deleted.map_or(NO_WATERMARK, |offset| offset.0),
                error_code: context.count_error(deleted.err().unwrap_or(ErrorCode::NONE)),
            }
        });
        let partitions = join_all(deleting).await;
        topics.push(DeleteRecordsTopicResult { name: topic.name.into_owned().into(), partitions });
    }
    DeleteRecordsResponse { topics, ..Default::default() }
}

async fn delete(
    context: &RequestContext,
    topic: Result<&Readable, ErrorCode>,
    wanted: &DeleteRecordsPartition,
    may_trim: bool,
) -> Result<Offset, ErrorCode> {
    let Readable { topic, view } = topic?;
    // A view has no records of its own.
    if topic.is_internal() || view.is_some() {
        return Err(ErrorCode::INVALID_TOPIC_EXCEPTION);
    }
    if !topic.config.cleanup_policy.delete && !may_trim {
        return Err(ErrorCode::POLICY_VIOLATION);
    }
    let partition =
        topic.partition(wanted.partition_index).map_err(crate::api::error_code::of_unavailable)?;
    let before = match wanted.offset {
        HIGH_WATERMARK => None,
        offset => Some(Offset(offset)),
    };
    // A backup may not have copied the records yet. Stages don't wait for that: they trim again later.
    let metadata = &context.broker.metadata;
    if !context.peer.has_quotas && metadata.image().is_backing_up() {
        return Err(ErrorCode::REQUEST_TIMED_OUT);
    }
    let copied = context.broker.stopping.run_until_cancelled(metadata.until(|image| !image.is_backing_up()));
    copied.await.ok_or(ErrorCode::NOT_LEADER_OR_FOLLOWER)?;
    context.broker.tiering.delete_records(partition, before).await.map_err(|error| match error {
        DeleteRecordsError::NotLeader => ErrorCode::NOT_LEADER_OR_FOLLOWER,
        DeleteRecordsError::OutOfRange { .. } => ErrorCode::OFFSET_OUT_OF_RANGE,
        DeleteRecordsError::Storage => ErrorCode::KAFKA_STORAGE_ERROR,
    })
}
