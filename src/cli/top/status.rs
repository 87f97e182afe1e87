//! The fields of `GET /v1/status` that `millstream top` reads. All have defaults, because older nodes do not send them
//! all.

use serde::Deserialize;

use crate::stage_state::PartitionState;

#[derive(Debug, Clone, Default, Deserialize)]
#[serde(default)]
pub(super) struct Status {
    /// Time of the answer, in seconds since the command began.
    #[serde(skip)]
    pub(super) taken_at: f64,
    pub(super) node_id: i32,
    pub(super) version: String,
    pub(super) kafka: String,
    pub(super) stages: Vec<Stage>,
    pub(super) not_running: Vec<NotRunning>,
    pub(super) silent_brokers: Vec<i32>,
}

#[derive(Debug, Clone, Default, Deserialize)]
#[serde(default)]
pub(super) struct Stage {
    pub(super) pipeline: String,
    pub(super) stage: String,
    pub(super) position: String,
    pub(super) state: String,
    pub(super) records_rejected: u64,
    pub(super) records_late: u64,
    pub(super) event_time_ms: Option<i64>,
    pub(super) held_back_by: Option<String>,
    pub(super) errors: u64,
    pub(super) lag: u64,
    pub(super) plugins: Vec<Plugin>,
    pub(super) brokers: Vec<Part>,
    pub(super) state_partitions: Vec<PartitionState>,
}

/// One broker's part of a stage.
#[derive(Debug, Clone, Default, Deserialize)]
#[serde(default)]
pub(super) struct Part {
    #[serde(skip)]
    pub(super) taken_at: f64,
    pub(super) broker: i32,
    pub(super) state: String,
    pub(super) records_in: u64,
    pub(super) records_out: u64,
    pub(super) bytes_in: u64,
    pub(super) plugins: Vec<PluginPart>,
}

#[derive(Debug, Clone, Default, Deserialize)]
#[serde(default)]
pub(super) struct PluginPart {
    pub(super) name: String,
    pub(super) records_in: u64,
    pub(super) records_out: u64,
    pub(super) cpu_us: u64,
    pub(super) throttled_us: u64,
}

#[derive(Debug, Clone, Default, Deserialize)]
#[serde(default)]
pub(super) struct Plugin {
    pub(super) name: String,
    pub(super) number: u32,
    pub(super) version: String,
    pub(super) usage: Usage,
}

#[derive(Debug, Clone, Default, Deserialize)]
#[serde(default)]
pub(super) struct Usage {
    pub(super) calls: u64,
    pub(super) failed_calls: u64,
    pub(super) memory_bytes: u64,
    pub(super) call_us_p50: u64,
    pub(super) call_us_p99: u64,
}

#[derive(Debug, Clone, Default, Deserialize)]
#[serde(default)]
pub(super) struct NotRunning {
    pub(super) pipeline: String,
}

impl Status {
    pub(super) fn taken_at(mut self, seconds: f64) -> Self {
        self.taken_at = seconds;
        let parts = self.stages.iter_mut().flat_map(|stage| &mut stage.brokers);
        parts.for_each(|part| part.taken_at = seconds);
        self
    }

    /// Adds the counters of brokers that are missing from this answer, so that their next rates are relative to
    /// `before`.
    pub(super) fn remember(&mut self, before: Self) {
        for stage in before.stages {
            let Some(now) = self.stages.iter_mut().find(|now| now.is(&stage)) else { continue };
            let is_silent = |part: &Part| now.brokers.iter().all(|heard| heard.broker != part.broker);
            let silent: Vec<Part> = stage.brokers.into_iter().filter(is_silent).collect();
            now.brokers.extend(silent);
        }
    }
}

impl Stage {
    pub(super) fn is(&self, other: &Self) -> bool {
        (&self.pipeline, &self.stage) == (&other.pipeline, &other.stage)
    }
}
