//! Checks that the active version of a plugin can continue with the state that a canary leaves.

use super::Canary;
use crate::clock::SharedClock;
use crate::environment::Environment;
use crate::plugin::{Capabilities, Instance};
use crate::stage::spec::{StagePlugin, StageSpec};
use crate::state::{UsedFormats, check_formats};

impl Canary {
    /// Starts both versions. The error is the reason why this canary of `stage` could not be rolled back.
    pub async fn check_rollback(
        &self,
        stage: &StageSpec,
        environment: &Environment,
        clock: &SharedClock,
    ) -> Result<(), String> {
        let active = &stage.plugins[self.index];
        match (active.plugin.has_state(), self.plugin.plugin.has_state()) {
            (false, false) => return Ok(()),
            (true, true) => {}
            _ => return Err("only one of the two versions keeps state".to_owned()),
        }
        if active.plugin.has_timers != self.plugin.plugin.has_timers {
            return Err("only one of the two versions has timers".to_owned());
        }
        let formats = async |version: &StagePlugin| {
            let capabilities = Capabilities::for_trial(version.grants.clone(), environment.clone());
            let started =
                Instance::start(&version.plugin, version.instance_config(stage, clock, capabilities)).await;
            started.map(|instance| instance.formats()).map_err(|error| error.to_string())
        };
        let read = formats(active).await?;
        let written = formats(&self.plugin).await?;
        for store in written.keys().chain(read.keys()) {
            let format = written.get(store).map_or(0, |formats| formats.current);
            if check_formats(&UsedFormats::from([(store.clone(), format)]), &read).is_err() {
                let number = active.version;
                return Err(format!(
                    "it writes format {format} to store {store:?}, which version {number} can't read"
                ));
            }
        }
        Ok(())
    }
}
