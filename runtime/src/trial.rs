//! Runs a plugin without a stage and a broker, so that its author can test it as it will run.

mod queue;
mod run;
mod stage;
mod state;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use millstream_record::{BatchBuilder, RecordBatch, RecordBody};

pub(crate) use crate::batch::owned::append;
pub use crate::batch::owned::{TrialRecord, record};
use crate::batch::{InputBatch, Position};
use crate::call_size::CallSize;
use crate::clock::{Clock as _, SharedClock, TrialClock};
use crate::grants::{Grants, RunnerKind};
use crate::inline::InlineOrder;
use crate::limits::PluginLimits;
use crate::outputs::{RejectedRecord, Transformed};
use crate::plugin::{Instance, InstanceConfig, Plugin, PluginError, StartError};
use crate::state::{PartitionState, TimerClock, timers_of};

pub use queue::QueueTrial;
pub use run::{RunTrial, RunTrialEnd, RunTrialMessage, RunTrialOutcome};
pub use stage::{NotPassed, StageTrial};
pub use state::TrialEntry;

/// Bytes of the records that one call may get.
pub const BATCH_BYTES_MAX: usize = 16 * 1024 * 1024;

/// A transform's instance, configured as in a stage.
pub struct Trial {
    plugin: Plugin,
    config: InstanceConfig,
    size: CallSize,
    instance: Instance,
    /// Topics that outputs may go to. The first is the default.
    topics: Vec<Arc<str>>,
    limits: PluginLimits,
    clock: Arc<TrialClock>,
    /// The state of each partition; none if the plugin keeps no state.
    states: Option<BTreeMap<i32, Arc<PartitionState>>>,
}

/// An input batch, and the source that the plugin sees for it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TrialBatch {
    pub position: Position,
    pub topic: String,
    pub partition: i32,
    pub base_offset: i64,
    pub records: Vec<TrialRecord>,
}

/// The result of a batch, and of the timers that are due after it.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct TrialOutcome {
    pub outputs: Vec<TrialOutput>,
    pub rejected: Vec<RejectedRecord>,
    /// The duration of the calls.
    pub time: Duration,
    /// The largest linear memory of the instance so far.
    pub memory_bytes: u64,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TrialOutput {
    /// The index of the input record that it was made from; none if that was a timer.
    pub input: Option<u32>,
    pub topic: String,
    /// None if the partition is chosen from the key.
    pub partition: Option<i32>,
    pub record: TrialRecord,
}

#[derive(Debug, thiserror::Error)]
pub enum TrialError {
    #[error("the records are more than the {BATCH_BYTES_MAX} bytes that one call gets")]
    TooLarge,
    #[error("the plugin imports {}, which the case does not grant to a {kind}", .interfaces.join(" and "))]
    NotGranted { interfaces: Vec<&'static str>, kind: &'static str },
    #[error(transparent)]
    Start(#[from] StartError),
    #[error(transparent)]
    Plugin(#[from] PluginError),
    #[error("the plugin returned invalid output for an ingest or view: {0}")]
    Inline(&'static str),
    #[error("the plugin keeps state, which is possible only in a stage")]
    StateInline,
    #[error("the plugin polls and commits by itself, so it can't have a queue")]
    Polls,
    #[error("the plugin rejected the timer with key {key:?}: {reason}")]
    RejectedTimer { key: String, reason: String },
}

impl Trial {
    pub fn start(plugin: &Plugin, config: InstanceConfig) -> BoxFuture<'_, Result<Self, TrialError>> {
        Box::pin(async move {
            check_grants(plugin, None, true, &config.capabilities.grants)?;
            let clock = Arc::new(TrialClock::new(Arc::clone(&config.clock)));
            let (topics, limits) = (config.names.to.clone(), config.limits.clone());
            let config = InstanceConfig { clock: Arc::clone(&clock) as SharedClock, ..config };
            let instance = Instance::start(plugin, config.clone()).await?;
            let states = plugin.has_state().then(BTreeMap::new);
            Ok(Self {
                plugin: plugin.clone(),
                config,
                size: CallSize::default(),
                instance,
                topics,
                limits,
                clock,
                states,
            })
        })
    }

    /// Calls the plugin with one batch, and then with the timers whose time the records have reached. After an error the
    /// instance may be gone: start another one.
    pub fn run<'a>(&'a mut self, batch: &'a TrialBatch) -> BoxFuture<'a, Result<TrialOutcome, TrialError>> {
        Box::pin(self.run_batch(batch))
    }

    async fn run_batch(&mut self, batch: &TrialBatch) -> Result<TrialOutcome, TrialError> {
        if self.states.is_some() && batch.position != Position::Stream {
            return Err(TrialError::StateInline);
        }
        let mut outcome = TrialOutcome::default();
        if !batch.records.is_empty() {
            self.call(&input(batch)?, &mut outcome).await?;
            if let Some(state) = self.state_of(batch.partition) {
                state.advance(batch.records.iter().map(|record| record.timestamp).max());
            }
            self.fire_timers(batch.partition, TimerClock::Event, &mut outcome).await?;
        }
        outcome.memory_bytes = self.instance.memory_bytes();
        Ok(outcome)
    }

    /// Calls the plugin with records or timers, and adds what it returns to `outcome`.
    async fn call(&mut self, input: &InputBatch, outcome: &mut TrialOutcome) -> Result<(), TrialError> {
        let mut start = 0;
        while start < input.count() {
            let part = input.part(start as usize, self.size.records_max());
            match self.call_part(&part, start, outcome).await {
                Ok(()) => start += part.count(),
                Err(TrialError::Plugin(error)) if self.size.shrink(part.len(), &error) => {
                    self.instance = Instance::start(&self.plugin, self.config.clone()).await?;
                }
                Err(error) => return Err(error),
            }
        }
        Ok(())
    }

    /// Makes one call, with the part of a batch that begins at the record `start`.
    async fn call_part(
        &mut self,
        input: &InputBatch,
        start: u32,
        outcome: &mut TrialOutcome,
    ) -> Result<(), TrialError> {
        let mut out = Transformed::default();
        self.begin_state(input);
        let before = self.clock.monotonic();
        let load = self.instance.transform_measured(input, &self.topics, &mut out).await?;
        self.size.passed(input.len(), load);
        outcome.time += self.clock.monotonic().saturating_sub(before);
        self.end_state();
        if input.position != Position::Stream {
            let mut order = InlineOrder::new(input.partition);
            let checked =
                out.outputs.iter().try_for_each(|output| order.check(output.index, output.partition));
            checked.map_err(TrialError::Inline)?;
        }
        let is_timer = timers_of(input).is_some();
        let outputs = out.outputs.iter().map(|output| {
            let origin = &input.records[output.index as usize];
            let body = output.body.map_or_else(|| input.body(origin), |span| span.of(&out.payload));
            TrialOutput {
                input: (!is_timer).then_some(start + output.index),
                topic: self.topics[usize::from(output.topic.unwrap_or(0))].to_string(),
                partition: output.partition,
                record: record(
                    output.timestamp.unwrap_or(origin.timestamp),
                    RecordBody::parse(body).expect("outputs have been checked, and inputs were built here"),
                ),
            }
        });
        outcome.outputs.extend(outputs);
        outcome
            .rejected
            .extend(out.rejected.into_iter().map(|of| RejectedRecord { index: start + of.index, ..of }));
        Ok(())
    }
}

/// Returns an error if the plugin imports an interface that it is not granted. `kind` is none for a transform.
fn check_grants(
    plugin: &Plugin,
    kind: Option<RunnerKind>,
    writes: bool,
    grants: &Grants,
) -> Result<(), TrialError> {
    let refused = plugin.needs().iter().filter(|capability| !capability.is_granted(kind, writes, grants));
    let interfaces: Vec<&'static str> = refused.map(|capability| capability.interface()).collect();
    match interfaces.is_empty() {
        true => Ok(()),
        false => Err(TrialError::NotGranted { interfaces, kind: kind.map_or("transform", RunnerKind::name) }),
    }
}

fn input(batch: &TrialBatch) -> Result<InputBatch, TrialError> {
    let TrialBatch { position, topic, partition, base_offset, .. } = batch;
    let bytes = encoded(batch)?;
    let view = RecordBatch::new(&bytes).expect("it was just built");
    let opened = InputBatch::open(*position, &topic.as_str().into(), *partition, &view, &bytes, *base_offset);
    Ok(opened.expect("it was just built").expect("it has records"))
}

/// Encodes the batch as it would be stored in its topic.
fn encoded(batch: &TrialBatch) -> Result<Bytes, TrialError> {
    let TrialBatch { base_offset, records, .. } = batch;
    let mut builder = BatchBuilder::new(BATCH_BYTES_MAX).base_offset(*base_offset);
    records.iter().try_for_each(|record| append(&mut builder, record)).map_err(|_| TrialError::TooLarge)?;
    Ok(builder.finish().expect("an uncompressed batch has nothing that can fail").into())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::clock::SystemClock;
    use crate::engine::EngineConfig;
    use crate::loader::PluginEngine;
    use crate::plugin::{Capabilities, StageNames, TracingLog};

    #[tokio::test]
    async fn a_plugin_runs_without_a_stage() {
        let engine = PluginEngine::new(EngineConfig { instances_max: 2, ..EngineConfig::default() });
        let plugin = engine.load(&guests::returning(&[0, 4, 2, 1, 6, b'f', b'o', b'o'])).unwrap();
        let log = TracingLog { pipeline: "p".to_owned(), stage: "s".to_owned(), plugin: "x".to_owned() };
        let config = InstanceConfig {
            config: "null".to_owned(),
            limits: PluginLimits::default(),
            log: Arc::new(log),
            clock: SystemClock::shared(),
            names: StageNames { to: vec!["out".into(), "foo".into()], ..StageNames::default() },
            capabilities: Capabilities::default(),
        };
        let mut trial = Trial::start(&plugin, config).await.unwrap();
        let records = ["a", "b"].map(|value| TrialRecord {
            timestamp: 7,
            value: Some(value.into()),
            headers: vec![("h".to_owned(), None)],
            ..TrialRecord::default()
        });
        let mut batch = TrialBatch {
            position: Position::Stream,
            topic: "in".to_owned(),
            partition: 0,
            base_offset: 100,
            records: records.to_vec(),
        };
        let outcome = trial.run(&batch).await.unwrap();
        let output = |input: u32, topic: &str| TrialOutput {
            input: Some(input),
            topic: topic.to_owned(),
            partition: None,
            record: records[input as usize].clone(),
        };
        assert_eq!(outcome.outputs, [output(1, "out"), output(0, "foo")]);
        assert!(outcome.memory_bytes >= 65_536);
        // In front of a topic, outputs have the order of the records.
        batch.position = Position::Ingest;
        assert!(matches!(trial.run(&batch).await, Err(TrialError::Inline(_))));
        batch.records.clear();
        assert_eq!(trial.run(&batch).await.unwrap().outputs, []);
    }
}
