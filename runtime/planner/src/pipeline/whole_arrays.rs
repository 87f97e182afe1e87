//! A source does not split a one-line array if a reader of its topic needs the whole of it. That reader could join the
//! elements only within a batch, and would never see an empty array.

use millstream_description::Reads;

use super::plan::release_0_3::{iterates_arrays, needs_whole_arrays};
use super::spec::{PluginSpec, StageDefinition, builtin_of};
use crate::stage::Position;

/// True if a reader of the topic needs whole arrays, and no other one could silently take an array for a row.
pub fn are_wanted(topic: &str, parts: &[StageDefinition], plugins: &[PluginSpec]) -> bool {
    let mut is_needed = false;
    for reader in parts.iter().filter(|part| part.from.iter().any(|(from, _)| from == topic)) {
        let Some(first) = reader.plugins.first() else { continue };
        let (name, config) = builtin_of(first, plugins);
        match needs_whole_arrays(name, &first.step.description) {
            Some(true) => is_needed = true,
            // The others get its outputs, which may be arrays that it has made of elements.
            _ if reader.position == Position::Ingest => return false,
            Some(false) if !iterates_arrays(config) => return false,
            None if first.step.description.reads == Reads::Json => return false,
            _ => {}
        }
    }
    is_needed
}
