//! The keys `time` and `idle` of a stage.

use std::time::Duration;

use millstream_description::Waits;

use super::super::fields::{Fields, string};
use super::super::node::{Node, Value};
use super::super::problem::Problems;
use super::PluginUse;
use crate::time::{IDLE, StageTime, TimeField};

/// The default of `idle` for a stage whose plugins wait only to sort records. Each
/// record of a quiet topic waits this long. A record that comes later is still judged, which a closed window can't do.
const GATE_IDLE: Duration = Duration::from_secs(2);

fn waits_only_for_order(chain: &[PluginUse]) -> bool {
    let has = |waits| chain.iter().any(|used| used.step.description.waits == waits);
    has(Waits::ForOrder) && !has(Waits::ForTime)
}

pub(super) fn stage_time(
    fields: &mut Fields<'_>,
    chain: &[PluginUse],
    what: &str,
    problems: &mut Problems,
) -> StageTime {
    let field = fields.take("time").and_then(|node| field(node, &format!("\"time\" of {what}"), problems));
    let idle = idle(fields, problems);
    let waits_only_for_order = waits_only_for_order(chain);
    let has_wait = chain.iter().any(|used| used.step.description.wait_ms.is_some());
    let idle = idle.unwrap_or(if waits_only_for_order && !has_wait { GATE_IDLE } else { IDLE });
    StageTime { field, idle, waits_only_for_order }
}

/// Unless it joins, a piece of a query waits for order only to report the rows that fail. That does not raise the default.
pub(super) fn of_piece(chain: &[PluginUse], idle: Option<Duration>) -> StageTime {
    let waits_only_for_order = waits_only_for_order(chain);
    let joins = chain.iter().any(|used| used.step.description.joins);
    let idle = idle.unwrap_or(if waits_only_for_order && !joins { GATE_IDLE } else { IDLE });
    StageTime { field: None, idle, waits_only_for_order }
}

pub(super) fn idle(fields: &mut Fields<'_>, problems: &mut Problems) -> Option<Duration> {
    let parse = |text: &str| match text {
        "never" => Some(Duration::MAX),
        _ => millstream_units::duration(text).ok().filter(|idle| !idle.is_zero()),
    };
    fields.parsed("idle", parse, "write a time like 500ms, 30s, 5m, 12h or 7d, or never", problems)
}

pub(super) fn field(node: &Node, what: &str, problems: &mut Problems) -> Option<TimeField> {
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

#[cfg(test)]
mod tests {
    use super::super::parse;

    #[test]
    fn only_dedupe_and_throttle_without_a_grace_shorten_the_default_of_idle() {
        for (stage, seconds) in [
            ("plugin: builtin:dedupe", 2),
            ("plugins: [builtin:parse, builtin:throttle]", 2),
            ("plugin: builtin:dedupe, idle: 30s", 30),
            ("plugin: builtin:dedupe, config: {grace: 1m}", 30),
            ("plugins: [builtin:dedupe, builtin:aggregate]", 30),
            ("plugin: builtin:mask", 30),
        ] {
            let text = format!("pipeline: p\nstages:\n  s: {{from: a, to: b, {stage}}}");
            let spec = parse("p.yaml", &text).unwrap();
            assert_eq!(spec.stages.last().unwrap().time.idle.as_secs(), seconds, "{stage}");
        }
    }
}
