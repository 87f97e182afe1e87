//! Requests that show which operations a client may do, and change nothing. Reading the access control entries would
//! need the rights of an administrator, and would not work with other authorizers.

use std::borrow::Cow;
use std::collections::BTreeSet;

use millstream_auth::acl::{Operation, ResourceType};
use millstream_base::gather::Gather as _;
use millstream_record::{NO_PRODUCER_EPOCH, NO_PRODUCER_ID};
use millstream_wire::create_topics_request::{CreatableTopic, CreateTopicsRequest};
use millstream_wire::describe_groups_request::DescribeGroupsRequest;
use millstream_wire::end_txn_request::EndTxnRequest;
use millstream_wire::metadata_request::MetadataRequest;
use millstream_wire::{ApiKey, ErrorCode};

use crate::cluster::{Cluster, Coordinated, metadata_request};
use crate::connection::{CallLimits, REQUEST_TIMEOUT};
use crate::error::{ClientError, check};
use crate::versions::TransactionProtocol;

pub(super) type Operations = BTreeSet<Operation>;

/// Stands for the authorized operations if the broker does not report them.
const NOT_REPORTED: i32 = i32::MIN;

/// Returns the operations among `needed` that the client may not do.
pub(super) async fn denied(
    cluster: &Cluster,
    kind: ResourceType,
    name: &str,
    needed: &Operations,
) -> Result<Operations, ClientError> {
    let found = match kind {
        ResourceType::Topic => denied_on_topic(cluster, name, needed).await,
        ResourceType::Group => group_operations(cluster, name).await.map(|bits| without(needed, bits)),
        _ => end_no_transaction(cluster, name).await.map(|()| Operations::new()),
    };
    match found {
        Err(ClientError::Refused {
            code: ErrorCode::GROUP_AUTHORIZATION_FAILED | ErrorCode::TRANSACTIONAL_ID_AUTHORIZATION_FAILED,
            ..
        }) => Ok(needed.clone()),
        found => found,
    }
}

/// Returns the operations whose bit is not set.
fn without(needed: &Operations, authorized: i32) -> Operations {
    let is_denied =
        |operation: &Operation| authorized != NOT_REPORTED && authorized & (1 << operation.code()) == 0;
    needed.iter().copied().filter(is_denied).gather()
}

async fn denied_on_topic(
    cluster: &Cluster,
    name: &str,
    needed: &Operations,
) -> Result<Operations, ClientError> {
    let request = MetadataRequest { include_topic_authorized_operations: true, ..metadata_request([name]) };
    let described = cluster.call_any(&request, |response, _| {
        response.topics.first().map(|topic| (topic.error_code, topic.topic_authorized_operations))
    });
    let missing = || ClientError::Incomplete { key: ApiKey::Metadata, missing: format!("topic {name}") };
    let (code, authorized) = described.await?.ok_or_else(missing)?;
    // Reading and writing include the right to describe.
    let mut denied =
        without(needed, if code == ErrorCode::TOPIC_AUTHORIZATION_FAILED { 0 } else { authorized });
    denied.remove(&Operation::Create);
    if needed.contains(&Operation::Create) && code.is_error() && !may_create(cluster, name).await? {
        denied.insert(Operation::Create);
    }
    if denied.is_empty() && code == ErrorCode::TOPIC_AUTHORIZATION_FAILED {
        denied.insert(Operation::Describe);
    }
    Ok(denied)
}

/// The right may be one on the whole cluster, which the topic's operations don't show. Brokers check the right first,
/// and then refuse a topic without partitions.
async fn may_create(cluster: &Cluster, name: &str) -> Result<bool, ClientError> {
    let topic = CreatableTopic {
        name: Cow::Borrowed(name),
        num_partitions: 0,
        replication_factor: -1,
        ..Default::default()
    };
    let request = CreateTopicsRequest { topics: vec![topic], validate_only: true, ..Default::default() };
    let refusals = [ErrorCode::TOPIC_AUTHORIZATION_FAILED, ErrorCode::CLUSTER_AUTHORIZATION_FAILED];
    let answer = cluster.call_any(&request, |response, _| {
        !response.topics.iter().any(|topic| refusals.contains(&topic.error_code))
    });
    Ok(answer.await?)
}

async fn group_operations(cluster: &Cluster, name: &str) -> Result<i32, ClientError> {
    let (key, group) = (ApiKey::DescribeGroups, Coordinated::Group(name.to_owned()));
    let request =
        DescribeGroupsRequest { groups: vec![Cow::Borrowed(name)], include_authorized_operations: true };
    let answer = cluster.call_coordinator(&group, REQUEST_TIMEOUT, &request, |response, _| {
        let missing = || ClientError::Incomplete { key, missing: "the group".to_owned() };
        let group = response.groups.first().ok_or_else(missing)?;
        check(key, group.error_code)?;
        Ok(group.authorized_operations)
    });
    answer.await
}

/// Ends the transaction of a producer that does not exist. The coordinator checks the right first, and then refuses the
/// producer. InitProducerId would fence a worker that runs.
async fn end_no_transaction(cluster: &Cluster, transactional_id: &str) -> Result<(), ClientError> {
    let request = EndTxnRequest {
        transactional_id: Cow::Borrowed(transactional_id),
        producer_id: NO_PRODUCER_ID,
        producer_epoch: NO_PRODUCER_EPOCH,
        committed: false,
    };
    let limits = CallLimits { timeout: REQUEST_TIMEOUT, protocol: TransactionProtocol::Explicit };
    let coordinated = Coordinated::Transactions(transactional_id.to_owned());
    let answer =
        cluster.call_coordinator(&coordinated, limits, &request, |response, _| match response.error_code {
            code @ ErrorCode::TRANSACTIONAL_ID_AUTHORIZATION_FAILED => check(ApiKey::EndTxn, code),
            _ => Ok(()),
        });
    answer.await
}
