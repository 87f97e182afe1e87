//! Lets a user accept the losses of stages. A reset that computes the results again ends them, too: see `reset/losses.rs`.

use std::sync::Arc;

use futures_util::future::BoxFuture;
use millstream_api::pipelines::AcknowledgeOutcome;

use crate::backend::DocumentError;
use crate::error::{PauseError, PipelineError};
use crate::lost_rows::note_topics;
use crate::pauses::stages;
use crate::pipelines::Pipelines;
use crate::stored::own_topics::flawed_stages;
use crate::stored::{applied_spec, effective_pauses, unit_of};

impl Pipelines {
    /// Accepts the losses of a stage or a sink, or of a whole pipeline. Starts those again that a loss has stopped.
    pub fn acknowledge<'a>(
        self: &'a Arc<Self>,
        pipeline: &'a str,
        stage: Option<&'a str>,
    ) -> BoxFuture<'a, Result<AcknowledgeOutcome, PipelineError>> {
        Box::pin(async move {
            let spec = applied_spec(&self.node.snapshot(), pipeline)?;
            let named = match stages(&spec, stage) {
                // These have no position, and so no loss. The readers of a view have their own.
                Err(PauseError::Ingest(_) | PauseError::View(_) | PauseError::NoStages(_)) => Vec::new(),
                named => named?,
            };
            // A stage with `by` has two halves, and either can have the loss.
            let is_meant = |name: &str| named.iter().any(|named| named.name_in_file() == name);
            let mut outcome =
                AcknowledgeOutcome { pipeline: pipeline.to_owned(), ..AcknowledgeOutcome::default() };
            let refreshed = self.node.topics.refresh().await;
            refreshed.map_err(|error| PipelineError::Write(DocumentError::Unavailable(error.to_string())))?;
            let mut flawed = flawed_stages(&self.node.snapshot(), &spec);
            flawed.retain(|name| is_meant(name));
            note_topics(&self.node, &spec, &flawed).await?;
            let inputs = &self.node.inputs;
            for part in spec.stages.iter().filter(|part| is_meant(part.name_in_file())) {
                let is_flawed = flawed.contains(part.name_in_file());
                if inputs.topics_with_losses(part).is_empty() && !is_flawed {
                    continue;
                }
                let restarts = (inputs.is_stopped(part) || is_flawed)
                    && !effective_pauses(&self.node.snapshot(), pipeline).0?.is_paused(unit_of(part));
                // This comes first, because a task that ends later would end the new time to load.
                if restarts {
                    self.pauser.pause(pipeline, Some(&part.name), true).await?;
                }
                let acknowledged = inputs.acknowledge(part).await;
                if restarts {
                    let resumed = self.pauser.pause(pipeline, Some(&part.name), false).await?;
                    outcome.warnings.extend(resumed.warnings);
                }
                acknowledged
                    .map_err(|error| PipelineError::Write(DocumentError::Unavailable(error.to_string())))?;
                outcome.acknowledged.push(part.name.clone());
            }
            Ok(outcome)
        })
    }
}
