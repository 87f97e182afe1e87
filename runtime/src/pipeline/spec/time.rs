//! The keys `time` and `idle` of a stage.

use std::time::Duration;

use super::super::fields::{Fields, string};
use super::super::node::{Node, Value};
use super::super::problem::Problems;
use crate::time::{IDLE, StageTime, TimeField};

pub(super) fn stage_time(fields: &mut Fields<'_>, what: &str, problems: &mut Problems) -> StageTime {
    let field = fields.take("time").and_then(|node| field(node, &format!("\"time\" of {what}"), problems));
    let idle = fields.string("idle", problems).and_then(|(text, place)| {
        let idle = if text == "never" {
            Some(Duration::MAX)
        } else {
            millstream_units::duration(&text).ok().filter(|idle| !idle.is_zero())
        };
        if idle.is_none() {
            let remedy = "write a time like 500ms, 30s, 5m, 12h or 7d, or never".to_owned();
            problems.error(place, format!("\"idle\" of {what} is {text:?}"), Some(remedy));
        }
        idle
    });
    StageTime { field, idle: idle.unwrap_or(IDLE) }
}

fn field(node: &Node, what: &str, problems: &mut Problems) -> Option<TimeField> {
    let (mut path, mut format, mut zone) = (Some(node), None, None);
    if matches!(node.value, Value::Map(_)) {
        let mut fields = Fields::of(node, what, problems)?;
        path = fields.require("field", problems);
        [format, zone] = ["format", "zone"].map(|key| fields.string(key, problems).map(|(text, _)| text));
        fields.finish(problems);
    }
    let field = TimeField::new(&string(path?, what, problems)?, format.as_deref(), zone.as_deref());
    field
        .map_err(|(message, remedy)| problems.error(node.place, format!("{what}: {message}"), Some(remedy)))
        .ok()
}
