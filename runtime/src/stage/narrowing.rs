//! Narrow shuffles: the writer of a repartition topic leaves out the fields that its reader does not read.
//!
//! ```text
//! input ──> writer ──> rekey ──> mark ──> __by topic ──> reader ──> plugin
//!   └──────────────── originals, if a mark does not fit ───┘
//! ```
//!
//! **Invariant**: a plugin gets a marked record only if that was made for its description. Otherwise it gets the originals,
//! or the stage stops. So writer and reader need not change at the same time.

mod mark;
pub(super) mod originals;
pub(super) mod reader;
pub(super) mod writer;

use std::collections::BTreeSet;
use std::sync::Arc;

use millstream_description::Description;
use millstream_record::crc32c;
use millstream_value::FieldPath;

pub use self::mark::MARK_HEADER;

/// The settings of the two stages around a repartition topic.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ShuffleSpec {
    /// Set for a writer that does not write whole records.
    pub(crate) narrowing: Option<Narrowing>,
    /// For a reader: the inputs of its writer. No mark makes it read another topic.
    pub(crate) sources: Vec<Arc<str>>,
}

/// The work of a writer.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Narrowing {
    /// The members of a value that are kept, as they are written.
    names: Vec<String>,
    /// The forms that it writes.
    pub(crate) forms: Forms,
}

/// Hashes of the needs of a plugin. They are stored in marks.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Forms {
    pub(crate) narrow: Option<u32>,
}

impl Forms {
    /// Returns the forms that a plugin takes.
    pub(super) fn of(plugin: &Description) -> Self {
        let Some(fields) = plugin.fields.as_ref().filter(|_| !plugin.keeps_values) else {
            return Self::default();
        };
        let hash = |needs: serde_json::Value| crc32c(needs.to_string().as_bytes());
        Self { narrow: Some(hash(serde_json::json!([fields]))) }
    }
}

impl Narrowing {
    /// `keys` are the paths of which keys and groups are made. Returns `None` if the plugin needs whole records.
    pub(crate) fn new(plugin: &Description, keys: &[&str]) -> Option<Self> {
        let fields = plugin.fields.as_ref()?.iter().map(String::as_str);
        let names = first_names(fields.chain(keys.iter().copied()))?;
        Some(Self { names: Vec::from_iter(names), forms: Forms::of(plugin) })
    }
}

/// Returns the members of a value through which these paths can lead.
fn first_names<'a>(paths: impl Iterator<Item = &'a str>) -> Option<BTreeSet<String>> {
    let mut names = BTreeSet::new();
    for path in paths {
        let path = FieldPath::new(path).ok()?;
        names.extend(path.steps().first().cloned());
        names.extend(path.detours().into_iter().take(1).flatten());
    }
    Some(names)
}

#[cfg(test)]
mod tests;
