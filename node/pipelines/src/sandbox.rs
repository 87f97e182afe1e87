//! Runs `builtin:jq` on the records of a search, outside any pipeline. It has the limits of a plugin in a stage, and no
//! grants.

use std::sync::Arc;
use std::time::Duration;

use millstream_builtin as builtin;
use millstream_runtime::batch::Position;
use millstream_runtime::limits::PluginLimits;
use millstream_runtime::loader::PluginEngine;
use millstream_runtime::own_plugins::JQ;
use millstream_runtime::plugin::{
    Capabilities, InstanceConfig, LogLevel, Plugin, PluginLog, StageNames, StartError,
};
use millstream_runtime::trial::{Trial, TrialBatch, TrialError, TrialRecord};
use parking_lot::Mutex;
use tokio::runtime::Handle;
use tokio::sync::Semaphore;
use tokio_util::sync::CancellationToken;

use crate::dependencies::Dependencies;

/// A condition like `.items[] > 5` has an output for each element.
const OUTPUTS_PER_RECORD_MAX: u32 = 100_000;
/// How long all records of one `run` may take.
const RUN_TIME_MAX: Duration = Duration::from_secs(10);
/// A call gets no further record when its values have this many bytes.
const CALL_BYTES: usize = 1 << 20;

/// An input record, and its place.
#[derive(Debug, Clone)]
pub struct SandboxRecord {
    pub topic: Arc<str>,
    pub partition: i32,
    pub offset: i64,
    pub record: TrialRecord,
}

/// True if a record has an output. An error is the reason why the program has failed on it.
pub type SandboxOutcome = Result<bool, String>;

#[derive(Debug, thiserror::Error)]
pub enum SandboxError {
    /// The program does not compile.
    #[error("{0}")]
    Config(String),
    #[error("the program took more than {} s: make it simpler", RUN_TIME_MAX.as_secs())]
    TooSlow,
    /// The same request may work later.
    #[error("{0}")]
    Unavailable(String),
}

pub struct Sandbox {
    node: Arc<Dependencies>,
    /// One instance starts at a time, also if its caller has left.
    starting: Arc<Semaphore>,
    /// Kept after its first use, and locked while it is compiled.
    plugin: Mutex<Option<Arc<Plugin>>>,
}

impl Sandbox {
    pub(crate) fn new(node: &Arc<Dependencies>) -> Self {
        Self { node: Arc::clone(node), starting: Arc::new(Semaphore::new(1)), plugin: Mutex::default() }
    }

    /// Returns the engine for other work outside pipelines, and the token that fires when the node stops.
    pub fn engine(&self) -> (&PluginEngine, &CancellationToken) {
        (&self.node.engine, &self.node.stop)
    }

    /// Starts an instance of a program. It gets null for a tombstone.
    pub async fn start(self: &Arc<Self>, program: &str) -> Result<SandboxSession, SandboxError> {
        let config = serde_json::json!({"program": program, "tombstones": "run"}).to_string();
        let turn = Arc::clone(&self.starting).acquire_owned().await.expect("the semaphore is never closed");
        let sandbox = Arc::clone(self);
        let started = tokio::task::spawn_blocking(move || {
            let _turn = turn;
            let plugin = sandbox.load()?;
            let mut session = SandboxSession { plugin, config, node: Arc::clone(&sandbox.node), trial: None };
            session.trial = Some(Handle::current().block_on(session.start_instance())?);
            Ok(session)
        });
        started.await.map_err(|error| SandboxError::Unavailable(error.to_string()))?
    }

    fn load(&self) -> Result<Arc<Plugin>, SandboxError> {
        let mut loaded = self.plugin.lock();
        if let Some(plugin) = &*loaded {
            return Ok(Arc::clone(plugin));
        }
        let component = builtin::find(JQ).expect("it is built in").component();
        let plugin = self.node.engine.load_until(&self.node.stop, &component);
        let plugin = plugin.map_err(|error| SandboxError::Unavailable(format!("can't load jq: {error}")))?;
        Ok(Arc::clone(loaded.insert(Arc::new(plugin))))
    }
}

/// An instance of a program.
pub struct SandboxSession {
    plugin: Arc<Plugin>,
    config: String,
    node: Arc<Dependencies>,
    /// None after a failed call.
    trial: Option<Trial>,
}

impl SandboxSession {
    /// Returns an outcome for each record, in their order. Call it on one of tokio's blocking threads.
    pub fn run(&mut self, records: Vec<SandboxRecord>) -> Result<Vec<SandboxOutcome>, SandboxError> {
        let stop = self.node.stop.clone();
        let run = async { tokio::time::timeout(RUN_TIME_MAX, self.run_batches(batches(records))).await };
        match Handle::current().block_on(stop.run_until_cancelled(run)) {
            Some(ran) => ran.map_err(|_| SandboxError::TooSlow)?,
            None => Err(SandboxError::Unavailable("the node stops".to_owned())),
        }
    }

    /// A batch that fails is halved, until the record that is to blame is alone.
    async fn run_batches(
        &mut self,
        mut batches: Vec<TrialBatch>,
    ) -> Result<Vec<SandboxOutcome>, SandboxError> {
        let mut outcomes = Vec::new();
        batches.reverse();
        while let Some(mut batch) = batches.pop() {
            let mut trial = match self.trial.take() {
                Some(trial) => trial,
                None => self.start_instance().await?,
            };
            match trial.run(&batch).await {
                Ok(ran) => {
                    self.trial = Some(trial);
                    let mut of_batch: Vec<SandboxOutcome> = vec![Ok(false); batch.records.len()];
                    for output in ran.outputs {
                        if let Some(outcome) = output.input.and_then(|at| of_batch.get_mut(at as usize)) {
                            *outcome = Ok(true);
                        }
                    }
                    for rejected in ran.rejected {
                        if let Some(outcome) = of_batch.get_mut(rejected.index as usize) {
                            *outcome = Err(rejected.reason);
                        }
                    }
                    outcomes.append(&mut of_batch);
                }
                Err(error) if batch.records.len() == 1 => outcomes.push(Err(error.to_string())),
                Err(_) => {
                    let records = batch.records.split_off(batch.records.len() / 2);
                    let base_offset = batch.base_offset.saturating_add(batch.records.len() as i64);
                    batches.push(TrialBatch { records, base_offset, topic: batch.topic.clone(), ..batch });
                    batches.push(batch);
                }
            }
        }
        Ok(outcomes)
    }

    async fn start_instance(&self) -> Result<Trial, SandboxError> {
        let config = InstanceConfig {
            config: self.config.clone(),
            limits: PluginLimits {
                outputs_per_record_max: OUTPUTS_PER_RECORD_MAX,
                ..PluginLimits::default()
            },
            log: Arc::new(NoLog),
            clock: Arc::clone(&self.node.clock),
            names: StageNames { plugin: JQ.to_owned(), from: Vec::new(), to: vec!["matches".into()] },
            capabilities: Capabilities::default(),
        };
        Trial::start(&self.plugin, config).await.map_err(|error| match error {
            TrialError::Start(StartError::ConfigRefused { reason }) => SandboxError::Config(reason),
            _ => SandboxError::Unavailable(error.to_string()),
        })
    }
}

/// Puts records with adjacent offsets together, so that each keeps its offset.
fn batches(records: Vec<SandboxRecord>) -> Vec<TrialBatch> {
    let (mut batches, mut bytes) = (Vec::<TrialBatch>::new(), 0);
    for SandboxRecord { topic, partition, offset, record } in records {
        let continues = |batch: &TrialBatch| {
            (&*batch.topic, batch.partition) == (&*topic, partition)
                && batch.base_offset.saturating_add(batch.records.len() as i64) == offset
        };
        if bytes >= CALL_BYTES || !batches.last().is_some_and(continues) {
            let (position, topic) = (Position::Stream, topic.to_string());
            batches.push(TrialBatch { position, topic, partition, base_offset: offset, records: Vec::new() });
            bytes = 0;
        }
        bytes += record.value.as_ref().map_or(0, Vec::len);
        batches.last_mut().expect("there is one now").records.push(record);
    }
    batches
}

/// Log lines may quote records, which readers of the node's log must not see.
struct NoLog;

impl PluginLog for NoLog {
    fn line(&self, _level: LogLevel, _line: &str) {}
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_record_keeps_its_offset() {
        let record = |(partition, offset)| SandboxRecord {
            topic: "t".into(),
            partition,
            offset,
            record: TrialRecord::default(),
        };
        let found = batches([(0, 5), (0, 6), (0, 8), (1, 9), (1, 10), (1, 9)].map(record).into());
        let found: Vec<_> = found.iter().map(|of| (of.partition, of.base_offset, of.records.len())).collect();
        assert_eq!(found, [(0, 5, 2), (0, 8, 1), (1, 9, 2), (1, 9, 1)]);
    }
}
