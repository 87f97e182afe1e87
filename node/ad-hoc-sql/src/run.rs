//! Feeds the inputs of a query to its stages, chunk by chunk. Whenever the stages yield, their results are taken, the
//! records that they have read are deleted, and the limits are checked.

use std::collections::{BTreeMap, HashMap};
use std::hash::BuildHasher as _;
use std::pin::pin;
use std::sync::Arc;
use std::task::Poll;

use millstream_runtime::environment::Environment;
use millstream_runtime::loader::PluginEngine;
use millstream_runtime::runtime::{BulkTopics, Lockstep, LockstepOptions};
use millstream_runtime::stage::dead_letter_headers as letter;
use millstream_runtime::state::LocalStores;
use millstream_runtime::trial::TrialRecord;
use millstream_sql::{InputKind, Query};
use tokio::runtime::{Builder, Runtime};
use tokio_util::sync::CancellationToken;

use super::QueryError;
use super::input::{Chunk, OpenInput};
use super::rows::Rows;
use super::stages::{FAILED_ROWS, RESULT, pipeline_of, topic_of};

/// The most failing rows of tables that wait for a later version.
const FAILING_ROWS_MAX: usize = 50_000;

/// Gets the rows of the result. It returns false to stop the query.
pub type Sink<'a> = &'a mut dyn FnMut(&str) -> bool;

pub struct Settings {
    pub stores: Arc<dyn LocalStores>,
    pub state_bytes_max: u64,
    /// The limit for the rows that wait: between two pieces, or for the end of the input.
    pub row_bytes_max: usize,
    pub skips_errors: bool,
    pub now_ms: i64,
    pub stop: CancellationToken,
}

pub struct Run {
    /// None for a query without FROM.
    stages: Option<Stages>,
    constant_rows: Vec<String>,
    progress: Progress,
}

struct Stages {
    lockstep: Lockstep,
    topics: BulkTopics,
    runtime: Runtime,
    /// The indexes of the inputs that a piece reads.
    inputs: Vec<usize>,
}

struct Progress {
    settings: Settings,
    inputs: Vec<OpenInput>,
    rows: Rows,
    commits: u64,
    records_read: u64,
    failures: Failures,
}

#[derive(Default)]
struct Failures {
    /// Those of a table's present chunk, by offset.
    of_chunk: BTreeMap<i64, String>,
    /// By the hash of input and key. They count only if no later record replaces the row.
    of_rows: HashMap<u64, String>,
    replaced: u64,
    skipped: u64,
    first_skipped: Option<String>,
}

impl Run {
    /// Compiles the plugin, unless it is cached. Only `stop_compiling` interrupts that.
    pub fn start(
        query: &Query,
        inputs: Vec<OpenInput>,
        settings: Settings,
        engine: &PluginEngine,
        stop_compiling: &CancellationToken,
    ) -> Result<Self, QueryError> {
        let mut stages = None;
        if !query.pieces.is_empty() {
            let (spec, pipeline) = pipeline_of(query.clone(), &inputs, engine, stop_compiling)?;
            let runtime = Builder::new_current_thread().enable_time().build().map_err(QueryError::failed)?;
            let stores = Some(Arc::clone(&settings.stores));
            let start = Lockstep::start(
                &spec,
                &pipeline,
                Environment::default(),
                settings.now_ms,
                LockstepOptions { stores, ..Default::default() },
            );
            let lockstep = runtime.block_on(start).map_err(QueryError::failed)?;
            let is_read = |at: &usize| spec.topics.iter().any(|topic| topic.name == topic_of(*at));
            let inputs = (0..inputs.len()).filter(is_read).collect();
            stages = Some(Stages { topics: lockstep.bulk_topics(), lockstep, runtime, inputs });
        }
        let rows = Rows::new(query);
        let progress =
            Progress { settings, inputs, rows, commits: 0, records_read: 0, failures: Failures::default() };
        Ok(Self { stages, constant_rows: query.finish.rows.clone(), progress })
    }

    /// Reads the inputs to their ends, closes all windows, and passes all rows to the sink.
    pub fn finish(&mut self, sink: Sink<'_>) -> Result<(), QueryError> {
        self.catch_up(sink)?;
        if let Some(stages) = &mut self.stages {
            stages.work(&mut self.progress, sink, Step::Flush)?;
        }
        self.progress.rows.present().into_iter().all(sink).then_some(()).ok_or(QueryError::Stopped)
    }

    /// Reads the records that have arrived, and lets time pass. The sink gets the rows of a result that can't change.
    pub fn follow(&mut self, now_ms: i64, sink: Sink<'_>) -> Result<(), QueryError> {
        self.progress.inputs.iter_mut().try_for_each(|open| open.source.extend())?;
        // The clock stands still meanwhile, so no partition with a backlog counts as idle.
        self.catch_up(sink)?;
        let Some(stages) = &mut self.stages else { return Ok(()) };
        let passed_ms = u64::try_from(now_ms - stages.lockstep.now_ms()).unwrap_or(0);
        stages.work(&mut self.progress, sink, Step::Advance(passed_ms.max(1)))
    }

    /// Returns the whole of a result that can change, unless it is the same as at the last call.
    pub fn changed_rows(&mut self) -> Option<Vec<&str>> {
        std::mem::take(&mut self.progress.rows.has_changed).then(|| self.progress.rows.present())
    }

    /// True if no further record can change the result.
    pub fn is_complete(&self) -> bool {
        self.stages.is_none() || self.progress.rows.is_complete()
    }

    pub fn records_read(&self) -> u64 {
        self.progress.records_read
    }

    pub fn skipped(&self) -> u64 {
        self.progress.failures.skipped
    }

    /// Describes the rows that the result lacks.
    pub fn omissions(&self) -> Vec<String> {
        let Failures { skipped, first_skipped, replaced, .. } = &self.progress.failures;
        let status = self.stages.iter().flat_map(|stages| stages.lockstep.status());
        let late: u64 = status.map(|stage| stage.records_late).sum();
        let skipped =
            first_skipped.iter().map(|first| format!("skipped {skipped} failing row(s); the first: {first}"));
        let replaced =
            (*replaced > 0).then(|| format!("left out {replaced} failing row(s) that were replaced later"));
        skipped
            .chain(replaced)
            .chain((late > 0).then(|| format!("left out {late} late row(s): raise the grace")))
            .collect()
    }

    fn catch_up(&mut self, sink: Sink<'_>) -> Result<(), QueryError> {
        let progress = &mut self.progress;
        for row in self.constant_rows.drain(..) {
            progress.add(TrialRecord { value: Some(row.into()), ..TrialRecord::default() }, sink)?;
        }
        let Some(stages) = &mut self.stages else { return Ok(()) };
        let mut turns = stages.inputs.clone();
        while !turns.is_empty() && !progress.rows.is_complete() {
            let at = turns.remove(0);
            let Some(chunk) = progress.inputs[at].source.read()? else { continue };
            turns.push(at);
            for (offset, why) in &chunk.unreadable {
                progress.fail_record(at, chunk.partition, *offset, why)?;
            }
            progress.records_read += chunk.records.len() as u64;
            stages
                .topics
                .append(&topic_of(at), chunk.partition, &chunk.records)
                .map_err(QueryError::failed)?;
            stages.work(progress, sink, Step::Settle)?;
            progress.end_chunk(at, &chunk)?;
        }
        let mut failing: Vec<String> = std::mem::take(&mut progress.failures.of_rows).into_values().collect();
        failing.sort();
        failing.into_iter().try_for_each(|what| progress.fail_row(what))
    }
}

#[derive(Clone, Copy)]
enum Step {
    Settle,
    Flush,
    Advance(u64),
}

impl Stages {
    /// After an error, or once the result is complete, the stages are left in the middle of their work.
    fn work(&mut self, progress: &mut Progress, sink: Sink<'_>, step: Step) -> Result<(), QueryError> {
        let Self { lockstep, topics, runtime, .. } = self;
        if progress.rows.is_complete() {
            return Ok(());
        }
        runtime.block_on(async {
            let mut work = pin!(async {
                match step {
                    Step::Settle => lockstep.settle().await,
                    Step::Flush => lockstep.flush().await,
                    Step::Advance(ms) => return lockstep.advance(ms).await.map_err(QueryError::failed),
                }
                Ok(())
            });
            let watched = std::future::poll_fn(|context| {
                let polled = work.as_mut().poll(context);
                match progress.collect(topics, sink) {
                    Ok(()) if !progress.rows.is_complete() => polled,
                    outcome => Poll::Ready(outcome),
                }
            });
            watched.await
        })?;
        let Some(failed) = lockstep.first_failed() else { return Ok(()) };
        let mut why = failed.reason.unwrap_or_default();
        for (at, open) in progress.inputs.iter().enumerate() {
            why = why.replace(&topic_of(at), &open.name);
        }
        Err(QueryError::failed(format!("the query has stopped: {why}")))
    }
}

impl Progress {
    fn collect(&mut self, topics: &BulkTopics, sink: Sink<'_>) -> Result<(), QueryError> {
        if self.settings.stop.is_cancelled() {
            return Err(QueryError::Stopped);
        }
        if self.commits == topics.commits() {
            return Ok(());
        }
        self.commits = topics.commits();
        for letter in topics.take(FAILED_ROWS) {
            self.fail_letter(&letter)?;
        }
        for record in topics.take(RESULT) {
            self.add(record, sink)?;
        }
        let Settings { stores, state_bytes_max, row_bytes_max, .. } = &self.settings;
        if topics.trim() + self.rows.bytes > *row_bytes_max {
            return Err(QueryError::TooLarge(format!("its rows need more than {} MiB", row_bytes_max >> 20)));
        }
        if stores.budget().bytes_if_in_memory() > *state_bytes_max {
            return Err(QueryError::TooLarge(format!(
                "its state needs more than {} MiB",
                state_bytes_max >> 20
            )));
        }
        Ok(())
    }

    fn add(&mut self, record: TrialRecord, sink: Sink<'_>) -> Result<(), QueryError> {
        self.rows.add(record).is_none_or(|row| sink(&row)).then_some(()).ok_or(QueryError::Stopped)
    }

    fn fail_row(&mut self, what: String) -> Result<(), QueryError> {
        if !self.settings.skips_errors {
            return Err(QueryError::Row(what));
        }
        self.failures.skipped += 1;
        self.failures.first_skipped.get_or_insert(what);
        Ok(())
    }

    fn fail_record(&mut self, at: usize, partition: i32, offset: i64, why: &str) -> Result<(), QueryError> {
        let what = format!("{}: {why}", self.inputs[at].source.place(partition, offset));
        if self.inputs[at].input.kind != InputKind::Table || !self.rows.is_table {
            return self.fail_row(what);
        }
        self.failures.of_chunk.insert(offset, what);
        Ok(())
    }

    /// Forgets the failures of the rows that a chunk has replaced.
    fn end_chunk(&mut self, at: usize, chunk: &Chunk) -> Result<(), QueryError> {
        let Failures { of_chunk, of_rows, replaced, .. } = &mut self.failures;
        if of_chunk.is_empty() && of_rows.is_empty() {
            return Ok(());
        }
        for (offset, record) in chunk.records.iter().filter(|(_, record)| record.key.is_some()) {
            let row = of_rows.hasher().hash_one((at, &record.key));
            *replaced += u64::from(of_rows.remove(&row).is_some());
            if of_rows.len() < FAILING_ROWS_MAX {
                of_rows.extend(of_chunk.remove(offset).map(|what| (row, what)));
            }
        }
        std::mem::take(of_chunk).into_values().try_for_each(|what| self.fail_row(what))
    }

    /// Behind a shuffle, a dead letter names no record, and its reason has the row.
    fn fail_letter(&mut self, failed: &TrialRecord) -> Result<(), QueryError> {
        let header = |name: &str| {
            let (_, value) = failed.headers.iter().rfind(|(key, _)| key == name)?;
            str::from_utf8(value.as_deref()?).ok()
        };
        let record = || {
            let topic = header(letter::TOPIC)?;
            let at = (0..self.inputs.len()).find(|at| topic_of(*at) == topic)?;
            let partition = header(letter::PARTITION)?.parse().ok()?;
            Some((at, partition, header(letter::OFFSET)?.parse().ok()?))
        };
        let reason = header(letter::REASON).unwrap_or_default();
        match record() {
            Some((at, partition, offset)) => self.fail_record(at, partition, offset, reason),
            None => self.fail_row(reason.to_owned()),
        }
    }
}
