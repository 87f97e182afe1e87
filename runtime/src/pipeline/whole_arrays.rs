//! Tells a source to keep one-line arrays whole, if [the readers of its topic want that](are_wanted).

use millstream_planner::pipeline::plan::release_0_3::array_option;
use millstream_planner::pipeline::spec::{PipelineSpec, StageDefinition, builtin_of};
use millstream_planner::pipeline::whole_arrays::are_wanted;
use serde_json::{Map, Value};

use crate::clock::SharedClock;
use crate::environment::Environment;
use crate::runner;
use crate::stage::{StagePlugin, StageSpec};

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
