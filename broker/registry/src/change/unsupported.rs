//! Refuses the settings and rules of Confluent's registry that would have no effect here.

use crate::error::RegistryError;
use crate::json::Schema;
use crate::rules::{self, is_added_to_versions, is_off};
use crate::state::Config;

/// Checks the settings of a request, apart from its level. One that is off, or names the only behaviour, passes.
pub(super) fn check_settings(request: &Config, is_import: bool) -> Result<(), RegistryError> {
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
            name if is_added_to_versions(name) && is_import && value.is_object() => continue,
            name if is_added_to_versions(name) => "send metadata and ruleSet with each schema",
            _ => "the settings are compatibility and normalize",
        };
        let feature = format!("the setting {name:.80} = {:.80}", value.to_string());
        return Err(RegistryError::Unsupported { feature, remedy });
    }
    Ok(())
}

/// Checks a version that is not imported.
pub(super) fn check_version(schema: &Schema) -> Result<(), RegistryError> {
    match rules::enabled(schema.rule_set.as_ref()).find(|rule| rule["kind"] == "TRANSFORM") {
        Some(rule) => Err(RegistryError::Unsupported {
            feature: format!("the rule {:.80} of the kind TRANSFORM", rule["name"].to_string()),
            remedy: "plugins and commands can't run it, so encrypt or mask in the producer, or with builtin:mask",
        }),
        None => Ok(()),
    }
}
