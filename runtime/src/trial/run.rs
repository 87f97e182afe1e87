//! Runs a producer or consumer plugin without a broker. Its topics, its group and its position are in memory. It is
//! stopped when it has done the expected work.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use futures_util::future::BoxFuture;
use millstream_record::{BatchBuilder, Compression, RecordBatch, RecordIter};
use tokio_util::sync::CancellationToken;

use super::queue::{LETTERS_TOPIC, QueueTrial, rejection};
use super::{TrialBatch, TrialError, TrialRecord, check_grants, encoded, record};
use crate::batch::Position;
use crate::clock::{SharedClock, TrialClock};
use crate::environment::Environment;
use crate::grants::{Grants, RunnerKind};
use crate::limits::PluginLimits;
use crate::outputs::RejectedRecord;
use crate::plugin::{ANSWER_LINES_MAX, LineFilter, Plugin};
use crate::runner::{POSITIONS_TOPIC, position_key, run_runner};
use crate::stage::memory::{MemoryCluster, PortObserver};
use crate::stage::{
    Commit, Delivery, KeyUse, OnError, RetryPolicy, RunnerSpec, StagePlugin, StageShared, StageSpec,
    StageState,
};

/// The name of the pipeline, the stage and the plugin.
const NAME: &str = "trial";
const GROUP: &str = "trial";
/// The interval in which the state of a run is checked.
const STATE_INTERVAL: Duration = Duration::from_millis(2);

/// A trial run of a source or a sink.
pub struct RunTrial {
    pub kind: RunnerKind,
    pub config: String,
    pub limits: PluginLimits,
    pub grants: Grants,
    pub environment: Environment,
    /// Topics that the plugin may write to. Each has `partitions` partitions.
    pub to: Vec<String>,
    pub partitions: usize,
    /// The input of a sink: one batch, which may be empty.
    pub input: TrialBatch,
    /// The saved position of a source.
    pub position: Option<Vec<u8>>,
    /// The expected messages of a source, which is stopped when it has written them. A sink is stopped when it has
    /// committed all of its input.
    pub messages: u64,
    /// False if the plugin must return by itself.
    pub is_told_to_stop: bool,
    /// The time after which the plugin is stopped, even if it has not done the expected work.
    pub time_max: Duration,
    /// With this, a sink is stopped when no record can be tried any more.
    pub queue: Option<QueueTrial>,
}

/// The result of a trial run.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RunTrialOutcome {
    /// Written messages, by topic in the order of `to`, and by partition.
    pub messages: Vec<RunTrialMessage>,
    /// The position that a source has saved.
    pub position: Option<Vec<u8>>,
    /// The next offset that a sink reads.
    pub committed: Option<i64>,
    /// The inputs that a sink with a queue has rejected or given up.
    pub rejected: Vec<RejectedRecord>,
    /// The inputs that it has not finished.
    pub waiting: u64,
    /// The reason of its last failed attempt.
    pub last_error: Option<String>,
    pub end: RunTrialEnd,
    pub time: Duration,
    /// The largest linear memory that was observed; 0 if the run ended before the first observation.
    pub memory_bytes: u64,
    pub log: Vec<String>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RunTrialMessage {
    pub topic: String,
    pub partition: i32,
    pub record: TrialRecord,
}

/// The end of a trial run.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum RunTrialEnd {
    /// The plugin returned by itself, because its work is done.
    Finished,
    /// The plugin was stopped after it had done the expected work.
    Stopped,
    /// The plugin was stopped because it had not done the expected work in time.
    Late,
    /// The plugin asked to be run again later, or crashed. A node would run it again.
    Again(String),
    Failed(String),
}

impl RunTrial {
    /// Runs `plugin` once. The error is the reason why it can't be run.
    pub fn run(
        self,
        plugin: Arc<Plugin>,
        clock: SharedClock,
    ) -> BoxFuture<'static, Result<RunTrialOutcome, TrialError>> {
        Box::pin(self.run_once(plugin, clock))
    }

    async fn run_once(self, plugin: Arc<Plugin>, clock: SharedClock) -> Result<RunTrialOutcome, TrialError> {
        check_grants(&plugin, Some(self.kind), !self.to.is_empty(), &self.grants)?;
        let standing = self.queue.as_ref().map(|queue| (queue, Arc::new(TrialClock::standing(queue.now_ms))));
        let clock = standing.as_ref().map_or(clock, |(_, clock)| clock.clone() as SharedClock);
        let mut cluster = self.cluster(&clock)?;
        let expected = match self.kind {
            _ if self.queue.is_some() => Expected::Idle,
            _ if !self.is_told_to_stop => Expected::End,
            RunnerKind::Source => Expected::Messages(self.messages),
            RunnerKind::Sink => Expected::Offset(self.input.base_offset + self.input.records.len() as i64),
        };
        let (spec, stop) = (self.spec(plugin), CancellationToken::new());
        let shared = Arc::new(match standing {
            Some((queue, clock)) => {
                queue.stage(spec, &cluster, clock, self.environment.clone(), stop.clone())?
            }
            None => StageShared::for_trial(spec, &clock, self.environment.clone()),
        });
        let observer = Arc::new(Observer {
            shared: Arc::clone(&shared),
            expected,
            written: AtomicU64::new(0),
            memory_bytes: AtomicU64::new(0),
            stop,
        });
        let began = clock.monotonic();
        cluster.observer = Some(observer.clone());
        let factory = Arc::new(cluster.clone());
        let run = run_runner(shared, factory, 0, observer.stop.clone());
        let ((), end) = tokio::join!(run, observer.end(self.time_max));
        let group_offset = cluster.committed(GROUP, &self.input.topic, self.input.partition);
        let kept = observer.shared.logs.newest(ANSWER_LINES_MAX, &LineFilter::default()).lines;
        let mut messages = Vec::new();
        for topic in &self.to {
            for partition in (0..).take(self.partitions) {
                for record in records(&cluster, topic, partition) {
                    messages.push(RunTrialMessage { topic: topic.clone(), partition, record });
                }
            }
        }
        let letters = records(&cluster, LETTERS_TOPIC, 0);
        let finished = observer.shared.status().records_in;
        Ok(RunTrialOutcome {
            messages,
            rejected: letters.iter().filter_map(|letter| rejection(letter, self.input.base_offset)).collect(),
            waiting: (self.input.records.len() as u64).saturating_sub(finished),
            last_error: observer.shared.last_failed_attempt(),
            position: records(&cluster, POSITIONS_TOPIC, 0).pop().and_then(|record| record.value),
            committed: group_offset.map(|committed| committed.next_offset),
            end,
            time: clock.monotonic().saturating_sub(began),
            memory_bytes: observer.memory_bytes.load(Ordering::Relaxed),
            log: kept
                .iter()
                .map(|line| format!("{}: {}", format!("{:?}", line.level).to_lowercase(), line.text))
                .collect(),
        })
    }

    fn spec(&self, plugin: Arc<Plugin>) -> StageSpec {
        let runner = RunnerSpec { kind: self.kind, queue: None };
        let plugin = StagePlugin {
            name: NAME.to_owned(),
            plugin,
            version: 0,
            grants: self.grants.clone(),
            config: self.config.clone(),
            limits: self.limits.clone(),
            previous: None,
        };
        StageSpec {
            pipeline: NAME.to_owned(),
            name: NAME.to_owned(),
            stored_as: None,
            position: Position::Stream,
            runner: Some(runner),
            from: match self.kind {
                RunnerKind::Source => Vec::new(),
                RunnerKind::Sink => vec![self.input.topic.as_str().into()],
            },
            plugins: vec![plugin],
            keys: KeyUse::default(),
            shuffle: Default::default(),
            canary: None,
            tables: Vec::new(),
            standby: 0,
            time: crate::time::StageTime::default(),
            to: self.to.iter().map(|topic| topic.as_str().into()).collect(),
            group: GROUP.to_owned(),
            parallelism: 1,
            on_error: OnError::Stop,
            retry: RetryPolicy::default(),
            compression: Compression::None,
            delivery: Delivery::default(),
        }
    }

    /// Creates the cluster with the plugin's topics and their records.
    fn cluster(&self, clock: &SharedClock) -> Result<MemoryCluster, TrialError> {
        let cluster = MemoryCluster::new(Arc::clone(clock));
        for topic in &self.to {
            cluster.create_topic(topic, self.partitions);
        }
        cluster.create_topic(POSITIONS_TOPIC, 1);
        cluster.create_topic(LETTERS_TOPIC, 1);
        if let Some(position) = &self.position {
            let mut batch = BatchBuilder::new(usize::MAX);
            let key = position_key(NAME, NAME, 0);
            batch
                .append(clock.wall_ms(), Some(key.as_bytes()), Some(position), [])
                .expect("a batch has room for one");
            cluster.append(POSITIONS_TOPIC, 0, &batch.finish().expect("it has a record").into());
        }
        if self.kind == RunnerKind::Sink {
            let partition = usize::try_from(self.input.partition).unwrap_or_default();
            if !self.to.contains(&self.input.topic) {
                cluster.create_topic(&self.input.topic, partition + 1);
            }
            cluster.begin_at(&self.input.topic, self.input.partition, self.input.base_offset);
            if !self.input.records.is_empty() {
                cluster.append(&self.input.topic, self.input.partition, &encoded(&self.input)?);
            }
        }
        Ok(cluster)
    }
}

fn records(cluster: &MemoryCluster, topic: &str, partition: i32) -> Vec<TrialRecord> {
    let mut records = Vec::new();
    for bytes in cluster.read(topic, partition) {
        let batch = RecordBatch::new(&bytes).expect("it was checked when it was appended");
        let section = batch.uncompressed_records(usize::MAX).expect("it was made here");
        for found in RecordIter::new(&section) {
            let found = found.expect("it was checked when it was appended");
            records.push(record(batch.base_timestamp() + found.timestamp_delta, found.body));
        }
    }
    records
}

/// The work after which a plugin is stopped.
#[derive(Debug, Clone, Copy)]
enum Expected {
    /// The plugin must return by itself.
    End,
    /// No record of a queue can be tried any more.
    Idle,
    Messages(u64),
    Offset(i64),
}

/// Observes a run, and stops it after the expected work.
struct Observer {
    shared: Arc<StageShared>,
    expected: Expected,
    written: AtomicU64,
    memory_bytes: AtomicU64,
    stop: CancellationToken,
}

impl Observer {
    /// Waits for the end of the run, or stops the plugin when its time is over.
    async fn end(&self, time_max: Duration) -> RunTrialEnd {
        let by_itself = async {
            loop {
                if let Some(end) = self.ended() {
                    return end;
                }
                tokio::time::sleep(STATE_INTERVAL).await;
            }
        };
        let end = tokio::select! {
            biased;
            end = by_itself => end,
            // A runner that fails cancels this token, too.
            () = self.stop.cancelled() => self.ended().unwrap_or(RunTrialEnd::Stopped),
            () = tokio::time::sleep(time_max) => RunTrialEnd::Late,
        };
        self.stop.cancel();
        end
    }

    /// Returns how the run has ended; none while it continues.
    fn ended(&self) -> Option<RunTrialEnd> {
        match self.shared.state() {
            StageState::Failed(failure) => {
                Some(RunTrialEnd::Failed(format!("{}: {}", failure.kind, failure.reason)))
            }
            StageState::Waiting { reason } => Some(RunTrialEnd::Again(reason)),
            StageState::Finished => Some(RunTrialEnd::Finished),
            StageState::Starting | StageState::Running | StageState::Stopped | StageState::Paused => {
                let has_queue = matches!(self.expected, Expected::Idle);
                self.shared.last_failed_attempt().filter(|_| !has_queue).map(RunTrialEnd::Again)
            }
        }
    }
}

impl PortObserver for Observer {
    fn called(&self) {
        let memory_bytes = self.shared.usage(0).status().memory_bytes;
        self.memory_bytes.fetch_max(memory_bytes, Ordering::Relaxed);
    }

    fn committed(&self, commit: &Commit) {
        let written: u64 = commit.outputs.iter().map(|batch| u64::from(batch.records)).sum();
        let written = self.written.fetch_add(written, Ordering::Relaxed) + written;
        let is_done = match self.expected {
            Expected::End | Expected::Idle => false,
            Expected::Messages(expected) => written >= expected,
            Expected::Offset(expected) => commit.offsets.iter().any(|offset| offset.next_offset >= expected),
        };
        if is_done {
            // Cancelled before the plugin learns that the commit is done, so that it starts no more work.
            self.stop.cancel();
        }
    }
}
