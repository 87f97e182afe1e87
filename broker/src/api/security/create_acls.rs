//! CreateAcls: adds access control entries. Each of them succeeds or fails on its own.

use millstream_wire::ErrorCode;
use millstream_wire::create_acls_request::{AclCreation, CreateAclsRequest};
use millstream_wire::create_acls_response::{AclCreationResult, CreateAclsResponse};

use super::acl_codes::{Codes, NO_AUTHORIZER};
use crate::api::error_code::of_access;
use crate::api::{Needs, Refused, RequestContext};
use crate::security::Resource;
use crate::security::acl::{Acl, AclRule, Operation, ResourcePattern, ResourceType};

pub(in crate::api) const NEEDS: Needs = &[(Operation::Alter, ResourceType::Cluster)];

pub(in crate::api) async fn handle(
    context: &RequestContext,
    request: CreateAclsRequest<'_>,
) -> CreateAclsResponse<'static> {
    let refused = match () {
        () if !context.may(Operation::Alter, Resource::Cluster) => {
            Some(context.denied(ErrorCode::CLUSTER_AUTHORIZATION_FAILED))
        }
        () if !context.broker.access.is_enabled() => {
            Some((ErrorCode::SECURITY_DISABLED, NO_AUTHORIZER.to_owned()))
        }
        () => None,
    };
    let mut valid = Vec::new();
    let checked: Vec<Result<(), Refused>> = request
        .creations
        .iter()
        .map(|creation| match &refused {
            Some(refused) => Err(refused.clone()),
            None => read(creation).map(|acl| valid.push(acl)),
        })
        .collect();
    let mut created = context.broker.create_acls(valid).await.into_iter();
    let results = checked.into_iter().map(|checked| {
        let outcome = checked.and_then(|()| {
            let created = created.next().expect("an entry has its outcome");
            created.map_err(|error| (of_access(&error), error.to_string()))
        });
        match outcome {
            Ok(()) => AclCreationResult::default(),
            Err((error_code, message)) => {
                context.count_error(error_code);
                AclCreationResult { error_code, error_message: Some(message.into()) }
            }
        }
    });
    CreateAclsResponse { results: results.collect(), ..Default::default() }
}

/// Returns an entry in words, for the audit log.
pub(in crate::api) fn describe(creation: &AclCreation<'_>) -> String {
    let Ok(Acl { pattern, rule }) = read(creation) else { return "an invalid entry".to_owned() };
    let ResourcePattern { resource_type, pattern_type, name } = pattern;
    let AclRule { principal, host, operation, permission } = rule;
    format!("{permission} {principal} from {host} {operation} on {pattern_type} {resource_type} {name:?}")
}

fn read(creation: &AclCreation<'_>) -> Result<Acl, Refused> {
    let codes = Codes {
        resource_type: creation.resource_type,
        pattern_type: creation.resource_pattern_type,
        name: &creation.resource_name,
        principal: &creation.principal,
        host: &creation.host,
        operation: creation.operation,
        permission: creation.permission_type,
    };
    codes.acl()
}
