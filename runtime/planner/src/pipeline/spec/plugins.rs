//! The plugins that a file declares, and their limits.

use super::super::fields::{Fields, string};
use super::super::node::{Node, Value};
use super::super::problem::{Place, Problems};
use super::{PluginSpec, calls, check_name, runners};
use crate::limits::PluginLimits;
use crate::own_plugins::SQL;

/// Queries get more than other plugins, because one row of a join can have many partners.
pub(super) fn default_limits(file: &str) -> PluginLimits {
    let limits = PluginLimits::default();
    if file != SQL {
        return limits;
    }
    PluginLimits {
        memory_bytes_max: 256 * 1024 * 1024,
        call_timeout_ms: 10_000,
        outputs_per_record_max: 100_000,
        ..limits
    }
}

pub(super) fn plugin(name: &str, place: Place, node: &Node, problems: &mut Problems) -> Option<PluginSpec> {
    check_name(name, "plugin", place, problems);
    let what = format!("plugin {name:?}");
    if let Value::String(file) = &node.value {
        return Some(PluginSpec::new(name, place, file, node.place));
    }
    let mut fields = Fields::of(node, &what, problems)?;
    let file = fields.require("file", problems);
    let file =
        file.and_then(|node| Some((string(node, &format!("the file of {what}"), problems)?, node.place)));
    let config = fields.take("config").map_or(serde_json::Value::Null, Node::to_json);
    let mut limits = default_limits(file.as_ref().map_or("", |(file, _)| file));
    if let Some(node) = fields.take("limits") {
        limits = with_stated(limits, node, &what, problems);
    }
    let grants = fields.take("grants").map(|node| runners::grants(node, &what, problems)).unwrap_or_default();
    limits.calls = fields
        .take("calls")
        .and_then(|node| calls::settings(node, &grants, &what, problems))
        .unwrap_or_default();
    fields.finish(problems);
    let (file, file_place) = file?;
    Some(PluginSpec { config, limits, grants, ..PluginSpec::new(name, place, &file, file_place) })
}

fn with_stated(limits: PluginLimits, node: &Node, what: &str, problems: &mut Problems) -> PluginLimits {
    let Some(mut fields) = Fields::of(node, &format!("the limits of {what}"), problems) else {
        return limits;
    };
    let mut take =
        |name, default: u64| fields.number(name, 1, i64::MAX, problems).map_or(default, i64::unsigned_abs);
    let narrow = |value| u32::try_from(value).unwrap_or(u32::MAX);
    let limits = PluginLimits {
        memory_bytes_max: take("memory_bytes_max", limits.memory_bytes_max),
        call_timeout_ms: take("call_timeout_ms", limits.call_timeout_ms),
        init_timeout_ms: take("init_timeout_ms", limits.init_timeout_ms),
        output_bytes_max: narrow(take("output_bytes_max", limits.output_bytes_max.into())),
        outputs_per_record_max: narrow(take("outputs_per_record_max", limits.outputs_per_record_max.into())),
        cpu_percent_max: narrow(take("cpu_percent_max", limits.cpu_percent_max.into())),
        handles_max: narrow(take("handles_max", limits.handles_max.into())),
        table_elements_max: narrow(take("table_elements_max", limits.table_elements_max.into())),
        log_lines_per_second_max: narrow(take(
            "log_lines_per_second_max",
            limits.log_lines_per_second_max.into(),
        )),
        http_requests_max: narrow(take("http_requests_max", limits.http_requests_max.into())),
        state_keys_max: take("state_keys_max", limits.state_keys_max),
        state_bytes_max: take("state_bytes_max", limits.state_bytes_max),
        calls: limits.calls,
    };
    fields.finish(problems);
    if let Err(error) = limits.validate() {
        problems.error(node.place, format!("the limits of {what}: {error}"), None);
    }
    limits
}
