//! Passes records through the plugins of a checked stage, as the stage would, and writes nothing.

use millstream_record::RecordBody;

use super::{TrialBatch, TrialOutput, input, record};
use crate::clock::SharedClock;
use crate::environment::Environment;
use crate::stage::{Chain, StageShared, StageSpec, with_source};

/// The instances of a stage whose plugins keep no state.
pub struct StageTrial {
    shared: StageShared,
    /// None before the first record, and after a crash.
    chain: Option<Chain>,
}

/// The reason why a record has no outputs.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum NotPassed {
    Rejected(String),
    /// A plugin has crashed, or has asked for a retry or a stop.
    Failed(String),
}

impl StageTrial {
    pub fn new(spec: StageSpec, environment: Environment, clock: &SharedClock) -> Self {
        Self { shared: StageShared::for_trial(spec, clock, environment), chain: None }
    }

    /// Returns the outputs of a batch, or the first reason why one of its records is not passed.
    pub async fn run(&mut self, batch: &TrialBatch) -> Result<Vec<TrialOutput>, NotPassed> {
        let StageSpec { plugins, to, .. } = &self.shared.spec;
        let failed =
            |index: usize, error: String| NotPassed::Failed(format!("{}: {error}", plugins[index].name));
        if batch.records.is_empty() {
            return Ok(Vec::new());
        }
        let input = with_source(input(batch).map_err(|error| NotPassed::Failed(error.to_string()))?);
        let mut chain = match self.chain.take() {
            Some(chain) => chain,
            None => Chain::start(&self.shared, plugins)
                .await
                .map_err(|(at, error)| failed(at, error.to_string()))?,
        };
        chain.transform(&input).await.map_err(|(at, error)| failed(at, error.to_string()))?;
        let result = self.chain.insert(chain).output(&input);
        if let Some(rejection) = result.rejected.first() {
            return Err(NotPassed::Rejected(rejection.reason.to_string()));
        }
        let mut outputs = Vec::new();
        for output in result.records() {
            let body = RecordBody::parse(output.body)
                .expect("outputs have been checked, and inputs were built here");
            outputs.push(TrialOutput {
                input: Some(output.origin),
                topic: to[usize::from(output.topic)].to_string(),
                partition: output.partition,
                record: record(output.timestamp, body),
            });
        }
        Ok(outputs)
    }
}
