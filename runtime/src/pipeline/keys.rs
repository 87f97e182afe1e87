//! Finds out what the built-in plugins of a stage do with keys.

use super::problem::Problems;
use super::spec::{PipelineSpec, StageDefinition, builtin_of};
use crate::stage::{KeyUse, StagePlugin};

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
        match name {
            "rekey" => keys.is_always_hashed = spec.level > 1,
            "join" => keys.has_state_by_key = true,
            "aggregate" => {
                let config: serde_json::Value = serde_json::from_str(&plugin.config).unwrap_or_default();
                keys.has_state_by_key = config["by"].is_null();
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
