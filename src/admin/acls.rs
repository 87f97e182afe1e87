//! Routes for access control entries.

use std::fmt;

use axum::Json;
use axum::extract::State;
use axum::extract::rejection::JsonRejection;
use axum::http::StatusCode;
use millstream_broker::security::acl::{
    Acl, AclFilter, AclRule, Operation, PatternFilter, PatternType, Permission, ResourcePattern,
    ResourceType, WILDCARD,
};
use millstream_runtime::grants::HostGrant;
use serde::{Deserialize, Serialize};

use super::route::{self, Routes};
use super::{Node, Refused, read, refused};

/// The limit for entries and filters of one request. Each may be a change of the metadata.
const ENTRIES_MAX: usize = 1_000;

/// An access control entry, with Kafka's names in capitals.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct AclEntry {
    #[serde(flatten)]
    pub(crate) pattern: ResourcePattern,
    #[serde(flatten)]
    pub(crate) rule: AclRule,
}

impl From<Acl> for AclEntry {
    fn from(Acl { pattern, rule }: Acl) -> Self {
        Self { pattern, rule }
    }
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
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct AclSelection {
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) resource_type: Option<ResourceType>,
    #[serde(default)]
    pub(crate) pattern_type: SelectedPatterns,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) name: Option<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) principal: Option<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) host: Option<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) operation: Option<Operation>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) permission: Option<Permission>,
}

/// The types of patterns that a selection includes.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "UPPERCASE")]
pub(crate) enum SelectedPatterns {
    /// Patterns of both types that have the selection's name.
    #[default]
    Any,
    /// Patterns that match a resource with the selection's name.
    Match,
    Literal,
    Prefixed,
}

impl AclSelection {
    pub(crate) fn to_filter(&self) -> AclFilter {
        AclFilter {
            resource_type: self.resource_type,
            pattern: match self.pattern_type {
                SelectedPatterns::Any => PatternFilter::Any,
                SelectedPatterns::Match => PatternFilter::Match,
                SelectedPatterns::Literal => PatternFilter::Type(PatternType::Literal),
                SelectedPatterns::Prefixed => PatternFilter::Type(PatternType::Prefixed),
            },
            name: self.name.clone(),
            principal: self.principal.clone(),
            host: self.host.clone(),
            operation: self.operation,
            permission: self.permission,
            is_of_kafka: false,
        }
    }

    /// Returns true if the selection names nothing, except perhaps a type of patterns.
    fn is_everything(&self) -> bool {
        *self == Self { pattern_type: self.pattern_type, ..Self::default() }
    }

    pub(crate) fn selects(&self, entry: &AclEntry) -> bool {
        let filter = self.to_filter();
        filter.selects_pattern(&entry.pattern) && filter.selects_rule(&entry.rule)
    }
}

/// The answer to a change of entries.
#[derive(Debug, Default, Serialize, Deserialize)]
pub(crate) struct AclOutcomes {
    /// The entries that were added, or were there already; or those that were removed.
    pub(crate) done: Vec<AclEntry>,
    pub(crate) refused: Vec<AclRefusal>,
    /// False if the broker has no authorizer, so that everyone may do everything, whatever the entries say.
    pub(crate) enforced: bool,
}

#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct AclRefusal {
    pub(crate) entry: AclEntry,
    pub(crate) error: String,
}

impl AclOutcomes {
    fn add(&mut self, entry: AclEntry, outcome: Result<(), String>) {
        match outcome {
            Ok(()) => self.done.push(entry),
            Err(error) => self.refused.push(AclRefusal { entry, error }),
        }
    }
}

pub(super) fn routes() -> Routes {
    Routes::default().serve(route::ACLS, list).serve(route::ADD_ACLS, add).serve(route::REMOVE_ACLS, remove)
}

async fn list(State(node): Node) -> Json<Vec<AclEntry>> {
    let mut entries: Vec<AclEntry> =
        node.broker.acls(&AclFilter::EVERYTHING).into_iter().map(AclEntry::from).collect();
    entries.sort();
    Json(entries)
}

async fn add(
    State(node): Node,
    request: Result<Json<Vec<AclEntry>>, JsonRejection>,
) -> Result<Json<AclOutcomes>, Refused> {
    let mut outcomes = AclOutcomes { enforced: node.broker.has_authorizer(), ..AclOutcomes::default() };
    let mut entries = Vec::new();
    for entry in few(request)? {
        match check_name(&entry.pattern) {
            Ok(()) => entries.push(entry),
            Err(error) => outcomes.add(entry, Err(error)),
        }
    }
    let acls = entries.iter().cloned().map(|AclEntry { pattern, rule }| Acl { pattern, rule }).collect();
    let results = node.broker.create_acls(acls).await;
    for (entry, result) in entries.into_iter().zip(results) {
        outcomes.add(entry, result.map_err(|error| error.to_string()));
    }
    Ok(Json(outcomes))
}

/// Refuses a name that no pipeline, secret, file or host can have. Its entry would silently allow or deny nothing.
fn check_name(pattern: &ResourcePattern) -> Result<(), String> {
    let (name, is_literal) = (pattern.name.as_str(), pattern.pattern_type == PatternType::Literal);
    let is_odd = |step: &str| [".", ".."].contains(&step);
    let error = match pattern.resource_type {
        _ if is_literal && name == WILDCARD => return Ok(()),
        ResourceType::Pipeline | ResourceType::Secret | ResourceType::File if name.contains('*') => {
            "for all names that begin with a text, write that text without *, and --resource-pattern-type prefixed"
        }
        ResourceType::File if name.starts_with('/') || name.contains("//") || name.split('/').any(is_odd) => {
            "write the file's path below its directory of plugin.files.dirs, like shop/prices.csv"
        }
        ResourceType::Host if is_literal => {
            let usual = name.parse::<HostGrant>().map_err(|error| error.to_string())?.to_string();
            return if usual == name { Ok(()) } else { Err(format!("write the host as {usual}")) };
        }
        ResourceType::Host if !is_host_prefix(name) => {
            "write the beginning of a host in lower case, without a path, like https://api.example.com"
        }
        _ => return Ok(()),
    };
    Err(error.to_owned())
}

fn is_host_prefix(name: &str) -> bool {
    let host = name.strip_prefix("https://").or_else(|| name.strip_prefix("http://"));
    host.is_some_and(|host| !host.contains(|letter: char| letter == '/' || letter.is_ascii_uppercase()))
}

async fn remove(
    State(node): Node,
    request: Result<Json<Vec<AclSelection>>, JsonRejection>,
) -> Result<Json<AclOutcomes>, Refused> {
    let selections = few(request)?;
    if selections.iter().any(AclSelection::is_everything) {
        let why = "this selects every entry: name at least a resource, a principal, a host or an operation";
        return Err(refused(StatusCode::UNPROCESSABLE_ENTITY, why));
    }
    let mut outcomes = AclOutcomes { enforced: node.broker.has_authorizer(), ..AclOutcomes::default() };
    for selection in &selections {
        for (acl, result) in node.broker.delete_acls(&selection.to_filter()).await {
            outcomes.add(acl.into(), result.map_err(|error| error.to_string()));
        }
    }
    outcomes.done.sort();
    Ok(Json(outcomes))
}

/// Returns the elements of a body that is a list, if there are not too many.
fn few<T>(request: Result<Json<Vec<T>>, JsonRejection>) -> Result<Vec<T>, Refused> {
    let list = read(request)?;
    if list.len() > ENTRIES_MAX {
        let why = format!("the list has {} elements: send {ENTRIES_MAX} at most", list.len());
        return Err(refused(StatusCode::PAYLOAD_TOO_LARGE, why));
    }
    Ok(list)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_name_that_matches_nothing_is_refused() {
        use PatternType::{Literal, Prefixed};
        use ResourceType::{File, Host, Pipeline, Topic};
        for (resource_type, pattern_type, name, is_valid) in [
            (Pipeline, Literal, "*", true),
            (Pipeline, Literal, "shop.*", false),
            (Topic, Literal, "shop.*", true),
            (File, Prefixed, "shop/", true),
            (File, Prefixed, "/srv/shop/", false),
            (File, Literal, "./a.csv", false),
            (Host, Literal, "https://*.example.com", true),
            (Host, Literal, "https://example.com:443", false),
            (Host, Literal, "example.com", false),
            (Host, Prefixed, "https://", true),
            (Host, Prefixed, "https://example.com/", false),
        ] {
            let pattern = ResourcePattern { resource_type, pattern_type, name: name.to_owned() };
            assert_eq!(check_name(&pattern).is_ok(), is_valid, "{pattern:?}");
        }
    }

    #[test]
    fn an_entry_is_one_flat_object() {
        let text = json!({
            "resource_type": "TOPIC", "pattern_type": "PREFIXED", "name": "ord",
            "principal": "User:alice", "host": "*", "operation": "READ", "permission": "ALLOW",
        });
        let entry: AclEntry = serde_json::from_value(text.clone()).unwrap();
        assert_eq!(serde_json::to_value(&entry).unwrap(), text);
        assert_eq!(entry.to_string(), "ALLOW User:alice from * READ on PREFIXED TOPIC \"ord\"");
        let selects = |selection: serde_json::Value| {
            serde_json::from_value::<AclSelection>(selection).unwrap().selects(&entry)
        };
        assert!(selects(json!({})) && selects(json!({"pattern_type": "MATCH", "name": "orders"})));
        let literal = AclSelection { pattern_type: SelectedPatterns::Literal, ..AclSelection::default() };
        assert!(literal.is_everything());
        assert!(!selects(json!({"name": "orders"})) && !selects(json!({"permission": "DENY"})));
        assert!(serde_json::from_value::<AclSelection>(json!({"topic": "a"})).is_err());
    }
}
