//! Routes for access control entries.

use axum::Json;
use axum::http::StatusCode;
use millstream_api::acls::{
    AclEntry, AclOutcomes, AclSelection, PatternType, ResourcePattern, ResourceType, SelectedPatterns,
};
use millstream_broker::security::acl::{AclFilter, PatternFilter, WILDCARD};
use millstream_runtime::grants::{HostGrant, S3Url, TcpGrant};

use super::extract::JsonBody;
use super::{AdminParts, Answer, Refused, refused, unprocessable};

/// The limit for entries and filters of one request. Each may be a change of the metadata.
const ENTRIES_MAX: usize = 1_000;

pub(super) async fn list(node: AdminParts) -> Json<Vec<AclEntry>> {
    let mut entries: Vec<AclEntry> = node.broker().acls(&AclFilter::EVERYTHING);
    entries.sort();
    Json(entries)
}

pub(super) async fn add(node: AdminParts, JsonBody(request): JsonBody<Vec<AclEntry>>) -> Answer<AclOutcomes> {
    let mut outcomes = AclOutcomes { enforced: node.broker().has_authorizer(), ..AclOutcomes::default() };
    let mut entries = Vec::new();
    for entry in few(request)? {
        match check_name(&entry.pattern) {
            Ok(()) => entries.push(entry),
            Err(error) => outcomes.add(entry, Err(error)),
        }
    }
    let results = node.broker().create_acls(entries.clone()).await;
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
        ResourceType::Host if name.starts_with(S3Url::SCHEME) => {
            let usual = name.parse::<S3Url>().map_err(|error| error.to_string())?.to_string();
            return if usual == name { Ok(()) } else { Err(format!("write the folder as {usual}")) };
        }
        ResourceType::Host if is_literal => {
            let usual = match name.starts_with("tcp://") || name.starts_with("tls://") {
                true => name.parse::<TcpGrant>().map(|grant| grant.host()),
                false => name.parse::<HostGrant>().map(String::from),
            };
            let usual = usual.map_err(|error| error.to_string())?;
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
    let host =
        ["https://", "http://", "tls://", "tcp://"].into_iter().find_map(|scheme| name.strip_prefix(scheme));
    host.is_some_and(|host| !host.contains(|letter: char| letter == '/' || letter.is_ascii_uppercase()))
}

pub(super) async fn remove(
    node: AdminParts,
    JsonBody(request): JsonBody<Vec<AclSelection>>,
) -> Answer<AclOutcomes> {
    let selections = few(request)?;
    if selections.iter().any(AclSelection::is_everything) {
        let why = "this selects every entry: name at least a resource, a principal, a host or an operation";
        return Err(unprocessable(why));
    }
    let mut outcomes = AclOutcomes { enforced: node.broker().has_authorizer(), ..AclOutcomes::default() };
    for selection in &selections {
        for (acl, result) in node.broker().delete_acls(&filter_of(selection.clone())).await {
            outcomes.add(acl, result.map_err(|error| error.to_string()));
        }
    }
    outcomes.done.sort();
    Ok(Json(outcomes))
}

fn filter_of(selection: AclSelection) -> AclFilter {
    let AclSelection { resource_type, pattern_type, name, principal, host, operation, permission } =
        selection;
    let pattern = match pattern_type {
        SelectedPatterns::Any => PatternFilter::Any,
        SelectedPatterns::Match => PatternFilter::Match,
        SelectedPatterns::Literal => PatternFilter::Type(PatternType::Literal),
        SelectedPatterns::Prefixed => PatternFilter::Type(PatternType::Prefixed),
    };
    AclFilter { resource_type, pattern, name, principal, host, operation, permission, is_of_kafka: false }
}

/// Returns the elements of a body that is a list, if there are not too many.
fn few<T>(list: Vec<T>) -> Result<Vec<T>, Refused> {
    if list.len() > ENTRIES_MAX {
        let why = format!("the list has {} elements: send {ENTRIES_MAX} at most", list.len());
        return Err(refused(StatusCode::PAYLOAD_TOO_LARGE, why));
    }
    Ok(list)
}

#[cfg(test)]
mod tests {
    use millstream_api::acls::{Operation, Permission};
    use serde_json::json;

    use super::*;

    #[test]
    fn the_api_has_the_names_of_the_broker() {
        fn check(values: &[impl ToString + serde::Serialize]) {
            values.iter().for_each(|value| assert_eq!(json!(value), value.to_string()));
        }
        check(ResourceType::ALL);
        check(PatternType::ALL);
        check(Operation::ALL);
        check(Permission::ALL);
    }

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
            let selection: AclSelection = serde_json::from_value(selection).unwrap();
            let AclEntry { pattern, rule } = entry.clone();
            let filter = filter_of(selection.clone());
            assert_eq!(
                selection.selects(&entry),
                filter.selects_pattern(&pattern) && filter.selects_rule(&rule)
            );
            selection.selects(&entry)
        };
        assert!(selects(json!({})) && selects(json!({"pattern_type": "MATCH", "name": "orders"})));
        let literal = AclSelection { pattern_type: SelectedPatterns::Literal, ..AclSelection::default() };
        assert!(literal.is_everything());
        assert!(!selects(json!({"name": "orders"})) && !selects(json!({"permission": "DENY"})));
        assert!(serde_json::from_value::<AclSelection>(json!({"topic": "a"})).is_err());
    }
}
