//! ElectLeaders: makes the preferred replicas leaders, or any replicas that are alive (KIP-460).

use std::collections::BTreeMap;

use millstream_wire::ErrorCode;
use millstream_wire::elect_leaders_request::ElectLeadersRequest;
use millstream_wire::elect_leaders_response::{ElectLeadersResponse, PartitionResult, ReplicaElectionResult};

use crate::admin::AdminError;
use crate::api::error_code::of_admin;
use crate::api::{Needs, RequestContext};
use crate::security::acl::{Operation, ResourceType};

pub(in crate::api) const NEEDS: Needs = &[(Operation::Alter, ResourceType::Cluster)];

const PREFERRED: i8 = 0;
const UNCLEAN: i8 = 1;

pub(in crate::api) async fn handle(
    context: &RequestContext,
    request: ElectLeadersRequest<'_>,
) -> ElectLeadersResponse<'static> {
    let named: Option<Vec<(String, i32)>> = request.topic_partitions.map(|topics| {
        let partitions =
            topics.iter().flat_map(|topic| topic.partitions.iter().map(move |&index| (topic, index)));
        partitions.map(|(topic, index)| (topic.topic.to_string(), index)).collect()
    });
    if let Err((error_code, message)) = context.check_cluster(Operation::Alter) {
        context.count_error(error_code);
        return refused(context, named, error_code, &message);
    }
    let unclean = match request.election_type {
        PREFERRED => false,
        UNCLEAN => true,
        other => {
            let error_code = ErrorCode::INVALID_REQUEST;
            context.count_error(error_code);
            let message = format!("unknown election type {other}: 0 is for preferred leaders, 1 for any");
            return refused(context, named, error_code, &message);
        }
    };
    let of_all = named.is_none();
    let mut results = context.broker.elect_leaders(named, unclean).await;
    // A request for all partitions gets only the results of those that needed an election, as in Kafka.
    results.retain(|(_, elected)| !(of_all && matches!(elected, Err(AdminError::NoElectionNeeded))));
    let results = results.into_iter().map(|(partition, elected)| {
        let code = elected.as_ref().map_or_else(of_admin, |()| ErrorCode::NONE);
        context.count_error(code);
        (partition, code, elected.err().map(|error| error.to_string()))
    });
    ElectLeadersResponse { replica_election_results: by_topic(results), ..Default::default() }
}

/// The answer to a request that is refused as a whole: each partition has the error, too.
fn refused(
    context: &RequestContext,
    named: Option<Vec<(String, i32)>>,
    error_code: ErrorCode,
    message: &str,
) -> ElectLeadersResponse<'static> {
    let refused = |partition| (partition, error_code, Some(message.to_owned()));
    let replica_election_results = by_topic(named.into_iter().flatten().map(refused));
    // Version 0 has errors of partitions only.
    let error_code = if context.version == 0 { ErrorCode::NONE } else { error_code };
    ElectLeadersResponse { error_code, replica_election_results, ..Default::default() }
}

fn by_topic(
    results: impl Iterator<Item = ((String, i32), ErrorCode, Option<String>)>,
) -> Vec<ReplicaElectionResult<'static>> {
    let mut topics: BTreeMap<String, Vec<PartitionResult<'static>>> = BTreeMap::new();
    for ((topic, partition_id), error_code, message) in results {
        let error_message = message.map(Into::into);
        topics.entry(topic).or_default().push(PartitionResult { partition_id, error_code, error_message });
    }
    let of_topic = |(topic, partition_result): (String, _)| ReplicaElectionResult {
        topic: topic.into(),
        partition_result,
    };
    topics.into_iter().map(of_topic).collect()
}
