//! Finds out what the built-in plugins of a stage do with keys.

use super::problem::Problems;
use super::spec::{GATES, PipelineSpec, StageDefinition, builtin_of};
use crate::stage::{KeyUse, StagePlugin};

/// The most records of a call to a plugin that reads state or runs a pattern for each record.
const COSTLY_RECORDS_MAX: usize = 256;

/// Returns the use of keys in a stage. `plugins` are the active versions of its plugins.
pub(super) fn key_use(
    spec: &PipelineSpec,
    stage: &StageDefinition,
    plugins: &[StagePlugin],
    problems: &mut Problems,
) -> KeyUse {
    let mut keys = KeyUse::default();
    for (used, plugin) in stage.plugins.iter().zip(plugins) {
        let (name, in_file) = builtin_of(used, &spec.plugins);
        if is_costly(name, &plugin.config) {
            keys.call_records_max = Some(COSTLY_RECORDS_MAX);
        }
        match name {
            "rekey" => keys.is_always_hashed = spec.level > 1,
            "join" => keys.has_state_by_key = true,
            _ if name == "aggregate" || GATES.contains(&name) => {
                let config: serde_json::Value = serde_json::from_str(&plugin.config).unwrap_or_default();
                keys.has_state_by_key = name == "aggregate" && config["by"].is_null();
                // Records that got their own keys back must not stay in the partitions of their groups.
                keys.is_always_hashed |= name != "aggregate";
                // The file decides how the records are repartitioned.
                if spec.level > 1 && config["by"] != in_file["by"] {
                    let message = format!(
                        "this version of plugin {:?} has another \"by\" than the file, so its groups would be spread over \
                         several partitions",
                        used.name
                    );
                    problems.error(
                        used.place,
                        message,
                        Some("change \"by\" in the file, and apply it".to_owned()),
                    );
                }
            }
            _ => {}
        }
    }
    keys
}

fn is_costly(name: &str, config: &str) -> bool {
    let has_members = || {
        let config: serde_json::Value = serde_json::from_str(config).unwrap_or_default();
        let mut values = config["values"].as_object().into_iter().flat_map(|values| values.values());
        values.any(|value| !value["distinct"].is_null() || !value["top"].is_null())
    };
    matches!(name, "jq" | "parse") || GATES.contains(&name) || (name == "aggregate" && has_members())
}
