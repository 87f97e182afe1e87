//! The chains of one task: one for all partitions, and one for those of the canary.

use std::sync::Arc;

use super::{AfterCrash, Crash, Deployment};
use crate::plugin::StartError;
use crate::stage::chain::Chain;
use crate::stage::spec::StagePlugin;
use crate::stage::status::{StageFailure, StageShared};
use crate::stage::worker::processor::Halt;

/// The live instances of one task.
pub(crate) struct DeployedChains {
    deployment: Arc<Deployment>,
    stable: Chain,
    canary: Option<Chain>,
}

/// A plugin that has failed to start.
#[derive(derive_more::Display)]
#[display("plugin {plugin}: {error}")]
pub(crate) struct NotStarted {
    pub(in crate::stage) plugin: String,
    pub(in crate::stage) index: usize,
    pub(in crate::stage) canary: bool,
    pub(in crate::stage) error: StartError,
}

impl DeployedChains {
    pub(crate) async fn start(shared: &StageShared, deployment: Arc<Deployment>) -> Result<Self, NotStarted> {
        let start = async |plugins: &[StagePlugin], canary| {
            let name = |index: usize| plugins[index].name.clone();
            let started = Chain::start(shared, plugins).await;
            started.map_err(|(index, error)| NotStarted { plugin: name(index), index, canary, error })
        };
        let mut stable = start(&deployment.plugins, false).await?;
        let mut canary = match deployment.canary_plugins() {
            None => None,
            Some(plugins) => Some(start(&plugins, true).await?),
        };
        if let (Some(tried), Some(canary)) = (&deployment.canary, &mut canary) {
            stable.count_version(tried.index, &deployment.active_usage);
            canary.count_version(tried.index, &deployment.canary_usage);
        }
        Ok(Self { deployment, stable, canary })
    }

    pub(crate) fn generation(&self) -> u64 {
        self.deployment.generation
    }

    /// True if records of this partition go through the canary.
    pub(crate) fn is_canary(&self, partition: i32) -> bool {
        let canary = self.deployment.canary.as_ref();
        canary.is_some_and(|canary| canary.partitions.contains(&partition))
    }

    /// Returns the plugin version at this index in the chain of a partition.
    pub(in crate::stage) fn plugin(&self, partition: i32, index: usize) -> &StagePlugin {
        match &self.deployment.canary {
            Some(canary) if canary.index == index && self.is_canary(partition) => &canary.plugin,
            _ => &self.deployment.plugins[index],
        }
    }

    /// Returns all plugin versions in the chain of a partition.
    pub(crate) fn plugins(&self, partition: i32) -> Vec<StagePlugin> {
        (0..self.deployment.plugins.len()).map(|index| self.plugin(partition, index).clone()).collect()
    }

    pub(crate) fn of_mut(&mut self, partition: i32) -> &mut Chain {
        let is_canary = self.is_canary(partition);
        match &mut self.canary {
            Some(canary) if is_canary => canary,
            _ => &mut self.stable,
        }
    }

    pub(crate) fn of(&self, partition: i32) -> &Chain {
        match &self.canary {
            Some(canary) if self.is_canary(partition) => canary,
            _ => &self.stable,
        }
    }
}

/// Returns the instances of the current deployment: those that were prepared for this task, or new ones. A version that
/// fails to start is handled like one that crashes.
pub(crate) async fn start_chains(shared: &Arc<StageShared>, task: u32) -> Result<DeployedChains, Halt> {
    let mut again = false;
    loop {
        let deployment = shared.deployments.current();
        if let Some(chains) = shared.deployments.take_prepared(task)
            && chains.generation() == deployment.generation
        {
            return Ok(chains);
        }
        let generation = deployment.generation;
        let NotStarted { plugin, index, canary, error } =
            match DeployedChains::start(shared, deployment).await {
                Ok(chains) => return Ok(chains),
                Err(failed) => failed,
            };
        let halt = not_started(&plugin, &error);
        if matches!(halt, Halt::NoRoom(_)) {
            return Err(halt);
        }
        let reason = error.to_string();
        let crash = Crash { generation, canary, index, reason: &reason, again };
        if shared.crashed(crash) == AfterCrash::GiveUp {
            return Err(match halt {
                Halt::Failed(failure) => shared.with_rollback_hint(failure, index).into(),
                halt => halt,
            });
        }
        again = true;
    }
}

pub(in crate::stage) fn not_started(plugin: &str, error: &StartError) -> Halt {
    match error {
        StartError::NoRoom { message } => {
            Halt::NoRoom(format!("plugin {plugin}: no room for another instance: {message}"))
        }
        error => Halt::Failed(Box::new(StageFailure::of_plugin("start", error, plugin))),
    }
}
