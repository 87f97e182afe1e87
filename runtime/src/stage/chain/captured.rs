//! Tells Debezium's changes from the plain rows of a table.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, LazyLock};

use memchr::memmem::Finder;
use millstream_description::TABLE_HEADER;
use millstream_record::RecordBody;
use millstream_value::FieldPath;

use crate::state::is_envelope;

/// The start of the names of the headers that Debezium adds to each record.
const DEBEZIUM_HEADERS: &[u8] = b"__debezium.";

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Form {
    PlainRow,
    /// A captured update or delete.
    Replacement,
    /// Another captured change, or the tombstone that follows a delete.
    OtherChange,
}

/// Reads the records that one plugin gets, in their order.
pub(super) struct Forms {
    /// For the last record that had a value.
    was_captured: Option<bool>,
    /// True once the stage has had a captured change. Its offsets keep this, because a tombstone can be the first record
    /// after a restart.
    has_captured: Arc<AtomicBool>,
}

impl Forms {
    pub(super) fn new(has_captured: &Arc<AtomicBool>) -> Self {
        Self { was_captured: None, has_captured: Arc::clone(has_captured) }
    }

    pub(super) fn of(&mut self, record: RecordBody<'_>) -> Form {
        let (_, value, mut headers) = record.fields();
        let has_origin = headers
            .any(|header| header.key == TABLE_HEADER.as_bytes() || header.key.starts_with(DEBEZIUM_HEADERS));
        // A tombstone has no fields, but Debezium writes it right behind the change that it belongs to.
        let Some(value) = value else {
            let is_likely = || has_origin || self.has_captured.load(Ordering::Relaxed);
            return if self.was_captured.unwrap_or_else(is_likely) {
                Form::OtherChange
            } else {
                Form::PlainRow
            };
        };
        let operation = operation(value, has_origin);
        if self.was_captured.replace(operation.is_some()) != Some(true) && operation.is_some() {
            self.has_captured.store(true, Ordering::Relaxed);
        }
        match operation {
            None => Form::PlainRow,
            Some(r#""u""# | r#""d""#) => Form::Replacement,
            Some(_) => Form::OtherChange,
        }
    }
}

/// Returns the JSON of the operation in an envelope, or in a row that was made of one.
fn operation(value: &[u8], has_origin: bool) -> Option<&str> {
    static NAME_END: LazyLock<Finder<'_>> = LazyLock::new(|| Finder::new(r#"op""#));
    static PATHS: LazyLock<[FieldPath; 4]> = LazyLock::new(|| {
        ["/op", "/payload/op", "/__op", "/payload/__op"]
            .map(|path| FieldPath::new(path).expect("it is a pointer"))
    });
    NAME_END.find(value)?;
    let letter = |path: &FieldPath| {
        let json = path.one(value).ok()??;
        matches!(json.as_bytes(), [b'"', b'c' | b'r' | b'u' | b'd' | b't', b'"']).then_some(json)
    };
    let (usual, flattened) = PATHS.split_at(2);
    // A plain row may have the column `op`, too.
    let found = usual.iter().find_map(letter).filter(|op| has_origin || is_envelope(Some(value), op));
    found.or_else(|| flattened.iter().find_map(letter))
}
