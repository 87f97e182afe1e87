//! Replaces the deployment of a running stage. The new plugin instances are started first, on a separate thread, beside
//! the old ones. Each task then switches to its new instances between two batches.

use std::sync::Arc;
use std::thread;
use std::time::Duration;

use tokio::sync::oneshot;

use crate::stage::{DeployedChains, Deployment, StageShared, StageSpec};

/// The longest wait for new instances. Changes of pipelines wait for this, and so do the changes after them.
const PREPARE_TIME_MAX: Duration = Duration::from_secs(60);

/// Returns when the stage has the new deployment. A task that is processing a batch switches after it.
pub(super) async fn swap(shared: &Arc<StageShared>, spec: &StageSpec) {
    // The reported rollback was about an earlier version.
    shared.forget_rollback();
    let next = shared.deployments.next(spec.plugins.clone(), spec.canary.clone());
    if spec.runner.is_some() {
        // The runner stops its plugin. The new version continues with the same task of the group.
        return shared.deployments.replace(next, Vec::new());
    }
    let (sender, prepared) = oneshot::channel();
    let (stage, deployment) = (Arc::clone(shared), Arc::clone(&next));
    let work = move || {
        let prepared = prepare(&stage, &deployment, || sender.is_closed());
        // The receiver is gone if the wait has timed out.
        let _ = sender.send(prepared);
    };
    let spawned = thread::Builder::new().name(format!("swap-{}", spec.name)).spawn(work);
    let prepared = match spawned {
        Ok(_) => match tokio::time::timeout(PREPARE_TIME_MAX, prepared).await {
            Ok(prepared) => prepared.unwrap_or_default(),
            Err(_) => {
                tracing::info!(
                    pipeline = spec.pipeline,
                    stage = spec.name,
                    "the new plugin instances start slowly: starting them one by one"
                );
                Vec::new()
            }
        },
        Err(error) => {
            tracing::warn!(
                pipeline = spec.pipeline,
                stage = spec.name,
                %error,
                "can't start a thread for the new plugin instances: starting them one by one"
            );
            Vec::new()
        }
    };
    shared.deployments.replace(next, prepared);
}

/// Starts the instances of all tasks. If an instance can't be started beside the old ones, its task starts it after its
/// old one has stopped.
fn prepare(
    shared: &StageShared,
    deployment: &Arc<Deployment>,
    is_given_up: impl Fn() -> bool,
) -> Vec<DeployedChains> {
    let Ok(runtime) = tokio::runtime::Builder::new_current_thread().enable_time().build() else {
        return Vec::new();
    };
    let mut prepared = Vec::new();
    for _ in 0..shared.spec.parallelism {
        if is_given_up() {
            break;
        }
        let started = DeployedChains::start(shared, Arc::clone(deployment));
        match runtime.block_on(started) {
            Ok(chains) => prepared.push(chains),
            Err(failed) => {
                let StageSpec { pipeline, name, .. } = &shared.spec;
                tracing::info!(
                    pipeline, stage = name, %failed,
                    "can't start the new plugin instance beside the old one: starting it after that has \
                     stopped"
                );
                break;
            }
        }
    }
    prepared
}
