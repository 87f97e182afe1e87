//! Runs the stages of one part of a file again, from the state of a checkpoint. It commits nothing, and calls no service.
//!
//! ```text
//! checkpoint ── restore ──> RerunStates ── pass ──> RerunPass ── into_states ──> RerunStates
//!                           (local stores)          (changes in memory)
//! ```
//!
//! States never change once a pass has begun, so any number of passes can start from the same ones.

pub(super) mod pass;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use millstream_port::{StateError, TopicPartition, TopicRules};
use millstream_record::{Compression, RecordBatch};

use super::output::topic::OutputTopic;
use super::spec::StageSpec;
use super::worker::Topology;
use crate::clock::SharedClock;
use crate::environment::Environment;
use crate::plugin::PipelinePrefixes;
use crate::state::{PartitionState, StageStates, StateBackend};

/// Ends the names of the local stores of a rerun. A node runs one rerun at a time, and deletes its stores afterwards.
pub const RERUN_STORE_SUFFIX: &str = "~rerun";

/// Use it on a thread that may block, and [close](Self::close) it.
pub struct Rerun {
    stages: Vec<RerunStage>,
    backend: StateBackend,
    environment: Environment,
    prefixes: PipelinePrefixes,
}

struct RerunStage {
    name: String,
    spec: StageSpec,
    stores: StageStates,
}

/// The states of all stages at one moment.
#[derive(Clone)]
pub struct RerunStates {
    /// For each stage, those of its partitions.
    states: Vec<Vec<Arc<PartitionState>>>,
    /// The next offsets of the shuffles. Plugins may order rows by them.
    pub shuffle_ends: BTreeMap<TopicPartition, i64>,
    /// The states that these are the changes of.
    _below: Option<Box<Self>>,
}

impl Rerun {
    pub(crate) fn new(
        stages: Vec<StageSpec>,
        backend: StateBackend,
        environment: &Environment,
        prefixes: PipelinePrefixes,
        clock: &SharedClock,
    ) -> Self {
        let stage = |spec: StageSpec| {
            let (name, spec) = (spec.name.clone(), without_effects(spec));
            let stores =
                StageStates::new(backend.clone(), Arc::clone(clock), spec.changelog(), spec.tables.clone());
            RerunStage { name, spec, stores }
        };
        let stages = stages.into_iter().map(stage).collect();
        Self { stages, backend, environment: environment.clone().with_answers(&[]), prefixes }
    }

    /// Returns the name of a plugin whose results depend on the answers of a service.
    pub fn calling_plugin(&self) -> Option<&str> {
        let mut plugins = self.stages.iter().flat_map(|stage| &stage.spec.plugins);
        plugins.find(|plugin| plugin.records_for_calls().is_some()).map(|plugin| plugin.name.as_str())
    }

    pub fn stage_name(&self, stage: usize) -> &str {
        &self.stages[stage].name
    }

    /// Opens empty states, and copies of today's tables.
    pub async fn open(&self) -> Result<RerunStates, StateError> {
        for RerunStage { spec, stores, .. } in self.stages.iter().filter(|stage| stage.spec.has_state()) {
            for partition in 0..self.topology(spec)?.sources.into_values().max().unwrap_or(0) {
                stores.open_empty(partition).await?;
            }
        }
        let states = self.stages.iter().map(|stage| stage.stores.all()).collect();
        Ok(RerunStates { states, shuffle_ends: BTreeMap::new(), _below: None })
    }

    /// Adds a batch to the states that `open` has returned, if it belongs to the changelog of one of the stages.
    pub fn restore(&self, of: &TopicPartition, batch: &RecordBatch<'_>) -> Result<(), StateError> {
        let stage = self.stages.iter().find(|stage| *stage.stores.topic() == of.topic);
        stage.and_then(|stage| stage.stores.of(of.partition)).map_or(Ok(()), |state| state.restore(batch))
    }

    /// Waits until all states and passes are dropped.
    pub async fn close(self) {
        for stage in &self.stages {
            stage.stores.close_all().await;
        }
    }

    fn topology(&self, spec: &StageSpec) -> Result<Topology, StateError> {
        let placement = &self.backend.placement;
        let partitions = |topic: &str| {
            placement.partitions(topic).ok_or_else(|| StateError::Fatal(format!("topic {topic} was deleted")))
        };
        let mut topology = Topology::default();
        for topic in &spec.from {
            topology.sources.insert(Arc::clone(topic), partitions(topic)?);
        }
        for topic in spec.to.iter().chain(spec.on_error.dead_letter()) {
            let config: Vec<_> =
                TopicRules::KEYS.iter().map(|key| (key, placement.config(topic, key))).collect();
            let rules = TopicRules::of_config(|key| config.iter().find(|of| *of.0 == key)?.1.as_deref());
            // The clock of a rerun is only near the one that the stage had.
            let rules = TopicRules { timestamp_ms_max: Some((i64::MAX, i64::MAX)), ..rules };
            topology.outputs.push(OutputTopic {
                name: Arc::clone(topic),
                partitions: partitions(topic)?,
                rules,
            });
        }
        Ok(topology)
    }
}

/// Returns a stage that shares no name with the running one, shuffles whole records, and never waits.
fn without_effects(mut spec: StageSpec) -> StageSpec {
    spec.stored_as = Some(spec.stored_name());
    spec.name.push_str(RERUN_STORE_SUFFIX);
    spec.shuffle.narrowing = None;
    spec.compression = Compression::None;
    (spec.retry.backoff, spec.retry.backoff_max) = (Duration::ZERO, Duration::ZERO);
    // The running stage has made this check of the same records.
    spec.keys.checked_upstream |= std::mem::take(&mut spec.keys.only_inserts);
    spec.plugins.iter_mut().for_each(|plugin| plugin.previous = None);
    spec
}
