//! Tells whether columns with names like `op` or `after` mean the fields of Debezium's envelope, or those of its row.
//!
//! A declaration can't say that, because a captured table may have such columns. But then its rows have them.

use table_rows::shuffle::Change;

use crate::finder::Finder;

pub(crate) struct EnvelopeColumns {
    finder: Finder,
    /// The answer for the last record with a row. A tombstone or a TRUNCATE has none, and belongs to the same table.
    pub(crate) were_of_envelope: bool,
}

impl EnvelopeColumns {
    /// Returns `None` if no name is in doubt.
    pub(crate) fn new(names: &[String]) -> Option<Self> {
        let finder = Finder::new(names.iter().map(String::as_str));
        (!names.is_empty()).then_some(Self { finder, were_of_envelope: true })
    }

    pub(crate) fn are_of_envelope(&mut self, change: &Change<'_>) -> bool {
        if let Some(row) = row_of(change) {
            let is_object = self.finder.find(row).is_some();
            self.were_of_envelope = !is_object || self.finder.places().all(|place| place.is_empty());
        } else if change.exists && change.envelope.is_none() {
            self.were_of_envelope = false;
        }
        self.were_of_envelope
    }
}

/// Returns an object with the fields of a change's row and of its envelope. Of two equal names, the later one counts,
/// so a row's own `source` wins.
pub(crate) fn with_row(change: &Change<'_>, envelope: &[u8]) -> Option<Vec<u8>> {
    let row = row_of(change)?.trim_ascii().strip_prefix(b"{")?.strip_suffix(b"}")?.trim_ascii();
    let start = envelope.trim_ascii_end().strip_suffix(b"}")?;
    (!row.is_empty()).then(|| [start, b",", row, b"}"].concat())
}

fn row_of<'r>(change: &Change<'r>) -> Option<&'r [u8]> {
    change.envelope.and_then(|envelope| envelope.after.or(envelope.before)).map(str::as_bytes)
}
