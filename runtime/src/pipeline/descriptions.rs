//! Asks plugins for their descriptions, which the planner can't do: it runs no plugin.

use std::collections::BTreeMap;
use std::sync::Arc;

use millstream_description::Description;
use millstream_planner::pipeline::plan::{self, Cluster, Plan, Shuffle, release_0_3};
use millstream_planner::pipeline::problem::{Problem, Problems};
use millstream_planner::pipeline::spec::{PipelineSpec, PluginUse, StageDefinition, builtin_of};
use tokio_util::sync::CancellationToken;

use super::diagnostics::block_on;
use super::load::{Loader, PluginSource, load_plugins};
use super::validate::{Needs, World, resolve};
use crate::clock::SharedClock;
use crate::environment::Environment;
use crate::loader::PluginEngine;
use crate::plugin::{Capabilities, Plugin};
use crate::runner;
use crate::stage::{StagePlugin, StageSpec};

pub struct Planned {
    pub plan: Plan,
    pub problems: Vec<Problem>,
    /// As long as these exist, the check of the pipeline need not compile them again.
    pub plugins: Vec<Arc<Plugin>>,
}

/// Plans a pipeline as [`plan::make_plan`] does, with the descriptions that its plugins give.
///
/// It runs plugins, as [`validate`](super::validate()) does, which reports those that fail.
pub fn make_plan(
    spec: &PipelineSpec,
    engine: &PluginEngine,
    source: &dyn PluginSource,
    world: &World<'_>,
    shuffles: &BTreeMap<String, Shuffle>,
    clock: &SharedClock,
    stop: &CancellationToken,
) -> Planned {
    let ignored = || Problems::new(&spec.file);
    let loaded = load_plugins(spec, &Loader { engine, source, stop }, &mut ignored());
    let describe_part = |part: &StageDefinition| {
        let mut descriptions = vec![Description::default(); part.plugins.len()];
        if let Some(stage) = resolve(spec, part, &loaded, &mut Needs::default(), &mut ignored()) {
            for (description, plugin) in descriptions.iter_mut().zip(&stage.plugins) {
                let given = block_on(describe(&stage, plugin, world.environment, clock), stop);
                *description = given.ok().and_then(Result::ok).unwrap_or_else(|| undescribed(plugin));
            }
        }
        descriptions
    };
    let cluster = Cluster { topics: world.topics, others: world.others };
    let (plan, problems) = plan::make_plan(spec, &describe_part, &cluster, shuffles);
    let plugins = loaded.values().map(|loaded| Arc::clone(&loaded.active.plugin)).collect();
    Planned { plan, problems, plugins }
}

fn undescribed(plugin: &StagePlugin) -> Description {
    let config = serde_json::from_str(&plugin.config).unwrap_or_default();
    let Description { waits, sets_time, .. } = release_0_3::description("", &config);
    Description { waits, sets_time, has_state: plugin.plugin.has_state(), ..Description::default() }
}

async fn describe(
    stage: &StageSpec,
    plugin: &StagePlugin,
    environment: &Environment,
    clock: &SharedClock,
) -> Result<Description, String> {
    let description = match stage.runner {
        _ if !plugin.plugin.has_description() => undescribed(plugin),
        Some(_) => runner::describe(stage, plugin, environment, clock).await?,
        None => plugin.plugin.describe(plugin.instance_config(stage, clock, Capabilities::default())).await?,
    };
    let has_state = plugin.plugin.has_state();
    let groups = description.groups.filter(|_| has_state || !description.state_is_optional);
    Ok(Description { has_state, groups, ..description })
}

/// Returns the description of a version that is to run. It is an error if that would need another plan.
pub(super) async fn check_description(
    spec: &PipelineSpec,
    (part, used): (&StageDefinition, &PluginUse),
    (stage, plugin): (&StageSpec, &StagePlugin),
    environment: &Environment,
    clock: &SharedClock,
) -> Result<Description, (String, &'static str)> {
    let actual = match (&spec.plan, used.step.index) {
        (None, Some(_)) => {
            let config = serde_json::from_str(&plugin.config).unwrap_or_default();
            release_0_3::description(builtin_of(used, &spec.plugins).0, &config)
        }
        (Some(_), Some(_)) if plugin.plugin.has_description() || part.reading.is_regrouped => {
            describe(stage, plugin, environment, clock).await.map_err(|reason| {
                (
                    format!("the description of plugin {:?} is invalid: {reason}", used.name),
                    "correct its `describe`",
                )
            })?
        }
        _ => return Ok(Description { warning: None, ..used.step.description.clone() }),
    };
    plan::check_description(spec, part, used, actual)
}
