//! Refuses a canary that could not be rolled back with exact state.

use millstream_runtime::pipeline::{Earlier, Pipeline, PipelineSpec, Problem, compare};
use millstream_runtime::stage::{Canary, StageSpec};
use tokio_util::sync::CancellationToken;

use super::Checker;
use crate::dependencies::Dependencies;
use crate::problems::error_of;
use crate::stored::document::PipelineDocument;
use crate::stored::read_document;

const REMEDY: &str =
    "deploy it without --partitions, or first deploy a version that can continue with the canary's state";

impl Checker {
    pub(super) fn check_canaries(
        &self,
        spec: &PipelineSpec,
        document: &PipelineDocument,
        pipeline: &Pipeline,
        stop: &CancellationToken,
    ) -> Vec<Problem> {
        let mut problems = Vec::new();
        for stage in &pipeline.stages {
            let Some(canary) = &stage.canary else { continue };
            let name = &canary.plugin.name;
            let canary_of = |document: &PipelineDocument| document.versions.get(name)?.canary.clone();
            // A canary that an older release has accepted must not keep its pipeline from starting.
            let is_applied = read_document(&self.node.snapshot(), &spec.name).is_ok_and(|(applied, _)| {
                applied.text == document.text && canary_of(&applied) == canary_of(document)
            });
            if !is_applied && let Err(reason) = self.check_canary(spec, stage, canary, stop) {
                let message = format!(
                    "stage {:?}: the canary of plugin {name:?} is refused, because a rollback would be \
                     unsafe: {reason}",
                    stage.name
                );
                problems.push(error_of(&spec.name, message, Some(REMEDY.to_owned())));
            }
        }
        problems
    }

    fn check_canary(
        &self,
        spec: &PipelineSpec,
        stage: &StageSpec,
        canary: &Canary,
        stop: &CancellationToken,
    ) -> Result<(), String> {
        let Dependencies { environment, clock, runtime, .. } = &*self.node;
        let timers = tokio::runtime::Builder::new_current_thread().enable_time().build();
        let checked = stop.run_until_cancelled(canary.check_rollback(stage, environment, clock));
        timers.map_err(|error| error.to_string())?.block_on(checked).ok_or("the check was cancelled")??;
        let active = &stage.plugins[canary.index];
        for (before, after) in [(active, &canary.plugin), (&canary.plugin, active)] {
            if !after.plugin.has_state() || !after.plugin.has_comparison() {
                continue;
            }
            let earlier = Earlier {
                config: &serde_json::from_str(&before.config).unwrap_or_default(),
                is_other_component: before.plugin.sha256() != after.plugin.sha256(),
                has_rows: spec.stages.iter().any(|of| of.name == stage.name && of.reading.is_regrouped),
                format: runtime
                    .state_formats(&spec.name, &stage.name)
                    .iter()
                    .map(|(_, format)| *format)
                    .max(),
            };
            if let Some(effect) = compare(stage, after, &earlier, clock, stop)?.first() {
                return Err(format!(
                    "from version {} to {}, {}",
                    before.version, after.version, effect.message
                ));
            }
        }
        Ok(())
    }
}
