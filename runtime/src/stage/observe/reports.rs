//! The status that the plugin of a source or sink reports itself, and the reason of its last restart.

use std::collections::BTreeMap;

use millstream_api::stage::{PluginReport, PluginRetry};
use parking_lot::Mutex;

/// The reports of a stage's tasks.
#[derive(Default)]
pub(crate) struct Reports(Mutex<State>);

#[derive(Default)]
struct State {
    by_task: BTreeMap<u32, PluginReport>,
    last_retry: Option<PluginRetry>,
}

impl Reports {
    /// Replaces the report of a task. `None` removes it.
    pub(crate) fn set(&self, task: u32, report: Option<PluginReport>) {
        match report {
            Some(report) => self.0.lock().by_task.insert(task, report),
            None => self.0.lock().by_task.remove(&task),
        };
    }

    pub(crate) fn retried(&self, retry: PluginRetry) {
        self.0.lock().last_retry = Some(retry);
    }

    pub(crate) fn list(&self) -> Vec<PluginReport> {
        self.0.lock().by_task.values().cloned().collect()
    }

    pub(crate) fn last_retry(&self) -> Option<PluginRetry> {
        self.0.lock().last_retry.clone()
    }
}
