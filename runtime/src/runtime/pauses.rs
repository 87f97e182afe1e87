//! Paused stages, sources and sinks. They have left their groups, and continue at the committed offsets when they are
//! resumed.

use std::collections::{BTreeMap, BTreeSet};

use futures_util::future::BoxFuture;
use serde::{Deserialize, Serialize};
use tokio_util::task::TaskTracker;

use super::{Running, Runtime, key, stop_all};
use crate::stage::{StageSpec, StageState};

/// The paused stages, sources and sinks of a pipeline.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Pauses {
    /// True if all stages are paused that `stages` does not name. This includes stages that are added later.
    #[serde(default)]
    pipeline: bool,
    /// Stages that were paused (true) or resumed (false) individually.
    #[serde(default)]
    stages: BTreeMap<String, bool>,
    /// Stages that a restore has paused and that were not resumed since, each with the time of the backup.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    restored: BTreeMap<String, i64>,
    /// A topic of the pipeline that lacks records since a partial restore, until all stages were resumed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub lost_topic: Option<String>,
    /// The stages that a build has stopped for its switch. The node adds them to the paused ones.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub switching: BTreeSet<String>,
}

impl Pauses {
    pub fn is_paused(&self, stage: &str) -> bool {
        self.stages.get(stage).copied().unwrap_or(self.pipeline)
    }

    /// Returns the time of the backup, if a restore has paused this stage.
    pub fn restored_from(&self, stage: &str) -> Option<i64> {
        self.restored.get(stage).copied()
    }

    /// Pauses a stage for a restore. If it has not run since an earlier restore, that backup's time stays.
    pub fn set_restored(&mut self, stage: &str, backup_ms: i64) {
        self.set(Some(stage), true);
        self.restored.entry(stage.to_owned()).or_insert(backup_ms);
    }

    /// Pauses or resumes one stage, or the whole pipeline.
    pub fn set(&mut self, stage: Option<&str>, is_paused: bool) {
        if !is_paused {
            self.restored.retain(|name, _| stage.is_some_and(|stage| stage != name));
            self.lost_topic.take_if(|_| self.restored.is_empty());
        }
        match stage {
            None => {
                self.pipeline = is_paused;
                self.stages.clear();
            }
            Some(stage) if is_paused == self.pipeline => drop(self.stages.remove(stage)),
            Some(stage) => drop(self.stages.insert(stage.to_owned(), is_paused)),
        }
    }
}

impl Runtime {
    /// Pauses and resumes the stages of a pipeline on this node. `apply` does not start a paused stage. Returns when
    /// each paused stage has committed the batches in flight and has left its group. If this future is dropped, call it
    /// again.
    pub fn pause<'a>(&'a self, pipeline: &'a str, pauses: Pauses) -> BoxFuture<'a, ()> {
        Box::pin(self.apply_pauses(pipeline, pauses, true))
    }

    /// The same, but a resumed stage starts only at the next `apply`, which brings another version or other settings
    /// for it.
    pub fn pause_until_applied<'a>(&'a self, pipeline: &'a str, pauses: Pauses) -> BoxFuture<'a, ()> {
        Box::pin(self.apply_pauses(pipeline, pauses, false))
    }

    async fn apply_pauses(&self, pipeline: &str, pauses: Pauses, starts_resumed: bool) {
        let _changes = self.changes.lock().await;
        if self.stop.is_cancelled() {
            return;
        }
        let mut pausing = Vec::new();
        for (name, running) in self.stages_of(pipeline) {
            match (running.shared.is_paused(), pauses.is_paused(&name)) {
                (false, true) => pausing.push(running),
                (true, false) if starts_resumed => {
                    // From here on its tasks report the lag.
                    running.shared.metrics.clear_lag();
                    let resumed = self.start(running.shared.current_spec());
                    self.running.lock().insert(key(pipeline, &name), resumed);
                }
                _ => {}
            }
        }
        self.pauses.lock().insert(pipeline.to_owned(), pauses);
        stop_all(pausing.clone()).await;
        for stage in pausing {
            let paused = self.create_paused(stage.shared.current_spec());
            if let Some(reason) = stage.shared.status().last_failure {
                paused.shared.set_last_failure(&reason);
            }
            self.running.lock().insert(key(pipeline, &stage.shared.spec.name), paused);
        }
    }

    /// Creates a paused stage, which has no tasks.
    pub(super) fn create_paused(&self, spec: StageSpec) -> Running {
        let shared = self.share(spec);
        shared.set_state(StageState::Paused);
        let (stop, tasks) = (self.stop.child_token(), TaskTracker::new());
        stop.cancel();
        tasks.close();
        Running { shared, stop, tasks }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_last_pause_or_resume_of_a_stage_or_its_pipeline_counts() {
        let mut pauses = Pauses::default();
        let mut check = |stage: Option<&str>, is_paused: bool, expected: [bool; 3]| {
            pauses.set(stage, is_paused);
            assert_eq!(["a", "b", "later"].map(|stage| pauses.is_paused(stage)), expected, "{pauses:?}");
            let read: Pauses = serde_json::from_str(&serde_json::to_string(&pauses).unwrap()).unwrap();
            assert_eq!(read, pauses);
        };
        check(Some("a"), true, [true, false, false]);
        check(None, true, [true, true, true]);
        check(Some("a"), false, [false, true, true]);
        check(Some("a"), true, [true, true, true]);
        check(Some("b"), false, [true, false, true]);
        check(None, false, [false, false, false]);
        assert_eq!(pauses, Pauses::default());
    }
}
