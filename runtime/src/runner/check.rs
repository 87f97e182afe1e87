//! Starts a producer or consumer plugin as a pipeline would, but does not run it: to check its configuration, or to ask
//! for its diagnostics.

use std::sync::Arc;

use tokio::sync::mpsc;
use tokio_util::sync::CancellationToken;

use super::instance::RunnerInstance;
use super::session::Session;
use crate::clock::SharedClock;
use crate::environment::Environment;
use crate::plugin::{Capabilities, InstanceConfig, StartError};
use crate::stage::{StagePlugin, StageShared, StageSpec};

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

/// Starts the plugin with its configuration. Its `init` has no access to topics.
pub(crate) async fn start(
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
    let shared = StageShared::for_trial(spec.clone(), clock, environment.clone());
    let mut session = Session::new(Arc::new(shared), 0, mpsc::channel(1).0);
    session.prepare(CancellationToken::new(), plugin);
    let capabilities = Capabilities::for_trial(plugin.grants.clone(), environment.clone());
    (plugin.instance_config(spec, clock, capabilities), session)
}
