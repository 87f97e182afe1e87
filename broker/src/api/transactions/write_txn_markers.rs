//! WriteTxnMarkers: ends transactions in partitions that this broker leads. Administrators abort a transaction with it
//! that its coordinator has lost (`kafka-transactions.sh abort`).

use futures_util::future::join_all;
use millstream_wire::ErrorCode;
use millstream_wire::write_txn_markers_request::{WritableTxnMarker, WriteTxnMarkersRequest};
use millstream_wire::write_txn_markers_response::{
    WritableTxnMarkerPartitionResult, WritableTxnMarkerResult, WritableTxnMarkerTopicResult,
    WriteTxnMarkersResponse,
};

use super::producer;
use crate::api::error_code::of_end;
use crate::api::{Needs, RequestContext};
use crate::broker::Broker;
use crate::ids::{PartitionIndex, TopicName, TopicPartition, TransactionEnd};
use crate::security::acl::{Operation, ResourceType};

pub(in crate::api) const NEEDS: Needs =
    &[(Operation::Alter, ResourceType::Cluster), (Operation::ClusterAction, ResourceType::Cluster)];

/// From this version of transactions on, a marker has a higher epoch than the records of its transaction.
const RAISED_EPOCH_VERSION: i8 = 2;

pub(in crate::api) async fn handle(
    context: &RequestContext,
    request: WriteTxnMarkersRequest<'_>,
) -> WriteTxnMarkersResponse<'static> {
    // Either of the two permissions is enough.
    let access = context.check_cluster(Operation::Alter);
    let access = access.or_else(|_| context.check_cluster(Operation::ClusterAction));
    let access = access.map_err(|(denied, _)| denied);
    let mut markers = Vec::with_capacity(request.markers.len());
    for marker in request.markers {
        markers.push(write(context, access, marker).await);
    }
    WriteTxnMarkersResponse { markers }
}

async fn write(
    context: &RequestContext,
    access: Result<(), ErrorCode>,
    marker: WritableTxnMarker<'_>,
) -> WritableTxnMarkerResult<'static> {
    // No batch can have such a producer, and a marker is a batch.
    let is_valid = marker.producer_id >= 0 && marker.producer_epoch >= 0;
    let checked = access.and(if is_valid { Ok(()) } else { Err(ErrorCode::INVALID_REQUEST) });
    let end = TransactionEnd {
        producer: producer(marker.producer_id, marker.producer_epoch),
        is_commit: marker.transaction_result,
        coordinator_epoch: marker.coordinator_epoch,
        raises_epoch: marker.transaction_version >= RAISED_EPOCH_VERSION,
        attempt: None,
    };
    let mut topics = Vec::with_capacity(marker.topics.len());
    for topic in marker.topics {
        let ended = topic.partition_indexes.iter().map(async |&partition_index| {
            let ended = match checked {
                Ok(()) => end_in(&context.broker, &topic.name, partition_index, &end).await,
                Err(refused) => Err(refused),
            };
            let error_code = ended.err().unwrap_or(ErrorCode::NONE);
            context.count_error(error_code);
            WritableTxnMarkerPartitionResult { partition_index, error_code }
        });
        let partitions = join_all(ended).await;
        topics.push(WritableTxnMarkerTopicResult { name: topic.name.into_owned().into(), partitions });
    }
    WritableTxnMarkerResult { producer_id: marker.producer_id, topics }
}

async fn end_in(broker: &Broker, topic: &str, index: i32, end: &TransactionEnd) -> Result<(), ErrorCode> {
    let topic = TopicName::new(topic).map_err(|_| ErrorCode::UNKNOWN_TOPIC_OR_PARTITION)?;
    let partition = TopicPartition { topic, partition: PartitionIndex(index) };
    broker.transaction_peers.end_here(&partition, end).await.map_err(|error| of_end(&error))
}
