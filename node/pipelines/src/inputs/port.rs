//! Wraps the ports of stages and sinks. A wrapper stores the losses that its port reports, and gives no record behind a
//! loss to a stage that may have missed a delete, and none to a sink whose plan no longer fits its input.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicI64, Ordering};
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use millstream_client::retry;
use millstream_runtime::pipeline::StageDefinition;
use millstream_runtime::stage::{
    AnyPort, Commit, CommittedOffset, FetchedPartition, Polled, PortError, PortFactory, PortRequest, SeekTo,
    SkipReporter, Skipped, StagePort, TopicInfo, TopicPartition,
};
use millstream_runtime::time::Flows as _;
use parking_lot::Mutex;

use super::progress::{Halted, Progress};
use super::{Input, InputError, Inputs, Key, read_bounds, report, stored};
use crate::offsets::RETRY_TIME_MAX;

/// The longest time for which an optional look at an input delays a task.
const LOOK_TIME_MAX: Duration = Duration::from_secs(2);
/// How often a task looks for a loss that it has not found itself, such as a deleted input.
const CHECK_INTERVAL_MS: i64 = 1000;

/// Opens the ports of `ports`, and wraps those that read topics.
pub struct GuardedPorts<F> {
    pub ports: F,
    pub inputs: Arc<Inputs>,
}

impl<F: PortFactory> PortFactory for GuardedPorts<F> {
    fn shares_commits(&self) -> bool {
        self.ports.shares_commits()
    }

    fn open(&self, mut request: PortRequest) -> BoxFuture<'_, Result<AnyPort, PortError>> {
        Box::pin(async move {
            let Some(guard) = Guard::new(&self.inputs, &request) else {
                return self.ports.open(request).await;
            };
            guard.prepare().await?;
            let guard = Arc::new(guard);
            let reporting = Arc::clone(&guard);
            request.skips = SkipReporter::new(move |partition, skipped| reporting.note(partition, skipped));
            Ok(Box::new(GuardedPort { port: self.ports.open(request).await?, guard }) as AnyPort)
        })
    }
}

struct Guard {
    inputs: Arc<Inputs>,
    pipeline: String,
    stage: StageDefinition,
    /// The losses that are not stored yet.
    unsaved: Mutex<Vec<Finding>>,
    must_stop: AtomicBool,
    checked_ms: AtomicI64,
    /// True from an assignment until a worker has looked whether a topic was replaced.
    has_rejoined: AtomicBool,
    /// The progress in each topic when this task first got records of it.
    first_fetches: Mutex<BTreeMap<Arc<str>, Option<Progress>>>,
}

#[derive(Clone)]
struct Finding {
    input: Input,
    partition: usize,
    skipped: Skipped,
    at_ms: i64,
    first_fetch: Option<Progress>,
}

impl Finding {
    fn add_to(&self, progress: &mut Progress) {
        if let Some(first_fetch) = &self.first_fetch {
            progress.load_since(first_fetch);
        }
        progress.note_skipped(self.at_ms, self.partition, &self.skipped, &self.input);
    }
}

impl Guard {
    /// Returns none for a source, and for a stage that no applied pipeline has.
    fn new(inputs: &Arc<Inputs>, request: &PortRequest) -> Option<Self> {
        let specs = inputs.flows.pipelines(&inputs.documents.snapshot());
        let spec = specs.iter().find(|spec| spec.name == request.pipeline)?;
        let stage = spec.stages.iter().find(|stage| stage.name == request.stage && !stage.from.is_empty())?;
        // The stage of a build has another group, and its losses are not those of the running one.
        if stage.group != request.group {
            return None;
        }
        Some(Self {
            inputs: Arc::clone(inputs),
            pipeline: request.pipeline.clone(),
            stage: stage.clone(),
            unsaved: Mutex::default(),
            must_stop: AtomicBool::new(false),
            checked_ms: AtomicI64::new(0),
            has_rejoined: AtomicBool::new(false),
            first_fetches: Mutex::default(),
        })
    }

    fn key(&self, topic: &str) -> Key {
        (self.stage.group.clone(), topic.to_owned())
    }

    fn progress_in(&self, topic: &str) -> Option<Progress> {
        stored::find(&self.inputs.documents.snapshot(), &self.key(topic))
    }

    fn first_fetch(&self, input: &Input) -> Option<Progress> {
        self.first_fetches.lock().get(input.key.1.as_str())?.clone()
    }

    /// A topic may have been replaced, or its retention lowered, a moment ago.
    async fn refresh_topics(&self) {
        let can_stop = |progress: Progress| progress.holds_tombstones() || !progress.unread.is_empty();
        if self.stage.from.iter().any(|(topic, _)| self.progress_in(topic).is_some_and(can_stop)) {
            let _ = tokio::time::timeout(LOOK_TIME_MAX, self.inputs.topics.refresh()).await;
        }
    }

    /// A client rejoins its group when an input is replaced, often before a worker has seen that. The poll that reports the
    /// assignment has no records, and must not wait, because it may be dropped. So the next poll waits for this.
    async fn check_rejoin(&self) -> Result<(), PortError> {
        if !self.has_rejoined.load(Ordering::Relaxed) {
            return Ok(());
        }
        self.refresh_topics().await;
        self.reason_to_stop().map_or(Ok(()), Err)?;
        self.has_rejoined.store(false, Ordering::Relaxed);
        Ok(())
    }

    /// Brings the progress up to date before the first record is read. Fails if the stage must not run.
    async fn prepare(&self) -> Result<(), PortError> {
        self.refresh_topics().await;
        let snapshot = self.inputs.documents.snapshot();
        // Nobody may have watched the inputs before this process started.
        let is_first = self.inputs.opened.lock().insert(self.stage.group.clone());
        for input in self.inputs.inputs_of(&snapshot, &self.stage) {
            let progress = Progress::of(&input, stored::find(&snapshot, &input.key));
            let needs_tombstones = input.needs_deletes && input.retention.tombstones_ms.is_some();
            let halted = if is_first { Halted::WithoutCommit } else { Halted::Nowhere };
            if needs_tombstones && !progress.holds_tombstones() {
                self.look_at(&input, halted).await.map_err(|error| unavailable(&input, &error))?;
            } else if is_first || progress.has_rows_to_load() {
                // The watcher makes up for a look that fails.
                let _ = tokio::time::timeout(LOOK_TIME_MAX, self.look_at(&input, halted)).await;
            }
        }
        self.reason_to_stop().map_or(Ok(()), Err)
    }

    async fn look_at(&self, input: &Input, halted: Halted) -> Result<(), InputError> {
        let Inputs { documents, clock, .. } = &*self.inputs;
        let (snapshot, cluster, now_ms) = (documents.snapshot(), self.inputs.cluster(), clock.wall_ms());
        let (before, partitions) = (stored::find(&snapshot, &input.key), input.partitions(&snapshot));
        let bounds = retry(RETRY_TIME_MAX, || read_bounds(&cluster, &input.key.0, &partitions)).await?;
        self.inputs.observe(input, before, now_ms, &bounds, halted, &[]).await
    }

    fn reason_to_stop(&self) -> Option<PortError> {
        if !self.stage.needs_deletes(true) {
            return None;
        }
        let losses = self.inputs.losses_of(&self.stage);
        // A missing topic may come back: a broker that has just started may leave it out of its answer to a worker.
        let progress = losses.iter().find(|of| of.loss.stops_stage() && !of.source_id.is_nil())?;
        Some(PortError::Fatal(report::loss_warning(&self.pipeline, &self.stage, progress)))
    }

    /// It runs after each poll, so it sees each `apply` before the records. A stage does the same in its own loop.
    fn check_plan_of_sink(&self) -> Result<(), PortError> {
        let of_sink = || self.inputs.flows.reason_to_stop(&self.pipeline, &self.stage.name);
        self.stage.runner.is_some().then(of_sink).flatten().map_or(Ok(()), |why| Err(PortError::Fatal(why)))
    }

    /// Judges skipped offsets at once, because the next poll returns the records behind them.
    fn note(&self, of: &TopicPartition, skipped: Skipped) {
        let snapshot = self.inputs.documents.snapshot();
        let stored = stored::find(&snapshot, &self.key(&of.topic));
        // Each fetch of a view with a filter has gaps.
        if matches!(skipped, Skipped::Gaps(_))
            && stored.as_ref().is_none_or(|of| of.tombstones_kept_ms.is_none())
        {
            return;
        }
        let inputs = self.inputs.inputs_of(&snapshot, &self.stage);
        let Some(input) = inputs.into_iter().find(|input| *input.key.1 == *of.topic) else { return };
        let mut progress = Progress::of(&input, stored);
        let before = progress.loss.clone();
        let partition = of.partition.unsigned_abs() as usize;
        let first_fetch = self.first_fetch(&input);
        let finding = Finding { input, partition, skipped, at_ms: self.inputs.clock.wall_ms(), first_fetch };
        finding.add_to(&mut progress);
        let must_stop = progress.loss.stops_stage() && !finding.input.ignores_deletes;
        if progress.loss != before {
            self.unsaved.lock().push(finding);
        }
        self.must_stop.fetch_or(must_stop, Ordering::Relaxed);
    }

    /// Stores the losses. Storing one twice does no harm, so this may be dropped, and may run twice at a time.
    async fn save(&self) -> Result<(), PortError> {
        let findings = self.unsaved.lock().clone();
        for finding in findings {
            let saved =
                stored::change(&*self.inputs.documents, &finding.input, |of| finding.add_to(of)).await;
            if let Some(progress) = saved.map_err(|error| unavailable(&finding.input, &error))? {
                let warning = report::loss_warning(&self.pipeline, &self.stage, &progress);
                tracing::warn!(pipeline = self.pipeline, stage = self.stage.name, "{warning}");
            }
            let is_same = |other: &Finding| {
                (&other.input.key, other.partition, &other.skipped)
                    == (&finding.input.key, finding.partition, &finding.skipped)
            };
            self.unsaved.lock().retain(|other| !is_same(other));
        }
        Ok(())
    }

    /// Returns an error if the task must not get these records. Waits only in that case.
    async fn check(&self, polled: &Polled) -> Result<(), PortError> {
        for FetchedPartition { topic, .. } in &polled.fetched {
            self.first_fetches.lock().entry(Arc::clone(topic)).or_insert_with(|| self.progress_in(topic));
        }
        if !polled.assigned.is_empty() && !self.inputs.topics.announces_deletions() {
            self.has_rejoined.store(true, Ordering::Relaxed);
        }
        let now_ms = self.inputs.clock.wall_ms();
        let is_due = (now_ms - self.checked_ms.load(Ordering::Relaxed)).abs() >= CHECK_INTERVAL_MS;
        if is_due || !polled.assigned.is_empty() {
            self.checked_ms.store(now_ms, Ordering::Relaxed);
            self.must_stop.fetch_or(self.reason_to_stop().is_some(), Ordering::Relaxed);
        }
        if !self.must_stop.load(Ordering::Relaxed) {
            return Ok(());
        }
        self.save().await?;
        // Another worker may know a newer topic, whose unread records would look lost here.
        let _ = tokio::time::timeout(LOOK_TIME_MAX, self.inputs.topics.refresh()).await;
        // Somebody may have acknowledged the loss just now. A new port then fetches the dropped records again.
        Err(self
            .reason_to_stop()
            .unwrap_or_else(|| PortError::Unavailable("a loss was acknowledged".to_owned())))
    }

    /// Notes at once that a partition's unread records were read, because the topic may be deleted before the next look.
    async fn note_commit(&self, offsets: &[CommittedOffset]) -> Result<(), InputError> {
        for (topic, _) in &self.stage.from {
            let Some(mut progress) = self.progress_in(topic) else { continue };
            let note = |progress: &mut Progress| {
                for offset in offsets.iter().filter(|offset| *offset.topic == **topic) {
                    progress.note_read(offset.partition.unsigned_abs() as usize, offset.next_offset);
                }
            };
            let waiting = progress.unread.len();
            note(&mut progress);
            if progress.unread.len() == waiting {
                continue;
            }
            let inputs = self.inputs.inputs_of(&self.inputs.documents.snapshot(), &self.stage);
            if let Some(input) = inputs.iter().find(|input| input.key.1 == *topic)
                && self.inputs.is_current(input).await?
            {
                stored::change(&*self.inputs.documents, input, note).await?;
            }
        }
        Ok(())
    }

    async fn note_end(&self) -> Result<(), InputError> {
        let first_fetches = std::mem::take(&mut *self.first_fetches.lock());
        for first_fetch in first_fetches.values().flatten() {
            let interrupted = |stored: Option<Progress>| {
                let mut progress = stored?;
                progress.interrupt(first_fetch);
                Some(progress)
            };
            stored::update(&*self.inputs.documents, &first_fetch.key(), interrupted).await?;
        }
        Ok(())
    }
}

fn unavailable(input: &Input, error: &dyn std::fmt::Display) -> PortError {
    PortError::Unavailable(format!("can't store the progress in topic {}: {error}", input.key.1))
}

struct GuardedPort {
    port: AnyPort,
    guard: Arc<Guard>,
}

impl StagePort for GuardedPort {
    fn poll(&self, max_wait: Duration) -> BoxFuture<'_, Result<Polled, PortError>> {
        Box::pin(async move {
            // Without a later record, no commit would store a loss. This comes first, because a poll may be dropped.
            self.guard.save().await?;
            self.guard.check_rejoin().await?;
            let polled = self.port.poll(max_wait).await?;
            self.guard.check_plan_of_sink()?;
            self.guard.check(&polled).await?;
            Ok(polled)
        })
    }

    fn poll_revoked(&self) -> BoxFuture<'_, Vec<TopicPartition>> {
        self.port.poll_revoked()
    }

    fn commit(&self, commit: Commit) -> BoxFuture<'_, Result<(), PortError>> {
        Box::pin(async move {
            self.guard.save().await?;
            if self.guard.stage.runner.is_none() {
                self.guard.inputs.holds.until_released(&self.guard.pipeline).await;
            }
            if self.guard.inputs.topics.announces_deletions() {
                return self.port.commit(commit).await;
            }
            let offsets = commit.offsets.clone();
            self.port.commit(commit).await?;
            // The watcher makes up for a note that fails.
            let _ = tokio::time::timeout(LOOK_TIME_MAX, self.guard.note_commit(&offsets)).await;
            Ok(())
        })
    }

    fn describe_topics<'a>(
        &'a self,
        topics: &'a [Arc<str>],
    ) -> BoxFuture<'a, Result<Vec<Option<TopicInfo>>, PortError>> {
        self.port.describe_topics(topics)
    }

    fn seek(&self, partition: &TopicPartition, to: SeekTo) {
        self.port.seek(partition, to);
    }

    fn committed<'a>(
        &'a self,
        partitions: &'a [TopicPartition],
    ) -> BoxFuture<'a, Result<Vec<Option<i64>>, PortError>> {
        self.port.committed(partitions)
    }

    fn last_commits<'a>(
        &'a self,
        partitions: &'a [TopicPartition],
    ) -> BoxFuture<'a, Result<Vec<Option<CommittedOffset>>, PortError>> {
        self.port.last_commits(partitions)
    }

    fn last_value<'a>(
        &'a self,
        partition: &'a TopicPartition,
        key: &'a [u8],
    ) -> BoxFuture<'a, Result<Option<Bytes>, PortError>> {
        self.port.last_value(partition, key)
    }

    fn close(self: Box<Self>) -> BoxFuture<'static, ()> {
        Box::pin(async move {
            let Self { port, guard } = *self;
            let _ = tokio::join!(port.close(), tokio::time::timeout(LOOK_TIME_MAX, guard.note_end()));
        })
    }
}
