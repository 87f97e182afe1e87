//! DescribeAcls: lists the access control entries that a filter selects.

use std::collections::BTreeMap;

use millstream_wire::describe_acls_request::DescribeAclsRequest;
use millstream_wire::describe_acls_response::{AclDescription, DescribeAclsResource, DescribeAclsResponse};

use super::acl_codes::{FilterCodes, check_access};
use crate::api::{Needs, Refused, RequestContext};
use crate::security::acl::{Acl, Operation, ResourcePattern, ResourceType};

pub(in crate::api) const NEEDS: Needs = &[(Operation::Describe, ResourceType::Cluster)];

pub(in crate::api) async fn handle(
    context: &RequestContext,
    request: DescribeAclsRequest<'_>,
) -> Result<DescribeAclsResponse<'static>, Refused> {
    check_access(context, Operation::Describe)?;
    let codes = FilterCodes {
        resource_type: request.resource_type_filter,
        pattern_type: request.pattern_type_filter,
        name: request.resource_name_filter.as_deref(),
        principal: request.principal_filter.as_deref(),
        host: request.host_filter.as_deref(),
        operation: request.operation,
        permission: request.permission_type,
    };
    let mut patterns: BTreeMap<ResourcePattern, Vec<AclDescription<'static>>> = BTreeMap::new();
    for Acl { pattern, rule } in context.broker.acls(&codes.filter()?) {
        patterns.entry(pattern).or_default().push(AclDescription {
            principal: rule.principal.into(),
            host: rule.host.into(),
            operation: rule.operation.code(),
            permission_type: rule.permission.code(),
        });
    }
    let resource = |(pattern, acls): (ResourcePattern, _)| DescribeAclsResource {
        resource_type: pattern.resource_type.code(),
        resource_name: pattern.name.into(),
        pattern_type: pattern.pattern_type.code(),
        acls,
    };
    Ok(DescribeAclsResponse { resources: patterns.into_iter().map(resource).collect(), ..Default::default() })
}
