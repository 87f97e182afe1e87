//! Limits of a plugin. Each limit has a ceiling, so that a pipeline cannot request the whole machine.

mod calls;

use std::time::Duration;

pub use millstream_api::limits::PrefixLimits;
use serde::{Deserialize, Serialize};

pub(crate) use self::calls::CALL_NUMBERS;
pub use self::calls::CallSettings;

/// Maximum size of a component. Interpreters of scripting languages take some tens of megabytes.
pub const COMPONENT_BYTES_MAX: usize = 32 * 1024 * 1024;
/// Maximum size of a plugin's file: the component together with its data files.
pub const PLUGIN_BYTES_MAX: usize = 160 * 1024 * 1024;
/// Maximum number of group members that one stage may have on one node.
pub const PARALLELISM_MAX: u32 = 64;
/// Maximum number of tasks in all stages of a node together. Each task is a thread and a group member.
pub const TASKS_MAX: u32 = 1024;
/// Maximum number of live plugin instances in all stages of a node together.
pub const INSTANCES_MAX: u32 = 2048;
/// Maximum memory that an operator may allow one plugin. The pool of linear memories is laid out for it.
pub const MEMORY_BYTES_CEILING: u64 = 1024 * 1024 * 1024;
/// A plugin with less than one page of memory cannot hold a batch.
pub const MEMORY_BYTES_FLOOR: u64 = 64 * 1024;
const TIMEOUT_MS_CEILING: u64 = 10 * 60 * 1000;
/// A request to check or apply a pipeline waits until its plugins have started, and blocks other such requests.
const INIT_TIMEOUT_MS_CEILING: u64 = 30 * 1000;
const OUTPUT_BYTES_CEILING: u32 = 256 * 1024 * 1024;
const OUTPUTS_PER_RECORD_CEILING: u32 = 100_000;
/// Has no effect as a limit, because each thread takes at most one core.
const CPU_PERCENT_CEILING: u32 = 100 * PARALLELISM_MAX;
const HANDLES_CEILING: u32 = 100_000;
/// The pool of tables is laid out for this limit.
pub const TABLE_ELEMENTS_CEILING: u32 = 100_000;
const LOG_LINES_PER_SECOND_CEILING: u32 = 10_000;
/// Number of concurrent HTTP requests of all plugins of a node together.
pub const HTTP_REQUESTS_CEILING: u32 = 64;
/// No disk has room for a larger state of one partition.
const STATE_CEILING: u64 = 1 << 50;
/// Number of outputs that a call may return in addition to those per input record.
pub const OUTPUTS_BASE: usize = 1024;
/// Maximum number of outputs of one call, whatever the limit per record. A plugin may still keep every record of a
/// larger batch.
pub const OUTPUTS_CEILING: usize = 1_000_000;
/// Maximum length of a text that is kept from a plugin.
pub const REASON_BYTES_MAX: usize = 1024;

const STATE_KEYS_MAX: u64 = 100_000_000;
const STATE_BYTES_MAX: u64 = 10 * 1024 * 1024 * 1024;

#[expect(clippy::trivially_copy_pass_by_ref, reason = "serde passes references")]
fn is_default_state_keys(keys: &u64) -> bool {
    *keys == STATE_KEYS_MAX
}

#[expect(clippy::trivially_copy_pass_by_ref, reason = "serde passes references")]
fn is_default_state_bytes(bytes: &u64) -> bool {
    *bytes == STATE_BYTES_MAX
}

/// The limits of one plugin in a pipeline.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct PluginLimits {
    /// Linear memory of one instance, for all its modules together.
    pub memory_bytes_max: u64,
    /// Time limit of a call of `transform`. Includes the wait for the host, but not the wait for a core.
    pub call_timeout_ms: u64,
    /// Time limit of instantiation and `init`, measured in the same way.
    pub init_timeout_ms: u64,
    /// Maximum size of the outputs of one call.
    pub output_bytes_max: u32,
    /// Maximum number of outputs of one call per input record, in addition to [`OUTPUTS_BASE`].
    pub outputs_per_record_max: u32,
    /// CPU share in percent of one core, averaged over time. Applies on each node to all instances of a
    /// version in one stage, source, sink, ingest or view. A call may exceed it, but then the plugin waits before its
    /// next call.
    pub cpu_percent_max: u32,
    /// Maximum number of resource handles that an instance holds.
    pub handles_max: u32,
    /// Maximum number of elements in each table of an instance.
    pub table_elements_max: u32,
    /// Average number of log lines per second of one instance. Bursts may have twice as many. Further lines are
    /// dropped and counted.
    pub log_lines_per_second_max: u32,
    /// Maximum number of concurrent HTTP requests of all instances together. Further requests wait.
    pub http_requests_max: u32,
    /// Maximum number of keys in the state of a partition, all stores and timers together. Brokers of an older release don't
    /// know this limit, so documents contain it only if it is changed.
    #[serde(skip_serializing_if = "is_default_state_keys")]
    pub state_keys_max: u64,
    /// Maximum number of bytes in the state of a partition.
    #[serde(skip_serializing_if = "is_default_state_bytes")]
    pub state_bytes_max: u64,
    #[serde(skip_serializing_if = "CallSettings::is_default")]
    pub calls: CallSettings,
}

impl Default for PluginLimits {
    fn default() -> Self {
        Self {
            memory_bytes_max: 64 * 1024 * 1024,
            call_timeout_ms: 1000,
            init_timeout_ms: 5000,
            output_bytes_max: 32 * 1024 * 1024,
            outputs_per_record_max: 64,
            cpu_percent_max: CPU_PERCENT_CEILING,
            handles_max: 1000,
            table_elements_max: TABLE_ELEMENTS_CEILING,
            log_lines_per_second_max: 100,
            http_requests_max: 16,
            state_keys_max: STATE_KEYS_MAX,
            state_bytes_max: STATE_BYTES_MAX,
            calls: CallSettings::default(),
        }
    }
}

/// Returns the message for pipelines that have reached a limit of their prefix. `flag` raises the limit.
pub fn prefix_limit_reached(prefix: &str, limit: &str, flag: &str) -> String {
    format!(
        "the pipelines {prefix}* have reached their limit of {limit} on this broker: delete one of them, or ask an \
         administrator to raise the limit with `millstream limits set {prefix} {flag}`"
    )
}

/// A limit outside the supported range.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{name} is {value}, but must be between {min} and {max}")]
pub struct LimitError {
    pub name: &'static str,
    pub value: u64,
    pub min: u64,
    pub max: u64,
}

impl PluginLimits {
    /// Checks that every limit is within its floor and ceiling.
    pub fn validate(&self) -> Result<(), LimitError> {
        let check = |name, value, min, max| {
            if (min..=max).contains(&value) { Ok(()) } else { Err(LimitError { name, value, min, max }) }
        };
        check("memory_bytes_max", self.memory_bytes_max, MEMORY_BYTES_FLOOR, MEMORY_BYTES_CEILING)?;
        check("call_timeout_ms", self.call_timeout_ms, 1, TIMEOUT_MS_CEILING)?;
        check("init_timeout_ms", self.init_timeout_ms, 1, INIT_TIMEOUT_MS_CEILING)?;
        check("output_bytes_max", self.output_bytes_max.into(), 1024, OUTPUT_BYTES_CEILING.into())?;
        let outputs = self.outputs_per_record_max.into();
        check("outputs_per_record_max", outputs, 1, OUTPUTS_PER_RECORD_CEILING.into())?;
        check("cpu_percent_max", self.cpu_percent_max.into(), 1, CPU_PERCENT_CEILING.into())?;
        check("handles_max", self.handles_max.into(), 1, HANDLES_CEILING.into())?;
        let elements = self.table_elements_max.into();
        check("table_elements_max", elements, 1, TABLE_ELEMENTS_CEILING.into())?;
        let lines = self.log_lines_per_second_max.into();
        check("log_lines_per_second_max", lines, 1, LOG_LINES_PER_SECOND_CEILING.into())?;
        check("http_requests_max", self.http_requests_max.into(), 1, HTTP_REQUESTS_CEILING.into())?;
        for ((name, min, max, _), value) in CALL_NUMBERS.into_iter().zip(self.calls.numbers()) {
            check(name, value.into(), min.into(), max.into())?;
        }
        check("state_keys_max", self.state_keys_max, 1, STATE_CEILING)?;
        check("state_bytes_max", self.state_bytes_max, 1, STATE_CEILING)
    }

    /// Returns all limits by their names.
    pub fn by_name(&self) -> serde_json::Map<String, serde_json::Value> {
        let mut limits = match serde_json::to_value(self) {
            Ok(serde_json::Value::Object(limits)) => limits,
            _ => serde_json::Map::new(),
        };
        limits.insert("state_keys_max".to_owned(), self.state_keys_max.into());
        limits.insert("state_bytes_max".to_owned(), self.state_bytes_max.into());
        limits
    }

    /// Returns these limits with the named ones changed.
    pub fn changed(&self, changes: &serde_json::Map<String, serde_json::Value>) -> Result<Self, String> {
        let mut all = serde_json::to_value(self).map_err(|error| error.to_string())?;
        for (name, value) in changes {
            all[name] = value.clone();
        }
        let changed: Self = serde_json::from_value(all).map_err(|error| error.to_string())?;
        changed.validate().map_err(|error| error.to_string())?;
        Ok(changed)
    }

    pub fn call_timeout(&self) -> Duration {
        Duration::from_millis(self.call_timeout_ms)
    }

    pub fn init_timeout(&self) -> Duration {
        Duration::from_millis(self.init_timeout_ms)
    }

    /// Returns the maximum number of outputs of a call with `record_count` input records.
    pub fn outputs_max(&self, record_count: usize) -> usize {
        let fan_out = record_count.saturating_mul(self.outputs_per_record_max as usize);
        fan_out.saturating_add(OUTPUTS_BASE).min(OUTPUTS_CEILING.max(record_count))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_defaults_are_within_the_ceilings() {
        assert_eq!(PluginLimits::default().validate(), Ok(()));
    }

    #[test]
    fn fan_out_has_a_ceiling_and_identity_has_none() {
        let limits = PluginLimits::default();
        assert_eq!(limits.outputs_max(10), 10 * 64 + OUTPUTS_BASE);
        assert_eq!(limits.outputs_max(100_000), OUTPUTS_CEILING);
        assert_eq!(limits.outputs_max(5_000_000), 5_000_000);
    }

    #[test]
    fn some_limits_are_changed_by_name() {
        let limits = PluginLimits { call_timeout_ms: 7, ..PluginLimits::default() };
        let change = |json: serde_json::Value| limits.changed(json.as_object().unwrap());
        let changed = change(serde_json::json!({"memory_bytes_max": 1_048_576})).unwrap();
        assert_eq!(changed, PluginLimits { memory_bytes_max: 1_048_576, ..limits.clone() });
        let refused = change(serde_json::json!({"memory": 1})).unwrap_err();
        assert!(refused.contains("unknown field `memory`, expected one of `memory_bytes_max`"), "{refused}");
        let refused = change(serde_json::json!({"call_timeout_ms": 0})).unwrap_err();
        assert!(refused.contains("call_timeout_ms is 0, but must be between 1"), "{refused}");
        assert!(change(serde_json::json!({"call_timeout_ms": "long"})).is_err());
    }

    #[test]
    fn a_limit_beyond_its_ceiling_is_named() {
        let limits = PluginLimits { memory_bytes_max: u64::MAX, ..PluginLimits::default() };
        let error = limits.validate().unwrap_err();
        assert_eq!(error.name, "memory_bytes_max");
        assert_eq!(error.max, MEMORY_BYTES_CEILING);
    }
}
