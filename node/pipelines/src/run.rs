//! Makes this node run what the metadata says. It starts pipelines that were applied before this node started or
//! through another node, and stops pipelines that were deleted there.
//!
//! ```text
//! compare            compares what runs with the newest snapshot: at each new one, and after each start and stop,
//!       |            because a newer one may have come meanwhile. It never waits, so that an ingest is pending
//!       |            before its plugin runs
//!       | the pipelines that differ
//!       v
//! resume_all         starts and stops them, one at a time
//! ```
//!
//! A pipeline that can't be started (its plugin's file is damaged, or the machine has too little memory) is shown in
//! the status with the reason, and is retried. A missing topic is no such reason: the stage waits for it, as it does
//! when the topic is deleted while the stage runs.
//!
//! Stages, sinks, ingests and views run on every node. Stages and sinks share the partitions of their group, and
//! ingests and views serve the partitions that the node leads. A source runs on one node only: the leader of the
//! partition in which its position is stored.
//!
//! `resume_all` may be busy for minutes, because it compiles plugins. A third task, `follow_stops`, does not wait for
//! that: it applies pauses, and stops the sources that another node runs now.

use std::collections::BTreeMap;
use std::sync::{Arc, OnceLock};

use futures_util::stream::{FuturesUnordered, StreamExt as _};
use millstream_base::gather::Gather as _;
use millstream_runtime::inline::InlineSpec;
use millstream_runtime::pipeline::{Pipeline, Problem, Severity, Validated};
use millstream_runtime::runner::POSITIONS_TOPIC;
use millstream_runtime::runtime::Applied;

use crate::attempts::{ChangeLock, RETRY_WAIT_MAX, RETRY_WAIT_MIN};
use crate::backend::Snapshot;
use crate::backups::is_restored;
use crate::check::Checker;
use crate::dependencies::Dependencies;
use crate::pauses::Pauser;
use crate::plugins::store::Unused;
use crate::problems::error_of;
use crate::run_state::{RunState, RunningHere};
use crate::stage_topics::key_moves::with_partitioners;
use crate::stage_topics::{is_source, views};
use crate::stored::applied_specs;
use crate::stored::document::{PAUSES, PIPELINE, PipelineDocument};
use crate::transfer::TEMPORARY_STORE_MARK;
use crate::uploads::Uploads;

/// The pipelines that are started at the same time. Requests must find room in the queues of checks, too.
const RESUMING_MAX: usize = 4;

/// Called with the name of each pipeline that runs something new.
pub(crate) type OnRun = Box<dyn Fn(&str) + Send + Sync>;

/// Starts and stops the pipelines on this node.
pub(crate) struct Runner {
    node: Arc<Dependencies>,
    uploads: Arc<Uploads>,
    pub(crate) run_state: Arc<RunState>,
    checker: Arc<Checker>,
    pauser: Arc<Pauser>,
    applying: ChangeLock,
    on_run: OnRun,
    /// The versions of the stored pipelines that start only when they are applied again.
    held: OnceLock<BTreeMap<String, u64>>,
}

impl Runner {
    pub(crate) fn new(
        node: &Arc<Dependencies>,
        uploads: &Arc<Uploads>,
        run_state: &Arc<RunState>,
        checker: &Arc<Checker>,
        pauser: &Arc<Pauser>,
        applying: &ChangeLock,
        on_run: OnRun,
    ) -> Self {
        Self {
            node: Arc::clone(node),
            uploads: Arc::clone(uploads),
            run_state: Arc::clone(run_state),
            checker: Arc::clone(checker),
            pauser: Arc::clone(pauser),
            applying: applying.clone(),
            on_run,
            held: OnceLock::new(),
        }
    }

    pub(crate) fn hold_until_applied(&self, pipelines: &[String]) {
        let snapshot = self.node.snapshot();
        let stored = |name: &String| Some((name.clone(), snapshot.document(PIPELINE, name)?.version));
        self.held.get_or_init(|| pipelines.iter().filter_map(stored).gather());
    }

    fn is_held(&self, name: &str, version: u64) -> bool {
        // An unchanged file keeps its version when it is applied.
        self.held.get().and_then(|held| held.get(name)) == Some(&version)
            && self.run_state.running_version(name).is_none()
    }

    /// Follows the pipelines that are applied, changed and deleted through any node of the cluster, until this node
    /// stops.
    pub(crate) async fn follow_documents(self: Arc<Self>) {
        let mut watch = self.node.documents.watch();
        let mut snapshot = Some(watch.snapshot());
        while snapshot.is_some() {
            self.compare();
            snapshot = self.node.stop.run_until_cancelled(watch.changed()).await.flatten();
        }
    }

    /// Records what runs of a pipeline, or None if it was stopped. A newer snapshot may have come in the meantime,
    /// so this compares again.
    fn record_running(&self, pipeline: &str, running: Option<RunningHere>) {
        self.run_state.record_running(pipeline, running);
        self.compare();
    }

    /// Compares what runs with the newest snapshot, and requests the changes.
    fn compare(&self) {
        let mut compared = self.run_state.compared.lock();
        let snapshot = self.node.snapshot();
        let (running, mut changes) = (self.run_state.running().clone(), Vec::new());
        for (name, document) in snapshot.documents(PIPELINE) {
            let wanted = self.wanted(&snapshot, name, document.version);
            if running.get(name) != Some(&wanted) {
                changes.push((name.to_owned(), wanted));
            }
        }
        if !changes.is_empty() {
            // No record passes an ingest or a view whose plugin does not run here yet.
            self.node.bindings.expect(&applied_specs(&snapshot));
            changes.into_iter().for_each(|(name, wanted)| self.run_state.request(name, Some(wanted)));
        }
        if is_restored(&snapshot) {
            self.node.bindings.set_knows_restore();
        }
        let known_here =
            running.into_keys().chain(self.run_state.pending()).chain(self.node.bindings.expected());
        for name in known_here.filter(|name| snapshot.document(PIPELINE, name).is_none()) {
            self.run_state.request(name, None);
        }
        let pipelines: Vec<u64> =
            snapshot.documents(PIPELINE).map(|(_, document)| document.version).collect();
        if compared.pipelines != pipelines {
            self.keep_offsets(&snapshot);
            compared.pipelines = pipelines;
        }
        let newest = snapshot.newest_document(PIPELINE).max(snapshot.newest_document(PAUSES));
        compared.newest = newest.max(compared.newest);
    }

    /// True if this node runs the sources.
    pub(crate) fn runs_sources(&self, snapshot: &Snapshot) -> bool {
        snapshot.owner(POSITIONS_TOPIC, 0) == Some(self.node.peers.own_id())
    }

    /// Starts and stops pipelines until they match the metadata, as long as the node runs.
    pub(crate) async fn resume_all(self: Arc<Self>) {
        let mut wait = RETRY_WAIT_MIN;
        loop {
            match self.node.stop.run_until_cancelled(self.resume_pending()).await {
                None => return,
                Some(true) => wait = RETRY_WAIT_MIN,
                Some(false) => {}
            }
            let Some(are_views_synced) = self.node.stop.run_until_cancelled(views::sync(&self.node)).await
            else {
                return;
            };
            let is_done = are_views_synced && self.run_state.pending().is_empty();
            let work = async {
                tokio::select! {
                    () = self.run_state.wait_for_work() => true,
                    () = tokio::time::sleep(wait), if !is_done => false,
                }
            };
            let Some(has_work) = self.node.stop.run_until_cancelled(work).await else { return };
            wait = if has_work { RETRY_WAIT_MIN } else { (wait * 2).min(RETRY_WAIT_MAX) };
        }
    }

    /// Tries each pending pipeline, and those that are requested meanwhile, so that none waits for the compilation of
    /// another. Returns true if there were such requests.
    async fn resume_pending(&self) -> bool {
        let (mut waiting, mut has_news) = (self.run_state.pending(), false);
        let (mut begun, mut resuming) = (Vec::new(), FuturesUnordered::new());
        loop {
            while begun.len() < RESUMING_MAX
                && let Some(at) = waiting.iter().position(|name| !begun.contains(name))
            {
                let name = waiting.remove(at);
                begun.push(name.clone());
                resuming.push(async move {
                    self.resume(&name).await;
                    name
                });
            }
            tokio::select! {
                biased;
                done = resuming.next() => match done {
                    Some(name) => begun.retain(|other| *other != name),
                    None => return has_news,
                },
                () = self.run_state.wait_for_work() => (waiting, has_news) = (self.run_state.pending(), true),
            }
        }
    }

    async fn resume(&self, name: &str) {
        let _applying = self.applying.lock(name).await;
        // The change may have been made in the meantime.
        if !self.run_state.is_pending(name) {
            return;
        }
        let snapshot = self.node.snapshot();
        let Some(document) = snapshot.document(PIPELINE, name) else {
            self.node.bindings.release(name, &applied_specs(&snapshot));
            self.remove(name).await;
            return;
        };
        if self.is_held(name, document.version) {
            return;
        }
        let wanted = self.wanted(&snapshot, name, document.version);
        if !wanted.with_sources {
            // Another node may run the sources already. They must stop even if the rest of the change fails.
            self.stop_sources(name).await;
        }
        let pauses = self.pauser.apply(name).await;
        let running = self.run_state.running().get(name).copied();
        // Only the pauses had changed, or the pipeline was applied here in the meantime. Applying it again would run
        // a finished source twice. That is accepted only to start an ingest or a view that could not start before.
        if running.is_some_and(|running| RunningHere { pauses: wanted.pauses, ..running } == wanted) {
            return match pauses {
                Ok(pauses) => self.record_running(name, Some(RunningHere { pauses, ..wanted })),
                Err(problem) => self.report(name, wanted, vec![problem]),
            };
        }
        match self.check_document(name, &snapshot).await {
            Ok(Validated { pipeline: Some(pipeline), .. }) => {
                // The newest document may define another ingest, which must then be pending.
                self.node.bindings.release(name, &applied_specs(&self.node.snapshot()));
                self.run(&pipeline, wanted.version).await;
            }
            Ok(Validated { mut problems, pipeline: None, .. }) => {
                problems.retain(|problem| problem.severity == Severity::Error);
                self.report(name, wanted, problems);
            }
            Err(message) => {
                self.report(name, wanted, vec![error_of(name, message, None)]);
            }
        }
    }

    /// Returns what this node should run of a pipeline, in this version of its document.
    fn wanted(&self, snapshot: &Snapshot, name: &str, version: u64) -> RunningHere {
        let (pauses, with_sources) = (snapshot.version(PAUSES, name), self.runs_sources(snapshot));
        RunningHere { version, pauses, with_sources, is_complete: true }
    }

    /// Runs a version of a pipeline whose topics exist, and records that. Returns the problems that remain. The status
    /// shows them, and the pipeline is tried again.
    pub(crate) async fn run(&self, pipeline: &Pipeline, version: u64) -> (Applied, Vec<Problem>) {
        let pipeline = &with_partitioners(&self.node.snapshot(), pipeline);
        let name = pipeline.name.as_str();
        // Locked until the new version is recorded. Otherwise, a stage that is resumed meanwhile could stay paused: it
        // waits for the start of the new version, which has already begun with the old pauses.
        let pausing = self.pauser.pausing.lock().await;
        let pauses = self.pauser.apply_locked(name).await;
        // Read only now, because the check of the pipeline may have taken minutes.
        let wanted = self.wanted(&self.node.snapshot(), name, version);
        let applied = match wanted.with_sources {
            true => self.node.runtime.apply(pipeline).await,
            false => {
                let mut here = pipeline.clone();
                here.stages.retain(|stage| !is_source(stage));
                self.node.runtime.apply(&here).await
            }
        };
        let mut inlines = self.node.runtime.inlines(name);
        // One that could not be replaced still runs. If it was for another topic, it gets no records any more.
        inlines.retain(|inline| defines(pipeline, inline.spec()));
        self.node.bindings.bind(name, inlines);
        // A node that stops starts nothing.
        let mut problems =
            if self.node.stop.is_cancelled() { Vec::new() } else { not_started(pipeline, &applied) };
        let is_complete = problems.is_empty();
        let pauses_applied = pauses.as_ref().copied().unwrap_or_default();
        let here = RunningHere { pauses: pauses_applied, is_complete, ..wanted };
        problems.extend(pauses.err());
        if problems.is_empty() {
            self.record_running(name, Some(here));
        } else {
            self.run_state.record_incomplete(name, here);
            self.compare();
            self.report(name, wanted, problems.clone());
        }
        drop(pausing);
        // `follow_stops` did not know yet what runs here now.
        self.stop_moved_sources().await;
        self.apply_new_pauses().await;
        (self.on_run)(name);
        self.uploads.sweep(Unused::Recent);
        self.sweep_state();
        (applied, problems)
    }

    /// Stops a deleted pipeline, and deletes the plugins and the local state that only it has needed.
    pub(crate) async fn remove(&self, name: &str) -> Applied {
        let removed = self.node.runtime.remove(name).await;
        self.record_running(name, None);
        self.uploads.sweep(Unused::Recent);
        self.sweep_state();
        removed
    }

    /// Updates the views after a document was written or deleted. If some views fail, the task that resumes pipelines
    /// tries again.
    pub(crate) async fn update_views(&self) {
        if !views::sync(&self.node).await {
            self.run_state.wake();
        }
    }

    /// Deletes the local stores of stages that no applied pipeline has. They must have been stopped.
    pub(crate) fn sweep_state(&self) {
        let snapshot = self.node.snapshot();
        let specs: BTreeMap<_, _> = snapshot
            .documents(PIPELINE)
            .map(|(name, of)| (name, PipelineDocument::spec_in(of.bytes)))
            .gather();
        self.node.state_stores.retain(|pipeline, stage| match specs.get(pipeline) {
            // Its checkpoint or its build deletes it.
            _ if stage.contains(TEMPORARY_STORE_MARK) => true,
            Some(Some(spec)) => spec.stages.iter().any(|of| of.name == stage),
            // Its document can't be read, so it may have any stage.
            Some(None) => true,
            None => false,
        });
    }

    /// Keeps the offsets of all applied pipelines from expiring, however long a stage is paused, has failed, or waits
    /// for its broker.
    fn keep_offsets(&self, snapshot: &Snapshot) {
        let specs = applied_specs(snapshot);
        let groups = specs.iter().flat_map(|spec| &spec.stages).map(|stage| stage.group.as_str());
        self.node.topics.keep_offsets(groups.filter(|group| !group.is_empty()).map(str::to_owned).collect());
    }

    /// Stops what the newest snapshot no longer lets this node run, as long as the node runs. Pauses may have to wait
    /// until a reset is done. Sources must not, because they run on another node already.
    pub(crate) async fn follow_stops(self: Arc<Self>) {
        let sources = self.at_each_snapshot(|| self.stop_moved_sources());
        let pauses = self.at_each_snapshot(|| self.apply_new_pauses());
        tokio::join!(sources, pauses);
    }

    /// Calls `act` now and after each new snapshot, until the node stops.
    async fn at_each_snapshot<F: Future<Output = ()>>(&self, act: impl Fn() -> F) {
        let mut watch = self.node.documents.watch();
        let mut snapshot = Some(watch.snapshot());
        while snapshot.is_some() {
            if self.node.stop.run_until_cancelled(act()).await.is_none() {
                return;
            }
            snapshot = self.node.stop.run_until_cancelled(watch.changed()).await.flatten();
        }
    }

    async fn stop_moved_sources(&self) {
        let (snapshot, running) = (self.node.snapshot(), self.run_state.running().clone());
        if self.runs_sources(&snapshot) {
            return;
        }
        for (name, _) in running.into_iter().filter(|(_, running)| running.with_sources) {
            self.stop_sources(&name).await;
            // They may have to run here again in the meantime.
            self.compare();
        }
    }

    async fn apply_new_pauses(&self) {
        let (snapshot, running) = (self.node.snapshot(), self.run_state.running().clone());
        for (name, running) in running {
            if running.pauses != snapshot.version(PAUSES, &name) {
                // `resume` reports pauses that can't be read.
                let _ = self.pauser.apply(&name).await;
            }
        }
    }

    async fn stop_sources(&self, name: &str) {
        self.node.runtime.remove_stages(name, is_source).await;
        self.run_state.sources_stopped(name);
    }

    async fn check_document(&self, name: &str, snapshot: &Snapshot) -> Result<Validated, String> {
        let (document, read) = PipelineDocument::find(snapshot, name);
        let document = document.map_err(|error| format!("its stored definition can't be read: {error}"))?;
        let document = document.ok_or("its stored definition is missing")?;
        let checked = self.checker.checked_document(document, read).await;
        Ok(checked.map_err(|error| error.to_string())?.validated)
    }

    fn report(&self, name: &str, tried: RunningHere, problems: Vec<Problem>) {
        if self.run_state.fail(name, tried, problems.clone()) {
            for problem in problems {
                tracing::error!(
                    pipeline = name, %problem,
                    "can't run the pipeline as it was applied: trying again"
                );
            }
        }
    }
}

/// True if the pipeline defines this ingest or view, for the same topic.
fn defines(pipeline: &Pipeline, running: &InlineSpec) -> bool {
    let is_same =
        |wanted: &InlineSpec| wanted.stage.name == running.stage.name && wanted.name == running.name;
    pipeline.inlines.iter().any(is_same)
}

/// Returns a problem for each ingest and view of the pipeline that could not start.
fn not_started(pipeline: &Pipeline, applied: &Applied) -> Vec<Problem> {
    let Applied { started, restarted, swapped, unchanged, .. } = applied;
    let runs =
        |name: &String| [started, restarted, swapped, unchanged].iter().any(|names| names.contains(name));
    let names = pipeline.inlines.iter().map(|inline| &inline.stage.name);
    let missing = names.filter(|name| !runs(name));
    let problem = |name: &String| {
        let message = format!("ingest or view {name:?} can't start: the system has no thread for it");
        let remedy = "end other processes, or raise the limit for threads".to_owned();
        error_of(&pipeline.name, message, Some(remedy))
    };
    missing.map(problem).collect()
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use millstream_record::Compression;
    use millstream_runtime::batch::Position;
    use millstream_runtime::inline::OnFailure;
    use millstream_runtime::stage::{Delivery, OnError, RetryPolicy, StageSpec};

    use super::*;

    fn ingest(name: &str) -> InlineSpec {
        let stage = StageSpec {
            pipeline: "p".to_owned(),
            name: name.to_owned(),
            stored_as: None,
            position: Position::Ingest,
            runner: None,
            from: vec!["t".into()],
            plugins: Vec::new(),
            canary: None,
            tables: Vec::new(),
            standby: 0,
            keys: millstream_runtime::stage::KeyUse::default(),
            shuffle: Default::default(),
            time: millstream_runtime::time::StageTime::default(),
            to: vec!["t".into()],
            group: String::new(),
            parallelism: 1,
            on_error: OnError::Stop,
            retry: RetryPolicy::default(),
            compression: Compression::None,
            delivery: Delivery::default(),
        };
        let budget = Duration::from_secs(1);
        InlineSpec { stage, name: "t".to_owned(), budget, on_failure: OnFailure::Refuse }
    }

    /// Symptom: an ingest whose thread could not start stayed down until its pipeline was applied again. Cause: the
    /// pipeline counted as running. Fix: the ingest is a problem, and a pipeline with problems is tried again.
    #[test]
    fn an_ingest_that_did_not_start_is_a_problem() {
        let inlines = ["a", "b", "c"].map(ingest).to_vec();
        let pipeline = Pipeline { name: "p".to_owned(), topics: Vec::new(), stages: Vec::new(), inlines };
        let named = |name: &str| vec![name.to_owned()];
        let applied = Applied { started: named("a"), unchanged: named("c"), ..Applied::default() };
        let problems = not_started(&pipeline, &applied);
        assert_eq!(problems.len(), 1, "{problems:?}");
        assert!(problems[0].message.contains("\"b\" can't start"), "{problems:?}");
    }
    /// Symptom: the records of a topic went through the ingest of another one. Cause: two ingests of a pipeline had
    /// exchanged their topics, and one of them could not be started again. The old one still ran, and got the topic
    /// that the other one has now. Fix: it gets no records.
    #[test]
    fn an_ingest_that_was_moved_to_another_topic_is_not_defined_for_the_old_one() {
        let moved = InlineSpec { name: "u".to_owned(), ..ingest("a") };
        let inlines = vec![moved, ingest("b")];
        let pipeline = Pipeline { name: "p".to_owned(), topics: Vec::new(), stages: Vec::new(), inlines };
        assert!(!defines(&pipeline, &ingest("a")));
        assert!(defines(&pipeline, &ingest("b")));
    }
}
