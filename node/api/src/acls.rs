//! Access control entries.

use std::fmt;
use std::str::FromStr;

use schemars::JsonSchema;
use serde::de::value;
use serde::{Deserialize, Serialize};

/// Defines an enum whose values have the names that Kafka's tools use.
macro_rules! named {
    ($name:ident: $($value:ident),*) => {
        #[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema)]
        #[serde(rename_all = "SCREAMING_SNAKE_CASE")]
        pub enum $name {
            $($value,)*
        }

        impl $name {
            pub const ALL: &'static [Self] = &[$(Self::$value),*];
        }

        impl fmt::Display for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                self.serialize(f)
            }
        }

        impl FromStr for $name {
            type Err = value::Error;

            fn from_str(name: &str) -> Result<Self, value::Error> {
                Self::deserialize(value::StrDeserializer::new(name))
            }
        }
    };
}

named! {
    ResourceType: Topic, Group, Cluster, TransactionalId,
        DelegationToken, User, Pipeline, Secret,
        File, Host, Subject
}

named! {
    PatternType: Literal, Prefixed
}

named! {
    Operation: All, Read, Write, Create,
        Delete, Alter, Describe, ClusterAction,
        DescribeConfigs, AlterConfigs, IdempotentWrite, CreateTokens,
        DescribeTokens, TwoPhaseCommit
}

named! {
    Permission: Deny, Allow
}

/// The resources that a rule is for.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema)]
pub struct ResourcePattern {
    pub resource_type: ResourceType,
    pub pattern_type: PatternType,
    pub name: String,
}

/// Allows or denies a principal an operation, if it connects from this host.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema)]
pub struct AclRule {
    pub principal: String,
    pub host: String,
    pub operation: Operation,
    pub permission: Permission,
}

/// An access control entry, with Kafka's names in capitals.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema)]
pub struct AclEntry {
    #[serde(flatten)]
    pub pattern: ResourcePattern,
    #[serde(flatten)]
    pub rule: AclRule,
}

impl fmt::Display for AclEntry {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { pattern, rule } = self;
        let AclRule { principal, host, operation, permission } = rule;
        let ResourcePattern { resource_type, pattern_type, name } = pattern;
        write!(
            f,
            "{permission} {principal} from {host} {operation} on {pattern_type} {resource_type} {name:?}"
        )
    }
}

/// Selects entries. A missing field selects all.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct AclSelection {
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub resource_type: Option<ResourceType>,
    #[serde(default)]
    pub pattern_type: SelectedPatterns,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub name: Option<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub principal: Option<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub host: Option<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub operation: Option<Operation>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub permission: Option<Permission>,
}

/// The types of patterns that a selection includes.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "UPPERCASE")]
pub enum SelectedPatterns {
    /// Patterns of both types that have the selection's name.
    #[default]
    Any,
    /// Patterns that match a resource with the selection's name.
    Match,
    Literal,
    Prefixed,
}

impl AclSelection {
    /// Returns true if the selection names nothing, except perhaps a type of patterns.
    pub fn is_everything(&self) -> bool {
        *self == Self { pattern_type: self.pattern_type, ..Self::default() }
    }

    pub fn selects(&self, AclEntry { pattern, rule }: &AclEntry) -> bool {
        let Self { resource_type, pattern_type, name, principal, host, operation, permission } = self;
        let is_literal = pattern.pattern_type == PatternType::Literal;
        let has_pattern_type = match pattern_type {
            SelectedPatterns::Any | SelectedPatterns::Match => true,
            SelectedPatterns::Literal => is_literal,
            SelectedPatterns::Prefixed => !is_literal,
        };
        let has_name = |name: &String| match pattern_type {
            SelectedPatterns::Match if is_literal => pattern.name == *name || pattern.name == "*",
            SelectedPatterns::Match => name.starts_with(&pattern.name),
            _ => pattern.name == *name,
        };
        has_pattern_type
            && name.as_ref().is_none_or(has_name)
            && resource_type.is_none_or(|wanted| wanted == pattern.resource_type)
            && principal.as_ref().is_none_or(|wanted| *wanted == rule.principal)
            && host.as_ref().is_none_or(|wanted| *wanted == rule.host)
            && operation.is_none_or(|wanted| wanted == rule.operation)
            && permission.is_none_or(|wanted| wanted == rule.permission)
    }
}

/// The answer to a change of entries.
#[derive(Debug, Default, Serialize, Deserialize, JsonSchema)]
pub struct AclOutcomes {
    /// The entries that were added, or were there already; or those that were removed.
    pub done: Vec<AclEntry>,
    pub refused: Vec<AclRefusal>,
    /// False if the broker has no authorizer, so that everyone may do everything, whatever the entries say.
    pub enforced: bool,
}

#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct AclRefusal {
    pub entry: AclEntry,
    pub error: String,
}

impl AclOutcomes {
    pub fn add(&mut self, entry: AclEntry, outcome: Result<(), String>) {
        match outcome {
            Ok(()) => self.done.push(entry),
            Err(error) => self.refused.push(AclRefusal { entry, error }),
        }
    }
}
