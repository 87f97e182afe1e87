//! AlterPartitionReassignments: moves partitions to other brokers, or cancels a move (KIP-455).

use std::collections::BTreeSet;

use millstream_base::gather::Gather as _;
use millstream_wire::ErrorCode;
use millstream_wire::alter_partition_reassignments_request::{
    AlterPartitionReassignmentsRequest, ReassignablePartition,
};
use millstream_wire::alter_partition_reassignments_response::{
    AlterPartitionReassignmentsResponse, ReassignablePartitionResponse, ReassignableTopicResponse,
};

use crate::api::error_code::of_admin;
use crate::api::{Needs, Refused, RequestContext};
use crate::broker::Broker;
use crate::ids::{BrokerId, PartitionIndex};
use crate::security::acl::{Operation, ResourceType};

pub(in crate::api) const NEEDS: Needs = &[(Operation::Alter, ResourceType::Cluster)];

pub(in crate::api) async fn handle(
    context: &RequestContext,
    request: AlterPartitionReassignmentsRequest<'_>,
) -> AlterPartitionReassignmentsResponse<'static> {
    if let Err(refused) = context.check_cluster(Operation::Alter) {
        context.count_error(refused.0);
        return denied(request, &refused);
    }
    let allow_replication_factor_change = request.allow_replication_factor_change;
    let mut asked = Vec::new();
    let mut responses = Vec::with_capacity(request.topics.len());
    for topic in request.topics {
        let mut partitions = Vec::with_capacity(topic.partitions.len());
        for wanted in topic.partitions {
            let refusal = match allow_replication_factor_change {
                true => None,
                false => factor_change(&context.broker, &topic.name, &wanted),
            };
            let partition_index = wanted.partition_index;
            partitions.push(match refusal {
                Some(message) => ReassignablePartitionResponse {
                    partition_index,
                    error_code: ErrorCode::INVALID_REPLICATION_FACTOR,
                    error_message: Some(message.into()),
                },
                None => {
                    let replicas = wanted.replicas.map(|ids| ids.into_iter().map(BrokerId).collect());
                    asked.push(((topic.name.to_string(), partition_index), replicas));
                    ReassignablePartitionResponse { partition_index, ..Default::default() }
                }
            });
        }
        responses.push(ReassignableTopicResponse { name: topic.name.into_owned().into(), partitions });
    }
    // There is a result for each requested move, in order. These are the partitions without an error.
    let results = context.broker.reassign(asked).await;
    let partitions = responses.iter_mut().flat_map(|topic| &mut topic.partitions);
    for (partition, result) in partitions.filter(|partition| !partition.error_code.is_error()).zip(results) {
        if let Err(error) = result {
            partition.error_code = of_admin(&error);
            partition.error_message = Some(error.to_string().into());
        }
    }
    let partitions = responses.iter().flat_map(|topic| &topic.partitions);
    for failed in partitions.filter(|partition| partition.error_code.is_error()) {
        context.count_error(failed.error_code);
    }
    AlterPartitionReassignmentsResponse { allow_replication_factor_change, responses, ..Default::default() }
}

/// The answer to a client that may not move partitions: each of them has the error, too.
fn denied(
    request: AlterPartitionReassignmentsRequest<'_>,
    (error_code, message): &Refused,
) -> AlterPartitionReassignmentsResponse<'static> {
    let (error_code, error_message) = (*error_code, Some(message.clone().into()));
    let partition = |wanted: ReassignablePartition| ReassignablePartitionResponse {
        partition_index: wanted.partition_index,
        error_code,
        error_message: Some(message.clone().into()),
    };
    let responses = request.topics.into_iter().map(|topic| ReassignableTopicResponse {
        name: topic.name.into_owned().into(),
        partitions: topic.partitions.into_iter().map(partition).collect(),
    });
    AlterPartitionReassignmentsResponse {
        allow_replication_factor_change: request.allow_replication_factor_change,
        error_code,
        error_message,
        responses: responses.collect(),
        ..Default::default()
    }
}

/// Returns a message if the number of replicas would change. A partition that moves is compared with its replicas after
/// the move.
fn factor_change(broker: &Broker, topic: &str, wanted: &ReassignablePartition) -> Option<String> {
    let replicas = wanted.replicas.as_ref()?;
    let under_way = broker.reassignments(Some(vec![(topic.to_owned(), wanted.partition_index)]));
    let factor = match under_way.first() {
        Some((_, under_way)) => {
            let all = under_way.replicas.iter().chain(&under_way.adding);
            all.filter(|id| !under_way.removing.contains(id)).copied().gather::<BTreeSet<_>>().len()
        }
        None => {
            let image = broker.metadata.image();
            image.topic(topic)?.partition(PartitionIndex(wanted.partition_index))?.replicas.len()
        }
    };
    (replicas.len() != factor).then(|| {
        let wanted = replicas.len();
        format!("the replication factor would change from {factor} to {wanted}, which the request rules out")
    })
}
