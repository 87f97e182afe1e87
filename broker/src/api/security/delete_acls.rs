//! DeleteAcls: deletes the access control entries that filters select, and returns them.

use millstream_wire::ErrorCode;
use millstream_wire::delete_acls_request::{DeleteAclsFilter, DeleteAclsRequest};
use millstream_wire::delete_acls_response::{
    DeleteAclsFilterResult, DeleteAclsMatchingAcl, DeleteAclsResponse,
};

use super::acl_codes::{FilterCodes, check_access};
use crate::admin::AccessError;
use crate::api::error_code::of_access;
use crate::api::{Needs, Refused, RequestContext};
use crate::security::acl::{Acl, Operation, ResourceType};

pub(in crate::api) const NEEDS: Needs = &[(Operation::Alter, ResourceType::Cluster)];

pub(in crate::api) async fn handle(
    context: &RequestContext,
    request: DeleteAclsRequest<'_>,
) -> DeleteAclsResponse<'static> {
    let mut filter_results = Vec::with_capacity(request.filters.len());
    for filter in &request.filters {
        filter_results.push(match delete(context, filter).await {
            Ok(matching_acls) => DeleteAclsFilterResult { matching_acls, ..Default::default() },
            Err((error_code, message)) => {
                context.count_error(error_code);
                DeleteAclsFilterResult {
                    error_code,
                    error_message: Some(message.into()),
                    ..Default::default()
                }
            }
        });
    }
    DeleteAclsResponse { filter_results, ..Default::default() }
}

async fn delete(
    context: &RequestContext,
    filter: &DeleteAclsFilter<'_>,
) -> Result<Vec<DeleteAclsMatchingAcl<'static>>, Refused> {
    check_access(context, Operation::Alter)?;
    let codes = FilterCodes {
        resource_type: filter.resource_type_filter,
        pattern_type: filter.pattern_type_filter,
        name: filter.resource_name_filter.as_deref(),
        principal: filter.principal_filter.as_deref(),
        host: filter.host_filter.as_deref(),
        operation: filter.operation,
        permission: filter.permission_type,
    };
    Ok(context.broker.delete_acls(&codes.filter()?).await.into_iter().map(matching).collect())
}

fn matching((acl, deleted): (Acl, Result<(), AccessError>)) -> DeleteAclsMatchingAcl<'static> {
    DeleteAclsMatchingAcl {
        error_code: deleted.as_ref().map_or_else(of_access, |()| ErrorCode::NONE),
        error_message: deleted.err().map(|error| error.to_string().into()),
        resource_type: acl.pattern.resource_type.code(),
        resource_name: acl.pattern.name.into(),
        pattern_type: acl.pattern.pattern_type.code(),
        principal: acl.rule.principal.into(),
        host: acl.rule.host.into(),
        operation: acl.rule.operation.code(),
        permission_type: acl.rule.permission.code(),
    }
}
