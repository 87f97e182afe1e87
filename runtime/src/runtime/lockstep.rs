//! Runs a whole pipeline in memory, for its tests. The stages take turns in the order in which records flow, and time
//! passes only when the caller says so. So the same input always gives the same output, and nothing waits.
//!
//! ```text
//! write ──> ingest ──> topic ──> view        settle: each stage maps all of its records, reads its event time, and
//!             ^          └─────────┴──> stage        fires its timers; then comes the next one
//!             └───────────────────────────┘
//! ```
//!
//! Sources and sinks don't run. Each stage has one task, and retries without a wait. Ingests and views have no time budget.

mod bulk;
mod flows;
mod topics;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::LocalBoxFuture;
use prometheus_client::registry::Registry;

pub use self::bulk::BulkTopics;
use self::flows::MemoryFlows;
pub use self::topics::StoredRecord;
use self::topics::Topics;
use super::Runtime;
use crate::clock::{Clock as _, TrialClock};
use crate::environment::Environment;
use crate::inline::{InlineSpec, RunningInline};
use crate::pipeline::{Pipeline, PipelineSpec};
use crate::plugin::{LineFilter, LogLine};
use crate::stage::memory::MemoryCluster;
use crate::stage::{RuntimeMetrics, StageShared, StageSpec, StageState, StageStatus, SteppedStage};
use crate::state::{LocalStores, MemoryStores, StateBackend, StateError};
use crate::time::{Flows as _, Now};
use crate::trial::{TrialEntry, TrialRecord};

/// A time that passes is divided into this many parts at least, so that inputs become idle and windows close on the way.
const TICKS: u64 = 50;
const TICK_MS_MIN: u64 = 1000;
/// The most times at which the clock stops for timers in one call of `advance`.
const STOPS_MAX: usize = 100_000;
/// The time budget of ingests and views. A busy machine must not make them late.
const BUDGET: Duration = Duration::from_secs(120);

/// See the module's documentation. Use it within a tokio runtime that has timers.
pub struct Lockstep {
    runtime: Runtime,
    clock: Arc<TrialClock>,
    flows: Arc<MemoryFlows>,
    topics: Topics,
    /// Each comes after those that write its inputs and tables.
    stages: Vec<Stage>,
    inlines: Vec<RunningInline>,
    flushes: u64,
}

#[derive(Default)]
pub struct LockstepOptions {
    /// With these, the stages keep their state there, and work in bulk: without limits of time, while the caller empties
    /// the [`BulkTopics`].
    pub stores: Option<Arc<dyn LocalStores>>,
    /// By stage, the records with which its changelog begins.
    pub changelogs: BTreeMap<String, Vec<StoredRecord>>,
}

struct Stage {
    shared: Arc<StageShared>,
    /// The names of the check stages for which it waits.
    checks: Vec<String>,
    /// None after it has failed, or one of those.
    running: Option<SteppedStage>,
}

impl Lockstep {
    /// Starts a pipeline that was made of `spec`, which declares all of its topics. The wall clock shows `now_ms`.
    pub fn start<'a>(
        spec: &'a PipelineSpec,
        pipeline: &'a Pipeline,
        environment: Environment,
        now_ms: i64,
        LockstepOptions { stores, changelogs: first_records }: LockstepOptions,
    ) -> LocalBoxFuture<'a, std::io::Result<Self>> {
        Box::pin(async move {
            let clock = Arc::new(TrialClock::standing(now_ms));
            let cluster = MemoryCluster::new(clock.clone());
            let flows = Arc::new(MemoryFlows::new(spec, cluster.clone()));
            let is_bulk = stores.is_some();
            let stores = stores.unwrap_or_else(|| Arc::new(MemoryStores::default()));
            let changelogs = Arc::new(cluster.clone());
            let state = StateBackend { changelogs: changelogs.clone(), stores, placement: changelogs };
            let (metrics, handle) =
                (RuntimeMetrics::register(&mut Registry::default()), tokio::runtime::Handle::current());
            let runtime = Runtime::new(cluster.clone(), metrics, clock.clone(), environment, handle);
            let runtime = runtime.with_state(state).with_flows(flows.clone());
            let mut inlines = Vec::new();
            for inline in &pipeline.inlines {
                let spec = InlineSpec { stage: alone(&inline.stage), budget: BUDGET, ..inline.clone() };
                inlines.push(runtime.start_inline(&spec)?);
            }
            let bound = inlines.iter().map(|running| running.inline.clone()).collect();
            let topics = Topics::create(cluster, clock.clone(), &pipeline.topics, &pipeline.stages, bound);
            let mut stages = Vec::new();
            for stage in in_flow_order(&pipeline.stages, &topics) {
                let defined = spec.stages.iter().filter(|defined| defined.name == stage.name);
                let checks = defined.flat_map(|defined| spec.checks_before(defined));
                let checks = checks.map(|check| check.name.clone()).collect();
                let shared = runtime.share(alone(stage));
                if let Some(records) = first_records.get(&stage.name) {
                    topics.begin_changelog(&shared, records).await.map_err(std::io::Error::other)?;
                }
                let started = SteppedStage::start(Arc::clone(&shared), &runtime.factory, is_bulk).await;
                let running = started.map_err(|failure| shared.set_state(StageState::Failed(*failure))).ok();
                stages.push(Stage { shared, checks, running });
            }
            Ok(Self { runtime, clock, flows, topics, stages, inlines, flushes: 0 })
        })
    }

    /// Returns the time of the wall clock.
    pub fn now_ms(&self) -> i64 {
        self.clock.wall_ms()
    }

    /// Writes records as a producer does, each to its partition or to that of its key. Returns the index and the reason of
    /// each record that the topic refuses. No stage reads them before the next [`settle`](Self::settle).
    pub fn write<'a>(
        &'a self,
        topic: &'a str,
        records: &'a [(Option<i32>, TrialRecord)],
    ) -> LocalBoxFuture<'a, Vec<(usize, String)>> {
        Box::pin(self.topics.produce(topic, records))
    }

    /// Returns the records of a topic or a view, partition by partition. `next_offsets` has the first offset to read of each
    /// partition, and is moved to their ends.
    pub fn read(&self, topic: &str, next_offsets: &mut Vec<i64>) -> Vec<StoredRecord> {
        self.topics.read(topic, next_offsets)
    }

    /// Lets the stages work until none has a record or a due timer left.
    pub fn settle(&mut self) -> LocalBoxFuture<'_, ()> {
        Box::pin(async move {
            loop {
                let mut has_timers = false;
                for at in 0..self.stages.len() {
                    has_timers |= self.run_stage(at).await;
                }
                self.topics.update_views().await;
                // Stages whose tables lead in a circle have no order.
                if !has_timers
                    && !self
                        .stages
                        .iter()
                        .any(|stage| stage.running.is_some() && self.flows.lags(&stage.shared.spec))
                {
                    return;
                }
            }
        })
    }

    /// Returns true if timers may still be due.
    async fn run_stage(&mut self, at: usize) -> bool {
        for check in 0..self.stages.len() {
            if self.stages[at].checks.contains(&self.stages[check].shared.spec.name) {
                self.run_alone(check).await;
                if self.stages[check].running.is_none() {
                    self.stages[at].running = None;
                }
            }
        }
        self.run_alone(at).await
    }

    /// Does the same without the stage's checks.
    async fn run_alone(&mut self, at: usize) -> bool {
        let Self { stages, topics, flows, clock, .. } = self;
        let Stage { shared, running, .. } = &mut stages[at];
        let Some(stage) = running else { return false };
        topics.update_views().await;
        let write = async |outputs| topics.commit(outputs).await;
        let work = async {
            while flows.lags(&shared.spec) {
                stage.map_records(&write).await?;
            }
            stage.fire_timers(Now { monotonic: clock.wall(), wall_ms: clock.wall_ms() }, &write).await
        };
        work.await.unwrap_or_else(|failure| {
            shared.set_state(StageState::Failed(*failure));
            *running = None;
            false
        })
    }

    /// Lets time pass. The wall clock stops at each timer.
    pub fn advance(&mut self, by_ms: u64) -> LocalBoxFuture<'_, Result<(), String>> {
        Box::pin(async move {
            let end_ms = self.now_ms().saturating_add_unsigned(by_ms);
            for _ in 0..STOPS_MAX {
                let now_ms = self.now_ms();
                if now_ms >= end_ms {
                    return Ok(());
                }
                let tick = now_ms.saturating_add_unsigned((by_ms / TICKS).max(TICK_MS_MIN)).min(end_ms);
                let timers = self.stages.iter().filter_map(|stage| stage.running.as_ref()?.next_timer());
                self.clock.advance(timers.fold(tick, i64::min).max(now_ms + 1).abs_diff(now_ms));
                self.settle().await;
            }
            Err(format!("timers are due at more than {STOPS_MAX} times: let less time pass"))
        })
    }

    /// Moves the clocks of all partitions that producers write to `time_ms`, as if their records had reached it.
    pub fn advance_event_time(&mut self, time_ms: i64) -> LocalBoxFuture<'_, ()> {
        self.flows.raise_clocks(time_ms);
        self.stages.iter().filter_map(|stage| stage.running.as_ref()).for_each(SteppedStage::use_event_time);
        self.settle()
    }

    /// Closes all windows and ends all waits of joins, stage by stage, as `pipeline flush` does.
    pub fn flush(&mut self) -> LocalBoxFuture<'_, ()> {
        Box::pin(async move {
            self.flushes += 1;
            for at in 0..self.stages.len() {
                self.settle().await;
                let StageSpec { pipeline, name, .. } = &self.stages[at].shared.spec;
                // Behind a stage that has failed, the results would be incomplete.
                let flow = self.flows.flow(pipeline, name).unwrap_or_default();
                let mut failed = self.stages.iter().filter(|stage| stage.running.is_none());
                if !failed.any(|failed| flow.stages.iter().any(|stage| stage.name == failed.shared.spec.name))
                {
                    self.flows.request_flush(Some((name.clone(), self.flushes)));
                    self.run_stage(at).await;
                    self.flows.request_flush(None);
                }
            }
            self.settle().await;
        })
    }

    /// Returns the status of all stages, ingests and views. A view has failed if its consumers would get an error.
    pub fn status(&self) -> Vec<StageStatus> {
        let inlines = self.inlines.iter().map(|running| &running.inline.shared);
        self.stages.iter().map(|stage| &stage.shared).chain(inlines).map(|shared| shared.status()).collect()
    }

    /// Returns the entries of a stage's store, in the order of partitions and keys. None if the stage has no state.
    pub fn entries(&self, stage: &str, store: &str) -> Option<Result<Vec<TrialEntry>, StateError>> {
        let states =
            self.stages.iter().find(|each| each.shared.spec.name == stage)?.shared.states.as_ref()?;
        let of = |partition| states.scan(store, partition, b"", usize::MAX);
        let found: Result<Vec<_>, _> = states.all().iter().map(|state| of(state.partition())).collect();
        Some(found.map(|found| {
            found.into_iter().flatten().flatten().map(|entry| (entry.key, entry.value)).collect()
        }))
    }

    /// Returns the last lines that plugins have logged.
    pub fn log(&self, lines: usize) -> Vec<LogLine> {
        self.runtime.logs().newest(lines, &LineFilter::default()).lines
    }

    /// Ends the threads of ingests and views.
    pub fn stop(self) -> LocalBoxFuture<'static, ()> {
        Box::pin(async move {
            for inline in self.inlines {
                inline.stop().await;
            }
        })
    }
}

/// Returns the stage with one task, and without waits between retries.
fn alone(spec: &StageSpec) -> StageSpec {
    let mut spec = StageSpec { parallelism: 1, standby: 0, ..spec.clone() };
    (spec.retry.backoff, spec.retry.backoff_max) = (Duration::ZERO, Duration::ZERO);
    spec
}

/// Sorts the stages so that each comes after those that write its inputs and its tables. Otherwise they keep their order.
fn in_flow_order<'a>(stages: &'a [StageSpec], topics: &Topics) -> Vec<&'a StageSpec> {
    let feeds = |writer: &StageSpec, reader: &StageSpec, with_tables: bool| {
        let tables = reader.tables.iter().map(|table| &table.topic).filter(|_| with_tables);
        let is_written =
            |topic: &str| writer.to.iter().chain(writer.on_error.dead_letter()).any(|to| **to == *topic);
        writer.name != reader.name
            && reader.from.iter().chain(tables).any(|from| is_written(topics.stored(from)))
    };
    let mut left: Vec<&StageSpec> = stages.iter().filter(|stage| stage.runner.is_none()).collect();
    let mut sorted = Vec::new();
    while !left.is_empty() {
        let first = |with_tables| {
            left.iter().position(|reader| !left.iter().any(|writer| feeds(writer, reader, with_tables)))
        };
        let at = first(true).or_else(|| first(false)).unwrap_or(0);
        sorted.push(left.remove(at));
    }
    sorted
}
