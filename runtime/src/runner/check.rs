//! Starts a producer or consumer plugin as a pipeline would, but does not run it: to check its configuration, or to ask
//! for its diagnostics.

use std::sync::Arc;

use prometheus_client::registry::Registry;
use tokio::sync::mpsc;
use tokio_util::sync::CancellationToken;

use super::finding::Finding;
use super::instance::RunnerInstance;
use super::instance::copies::{CapturedTable, Feed};
use super::session::Session;
use crate::clock::SharedClock;
use crate::environment::Environment;
use crate::plugin::{Capabilities, InstanceConfig, PluginLogs, StartError};
use crate::stage::{RuntimeMetrics, StagePlugin, StageShared, StageSpec};

/// Returns an error if the plugin does not start with its configuration. Its `init` has no access to topics.
pub(crate) async fn check(
    spec: &StageSpec,
    plugin: &StagePlugin,
    environment: &Environment,
    clock: &SharedClock,
) -> Result<(), StartError> {
    start(spec, plugin, environment, clock).await.map(drop)
}

/// Returns the description of a source or sink, or the reason why it gives none.
pub(crate) async fn describe(
    spec: &StageSpec,
    plugin: &StagePlugin,
    environment: &Environment,
    clock: &SharedClock,
) -> Result<millstream_description::Description, String> {
    let (config, session) = trial(spec, plugin, environment, clock);
    let started = RunnerInstance::start(&plugin.plugin, config, session, true).await;
    started.map_err(|(_, error)| error.to_string())?.describe().await
}

/// Lets the plugin of a source or sink try its connection. Returns `None` if it has no check.
pub(crate) async fn check_connection(
    spec: &StageSpec,
    environment: &Environment,
    clock: &SharedClock,
) -> Option<Vec<Finding>> {
    let plugin = spec.plugins.first().filter(|plugin| plugin.plugin.has_diagnostics())?;
    match start(spec, plugin, environment, clock).await {
        Ok(mut instance) => instance.check_connection().await,
        Err(error) => Some(vec![Finding::error(error.to_string())]),
    }
}

/// Returns the warning of a source or sink for people who pause or remove it.
pub(crate) async fn stop_warning(
    spec: &StageSpec,
    environment: &Environment,
    clock: &SharedClock,
) -> Option<String> {
    let plugin = spec.plugins.first().filter(|plugin| plugin.plugin.has_diagnostics())?;
    start(spec, plugin, environment, clock).await.ok()?.stop_warning().await
}

/// Returns the tables that a source captures, or `None` if its plugin fails.
pub(crate) async fn captured_tables(
    spec: &StageSpec,
    environment: &Environment,
    clock: &SharedClock,
) -> Option<Vec<CapturedTable>> {
    match spec.plugins.first().filter(|plugin| plugin.plugin.knows_copies()) {
        Some(plugin) => start(spec, plugin, environment, clock).await.ok()?.captured_tables().await,
        None => Some(Vec::new()),
    }
}

/// Returns the reason why a sink refuses its feeds. The error is the reason why it can't tell.
pub(crate) async fn refusal(
    spec: &StageSpec,
    feeds: &[Feed],
    environment: &Environment,
    clock: &SharedClock,
) -> Result<Option<String>, String> {
    let Some(plugin) = spec.plugins.first() else { return Ok(None) };
    start(spec, plugin, environment, clock).await.map_err(|error| error.to_string())?.refusal(feeds).await
}

async fn start(
    spec: &StageSpec,
    plugin: &StagePlugin,
    environment: &Environment,
    clock: &SharedClock,
) -> Result<RunnerInstance, StartError> {
    let (config, session) = trial(spec, plugin, environment, clock);
    RunnerInstance::start(&plugin.plugin, config, session, false).await.map_err(|(_, error)| error)
}

fn trial(
    spec: &StageSpec,
    plugin: &StagePlugin,
    environment: &Environment,
    clock: &SharedClock,
) -> (InstanceConfig, Session) {
    // These metrics are not exported.
    let metrics = RuntimeMetrics::register(&mut Registry::default());
    let shared = StageShared::new(
        spec.clone(),
        &metrics,
        Arc::clone(clock),
        mpsc::channel(1).0,
        Arc::new(PluginLogs::new(Arc::clone(clock))),
        environment.clone(),
    );
    let mut session = Session::new(Arc::new(shared), 0, mpsc::channel(1).0);
    session.prepare(CancellationToken::new(), plugin);
    let capabilities = Capabilities::for_trial(plugin.grants.clone(), environment.clone());
    (plugin.instance_config(spec, clock, capabilities), session)
}
