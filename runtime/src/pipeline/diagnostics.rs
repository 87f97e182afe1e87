//! Asks plugins for their diagnostics: a check of their connections, the tables that they capture or refuse, and their
//! warnings for people who change or stop them. These functions run plugins, so call them on a thread that may block, outside
//! of any tokio runtime.

use std::io;

use futures_util::future::join_all;
use futures_util::{StreamExt as _, stream};
use millstream_description::{Earlier, Effect};
use serde_json::Value;
use tokio_util::sync::CancellationToken;

use super::load::{Loader, PluginSource, load_plugins};
use super::validate::{Needs, resolve};
use crate::clock::SharedClock;
use crate::environment::Environment;
use crate::loader::PluginEngine;
use crate::outputs::cut;
use crate::plugin::Capabilities;
use crate::runner::{self, CapturedColumn, CapturedTable, Feed, Finding};
use crate::stage::{StagePlugin, StageSpec};
use millstream_planner::pipeline::plan::writes;
use millstream_planner::pipeline::problem::{Problem, Problems};
use millstream_planner::pipeline::spec::PipelineSpec;

/// The most tables whose columns are read at the same time.
const TABLES_AT_ONCE: usize = 8;

/// Lets these sources and sinks try their connections, all at the same time. Returns the findings of each, or `None` for
/// one without a check.
pub fn check_connections(
    runners: &[StageSpec],
    environment: &Environment,
    clock: &SharedClock,
    stop: &CancellationToken,
) -> io::Result<Vec<Option<Vec<Finding>>>> {
    let checks = runners.iter().map(|stage| async {
        let plugin = stage.plugins.first().filter(|plugin| plugin.plugin.has_diagnostics())?;
        match runner::start(stage, plugin, environment, clock).await {
            Ok(mut instance) => instance.check_connection().await,
            Err(error) => Some(vec![Finding::error(error.to_string())]),
        }
    });
    block_on(join_all(checks), stop)
}

/// Asks a transform what it does to the state of an earlier version.
pub fn compare(
    stage: &StageSpec,
    plugin: &StagePlugin,
    earlier: &Earlier<&Value>,
    clock: &SharedClock,
    stop: &CancellationToken,
) -> Result<Vec<Effect>, String> {
    let earlier = serde_json::to_string(earlier).map_err(|error| error.to_string())?;
    let config = plugin.instance_config(stage, clock, Capabilities::default());
    let effects =
        block_on(plugin.plugin.compare(config, &earlier), stop).map_err(|error| error.to_string())??;
    let printable =
        |of: Effect| Effect { message: cut(&of.message), remedy: of.remedy.as_deref().map(cut), ..of };
    Ok(effects.into_iter().map(printable).collect())
}

/// Returns the tables that a source captures.
pub fn captured_tables(
    source: &StageSpec,
    environment: &Environment,
    clock: &SharedClock,
    stop: &CancellationToken,
) -> io::Result<Vec<CapturedTable>> {
    let asked = async {
        match source.plugins.first().filter(|plugin| plugin.plugin.knows_copies()) {
            Some(plugin) => {
                runner::start(source, plugin, environment, clock).await.ok()?.captured_tables().await
            }
            None => Some(Vec::new()),
        }
    };
    block_on(asked, stop)?.ok_or_else(|| io::Error::other("a source fails to name its tables"))
}

/// Asks each source for the columns of the table that it writes to a topic. They are empty if it has no such table.
pub fn captured_columns(
    asked: &[(&StageSpec, &str)],
    environment: &Environment,
    clock: &SharedClock,
    stop: &CancellationToken,
) -> io::Result<Vec<Result<Vec<CapturedColumn>, String>>> {
    let answers = stream::iter(asked).map(|(source, topic)| columns_in(source, topic, environment, clock));
    block_on(answers.buffered(TABLES_AT_ONCE).collect(), stop)
}

async fn columns_in(
    source: &StageSpec,
    topic: &str,
    environment: &Environment,
    clock: &SharedClock,
) -> Result<Vec<CapturedColumn>, String> {
    let Some(plugin) = source.plugins.first().filter(|plugin| plugin.plugin.knows_copies()) else {
        return Ok(Vec::new());
    };
    // The source's file is not validated yet.
    if let Some(problem) = environment.check(&plugin.grants).into_iter().find(|problem| !problem.is_warning) {
        return Err(format!("{}; {}", problem.message, problem.remedy));
    }
    let started = runner::start(source, plugin, environment, clock).await;
    let mut instance = started.map_err(|error| error.to_string())?;
    let mut tables = instance.captured_tables().await.ok_or("it fails to name its tables")?;
    let is_first = source.to.first().is_some_and(|first| **first == *topic);
    tables.retain(|table| table.topic == topic || (is_first && table.topic.is_empty()));
    match tables.as_slice() {
        [] => Ok(Vec::new()),
        [table] => instance.columns(table).await,
        _ => Err("it writes several tables to this topic".to_owned()),
    }
}

/// Asks these sinks about their feeds, all at the same time. Returns the refusal of each, or the reason why it can't tell.
pub fn refusals(
    sinks: &[(&StageSpec, Vec<Feed>)],
    environment: &Environment,
    clock: &SharedClock,
    stop: &CancellationToken,
) -> io::Result<Vec<Result<Option<String>, String>>> {
    let asked = sinks.iter().map(|(sink, feeds)| async {
        let Some(plugin) = sink.plugins.first() else { return Ok(None) };
        let started = runner::start(sink, plugin, environment, clock).await;
        started.map_err(|error| error.to_string())?.refusal(feeds).await
    });
    block_on(join_all(asked), stop)
}

/// Returns the sources and sinks of `spec` whose plugins load. Loads no other plugins.
pub fn load_runners(
    mut spec: PipelineSpec,
    engine: &PluginEngine,
    plugins: &dyn PluginSource,
    stop: &CancellationToken,
) -> Vec<StageSpec> {
    spec.stages.retain(|stage| stage.runner.is_some());
    load_parts(spec, engine, plugins, stop).0
}

/// Loads the parts of an unsplit `spec` whose records reach its queries, and notes the descriptions of their transforms
/// in it. Returns those that load, and the problems of the others.
pub fn load_writers(
    spec: &mut PipelineSpec,
    engine: &PluginEngine,
    plugins: &dyn PluginSource,
    clock: &SharedClock,
    stop: &CancellationToken,
) -> (Vec<StageSpec>, Vec<Problem>) {
    let mut writers = spec.clone();
    let mut others = std::mem::take(&mut writers.stages);
    let mut topics: Vec<String> = spec.sql_inputs().into_iter().map(str::to_owned).collect();
    while let Some(topic) = topics.pop() {
        for part in others.extract_if(.., |part| part.sql.is_none() && writes(part, &topic)) {
            topics.extend(part.from.iter().map(|(from, _)| from.clone()));
            writers.stages.push(part);
        }
    }
    let (stages, problems) = load_parts(writers, engine, plugins, stop);
    for part in spec.stages.iter_mut().filter(|part| part.runner.is_none()) {
        let Some(stage) = stages.iter().find(|stage| stage.name == part.name) else { continue };
        for (used, plugin) in part.plugins.iter_mut().zip(&stage.plugins) {
            if plugin.plugin.has_description() {
                let config = plugin.instance_config(stage, clock, Capabilities::default());
                if let Ok(Ok(description)) = block_on(plugin.plugin.describe(config), stop) {
                    used.step.description = description;
                }
            }
        }
    }
    (stages, problems)
}

fn load_parts(
    mut spec: PipelineSpec,
    engine: &PluginEngine,
    plugins: &dyn PluginSource,
    stop: &CancellationToken,
) -> (Vec<StageSpec>, Vec<Problem>) {
    let used = spec.stages.iter().flat_map(|stage| &stage.plugins);
    spec.plugins.retain(|plugin| used.clone().any(|used| used.name == plugin.name));
    let mut problems = Problems::new(&spec.file);
    let loaded = load_plugins(&spec, &Loader { engine, source: plugins, stop }, &mut problems);
    let mut later = Problems::new(&spec.file);
    let mut stages = Vec::new();
    for stage in &spec.stages {
        // Only the plan knows which transforms get state, so the check of the planned file reports their problems.
        let is_loaded = stage.plugins.iter().all(|used| loaded.contains_key(used.name.as_str()));
        let problems = if stage.runner.is_none() && is_loaded { &mut later } else { &mut problems };
        stages.extend(resolve(&spec, stage, &loaded, &mut Needs::default(), problems));
    }
    (stages, problems.into_sorted())
}

/// The reason why sources and sinks stop.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Stopping {
    Paused,
    Removed,
    /// They are removed, and those that can have removed their leftovers.
    CleanedUp,
}

/// The warnings of sources and sinks that stop.
#[derive(Debug, Default)]
pub struct StopWarnings {
    /// Each begins with the name of its source or sink.
    pub texts: Vec<String>,
    /// True if some of them name leftovers that [`clean_up`] removes.
    pub can_clean_up: bool,
}

/// Returns the warnings of these sources and sinks. A plugin that does not start has none.
pub fn stop_warnings(
    runners: &[StageSpec],
    stopping: Stopping,
    environment: &Environment,
    clock: &SharedClock,
    stop: &CancellationToken,
) -> io::Result<StopWarnings> {
    let may_warn = |of: &&StagePlugin| of.plugin.has_diagnostics() || of.plugin.cleans_up();
    let asked = async {
        let mut warnings = StopWarnings::default();
        for stage in runners {
            let Some(plugin) = stage.plugins.first().filter(may_warn) else { continue };
            let Ok(mut instance) = runner::start(stage, plugin, environment, clock).await else { continue };
            let named = |text| format!("{}: {text}", stage.name);
            let leftovers = match stopping {
                Stopping::Paused => Vec::new(),
                Stopping::Removed | Stopping::CleanedUp => instance.leftovers().await.unwrap_or_default(),
            };
            if leftovers.is_empty() {
                warnings.texts.extend(instance.stop_warning().await.map(named));
            } else if stopping == Stopping::Removed {
                warnings.texts.extend(leftovers.into_iter().map(named));
                warnings.can_clean_up = true;
            }
        }
        warnings
    };
    block_on(asked, stop)
}

/// Lets these sources and sinks remove their leftovers, all at the same time. Returns what they have done. An error has
/// the failures, and then what the others have done.
pub fn clean_up(
    runners: &[StageSpec],
    environment: &Environment,
    clock: &SharedClock,
    stop: &CancellationToken,
) -> Result<Vec<String>, String> {
    let asked = runners.iter().map(|stage| async {
        let Some(plugin) = stage.plugins.first().filter(|of| of.plugin.cleans_up()) else {
            return Ok(Vec::new());
        };
        let started = runner::start(stage, plugin, environment, clock).await;
        started.map_err(|error| error.to_string())?.clean_up().await
    });
    let answers = block_on(join_all(asked), stop).map_err(|error| error.to_string())?;
    let mut done = Vec::new();
    let mut failures = Vec::new();
    for (stage, answer) in runners.iter().zip(answers) {
        let named = |text: String| format!("{}: {text}", stage.name);
        match answer {
            Ok(steps) => done.extend(steps.into_iter().map(named)),
            Err(reason) => failures.push(named(reason)),
        }
    }
    if failures.is_empty() { Ok(done) } else { Err([failures, done].concat().join("; ")) }
}

pub(super) fn block_on<T>(work: impl Future<Output = T>, stop: &CancellationToken) -> io::Result<T> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let done = runtime.block_on(stop.run_until_cancelled(work));
    // A DNS look-up that hangs must not delay the answer.
    runtime.shutdown_background();
    done.ok_or_else(|| io::Error::other("the node is stopping"))
}
