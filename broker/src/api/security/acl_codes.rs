//! Access control entries as the messages have them: numbers, some of which stand for all values in a filter.

use millstream_wire::ErrorCode;

use crate::api::Refused;
use crate::security::acl::{
    Acl, AclFilter, AclRule, Operation, PatternFilter, PatternType, Permission, ResourcePattern, ResourceType,
};

/// Selects all values.
const ANY: i8 = 1;
/// Selects the patterns that match a name.
const MATCH: i8 = 2;

pub(in crate::api) const NO_AUTHORIZER: &str = "this broker has no authorizer: set authorizer.class.name";

/// An entry as CreateAcls names it.
pub(in crate::api) struct Codes<'a> {
    pub(in crate::api) resource_type: i8,
    pub(in crate::api) pattern_type: i8,
    pub(in crate::api) name: &'a str,
    pub(in crate::api) principal: &'a str,
    pub(in crate::api) host: &'a str,
    pub(in crate::api) operation: i8,
    pub(in crate::api) permission: i8,
}

impl Codes<'_> {
    pub(in crate::api) fn acl(&self) -> Result<Acl, Refused> {
        Ok(Acl {
            pattern: ResourcePattern {
                resource_type: known(kafka_type(self.resource_type), "resource type")?,
                pattern_type: known(PatternType::from_code(self.pattern_type), "pattern type")?,
                name: self.name.to_owned(),
            },
            rule: AclRule {
                principal: self.principal.to_owned(),
                host: self.host.to_owned(),
                operation: known(Operation::from_code(self.operation), "operation")?,
                permission: known(Permission::from_code(self.permission), "permission type")?,
            },
        })
    }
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
