//! Access control entries: each allows or denies a principal an operation on the resources that a pattern matches.

pub use millstream_api::acls::{
    AclEntry as Acl, AclRule, Operation, PatternType, Permission, ResourcePattern, ResourceType,
};

use crate::hosts::Hosts;
pub use crate::hosts::WILDCARD;

/// The only name of a resource of the type CLUSTER.
pub const CLUSTER_NAME: &str = "kafka-cluster";
/// Stands for every principal.
pub const EVERYONE: &str = "User:*";

/// The reason why an access control entry is refused. Such an entry can only be a mistake.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum InvalidAcl {
    #[error("the only name of a CLUSTER resource is {CLUSTER_NAME}, not {0:?}")]
    ClusterName(String),
    #[error("the name of the resource is empty")]
    EmptyName,
    #[error("the principal {0:?} has no type and name: write it like User:alice")]
    Principal(String),
    #[error("the host is empty: write an IP address, a network like 10.0.0.0/8, or * for every host")]
    EmptyHost,
    #[error("{0:?} is not a network: write it like 10.0.0.0/8")]
    Network(String),
}

pub fn validate(Acl { pattern, rule }: &Acl) -> Result<(), InvalidAcl> {
    if pattern.name.is_empty() {
        return Err(InvalidAcl::EmptyName);
    }
    if pattern.resource_type == ResourceType::Cluster && pattern.name != CLUSTER_NAME {
        return Err(InvalidAcl::ClusterName(pattern.name.clone()));
    }
    if !is_principal(&rule.principal) {
        return Err(InvalidAcl::Principal(rule.principal.clone()));
    }
    if rule.host.is_empty() {
        return Err(InvalidAcl::EmptyHost);
    }
    if rule.host.contains('/') && Hosts::parse(&rule.host) == Hosts::None {
        return Err(InvalidAcl::Network(rule.host.clone()));
    }
    Ok(())
}

/// Returns true for an address, a network, and the wildcard. Kafka accepts other texts too, but they match no client.
pub fn is_host(text: &str) -> bool {
    Hosts::parse(text) != Hosts::None
}

/// True for a type and a name, with a colon between them.
pub fn is_principal(text: &str) -> bool {
    text.split_once(':').is_some_and(|(kind, name)| !kind.is_empty() && !name.is_empty())
}

/// The pattern types of a filter.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum PatternFilter {
    /// Patterns of every type whose name is the filter's.
    Any,
    /// Patterns that match a resource of the filter's name.
    Match,
    Type(PatternType),
}

/// Selects access control entries. `None` selects all.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AclFilter {
    pub resource_type: Option<ResourceType>,
    pub pattern: PatternFilter,
    pub name: Option<String>,
    pub principal: Option<String>,
    pub host: Option<String>,
    pub operation: Option<Operation>,
    pub permission: Option<Permission>,
    /// Leaves out the resource types that Kafka does not have.
    pub is_of_kafka: bool,
}

impl AclFilter {
    pub const EVERYTHING: Self = Self {
        resource_type: None,
        pattern: PatternFilter::Any,
        name: None,
        principal: None,
        host: None,
        operation: None,
        permission: None,
        is_of_kafka: false,
    };

    pub fn selects_pattern(&self, pattern: &ResourcePattern) -> bool {
        let has_type = self.resource_type.is_none_or(|wanted| wanted == pattern.resource_type)
            && (!self.is_of_kafka || pattern.resource_type.is_in_kafka());
        let matches = |name: &str| match pattern.pattern_type {
            PatternType::Literal => pattern.name == name || pattern.name == WILDCARD,
            PatternType::Prefixed => name.starts_with(&pattern.name),
        };
        let has_name = match (&self.name, self.pattern) {
            (None, PatternFilter::Any | PatternFilter::Match) => true,
            (None, PatternFilter::Type(wanted)) => wanted == pattern.pattern_type,
            (Some(name), PatternFilter::Any) => *name == pattern.name,
            (Some(name), PatternFilter::Match) => matches(name),
            (Some(name), PatternFilter::Type(wanted)) => {
                wanted == pattern.pattern_type && *name == pattern.name
            }
        };
        has_type && has_name
    }

    pub fn selects_rule(&self, rule: &AclRule) -> bool {
        self.principal.as_ref().is_none_or(|wanted| *wanted == rule.principal)
            && self.host.as_ref().is_none_or(|wanted| *wanted == rule.host)
            && self.operation.is_none_or(|wanted| wanted == rule.operation)
            && self.permission.is_none_or(|wanted| wanted == rule.permission)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_are_read_as_kafkas_tools_write_them() {
        for text in ["DESCRIBE_CONFIGS", "DescribeConfigs", "describe-configs", " describeconfigs "] {
            assert_eq!(text.parse(), Ok(Operation::DescribeConfigs), "{text}");
        }
        let error = "table".parse::<ResourceType>().unwrap_err().to_string();
        assert_eq!(
            error,
            "\"table\" is not a known resource type; valid are TOPIC, GROUP, CLUSTER, TRANSACTIONAL_ID, \
             DELEGATION_TOKEN, USER, PIPELINE, SECRET, FILE, HOST, SUBJECT"
        );
        assert_eq!(Operation::from_code(12), Some(Operation::IdempotentWrite));
        assert_eq!(
            (Operation::from_code(1), Operation::from_code(-1)),
            (None, None),
            "ANY is only for filters"
        );
    }

    fn acl(resource_type: ResourceType, name: &str, principal: &str, host: &str) -> Acl {
        Acl {
            pattern: ResourcePattern {
                resource_type,
                pattern_type: PatternType::Literal,
                name: name.to_owned(),
            },
            rule: AclRule {
                principal: principal.to_owned(),
                host: host.to_owned(),
                operation: Operation::Read,
                permission: Permission::Allow,
            },
        }
    }

    #[test]
    fn an_entry_that_nobody_can_mean_is_refused() {
        let check = |acl: Acl, expected| assert_eq!(validate(&acl), expected, "{acl:?}");
        check(acl(ResourceType::Topic, "a", "User:alice", "*"), Ok(()));
        check(acl(ResourceType::Cluster, CLUSTER_NAME, "User:*", "10.0.0.1"), Ok(()));
        check(acl(ResourceType::Cluster, "a", "User:a", "*"), Err(InvalidAcl::ClusterName("a".to_owned())));
        check(acl(ResourceType::Topic, "", "User:a", "*"), Err(InvalidAcl::EmptyName));
        check(acl(ResourceType::Topic, "a", "alice", "*"), Err(InvalidAcl::Principal("alice".to_owned())));
        check(acl(ResourceType::Topic, "a", "User:alice", ""), Err(InvalidAcl::EmptyHost));
        check(acl(ResourceType::Topic, "a", "User:alice", "10.0.0.0/8"), Ok(()));
        let malformed = "10.0.0.0/33".to_owned();
        check(acl(ResourceType::Topic, "a", "User:alice", &malformed), Err(InvalidAcl::Network(malformed)));
    }

    #[test]
    fn the_filters_of_kafkas_clients_select_only_kafkas_types() {
        let filter = AclFilter { is_of_kafka: true, ..AclFilter::EVERYTHING };
        let selects = |resource_type| filter.selects_pattern(&acl(resource_type, "a", "User:a", "*").pattern);
        assert!(selects(ResourceType::Topic) && !selects(ResourceType::Pipeline));
    }

    #[test]
    fn a_filter_selects_by_name_or_by_match() {
        let pattern = |pattern_type, name: &str| ResourcePattern {
            resource_type: ResourceType::Topic,
            pattern_type,
            name: name.to_owned(),
        };
        let all = [
            pattern(PatternType::Literal, "orders"),
            pattern(PatternType::Literal, "*"),
            pattern(PatternType::Prefixed, "ord"),
        ];
        let selected = |filter: PatternFilter, name: Option<&str>| {
            let filter =
                AclFilter { pattern: filter, name: name.map(str::to_owned), ..AclFilter::EVERYTHING };
            all.iter().map(|pattern| filter.selects_pattern(pattern)).collect::<Vec<_>>()
        };
        assert_eq!(selected(PatternFilter::Any, None), [true, true, true]);
        assert_eq!(selected(PatternFilter::Any, Some("orders")), [true, false, false]);
        assert_eq!(selected(PatternFilter::Match, Some("orders")), [true, true, true]);
        assert_eq!(selected(PatternFilter::Match, Some("o")), [false, true, false]);
        assert_eq!(selected(PatternFilter::Type(PatternType::Prefixed), None), [false, false, true]);
        assert_eq!(selected(PatternFilter::Type(PatternType::Prefixed), Some("ord")), [false, false, true]);
    }
}
