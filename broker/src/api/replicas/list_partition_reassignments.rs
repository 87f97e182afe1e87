//! ListPartitionReassignments: lists the partitions that are moving to other brokers (KIP-455).

use std::collections::BTreeMap;

use millstream_wire::list_partition_reassignments_request::ListPartitionReassignmentsRequest;
use millstream_wire::list_partition_reassignments_response::{
    ListPartitionReassignmentsResponse, OngoingPartitionReassignment, OngoingTopicReassignment,
};

use crate::api::{Needs, Refused, RequestContext};
use crate::ids::{BrokerId, TopicName};
use crate::security::acl::{Operation, ResourceType};

pub(in crate::api) const NEEDS: Needs = &[(Operation::Describe, ResourceType::Cluster)];

pub(in crate::api) async fn handle(
    context: &RequestContext,
    request: ListPartitionReassignmentsRequest<'_>,
) -> Result<ListPartitionReassignmentsResponse<'static>, Refused> {
    context.check_cluster(Operation::Describe)?;
    let named = request.topics.map(|topics| {
        let partitions =
            topics.iter().flat_map(|topic| topic.partition_indexes.iter().map(move |&index| (topic, index)));
        partitions.map(|(topic, index)| (topic.name.to_string(), index)).collect()
    });
    let ids = |ids: Vec<BrokerId>| ids.into_iter().map(|id| id.0).collect();
    let mut topics: BTreeMap<TopicName, Vec<OngoingPartitionReassignment>> = BTreeMap::new();
    for ((topic, partition), under_way) in context.broker.reassignments(named) {
        topics.entry(topic).or_default().push(OngoingPartitionReassignment {
            partition_index: partition.0,
            replicas: ids(under_way.replicas),
            adding_replicas: ids(under_way.adding),
            removing_replicas: ids(under_way.removing),
        });
    }
    let of_topic = |(name, partitions): (TopicName, _)| OngoingTopicReassignment {
        name: String::from(name).into(),
        partitions,
    };
    Ok(ListPartitionReassignmentsResponse {
        topics: topics.into_iter().map(of_topic).collect(),
        ..Default::default()
    })
}
