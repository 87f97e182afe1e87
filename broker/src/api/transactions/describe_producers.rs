//! DescribeProducers: lists the idempotent producers of partitions, and where their open transactions begin (KIP-664).

use std::collections::HashSet;

use millstream_wire::ErrorCode;
use millstream_wire::describe_producers_request::DescribeProducersRequest;
use millstream_wire::describe_producers_response::{
    DescribeProducersResponse, PartitionResponse, ProducerState, TopicResponse,
};

use crate::admin::stored_topic;
use crate::api::error_code::{of_unavailable, refusal};
use crate::api::{Needs, Refused, RequestContext};
use crate::broker::Broker;
use crate::ids::{Producer, TopicName};
use crate::partition::ActiveProducer;
use crate::security::acl::{Operation, ResourceType};

pub(in crate::api) const NEEDS: Needs = &[(Operation::Read, ResourceType::Topic)];

const NO_OFFSET: i64 = -1;

pub(in crate::api) async fn handle(
    context: &RequestContext,
    request: DescribeProducersRequest<'_>,
) -> DescribeProducersResponse<'static> {
    let mut seen = HashSet::new();
    let mut topics = Vec::new();
    for mut topic in request.topics {
        // Each partition is described once: it takes few bytes in the request, but may have thousands of producers.
        if !seen.insert(topic.name.clone()) {
            continue;
        }
        topic.partition_indexes.sort_unstable();
        topic.partition_indexes.dedup();
        let found = check(context, &topic.name);
        let partitions = topic.partition_indexes.into_iter().map(|partition_index| {
            let described =
                found.clone().and_then(|()| describe(&context.broker, &topic.name, partition_index));
            described.unwrap_or_else(|(error_code, message)| {
                context.count_error(error_code);
                let error_message = Some(message.into());
                PartitionResponse { partition_index, error_code, error_message, ..Default::default() }
            })
        });
        let partitions = partitions.collect();
        topics.push(TopicResponse { name: topic.name.into_owned().into(), partitions });
    }
    DescribeProducersResponse { topics, ..Default::default() }
}

/// Returns an error unless the topic stores records, and the client may read them.
fn check(context: &RequestContext, topic: &str) -> Result<(), Refused> {
    TopicName::new(topic).map_err(|error| refusal(error.into()))?;
    context.check_topic(Operation::Read, topic).map_err(|denied| context.denied(denied))?;
    stored_topic(&context.broker.metadata.image(), topic).map_err(refusal)?;
    Ok(())
}

fn describe(
    broker: &Broker,
    topic: &str,
    partition_index: i32,
) -> Result<PartitionResponse<'static>, Refused> {
    let unknown =
        || (ErrorCode::UNKNOWN_TOPIC_OR_PARTITION, "this broker does not know the topic yet".to_owned());
    let topic = broker.topics.by_name(topic).ok_or_else(unknown)?;
    let replica =
        topic.replica(partition_index).map_err(|error| (of_unavailable(error), error.to_string()))?;
    let active_producers = replica.producers().into_iter().map(state).collect();
    Ok(PartitionResponse { partition_index, active_producers, ..Default::default() })
}

fn state(active: ActiveProducer) -> ProducerState {
    let Producer { id, epoch } = active.producer;
    ProducerState {
        producer_id: id.0,
        producer_epoch: epoch.0.into(),
        last_sequence: active.last_sequence,
        last_timestamp: active.last_append_ms,
        coordinator_epoch: active.coordinator_epoch,
        current_txn_start_offset: active.transaction_start.map_or(NO_OFFSET, |offset| offset.0),
    }
}
