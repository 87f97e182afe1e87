//! Access control entries as the messages have them: numbers, some of which stand for all values in a filter.

use millstream_wire::ErrorCode;
use millstream_wire::create_acls_request::AclCreation;

use crate::api::{Refused, RequestContext};
use crate::security::acl::{
    Acl, AclFilter, AclRule, Operation, PatternFilter, PatternType, Permission, ResourcePattern, ResourceType,
};

/// Selects all values.
const ANY: i8 = 1;
/// Selects the patterns that match a name.
const MATCH: i8 = 2;

const NO_AUTHORIZER: &str = "this broker has no authorizer: set authorizer.class.name";

/// Checks that the client may do this on the cluster, and that the broker has an authorizer.
pub(super) fn check_access(context: &RequestContext, operation: Operation) -> Result<(), Refused> {
    context.check_cluster(operation)?;
    match context.broker.access.is_enabled {
        true => Ok(()),
        false => Err((ErrorCode::SECURITY_DISABLED, NO_AUTHORIZER.to_owned())),
    }
}

pub(super) fn read(creation: &AclCreation<'_>) -> Result<Acl, Refused> {
    Ok(Acl {
        pattern: ResourcePattern {
            resource_type: known(kafka_type(creation.resource_type), "resource type")?,
            pattern_type: known(PatternType::from_code(creation.resource_pattern_type), "pattern type")?,
            name: creation.resource_name.to_string(),
        },
        rule: AclRule {
            principal: creation.principal.to_string(),
            host: creation.host.to_string(),
            operation: known(Operation::from_code(creation.operation), "operation")?,
            permission: known(Permission::from_code(creation.permission_type), "permission type")?,
        },
    })
}

/// A filter as DescribeAcls and DeleteAcls name it.
pub(in crate::api) struct FilterCodes<'a> {
    pub(in crate::api) resource_type: i8,
    pub(in crate::api) pattern_type: i8,
    pub(in crate::api) name: Option<&'a str>,
    pub(in crate::api) principal: Option<&'a str>,
    pub(in crate::api) host: Option<&'a str>,
    pub(in crate::api) operation: i8,
    pub(in crate::api) permission: i8,
}

impl FilterCodes<'_> {
    pub(in crate::api) fn filter(&self) -> Result<AclFilter, Refused> {
        let pattern = match self.pattern_type {
            ANY => PatternFilter::Any,
            MATCH => PatternFilter::Match,
            code => PatternFilter::Type(known(PatternType::from_code(code), "pattern type")?),
        };
        Ok(AclFilter {
            resource_type: any_or(self.resource_type, kafka_type, "resource type")?,
            pattern,
            name: self.name.map(str::to_owned),
            principal: self.principal.map(str::to_owned),
            host: self.host.map(str::to_owned),
            operation: any_or(self.operation, Operation::from_code, "operation")?,
            permission: any_or(self.permission, Permission::from_code, "permission type")?,
            is_of_kafka: true,
        })
    }
}

fn kafka_type(code: i8) -> Option<ResourceType> {
    ResourceType::from_code(code).filter(|resource_type| resource_type.is_in_kafka())
}

fn any_or<T>(code: i8, from_code: fn(i8) -> Option<T>, what: &str) -> Result<Option<T>, Refused> {
    match code {
        ANY => Ok(None),
        code => known(from_code(code), what).map(Some),
    }
}

fn known<T>(value: Option<T>, what: &str) -> Result<T, Refused> {
    value.ok_or_else(|| (ErrorCode::INVALID_REQUEST, format!("unknown {what}")))
}
