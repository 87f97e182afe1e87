//! Asks plugins for their diagnostics: a check of their connections, the tables that they capture or refuse, and their
//! warnings for people who change or stop them. These functions run plugins, so call them on a thread that may block, outside
//! of any tokio runtime.

use std::io;

use futures_util::future::join_all;
use millstream_description::{Earlier, Effect};
use serde_json::Value;
use tokio_util::sync::CancellationToken;

use super::load::{Loader, PluginSource, load_plugins};
use super::problem::Problems;
use super::spec::PipelineSpec;
use super::validate::{Needs, resolve};
use crate::clock::SharedClock;
use crate::environment::Environment;
use crate::loader::PluginEngine;
use crate::outputs::cut;
use crate::plugin::Capabilities;
use crate::runner::{self, CapturedTable, Feed, Finding};
use crate::stage::{StagePlugin, StageSpec};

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
    let used = spec.stages.iter().flat_map(|stage| &stage.plugins);
    spec.plugins.retain(|plugin| used.clone().any(|used| used.name == plugin.name));
    let mut ignored = Problems::new(&spec.file);
    let loaded = load_plugins(&spec, &Loader { engine, source: plugins, stop }, &mut ignored);
    spec.stages
        .iter()
        .filter_map(|stage| resolve(&spec, stage, &loaded, &mut Needs::default(), &mut ignored))
        .collect()
}

/// Returns the names and the warnings of the sources and sinks that have one. A plugin that does not start has none.
pub fn stop_warnings(
    runners: &[StageSpec],
    environment: &Environment,
    clock: &SharedClock,
    stop: &CancellationToken,
) -> io::Result<Vec<(String, String)>> {
    let asked = async {
        let mut warnings = Vec::new();
        for stage in runners {
            if let Some(plugin) = stage.plugins.first().filter(|plugin| plugin.plugin.has_diagnostics())
                && let Ok(mut instance) = runner::start(stage, plugin, environment, clock).await
            {
                warnings.extend(instance.stop_warning().await.map(|warning| (stage.name.clone(), warning)));
            }
        }
        warnings
    };
    block_on(asked, stop)
}

pub(super) fn block_on<T>(work: impl Future<Output = T>, stop: &CancellationToken) -> io::Result<T> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let done = runtime.block_on(stop.run_until_cancelled(work));
    // A DNS look-up that hangs must not delay the answer.
    runtime.shutdown_background();
    done.ok_or_else(|| io::Error::other("the node is stopping"))
}
