//! Narrow shuffles: the writer of a repartition topic leaves out the fields that its reader does not read.
//! It can also add up records to *partials*, each of which stands for several.
//!
//! ```text
//! input ──> writer ──> rekey ──> mark ──> __by topic ──> reader ──> plugin
//!   └──────────────── originals, if a mark does not fit ───┘
//! ```
//!
//! **Invariant**: a plugin gets a marked record only if that was made for its description. Otherwise it gets the originals,
//! or the stage stops. So writer and reader need not change at the same time. A dead letter always has the original.

mod mark;
pub(super) mod originals;
mod partials;
pub(super) mod reader;
pub(super) mod writer;

use std::collections::BTreeSet;
use std::sync::Arc;

use millstream_description::{Combines, Description};
use millstream_record::crc32c;
use millstream_value::{FieldPath, Ways};

pub use self::mark::{MARK_HEADER, Mark};

/// With more fields of numbers, a partial could be too large for its topic.
const NUMBERS_MAX: usize = 32;

/// The settings of the two stages around a repartition topic.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ShuffleSpec {
    /// Set for a writer that does not write whole records.
    pub(crate) narrowing: Option<Narrowing>,
    /// For a reader: the inputs of its writer. No mark makes it read another topic.
    pub(crate) sources: Vec<Arc<str>>,
    /// The principal of the writer. An ACL may deny these inputs to that of the reader.
    pub(crate) sources_read_as: String,
}

/// The work of a writer.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Narrowing {
    /// The members of a value that are kept, as they are written.
    names: Vec<String>,
    /// The forms that it writes.
    pub(crate) forms: Forms,
    combines: Combines,
    /// True if the new key depends on the record's own.
    reads_key: bool,
}

/// Hashes of the needs of a plugin. They are stored in marks.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Forms {
    pub(crate) narrow: Option<u32>,
    pub(crate) partial: Option<u32>,
}

impl Forms {
    /// Returns the forms that a plugin takes.
    pub(super) fn of(plugin: &Description) -> Self {
        let Some(fields) = plugin.fields.as_ref().filter(|_| !plugin.keeps_values) else {
            return Self::default();
        };
        let hash = |needs: serde_json::Value| crc32c(needs.to_string().as_bytes());
        let combines = plugin.combines.as_ref().filter(|_| plugin.keeps_time && !plugin.needs_order);
        Self {
            narrow: Some(hash(serde_json::json!([fields]))),
            partial: combines.map(|of| hash(serde_json::json!([fields, of.numbers, of.slice_ms]))),
        }
    }
}

impl Narrowing {
    /// `keys` are the paths of which keys and groups are made. Returns `None` if the plugin needs whole records.
    pub(crate) fn new(plugin: &Description, keys: &[&str]) -> Option<Self> {
        let fields = plugin.fields.as_ref()?.iter().map(String::as_str);
        let mut combines = plugin.combines.clone().unwrap_or_default();
        combines.numbers.sort();
        combines.numbers.dedup();
        let numbers = &combines.numbers;
        let others = fields.filter(|path| numbers.iter().all(|number| number.as_str() != *path));
        let mut others = first_names(others.chain(keys.iter().copied()))?;
        let mut forms = Forms::of(plugin);
        if numbers.len() > NUMBERS_MAX
            || combines.slice_ms == Some(0)
            || numbers.iter().any(|path| !Ways::is_one_name(path) || others.contains(path))
        {
            others.extend(first_names(numbers.iter().map(String::as_str))?);
            forms.partial = None;
            combines = Combines::default();
        }
        // A number has the same index in both lists.
        let names = combines.numbers.iter().cloned().chain(others).collect();
        let reads_key = keys.iter().any(|path| path.starts_with("$key"));
        Some(Self { names, forms, combines, reads_key })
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
