//! The status that the plugin of a source or sink reports itself, and the reason of its last restart.

use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard};

use millstream_api::stage::{PluginReport, PluginRetry};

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
            Some(report) => self.lock().by_task.insert(task, report),
            None => self.lock().by_task.remove(&task),
        };
    }

    pub(crate) fn retried(&self, retry: PluginRetry) {
        self.lock().last_retry = Some(retry);
    }

    pub(crate) fn list(&self) -> Vec<PluginReport> {
        self.lock().by_task.values().cloned().collect()
    }

    pub(crate) fn last_retry(&self) -> Option<PluginRetry> {
        self.lock().last_retry.clone()
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.0.lock().expect("no code panics while it holds this lock")
    }
}
