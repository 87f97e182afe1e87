//! Confluent's data rules and metadata. Only serializers run rules, so nothing here may encode a record that has one.

use std::collections::BTreeSet;

use serde_json::Value;

use crate::json::Schema;
use crate::state::State;

const METADATA_SETTINGS: [&str; 2] = ["defaultMetadata", "overrideMetadata"];
const RULE_SETTINGS: [&str; 2] = ["defaultRuleSet", "overrideRuleSet"];

/// Returns true for a setting that is added to each new version.
pub fn is_added_to_versions(setting: &str) -> bool {
    METADATA_SETTINGS.contains(&setting) || RULE_SETTINGS.contains(&setting)
}

/// Describes the first rule of a set that a serializer runs when it writes a record.
pub fn write_rule(rule_set: Option<&Value>) -> Option<String> {
    // The action for writes comes first, as in "NONE,ERROR".
    let is_ignored = |rule: &Value| {
        rule["kind"] == "CONDITION"
            && rule["onFailure"].as_str().is_some_and(|action| action.starts_with("NONE"))
    };
    let rule = enabled(rule_set).find(|rule| rule["mode"] != "READ" && !is_ignored(rule))?;
    let kind = rule["type"].as_str().map(|kind| format!("{kind:.40} ")).unwrap_or_default();
    Some(format!("the {kind}rule {:.80}", rule["name"].to_string()))
}

/// Does the same for the rule sets among the settings of a subject, which `setting` returns by name.
pub fn configured_write_rule<'a>(setting: impl Fn(&str) -> Option<&'a Value>) -> Option<String> {
    RULE_SETTINGS
        .into_iter()
        .find_map(|name| Some(format!("{} of the setting {name}", write_rule(setting(name))?)))
}

/// Returns the rules for records that are not disabled. Migration rules are only for readers.
pub(crate) fn enabled(rule_set: Option<&Value>) -> impl Iterator<Item = &Value> {
    let lists = rule_set.into_iter().flat_map(|set| [&set["domainRules"], &set["encodingRules"]]);
    lists.filter_map(Value::as_array).flatten().filter(|rule| rule["disabled"] != true)
}

impl State {
    /// Describes a rule for writes that a schema has, or one that it refers to.
    pub fn write_rule(&self, schema: &Schema) -> Option<String> {
        let referenced = self.referenced_schemas(schema).unwrap_or_default().into_values();
        std::iter::once(schema).chain(referenced).find_map(|schema| write_rule(schema.rule_set.as_ref()))
    }

    /// Describes a rule for writes in the settings of a subject, or in the global ones.
    pub fn subject_rule(&self, subject: &str) -> Option<String> {
        configured_write_rule(|name| self.setting(subject, name))
    }

    /// Adds the metadata and the rules of a subject's settings to a new version.
    pub(crate) fn add_settings(&self, subject: &str, schema: &mut Schema) {
        for (own, names) in [(&mut schema.metadata, METADATA_SETTINGS), (&mut schema.rule_set, RULE_SETTINGS)]
        {
            let [default, overriding] =
                names.map(|name| self.setting(subject, name).filter(|value| !is_off(value)).cloned());
            *own = [default, own.take(), overriding].into_iter().flatten().reduce(merged);
        }
    }
}

/// Merges objects by their keys, and lists by the names of their rules or by their tags. `later` wins.
fn merged(earlier: Value, later: Value) -> Value {
    match (earlier, later) {
        (Value::Object(mut members), Value::Object(later)) => {
            for (key, value) in later {
                let member = members.entry(key).or_insert(Value::Null);
                *member = merged(member.take(), value);
            }
            Value::Object(members)
        }
        (Value::Array(mut items), Value::Array(later)) => {
            let name = |item: &Value| item.get("name").unwrap_or(item).to_string();
            let replaced: BTreeSet<String> = later.iter().map(name).collect();
            items.retain(|item| !replaced.contains(&name(item)));
            items.extend(later);
            Value::Array(items)
        }
        (value, Value::Null) | (_, value) => value,
    }
}

/// Returns true if the value of a setting asks for nothing.
pub fn is_off(value: &Value) -> bool {
    match value {
        Value::Null | Value::Bool(false) => true,
        Value::String(text) => text.is_empty(),
        Value::Array(items) => items.is_empty(),
        Value::Object(members) => members.values().all(is_off),
        _ => false,
    }
}
