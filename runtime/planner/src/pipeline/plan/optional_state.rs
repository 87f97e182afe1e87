//! Lets a plugin whose state is optional run in the places where a plugin with state is refused.

use millstream_description::Description;
use millstream_port::Delivery;
use serde_json::Value as Json;

use super::super::problem::{Place, Problems};
use super::super::spec::{PluginUse, StageDefinition};
use crate::stage::Position;

pub(super) fn remove_impossible_state(
    part: &StageDefinition,
    edition: u8,
    plugins: &mut [Description],
    problems: &mut Problems,
) {
    for (at, used) in part.plugins.iter().enumerate() {
        let is_possible = part.position == Position::Stream
            && part.delivery == Delivery::ExactlyOnce
            && plugins.iter().filter(|plugin| plugin.has_state).count() < 2
            && (at == 0 || (part.to.len() < 2 && !part.reading.has_by));
        if plugins[at].state_is_optional && !is_possible {
            plugins[at].has_state = false;
            plugins[at].groups = None;
            // No plan can see all readers of the field, so only the files that may rely on this get a record without it.
            if let Some(field) = plugins[at].state_sets.as_ref().filter(|_| edition > 1) {
                let message = format!(
                    "plugin {:?} gets no state in {:?}, so it can't compute {field:?}",
                    used.name, part.name
                );
                let remedy = "give it a stage of its own, with exactly-once delivery";
                problems.error(used.place, message, Some(remedy.to_owned()));
                continue;
            }
            let message = format!(
                "plugin {:?} gets no state in {:?}, so it leaves out the results that need state",
                used.name, part.name
            );
            let remedy = "if you need them, give it a stage of its own, with exactly-once delivery";
            problems.warning(used.place, message, Some(remedy.to_owned()));
        }
    }
}

/// Refuses a plugin that reads the field which its input `lacks`. Returns the field that its outputs lack.
pub(super) fn lacking_field(
    lacks: Option<String>,
    (used, config): (&PluginUse, &Json),
    plugin: &Description,
    problems: &mut Problems,
) -> Option<String> {
    if let Some(field) = lacks.as_ref().filter(|field| reads_field(plugin, config, field)) {
        refuse_reader(&format!("plugin {:?}", used.name), used.place, field, problems);
    }
    plugin.state_sets.clone().filter(|_| !plugin.has_state).or(lacks.filter(|_| plugin.fields.is_none()))
}

/// True if a field is among the `fields` of a plugin, or else in its configuration.
pub(super) fn reads_field(plugin: &Description, config: &Json, field: &str) -> bool {
    match &plugin.fields {
        Some(paths) => names(&paths.clone().into(), field),
        None => !plugin.keeps_records && names(config, field),
    }
}

pub(super) fn refuse_reader(reader: &str, place: Place, field: &str, problems: &mut Problems) {
    let message = format!("{reader} reads {field:?}, but the plugin that computes it gets no state");
    let remedy = "give that plugin a stage of its own, with exactly-once delivery";
    problems.error(place, message, Some(remedy.to_owned()));
}

/// True if a text in a configuration is the name of a field, or has a path to it.
fn names(config: &Json, field: &str) -> bool {
    match config {
        Json::String(text) => {
            let is_word = |next: char| next.is_alphanumeric() || next == '_';
            let is_read = |(at, path): (usize, &str)| {
                let (before, behind) = (&text[..at], &text[at + path.len()..]);
                !(before.ends_with(is_word) || before.ends_with("del(") || behind.starts_with(is_word))
            };
            // A join or a look-up puts the record into a field.
            let is_path = text.chars().all(|next| is_word(next) || ".-".contains(next));
            text.trim_start_matches('/') == field
                || (is_path && text.rsplit('.').next() == Some(field))
                || text.match_indices(&format!(".[{field:?}]")).any(is_read)
                || text.match_indices(&format!(".{field}")).any(is_read)
        }
        Json::Array(all) => all.iter().any(|one| names(one, field)),
        Json::Object(all) => all.values().any(|one| names(one, field)),
        _ => false,
    }
}
