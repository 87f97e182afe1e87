//! Runs a stage again from a checkpoint, to show how it came to an output. Nothing is written, and no service is called.
//!
//! ```text
//! target     finds the stage and the output
//!   typed_key  compares a key as people type it
//! attempts   lists the checkpoints and the versions that may have led to the output
//! search     runs one of them: first on all inputs, and then on those that the output depends on
//!   inputs     reads the partitions in the order of their timestamps
//!   lineage    notes the keys that each input has reached
//! report     runs these inputs a last time, and describes each step
//! ```
//!
//! Nobody has recorded the order in which partitions were read, the clocks, or the old rows of tables. So an explanation
//! counts as reproduced only if its last pass writes the same key and the same value.

mod attempts;
mod inputs;
mod lineage;
mod report;
mod search;
mod target;
mod typed_key;

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use millstream_api::explain::{ExplainParameters, Explanation};
use millstream_api::plugins::CanaryVersion;
use millstream_runtime::stage::RERUN_STORE_SUFFIX;
use tokio::runtime::Handle;
use tokio_util::sync::CancellationToken;

use self::attempts::{Attempt, attempts};
use self::search::Search;
pub use self::target::ExplainedStage;
use self::target::Target;
use crate::error::{PipelineError, TransferError};
use crate::pipelines::Pipelines;
use crate::stage_topics::key_moves::with_partitioners;
use crate::stored::works::{in_order, work_of};
use crate::transfer::read::Reader;

/// The limit for the wait for other explanations, and for all attempts of this one.
const TIME_MAX: Duration = Duration::from_secs(3 * 60);

impl Pipelines {
    /// Finds the stage that an explanation would run, among those of the pipelines that the client `sees`.
    pub fn explained_stage(
        &self,
        parameters: &ExplainParameters,
        sees: &dyn Fn(&str) -> bool,
    ) -> Result<ExplainedStage, PipelineError> {
        ExplainedStage::find(&self.node, parameters, sees)
    }

    /// The caller must have checked the right to read the topics of `stage`.
    pub fn explain(
        self: &Arc<Self>,
        stage: ExplainedStage,
        parameters: ExplainParameters,
    ) -> BoxFuture<'_, Result<Explanation, PipelineError>> {
        Box::pin(async move {
            let (state, stop) = (Arc::clone(self), self.node.stop.child_token());
            let _unless_dropped = stop.clone().drop_guard();
            let explained = async {
                let turn = self.explaining.lock().await;
                // Plugins and local stores block their thread.
                let work = self.node.tasks.spawn_blocking(move || {
                    let _turn = turn;
                    Handle::current().block_on(state.try_attempts(stage, &parameters, &stop))
                });
                millstream_base::blocking::joined(work.await)
            };
            let too_long = || {
                let remedy = "let checkpoints be taken more often";
                Err(PipelineError::Explain(format!("it takes over {} s: {remedy}", TIME_MAX.as_secs())))
            };
            tokio::time::timeout(TIME_MAX, explained).await.unwrap_or_else(|_| too_long())
        })
    }

    /// Returns the first explanation that is reproduced, or else the first one.
    async fn try_attempts(
        &self,
        stage: ExplainedStage,
        parameters: &ExplainParameters,
        stop: &CancellationToken,
    ) -> Result<Explanation, PipelineError> {
        let reader = Reader::new(&self.node);
        let listed = stop.run_until_cancelled(async {
            let target = Target::find(&self.node, &reader, stage, parameters).await?;
            let attempts = attempts(&self.node, &reader, &target, parameters.checkpoint).await?;
            Ok::<_, PipelineError>((target, attempts))
        });
        let (target, attempts) = listed.await.ok_or_else(stopped)??;
        let mut first = None;
        for attempt in &attempts {
            let mut explanation = target.unexplained();
            explanation.checkpoint = attempt.start.checkpoint.as_ref().map(|of| of.id);
            match Box::pin(self.try_attempt(&reader, &target, attempt, &mut explanation, stop)).await {
                Ok(()) if explanation.is_reproduced => return Ok(explanation),
                Ok(()) => {}
                Err(TransferError::Failed(reason)) => explanation.remark = Some(reason),
                Err(error) => return Err(error.into()),
            }
            first.get_or_insert(explanation);
            if target.output.is_none() {
                break;
            }
        }
        Ok(first.expect("the running version is always tried"))
    }

    async fn try_attempt(
        &self,
        reader: &Reader,
        target: &Target,
        attempt: &Attempt,
        explanation: &mut Explanation,
        stop: &CancellationToken,
    ) -> Result<(), TransferError> {
        let (version, running) = (&attempt.version, &target.stage);
        explanation.is_earlier_version = work_of(&version.document, &version.spec, &version.part)
            != work_of(&running.version.document, &running.version.spec, &running.version.part);
        // It need not fit today's states.
        let mut document = version.document.clone();
        document.built.extend(version.spec.stages.iter().map(|stage| stage.name_in_file().to_owned()));
        let checked = stop.run_until_cancelled(self.checker.checked_document(document, 0)).await;
        let validated = checked.ok_or_else(stopped)?.map_err(PipelineError::Check)?.validated;
        let pipeline = validated.pipeline.ok_or(PipelineError::Problems(validated.problems))?;
        let pipeline = with_partitioners(&self.node.snapshot(), &pipeline);
        let definitions = in_order(&version.spec, &[&version.part]);
        let stages =
            definitions.iter().filter_map(|of| pipeline.stages.iter().find(|stage| stage.name == of.name));
        let plugins = stages.clone().flat_map(|stage| &stage.plugins).filter(|plugin| plugin.version > 0);
        explanation.versions = plugins.map(|plugin| (plugin.name.clone(), plugin.version)).collect();
        for canary in stages.clone().filter_map(|stage| stage.canary.as_ref()) {
            let (version, partitions) = (canary.plugin.version, canary.partitions.clone());
            explanation.canaries.insert(canary.plugin.name.clone(), CanaryVersion { version, partitions });
        }
        let delete_stores = || self.node.state_stores.retain(|_, store| !store.ends_with(RERUN_STORE_SUFFIX));
        // A panic may have left some.
        delete_stores();
        let rerun = self.node.runtime.rerun(stages.cloned().collect());
        let rerun = rerun.ok_or_else(|| TransferError::Failed("this node keeps no state".to_owned()))?;
        let search = Search::new(&self.node, reader, target, attempt, &rerun, &definitions);
        let searched = stop.run_until_cancelled(Box::pin(search.explain(explanation))).await;
        rerun.close().await;
        delete_stores();
        searched.ok_or_else(stopped)?
    }
}

fn stopped() -> TransferError {
    TransferError::Unavailable("the node stops".to_owned())
}
