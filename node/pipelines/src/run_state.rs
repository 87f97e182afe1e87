//! The state of the pipelines on this node: those that run, and those that are still to be started or stopped.

use std::collections::BTreeMap;

use millstream_api::status::NotRunning;
use millstream_base::ids::BrokerId;
use millstream_runtime::pipeline::{Problem, Severity};
use parking_lot::{Mutex, MutexGuard};
use serde::{Deserialize, Serialize};
use tokio::sync::Notify;

/// The state of a pipeline on one broker, which other brokers can query.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Progress {
    /// The version of the newest document of any pipeline that the broker has taken into account.
    pub known: u64,
    /// The version of the pipeline's document that the broker runs; 0 if none.
    pub runs: u64,
    /// The version of the document with the pipeline's pauses that the broker has applied; 0 from a broker of a
    /// release without pauses.
    #[serde(default)]
    pub pauses: u64,
    /// The problems that keep the broker from running the newest document that it knows.
    pub problems: Vec<String>,
}

/// The versions of a pipeline's documents that run on this node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct RunningHere {
    /// The version of the pipeline's document.
    pub(crate) version: u64,
    /// The version of the document with its pauses.
    pub(crate) pauses: u64,
    pub(crate) with_sources: bool,
    /// False if an ingest or a view could not start.
    pub(crate) is_complete: bool,
}

/// The change of a pipeline that is still to be started or stopped.
#[derive(Debug)]
struct PendingChange {
    /// None if the pipeline was deleted and is to be stopped.
    wanted: Option<RunningHere>,
    /// The problems of the last attempt to start it. Empty before the first attempt.
    problems: Vec<Problem>,
}

/// The state of all pipelines on this node. The mutexes are never held across an await.
#[derive(Debug, Default)]
pub(crate) struct RunState {
    pending: Mutex<BTreeMap<String, PendingChange>>,
    running: Mutex<BTreeMap<String, RunningHere>>,
    changed: Notify,
    /// The errors of the last attempts to rebuild stages, by pipeline.
    rebuild_errors: Mutex<BTreeMap<String, String>>,
    /// Locked while documents are compared with what runs, so that an older image can't be compared after a newer
    /// one.
    pub(crate) compared: Mutex<ComparedDocuments>,
}

/// The documents that were compared last with what runs.
#[derive(Debug, Default)]
pub(crate) struct ComparedDocuments {
    /// The version of the newest document.
    pub(crate) newest: u64,
    /// The versions of the pipelines' documents, in the order of their names.
    pub(crate) pipelines: Vec<u64>,
}

impl RunState {
    pub(crate) fn running(&self) -> MutexGuard<'_, BTreeMap<String, RunningHere>> {
        self.running.lock()
    }

    /// Removes the pending change of a pipeline, and records what runs here; None if it was stopped.
    pub(crate) fn record_running(&self, pipeline: &str, running: Option<RunningHere>) {
        self.pending.lock().remove(pipeline);
        match running {
            Some(running) => self.running().insert(pipeline.to_owned(), running),
            None => self.running().remove(pipeline),
        };
    }

    /// Records what runs here of a pipeline that does not run completely. Its change stays pending.
    pub(crate) fn record_incomplete(&self, pipeline: &str, running: RunningHere) {
        self.running().insert(pipeline.to_owned(), running);
    }

    /// Records that the pipeline's sources have stopped here.
    pub(crate) fn sources_stopped(&self, pipeline: &str) {
        if let Some(running) = self.running().get_mut(pipeline) {
            running.with_sources = false;
        }
    }

    /// Returns the version of the pipeline's document that runs here.
    pub(crate) fn running_version(&self, pipeline: &str) -> Option<u64> {
        self.running().get(pipeline).map(|running| running.version)
    }

    /// Records that stages were paused and resumed as this version of the document says.
    pub(crate) fn pauses_applied(&self, pipeline: &str, version: u64) {
        if let Some(running) = self.running().get_mut(pipeline) {
            running.pauses = version;
        }
    }

    /// Returns the names of the pipelines that are still to be started or stopped.
    pub(crate) fn pending(&self) -> Vec<String> {
        self.pending.lock().keys().cloned().collect()
    }

    /// Wakes the task that starts and stops pipelines, for a reason other than a pending pipeline.
    pub(crate) fn wake(&self) {
        self.changed.notify_one();
    }

    pub(crate) fn progress(&self, pipeline: &str) -> Progress {
        // Read first: every change that came with this document is then pending or running.
        let known = self.compared.lock().newest;
        let running = self.running().get(pipeline).copied();
        let (runs, pauses) = running.map_or((0, 0), |running| (running.version, running.pauses));
        let problems =
            self.pending.lock().get(pipeline).map(|pending| pending.problems.clone()).unwrap_or_default();
        let errors = problems.iter().filter(|problem| problem.severity == Severity::Error);
        Progress { known, runs, pauses, problems: errors.map(ToString::to_string).collect() }
    }

    /// Returns the pipelines that were applied and could not be started on `broker`, which is this one.
    pub(crate) fn not_running(&self, broker: BrokerId) -> Vec<NotRunning> {
        let states = self.pending.lock();
        let tried = states.iter().filter(|(_, pending)| !pending.problems.is_empty());
        let not_running = |(name, pending): (&String, &PendingChange)| NotRunning {
            broker: broker.0,
            pipeline: name.clone(),
            problems: pending.problems.clone(),
        };
        tried.map(not_running).collect()
    }

    pub(crate) fn set_rebuild_error(&self, pipeline: &str, error: Option<String>) {
        match error {
            Some(error) => self.rebuild_errors.lock().insert(pipeline.to_owned(), error),
            None => self.rebuild_errors.lock().remove(pipeline),
        };
    }

    /// Describes the unfinished rebuild of a pipeline.
    pub(crate) fn rebuild_remark(&self, pipeline: &str) -> String {
        let error = self.rebuild_errors.lock().get(pipeline).map(|error| format!(": {error}"));
        format!("a rebuild is not finished{}", error.unwrap_or_default())
    }

    pub(crate) fn is_pending(&self, pipeline: &str) -> bool {
        self.pending.lock().contains_key(pipeline)
    }

    /// Waits until there is something to start, to stop or to check.
    pub(crate) async fn wait_for_work(&self) {
        self.changed.notified().await;
    }

    /// Requests that a pipeline is started, or stopped if `wanted` is None. Wakes the task that does so, unless the
    /// same request is pending already.
    pub(crate) fn request(&self, pipeline: String, wanted: Option<RunningHere>) {
        let mut pending = self.pending.lock();
        if pending.get(&pipeline).is_none_or(|known| known.wanted != wanted) {
            pending.insert(pipeline, PendingChange { wanted, problems: Vec::new() });
            self.changed.notify_one();
        }
    }

    /// Records the problems of a failed attempt, unless another change was requested in the meantime. Returns true if
    /// they differ from those of the attempt before.
    pub(crate) fn fail(&self, pipeline: &str, tried: RunningHere, problems: Vec<Problem>) -> bool {
        let mut pending = self.pending.lock();
        let known = pending.get_mut(pipeline).filter(|known| known.wanted == Some(tried));
        let Some(known) = known.filter(|known| known.problems != problems) else { return false };
        known.problems = problems;
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::problems::error_of;

    #[test]
    fn a_pipeline_that_runs_incompletely_is_pending_and_has_its_problems() {
        let state = RunState::default();
        let wanted = RunningHere { version: 7, pauses: 0, with_sources: false, is_complete: true };
        let problem = || vec![error_of("p", "no thread".to_owned(), None)];
        state.request("p".to_owned(), Some(wanted));
        state.record_incomplete("p", RunningHere { is_complete: false, ..wanted });
        assert!(state.fail("p", wanted, problem()));
        assert!(!state.fail("p", wanted, problem()), "the log has it once");
        assert_eq!((state.pending(), state.running_version("p")), (vec!["p".to_owned()], Some(7)));
        assert_eq!((state.progress("p").runs, state.not_running(BrokerId(1)).len()), (7, 1));
        state.record_running("p", Some(wanted));
        assert!(state.pending().is_empty() && state.not_running(BrokerId(1)).is_empty());
    }
}
