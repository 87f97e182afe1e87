//! AlterClientQuotas: sets and removes the quotas of users and client ids (KIP-546).

use millstream_wire::ErrorCode;
use millstream_wire::alter_client_quotas_request::{self, AlterClientQuotasRequest, OpData};
use millstream_wire::alter_client_quotas_response::{AlterClientQuotasResponse, EntityData, EntryData};

use super::describe_client_quotas::{CLIENT_ID, IP, USER};
use crate::api::error_code::of_quota;
use crate::api::repeated::repeated;
use crate::api::{Needs, Refused, RequestContext};
use crate::broker::Broker;
use crate::quotas::{EntityName, QuotaEntity};
use crate::security::acl::{Operation, ResourceType};

pub(in crate::api) const NEEDS: Needs = &[(Operation::AlterConfigs, ResourceType::Cluster)];

pub(in crate::api) async fn handle(
    context: &RequestContext,
    request: AlterClientQuotasRequest<'_>,
) -> AlterClientQuotasResponse<'static> {
    let access = context.check_cluster(Operation::AlterConfigs);
    let repeated = repeated(request.entries.iter().filter_map(|entry| read(&entry.entity).ok()));
    let mut entries = Vec::with_capacity(request.entries.len());
    for entry in request.entries {
        let altered = match access.clone().and_then(|()| read(&entry.entity)) {
            Ok(entity) if repeated.contains(&entity) => {
                Err((ErrorCode::INVALID_REQUEST, "the request names the entity twice".to_owned()))
            }
            Ok(entity) => alter(&context.broker, &entity, &entry.ops, request.validate_only).await,
            Err(refused) => Err(refused),
        };
        let (error_code, error_message) = context.error_fields(altered);
        let part = |part: alter_client_quotas_request::EntityData<'_>| EntityData {
            entity_type: part.entity_type.into_owned().into(),
            entity_name: part.entity_name.map(|name| name.into_owned().into()),
        };
        let entity = entry.entity.into_iter().map(part).collect();
        entries.push(EntryData { error_code, error_message, entity });
    }
    AlterClientQuotasResponse { entries, ..Default::default() }
}

async fn alter(
    broker: &Broker,
    entity: &QuotaEntity,
    ops: &[OpData<'_>],
    validate_only: bool,
) -> Result<(), Refused> {
    let change = |op: &OpData<'_>| (op.key.to_string(), (!op.remove).then_some(op.value));
    let changes: Vec<_> = ops.iter().map(change).collect();
    let altered = broker.alter_quotas(entity, &changes, validate_only).await;
    altered.map_err(|error| (of_quota(&error), error.to_string()))
}

/// Reads the parts of an entity: a user, a client id, or both.
fn read(parts: &[alter_client_quotas_request::EntityData<'_>]) -> Result<QuotaEntity, Refused> {
    let invalid = |message: String| Err((ErrorCode::INVALID_REQUEST, message));
    let mut entity = QuotaEntity::default();
    for part in parts {
        let entity_type = &*part.entity_type;
        let place = match entity_type {
            USER => &mut entity.user,
            CLIENT_ID => &mut entity.client_id,
            IP => return invalid("addresses have no quotas here: set max.connections.per.ip".to_owned()),
            other => return invalid(format!("unknown entity type {other:?}")),
        };
        let name = match part.entity_name.as_deref() {
            None => EntityName::Default,
            Some("") => return invalid(format!("the name of the {entity_type} is empty")),
            Some(name) => EntityName::Named(name.to_owned()),
        };
        if place.replace(name).is_some() {
            return invalid(format!("the entity has {entity_type} twice"));
        }
    }
    match parts.is_empty() {
        true => invalid("a quota needs a user or a client id".to_owned()),
        false => Ok(entity),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_entity_is_a_user_or_a_client_id_or_both() {
        let read = |parts: &[(&'static str, Option<&'static str>)]| {
            let part = |&(entity_type, name): &(&'static str, Option<&'static str>)| {
                let (entity_type, entity_name) = (entity_type.into(), name.map(Into::into));
                alter_client_quotas_request::EntityData { entity_type, entity_name }
            };
            read(&parts.iter().map(part).collect::<Vec<_>>()).map_err(|(_, message)| message)
        };
        let named = |name: &str| Some(EntityName::Named(name.to_owned()));
        let both = QuotaEntity { user: named("alice"), client_id: Some(EntityName::Default) };
        assert_eq!(read(&[(USER, Some("alice")), (CLIENT_ID, None)]), Ok(both));
        for (parts, expected) in [
            (vec![], "a quota needs a user or a client id"),
            (vec![(USER, None), (USER, Some("alice"))], "the entity has user twice"),
            (vec![(CLIENT_ID, Some(""))], "the name of the client-id is empty"),
            (vec![(IP, None)], "addresses have no quotas here: set max.connections.per.ip"),
            (vec![("group", None)], "unknown entity type \"group\""),
        ] {
            assert_eq!(read(&parts), Err(expected.to_owned()));
        }
    }
}
