//! Access control entries. Numbers and names are those of Kafka's protocol and tools, except for the resource types
//! that Kafka does not have. The broker also stores patterns and rules in this form, as JSON.

use std::fmt;
use std::str::FromStr;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The error for a name that no value of an enum has.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{name:?} is not a known {kind}; valid are {valid}")]
pub struct UnknownName {
    kind: &'static str,
    name: String,
    valid: String,
}

/// An enum of Kafka's protocol: each value has its number in messages and its name in tools.
macro_rules! protocol_enum {
    ($(#[$doc:meta])* $name:ident, $kind:literal, { $($value:ident = $code:literal $text:literal,)* }) => {
        $(#[$doc])*
        #[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize, JsonSchema)]
        #[repr(i8)]
        pub enum $name {
            $(#[serde(rename = $text)] $value = $code,)*
        }

        impl $name {
            pub const ALL: &'static [Self] = &[$(Self::$value),*];

            pub const fn code(self) -> i8 {
                self as i8
            }

            pub fn from_code(code: i8) -> Option<Self> {
                Self::ALL.iter().copied().find(|value| value.code() == code)
            }

            pub const fn as_str(self) -> &'static str {
                match self {
                    $(Self::$value => $text,)*
                }
            }
        }

        impl fmt::Display for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.pad(self.as_str())
            }
        }

        impl FromStr for $name {
            type Err = UnknownName;

            /// Reads a name as Kafka's tools do: in any case, with or without `_`.
            fn from_str(text: &str) -> Result<Self, UnknownName> {
                let plain = |text: &str| text.trim().replace(['_', '-'], "").to_ascii_lowercase();
                let found = Self::ALL.iter().copied().find(|value| plain(value.as_str()) == plain(text));
                found.ok_or_else(|| UnknownName {
                    kind: $kind,
                    name: text.to_owned(),
                    valid: Self::ALL.iter().map(|value| value.as_str()).collect::<Vec<_>>().join(", "),
                })
            }
        }
    };
}

protocol_enum! {
    ResourceType, "resource type", {
        Topic = 2 "TOPIC",
        Group = 3 "GROUP",
        Cluster = 4 "CLUSTER",
        TransactionalId = 5 "TRANSACTIONAL_ID",
        DelegationToken = 6 "DELEGATION_TOKEN",
        User = 7 "USER",
        Pipeline = 64 "PIPELINE",
        Secret = 65 "SECRET",
        File = 66 "FILE",
        Host = 67 "HOST",
        Subject = 68 "SUBJECT",
    }
}

impl ResourceType {
    /// Returns false for the types that only the admin listener knows. Kafka's clients fail on entries of such a type.
    pub fn is_in_kafka(self) -> bool {
        !matches!(self, Self::Pipeline | Self::Secret | Self::File | Self::Host | Self::Subject)
    }
}

protocol_enum! {
    PatternType, "pattern type", {
        Literal = 3 "LITERAL",
        Prefixed = 4 "PREFIXED",
    }
}

protocol_enum! {
    Operation, "operation", {
        All = 2 "ALL",
        Read = 3 "READ",
        Write = 4 "WRITE",
        Create = 5 "CREATE",
        Delete = 6 "DELETE",
        Alter = 7 "ALTER",
        Describe = 8 "DESCRIBE",
        ClusterAction = 9 "CLUSTER_ACTION",
        DescribeConfigs = 10 "DESCRIBE_CONFIGS",
        AlterConfigs = 11 "ALTER_CONFIGS",
        IdempotentWrite = 12 "IDEMPOTENT_WRITE",
        CreateTokens = 13 "CREATE_TOKENS",
        DescribeTokens = 14 "DESCRIBE_TOKENS",
        TwoPhaseCommit = 15 "TWO_PHASE_COMMIT",
    }
}

protocol_enum! {
    Permission, "permission", {
        Deny = 2 "DENY",
        Allow = 3 "ALLOW",
    }
}

impl Operation {
    /// Returns true if the permission for `self` includes the permission for `other`.
    pub fn implies(self, other: Self) -> bool {
        match other {
            _ if self == other || self == Self::All => true,
            Self::Describe => matches!(self, Self::Read | Self::Write | Self::Delete | Self::Alter),
            Self::DescribeConfigs => self == Self::AlterConfigs,
            _ => false,
        }
    }

    /// Returns the operations on resources of this type, except ALL. DescribeCluster, Metadata and others report them
    /// as bits.
    pub fn of(resource_type: ResourceType) -> &'static [Self] {
        match resource_type {
            ResourceType::Topic => &[
                Self::Read,
                Self::Write,
                Self::Create,
                Self::Delete,
                Self::Alter,
                Self::Describe,
                Self::DescribeConfigs,
                Self::AlterConfigs,
            ],
            ResourceType::Group => {
                &[Self::Read, Self::Delete, Self::Describe, Self::DescribeConfigs, Self::AlterConfigs]
            }
            ResourceType::Cluster => &[
                Self::Create,
                Self::Alter,
                Self::Describe,
                Self::ClusterAction,
                Self::DescribeConfigs,
                Self::AlterConfigs,
                Self::IdempotentWrite,
            ],
            ResourceType::TransactionalId => &[Self::Write, Self::Describe, Self::TwoPhaseCommit],
            ResourceType::DelegationToken => &[Self::Describe],
            ResourceType::User => &[Self::CreateTokens, Self::DescribeTokens],
            ResourceType::Pipeline => &[Self::Read, Self::Delete, Self::Alter, Self::Describe],
            ResourceType::Subject => {
                &[Self::Read, Self::Write, Self::Delete, Self::Describe, Self::AlterConfigs]
            }
            ResourceType::File => &[Self::Read, Self::Write],
            ResourceType::Secret | ResourceType::Host => &[Self::Read],
        }
    }
}

/// The resources that a rule is for.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize, JsonSchema)]
pub struct ResourcePattern {
    pub resource_type: ResourceType,
    pub pattern_type: PatternType,
    pub name: String,
}

/// Allows or denies a principal an operation, if it connects from this host.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize, JsonSchema)]
pub struct AclRule {
    pub principal: String,
    pub host: String,
    pub operation: Operation,
    pub permission: Permission,
}

/// An access control entry, with Kafka's names in capitals.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize, JsonSchema)]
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
