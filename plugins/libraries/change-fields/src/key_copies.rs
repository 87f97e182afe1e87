//! Finds masked values in the key of an ordinary record, where they would stay readable.

use millstream_sdk::{JsonObject, Position, Record, Result, find_byte, json_text};

use crate::{halt, has, key};

/// A shorter value can be in a key by chance.
const DISTINCT_BYTES_MIN: usize = 6;

/// Compares the values of one field with the keys of their records.
#[derive(Default)]
pub struct KeyCopies {
    /// A value that the key of the current record has.
    found: Option<String>,
    /// True if a view has removed the last key. A tombstone has no value to compare, so this decides for it.
    has_leaked: bool,
}

impl KeyCopies {
    /// Begins a record.
    pub fn clear(&mut self) {
        self.found = None;
    }

    /// True if the key of the current record has a value of the field.
    pub fn has_copy(&self) -> bool {
        self.found.is_some()
    }

    /// Takes the JSON of the field before it is masked.
    pub fn note(&mut self, key: &str, path: &str, json: &str) {
        let text = json_text(json).ok().flatten().unwrap_or(json.into());
        if text.is_empty() || json == "null" {
            return;
        }
        let is_quoted = || key.starts_with(['{', '[', '"']) && json.starts_with('"') && key.contains(json);
        let copy = if json.starts_with(['{', '[']) {
            (key.len() >= DISTINCT_BYTES_MIN && has_word(json, key)).then_some(key)
        } else if text.len() >= DISTINCT_BYTES_MIN {
            has_word(key, &text).then_some(&*text)
        } else {
            // A small number, such as an age, often equals a key by chance.
            let can_identify = || {
                (json.starts_with('"') && (text.len() > 3 || text.contains(char::is_alphabetic)))
                    || path == "id"
                    || ["_id", ".id", "/id", "Id", "ID"].iter().any(|end| path.ends_with(end))
            };
            ((key == text || is_quoted()) && can_identify()).then_some(&*text)
        };
        self.found = copy.map(str::to_owned).or(self.found.take());
    }

    /// Returns true if a view must leave the key out, because it shows more of the field than `masked` does. Stored
    /// records may need their keys, so a stage or an ingest gets an error with these `choices`.
    pub fn must_remove(
        &mut self,
        record: &Record<'_>,
        path: &str,
        masked: Option<&JsonObject<'_>>,
        choices: &str,
    ) -> Result<bool> {
        let has_value = masked.map_or(self.has_leaked, |masked| {
            self.found.as_ref().is_some_and(|copy| !has_word(&masked.to_string(), copy))
        });
        if !has_value && !key(record).is_some_and(|mut key| has(&mut key, path)) {
            self.has_leaked = false;
            return Ok(false);
        }
        if record.position() == Position::View {
            self.has_leaked = true;
            return Ok(true);
        }
        Err(halt(
            record,
            format!(
                "the field {path:?} would stay readable in the record's key: set `record_key` to {choices}"
            ),
        ))
    }
}

/// Returns true if `text` has `word` without a letter or digit beside it.
fn has_word(text: &str, word: &str) -> bool {
    let Some(last_start) = text.len().checked_sub(word.len()) else { return false };
    // The search for a text takes long to prepare.
    word.bytes().next().is_none_or(|first| find_byte(&text.as_bytes()[..=last_start], [first]).is_some())
        && text.match_indices(word).any(|(at, _)| {
            !text[..at].ends_with(char::is_alphanumeric)
                && !text[at + word.len()..].starts_with(char::is_alphanumeric)
        })
}
