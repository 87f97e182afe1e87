//! FindCoordinator: names the broker that coordinates a group, or the transactions of a transactional id.

use std::borrow::Cow;

use millstream_wire::ErrorCode;
use millstream_wire::find_coordinator_request::FindCoordinatorRequest;
use millstream_wire::find_coordinator_response::{Coordinator, FindCoordinatorResponse};

use crate::api::{Needs, RequestContext};
use crate::broker::Broker;
use crate::group::{GroupId, OFFSETS_TOPIC};
use crate::ids::{PartitionIndex, TransactionalId};
use crate::security::acl::{Operation, ResourceType};
use crate::transaction::TRANSACTIONS_TOPIC;

pub(in crate::api) const NEEDS: Needs =
    &[(Operation::Describe, ResourceType::Group), (Operation::Describe, ResourceType::TransactionalId)];

/// From this version on, a request may name several groups or transactional ids.
const BATCH_VERSION: i16 = 4;
const KEY_TYPE_GROUP: i8 = 0;
const KEY_TYPE_TRANSACTION: i8 = 1;
const NO_NODE: i32 = -1;
const NO_PORT: i32 = -1;

pub(in crate::api) async fn handle(
    context: &RequestContext,
    request: FindCoordinatorRequest<'_>,
) -> FindCoordinatorResponse<'static> {
    let keys = match context.version >= BATCH_VERSION {
        true => request.coordinator_keys,
        false => vec![request.key],
    };
    context.broker.metadata.wait_for_failover().await;
    let mut coordinators = Vec::with_capacity(keys.len());
    for key in keys {
        let found = match Coordinated::of(request.key_type, &key) {
            Some(coordinated) => find(context, coordinated).await,
            None => Err((ErrorCode::INVALID_REQUEST, "only groups and transactions have coordinators here")),
        };
        let coordinator = found.unwrap_or_else(|(error_code, message)| {
            context.count_error(error_code);
            Coordinator {
                error_code,
                error_message: Some(message.into()),
                node_id: NO_NODE,
                port: NO_PORT,
                ..Default::default()
            }
        });
        coordinators.push(Coordinator { key: Cow::Owned(key.into_owned()), ..coordinator });
    }
    if context.version >= BATCH_VERSION {
        return FindCoordinatorResponse { coordinators, ..Default::default() };
    }
    let Coordinator { node_id, host, port, error_code, error_message, .. } = coordinators.remove(0);
    FindCoordinatorResponse { error_code, error_message, node_id, host, port, ..Default::default() }
}

/// Something that has a coordinator: the leader of its partition in an internal topic.
#[derive(Clone, Copy)]
enum Coordinated<'a> {
    Group(&'a str),
    Transactions(&'a str),
}

impl<'a> Coordinated<'a> {
    fn of(key_type: i8, key: &'a str) -> Option<Self> {
        match key_type {
            KEY_TYPE_GROUP => Some(Self::Group(key)),
            KEY_TYPE_TRANSACTION => Some(Self::Transactions(key)),
            _ => None,
        }
    }

    fn topic(self) -> &'static str {
        match self {
            Self::Group(_) => OFFSETS_TOPIC,
            Self::Transactions(_) => TRANSACTIONS_TOPIC,
        }
    }

    fn partition(self, broker: &Broker) -> PartitionIndex {
        match self {
            Self::Group(id) => broker.groups.partition_for(&GroupId::new(id)),
            Self::Transactions(id) => broker.transactions.partition_for(&TransactionalId::new(id)),
        }
    }

    fn check(self, context: &RequestContext) -> Result<(), ErrorCode> {
        match self {
            Self::Group(id) => context.check_group(Operation::Describe, id),
            Self::Transactions(id) => context.check_transactional_id(Operation::Describe, id),
        }
    }

    fn denial(self) -> &'static str {
        match self {
            Self::Group(_) => "the client may not describe the group",
            Self::Transactions(_) => "the client may not describe the transactional id",
        }
    }
}

/// Returns the coordinator. Creates its topic for the first group or transactional id.
async fn find(
    context: &RequestContext,
    coordinated: Coordinated<'_>,
) -> Result<Coordinator<'static>, (ErrorCode, &'static str)> {
    let broker = &context.broker;
    coordinated.check(context).map_err(|denied| (denied, coordinated.denial()))?;
    let unavailable = |message| (ErrorCode::COORDINATOR_NOT_AVAILABLE, message);
    let topic = coordinated.topic();
    if let Err(error) = broker.create_coordinated_topic(topic).await {
        tracing::warn!(topic, error = &error as &dyn std::error::Error, "can't create an internal topic");
        return Err(unavailable("the coordinator's topic can't be created now"));
    }
    let image = broker.metadata.image();
    let leader = image
        .topic(topic)
        .and_then(|topic| topic.partition(coordinated.partition(broker)))
        .and_then(|partition| image.leader_of(partition))
        .and_then(|leader| image.broker(leader))
        .ok_or(unavailable("the coordinator's partition has no leader"))?;
    let address = context
        .address_of(&image, leader)
        .ok_or(unavailable("the coordinator does not serve the listener that the client uses"))?;
    Ok(Coordinator {
        node_id: leader.id.0,
        host: address.host.into(),
        port: i32::from(address.port),
        ..Default::default()
    })
}
