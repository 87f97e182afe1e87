//! Refuses the settings and rules of Confluent's registry that would have no effect here.

use serde_json::Value;

use crate::error::RegistryError;
use crate::json::Schema;
use crate::state::{Config, State};

/// The settings with which Confluent's registry changes each new version.
const ADDED_TO_VERSIONS: [&str; 4] =
    ["defaultMetadata", "overrideMetadata", "defaultRuleSet", "overrideRuleSet"];

/// Checks the settings of a request, apart from its level. One that is off, or names the only behaviour, passes.
pub(super) fn check_settings(request: &Config) -> Result<(), RegistryError> {
    for (name, value) in request {
        let remedy = match name.as_str() {
            "normalize" if value.is_boolean() => continue,
            "normalize" => {
                return Err(RegistryError::BadRequest("normalize must be true or false".to_owned()));
            }
            _ if is_off(value) => continue,
            "compatibilityPolicy" if value == "STRICT" => continue,
            "compatibilityPolicy" => {
                "close objects with \"additionalProperties\": false, or use the level NONE"
            }
            "compatibilityGroup" => "use a new subject, or set the level NONE for one version",
            "alias" => "register the schema in both subjects, which gives it the same id",
            name if ADDED_TO_VERSIONS.contains(&name) => "send metadata and ruleSet with each schema",
            _ => "the settings are compatibility and normalize",
        };
        let feature = format!("the setting {name:.80} = {:.80}", value.to_string());
        return Err(RegistryError::Unsupported { feature, remedy });
    }
    Ok(())
}

/// Checks a version that is not imported.
pub(super) fn check_version(state: &State, subject: &str, schema: &Schema) -> Result<(), RegistryError> {
    // A topic that was copied from another registry can have such settings.
    let is_set = |name: &&str| state.setting(subject, name).is_some_and(|value| !is_off(value));
    if let Some(name) = ADDED_TO_VERSIONS.into_iter().find(is_set) {
        let remedy = "remove it with DELETE /config or /config/SUBJECT, and set the level again";
        return Err(RegistryError::Unsupported { feature: format!("the stored setting {name}"), remedy });
    }
    let lists = schema.rule_set.iter().flat_map(|set| [&set["domainRules"], &set["encodingRules"]]);
    let mut rules = lists.filter_map(Value::as_array).flatten();
    match rules.find(|rule| rule["kind"] == "TRANSFORM" && rule["disabled"] != true) {
        Some(rule) => Err(RegistryError::Unsupported {
            feature: format!("the rule {:.80} of the kind TRANSFORM", rule["name"].to_string()),
            remedy: "plugins and commands would skip it, so encrypt or mask in the producer, or with builtin:mask",
        }),
        None => Ok(()),
    }
}

fn is_off(value: &Value) -> bool {
    match value {
        Value::Null | Value::Bool(false) => true,
        Value::String(text) => text.is_empty(),
        Value::Array(items) => items.is_empty(),
        Value::Object(members) => members.values().all(is_off),
        _ => false,
    }
}
