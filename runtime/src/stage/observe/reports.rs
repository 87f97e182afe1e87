//! The status that the plugin of a source or sink reports itself, and the reason of its last restart.

use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard};

use serde::Serialize;

/// The status of one instance.
#[derive(Debug, Clone, PartialEq, Serialize)]
pub struct Report {
    pub text: String,
    pub figures: Vec<Figure>,
}

/// A number of a report. It is finite.
#[derive(Debug, Clone, PartialEq, Serialize)]
pub struct Figure {
    pub name: String,
    pub value: f64,
    pub unit: FigureUnit,
}

impl Eq for Report {}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum FigureUnit {
    Count,
    Bytes,
    Seconds,
}

/// The end of an instance after which another one was started.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Retry {
    pub reason: String,
    /// Milliseconds since the Unix epoch.
    pub at_ms: i64,
}

/// The reports of a stage's tasks.
#[derive(Default)]
pub(crate) struct Reports(Mutex<State>);

#[derive(Default)]
struct State {
    by_task: BTreeMap<u32, Report>,
    last_retry: Option<Retry>,
}

impl Reports {
    /// Replaces the report of a task. `None` removes it.
    pub(crate) fn set(&self, task: u32, report: Option<Report>) {
        match report {
            Some(report) => self.lock().by_task.insert(task, report),
            None => self.lock().by_task.remove(&task),
        };
    }

    pub(crate) fn retried(&self, retry: Retry) {
        self.lock().last_retry = Some(retry);
    }

    pub(crate) fn list(&self) -> Vec<Report> {
        self.lock().by_task.values().cloned().collect()
    }

    pub(crate) fn last_retry(&self) -> Option<Retry> {
        self.lock().last_retry.clone()
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.0.lock().expect("no code panics while it holds this lock")
    }
}
