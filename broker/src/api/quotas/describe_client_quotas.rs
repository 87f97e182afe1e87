//! DescribeClientQuotas: lists the quotas of the users and client ids that a filter selects (KIP-546).

use std::collections::BTreeMap;

use millstream_base::gather::Gather as _;
use millstream_wire::ErrorCode;
use millstream_wire::describe_client_quotas_request::{ComponentData, DescribeClientQuotasRequest};
use millstream_wire::describe_client_quotas_response::{
    DescribeClientQuotasResponse, EntityData, EntryData, ValueData,
};

use crate::api::{Needs, Refused, RequestContext};
use crate::quotas::{EntityName, QuotaDocument, QuotaEntity};
use crate::security::acl::{Operation, ResourceType};

pub(in crate::api) const NEEDS: Needs = &[(Operation::DescribeConfigs, ResourceType::Cluster)];

/// The types of an entity's parts.
pub(in crate::api) const USER: &str = "user";
pub(in crate::api) const CLIENT_ID: &str = "client-id";
/// Kafka also limits the connections of an address.
pub(in crate::api) const IP: &str = "ip";

/// `MATCH_TYPE_…` of Kafka's DescribeClientQuotasRequest.
const EXACT: i8 = 0;
const DEFAULT: i8 = 1;
const SPECIFIED: i8 = 2;

/// The name that a part must have, or `None` if every name is selected.
type Wanted = Option<EntityName>;

pub(in crate::api) async fn handle(
    context: &RequestContext,
    request: DescribeClientQuotasRequest<'_>,
) -> DescribeClientQuotasResponse<'static> {
    let access = context.check_cluster(Operation::DescribeConfigs);
    match access.and_then(|()| wanted(&request.components)) {
        Ok(wanted) => {
            let found: BTreeMap<QuotaEntity, _> = QuotaDocument::all(&context.broker.metadata.image())
                .filter(|document| selects(&wanted, request.strict, &document.entity))
                .map(|document| (document.entity, document.limits))
                .gather();
            let entries = Some(found.into_iter().map(entry).collect());
            DescribeClientQuotasResponse { error_message: None, entries, ..Default::default() }
        }
        Err((error_code, message)) => {
            context.count_error(error_code);
            let error_message = Some(message.into());
            DescribeClientQuotasResponse { error_code, error_message, entries: None, ..Default::default() }
        }
    }
}

/// Reads the filter: the parts that an entity must have, by type.
fn wanted(components: &[ComponentData<'_>]) -> Result<BTreeMap<String, Wanted>, Refused> {
    let invalid = |message: String| (ErrorCode::INVALID_REQUEST, message);
    let mut wanted = BTreeMap::new();
    for component in components {
        let entity_type = &*component.entity_type;
        if ![USER, CLIENT_ID, IP].contains(&entity_type) {
            let message = format!("unknown entity type {entity_type:?}");
            return Err((ErrorCode::UNSUPPORTED_VERSION, message));
        }
        let name = match (component.match_type, &component.r#match) {
            (EXACT, Some(name)) => Some(EntityName::Named(name.to_string())),
            (DEFAULT, None) => Some(EntityName::Default),
            (SPECIFIED, None) => None,
            (other, _) => {
                return Err(invalid(format!("match type {other} of {entity_type} does not fit its name")));
            }
        };
        if wanted.insert(entity_type.to_owned(), name).is_some() {
            return Err(invalid(format!("the filter names {entity_type} twice")));
        }
    }
    match wanted.contains_key(IP) && wanted.len() > 1 {
        true => Err(invalid("a filter for addresses can't name users or client ids".to_owned())),
        false => Ok(wanted),
    }
}

/// Returns true if the entity has all wanted parts, and no others if the filter is strict.
fn selects(wanted: &BTreeMap<String, Wanted>, is_strict: bool, entity: &QuotaEntity) -> bool {
    let parts = [(USER, &entity.user), (CLIENT_ID, &entity.client_id), (IP, &None)];
    parts.into_iter().all(|(entity_type, part)| match wanted.get(entity_type) {
        Some(Some(name)) => part.as_ref() == Some(name),
        Some(None) => part.is_some(),
        None => !is_strict || part.is_none(),
    })
}

fn entry((entity, limits): (QuotaEntity, BTreeMap<String, f64>)) -> EntryData<'static> {
    let QuotaEntity { user, client_id } = entity;
    let part = |(entity_type, name): (&'static str, Option<EntityName>)| {
        let entity_name = match name? {
            EntityName::Default => None,
            EntityName::Named(name) => Some(name.into()),
        };
        Some(EntityData { entity_type: entity_type.into(), entity_name })
    };
    EntryData {
        entity: [(USER, user), (CLIENT_ID, client_id)].into_iter().filter_map(part).collect(),
        values: limits.into_iter().map(|(key, value)| ValueData { key: key.into(), value }).collect(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn component(
        entity_type: &'static str,
        match_type: i8,
        name: Option<&'static str>,
    ) -> ComponentData<'static> {
        ComponentData { entity_type: entity_type.into(), match_type, r#match: name.map(Into::into) }
    }

    #[test]
    fn a_filter_selects_entities_by_their_parts() {
        let named = |name: &str| Some(EntityName::Named(name.to_owned()));
        let entities = [
            QuotaEntity { user: named("alice"), client_id: None },
            QuotaEntity { user: named("alice"), client_id: named("app") },
            QuotaEntity { user: Some(EntityName::Default), client_id: None },
            QuotaEntity { user: None, client_id: named("app") },
        ];
        let check = |components: &[ComponentData<'_>], is_strict, expected: [bool; 4]| {
            let wanted = wanted(components).unwrap();
            let selected = entities.each_ref().map(|entity| selects(&wanted, is_strict, entity));
            assert_eq!(selected, expected, "{components:?} {is_strict}");
        };
        let alice = || component(USER, EXACT, Some("alice"));
        check(&[], false, [true; 4]);
        check(&[], true, [false; 4]);
        check(&[alice()], false, [true, true, false, false]);
        check(&[alice()], true, [true, false, false, false]);
        check(&[component(USER, DEFAULT, None)], false, [false, false, true, false]);
        check(&[component(USER, SPECIFIED, None)], true, [true, false, true, false]);
        check(&[alice(), component(CLIENT_ID, SPECIFIED, None)], true, [false, true, false, false]);
        check(&[component(IP, SPECIFIED, None)], false, [false; 4]);
    }

    #[test]
    fn a_filter_that_selects_nothing_by_mistake_is_refused() {
        let check = |components: &[ComponentData<'_>], expected| {
            assert_eq!(wanted(components).map_err(|(error_code, _)| error_code), Err(expected));
        };
        let invalid = ErrorCode::INVALID_REQUEST;
        check(&[component("group", SPECIFIED, None)], ErrorCode::UNSUPPORTED_VERSION);
        check(&[component(USER, EXACT, None)], invalid);
        check(&[component(USER, DEFAULT, Some("alice"))], invalid);
        check(&[component(USER, 7, None)], invalid);
        check(&[component(USER, SPECIFIED, None), component(USER, DEFAULT, None)], invalid);
        check(&[component(USER, SPECIFIED, None), component(IP, SPECIFIED, None)], invalid);
    }
}
