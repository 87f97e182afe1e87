//! Finds the stages whose events are due at other times in the new version.
//!
//! A build drops the events that are due by the running version's event time, and keeps the others. With other windows,
//! that line runs through records which the running version has answered, or still holds back.

use std::collections::BTreeSet;

use millstream_runtime::pipeline::{Growth, Waits};
use serde_json::{Value, json};

use super::scope::{Change, Version};
use crate::stored::parts::{Flow, Part};
use crate::stored::works::stages_of;

/// The fields of a query's programs that have the length of a window or of a wait.
const SPANS: [&str; 6] = ["lag_ms", "slide_us", "size_us", "gap_us", "least_us", "most_us"];

/// Returns a topic of events that a part of the build would fill at other times.
pub(super) fn retimed_topic<'a>(change: &Change, parts: &[&'a Part], part: &Part) -> Option<&'a String> {
    if timing(&change.old, change.old_part(part)?) == timing(&change.new, part) {
        return None;
    }
    let behind = Flow::of(parts.iter().copied()).downstream(&part.to);
    change.event_topics(parts).into_iter().find(|topic| behind.contains(topic))
}

fn timing(version: &Version, part: &Part) -> BTreeSet<String> {
    let mut spans = BTreeSet::new();
    for used in stages_of(&version.spec, &part.name).flat_map(|stage| &stage.plugins) {
        let of_version = version.document.versions.get(&used.name).map(|of| &of.active().config);
        let (config, plugin) = (used.config.as_ref().or(of_version), &used.step.description);
        if part.query.is_some() {
            config.into_iter().for_each(|program| add_spans(program, &mut spans));
        } else if plugin.waits == Waits::ForTime && plugin.grows_with.is_some_and(|of| of != Growth::Groups) {
            // Without a size of its windows, any setting may be the one.
            let size = plugin.window_ms.map_or(json!(config), Value::from);
            spans.insert(json!([size, plugin.delay_ms, plugin.wait_ms]).to_string());
        }
    }
    spans
}

fn add_spans(program: &Value, spans: &mut BTreeSet<String>) {
    match program {
        Value::Object(fields) => {
            spans.extend(SPANS.iter().filter_map(|name| Some(format!("{name} {}", fields.get(*name)?))));
            fields.values().for_each(|value| add_spans(value, spans));
        }
        Value::Array(values) => values.iter().for_each(|value| add_spans(value, spans)),
        _ => {}
    }
}
