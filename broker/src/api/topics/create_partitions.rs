//! CreatePartitions: adds partitions to topics.

use std::collections::HashSet;

use millstream_wire::ErrorCode;
use millstream_wire::create_partitions_request::{CreatePartitionsRequest, CreatePartitionsTopic};
use millstream_wire::create_partitions_response::{CreatePartitionsResponse, CreatePartitionsTopicResult};

use crate::api::error_code::refusal;
use crate::api::repeated::repeated;
use crate::api::{Needs, Refused, RequestContext};
use crate::ids::BrokerId;
use crate::security::Resource;
use crate::security::acl::{Operation, ResourceType};

pub(in crate::api) const NEEDS: Needs = &[(Operation::Alter, ResourceType::Topic)];

/// From this version on, a request is refused if the client's quota is used up. In older versions, the client is only
/// throttled.
const STRICT_SINCE: i16 = 3;

pub(in crate::api) async fn handle(
    context: &RequestContext,
    request: CreatePartitionsRequest<'_>,
) -> CreatePartitionsResponse<'static> {
    let repeated = repeated(request.topics.iter().map(|topic| topic.name.to_string()));
    let mut refused = HashSet::new();
    let mut results = Vec::with_capacity(request.topics.len());
    for topic in request.topics {
        let is_repeated = repeated.contains(&*topic.name);
        // All entries of a topic share one result, as in Kafka.
        if is_repeated && !refused.insert(topic.name.to_string()) {
            continue;
        }
        let grown = match is_repeated {
            true => Err((ErrorCode::INVALID_REQUEST, "the request names the topic twice".to_owned())),
            false => grow(context, &topic, request.validate_only).await,
        };
        let (error_code, error_message) = context.error_fields(grown);
        results.push(CreatePartitionsTopicResult {
            name: topic.name.into_owned().into(),
            error_code,
            error_message,
        });
    }
    CreatePartitionsResponse { results, ..Default::default() }
}

async fn grow(
    context: &RequestContext,
    topic: &CreatePartitionsTopic<'_>,
    validate_only: bool,
) -> Result<(), Refused> {
    let broker = &context.broker;
    if !context.may(Operation::Alter, Resource::Topic(&topic.name)) {
        return Err(context.denied(ErrorCode::TOPIC_AUTHORIZATION_FAILED));
    }
    if context.has_quota() {
        // Partitions that can't be created cost nothing.
        let checked = broker.create_partitions(&topic.name, topic.count, assignment(topic), true).await;
        checked.map_err(refusal)?;
        let has = broker.metadata.image().topic(&topic.name).map_or(0, |topic| topic.partition_count());
        context.take_partitions((topic.count - has).max(0), STRICT_SINCE)?;
    }
    let grown = broker.create_partitions(&topic.name, topic.count, assignment(topic), validate_only).await;
    grown.map_err(refusal)
}

fn assignment(topic: &CreatePartitionsTopic<'_>) -> Option<Vec<Vec<BrokerId>>> {
    let replicas = |ids: &[i32]| ids.iter().map(|&id| BrokerId(id)).collect();
    topic.assignments.as_ref().map(|all| all.iter().map(|one| replicas(&one.broker_ids)).collect())
}
