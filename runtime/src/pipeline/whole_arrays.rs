//! A source does not split a one-line array if a reader of its topic needs the whole of it. That reader could join the
//! elements only within a batch, and would never see an empty array.

use millstream_description::Reads;
use serde_json::{Map, Value};

use super::plan::release_0_3::{array_option, needs_whole_arrays};
use super::spec::{PipelineSpec, PluginSpec, StageDefinition, builtin_of};
use crate::batch::Position;
use crate::clock::SharedClock;
use crate::environment::Environment;
use crate::runner;
use crate::stage::{StagePlugin, StageSpec};

/// True if a reader of the topic needs whole arrays, and no other one could silently take an array for a row.
pub(super) fn are_wanted(topic: &str, parts: &[StageDefinition], plugins: &[PluginSpec]) -> bool {
    let mut is_needed = false;
    for reader in parts.iter().filter(|part| part.from.iter().any(|(from, _)| from == topic)) {
        let Some(first) = reader.plugins.first() else { continue };
        match needs_whole_arrays(builtin_of(first, plugins).0, &first.step.description) {
            Some(true) => is_needed = true,
            // The others get its outputs, which may be arrays that it has made of elements.
            _ if reader.position == Position::Ingest => return false,
            None if first.step.description.reads == Reads::Json => return false,
            _ => {}
        }
    }
    is_needed
}

/// Sets the option of a source that keeps arrays, if its readers want that. The component of an older release refuses it.
pub(super) async fn configure_source(
    spec: &PipelineSpec,
    part: &StageDefinition,
    stage: &mut StageSpec,
    environment: &Environment,
    clock: &SharedClock,
) {
    if let Some(keeping) = stage.plugins.first().and_then(|first| keeping(spec, part, first))
        && runner::start(stage, &keeping, environment, clock).await.is_ok()
    {
        stage.plugins[0] = keeping;
    }
}

fn keeping(spec: &PipelineSpec, part: &StageDefinition, plugin: &StagePlugin) -> Option<StagePlugin> {
    let option = array_option(builtin_of(part.plugins.first()?, &spec.plugins).0)?;
    if !are_wanted(&part.to.first()?.0, &spec.stages, &spec.plugins) {
        return None;
    }
    let mut config = serde_json::from_str::<Option<Map<_, _>>>(&plugin.config).ok()?.unwrap_or_default();
    config.entry(option).or_insert(Value::Bool(true));
    Some(StagePlugin { config: Value::Object(config).to_string(), ..plugin.clone() })
}
