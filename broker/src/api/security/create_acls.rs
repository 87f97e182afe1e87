//! CreateAcls: adds access control entries. Each of them succeeds or fails on its own.

use millstream_wire::create_acls_request::{AclCreation, CreateAclsRequest};
use millstream_wire::create_acls_response::{AclCreationResult, CreateAclsResponse};

use super::acl_codes::{check_access, read};
use crate::api::error_code::of_access;
use crate::api::{Needs, RequestContext};
use crate::security::acl::{Acl, AclRule, Operation, ResourcePattern, ResourceType};

pub(in crate::api) const NEEDS: Needs = &[(Operation::Alter, ResourceType::Cluster)];

pub(in crate::api) async fn handle(
    context: &RequestContext,
    request: CreateAclsRequest<'_>,
) -> CreateAclsResponse<'static> {
    let access = check_access(context, Operation::Alter);
    let mut valid = Vec::new();
    let check = |creation| access.clone().and_then(|()| read(creation)).map(|acl| valid.push(acl));
    let checked: Vec<_> = request.creations.iter().map(check).collect();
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
