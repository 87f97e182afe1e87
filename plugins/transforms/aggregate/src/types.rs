//! Makes one group of `7` and `"7"`. The first such value of a field decides whether the partition writes them as texts.
//!
//! So a field with one type keeps that type in the results, and the key of a group never changes.

use millstream_sdk::prelude::*;
use record_identity::key_part;

/// The name of the store, and its only key.
const TYPES: &str = "types";

/// For each field of `by`: true if it has texts, once that is known.
type AreTexts = Vec<Option<bool>>;

pub(crate) struct Types {
    store: State<AreTexts>,
    /// The stored value, and the number of the call that has read it.
    read: Option<(u64, AreTexts)>,
    /// The last call that has changed the value. It reads the store each time, because a rejection takes a change back.
    written_in: Option<u64>,
}

impl Types {
    pub(crate) fn open() -> Result<Self> {
        Ok(Self { store: State::open(TYPES)?, read: None, written_in: None })
    }

    /// Gives the value of a field the field's type. It is canonical JSON, and ends `key`, from `start` on.
    pub(crate) fn convert(&mut self, field: usize, key: &mut String, start: usize) -> Result<()> {
        let json = &key[start..];
        let is_text = json.starts_with('"');
        let has_other_form = if is_text { key_part(json).len() < json.len() } else { json != "null" };
        if !has_other_form || self.has_texts(field, is_text)? == is_text {
            return Ok(());
        }
        if is_text {
            key.pop();
            key.remove(start);
        } else {
            key.insert(start, '"');
            key.push('"');
        }
        Ok(())
    }

    /// Deletes the types, for a partition whose last row has left.
    pub(crate) fn forget(&mut self) -> Result<()> {
        (self.read, self.written_in) = (None, Some(self.store.call_number()));
        self.store.delete(TYPES)
    }

    fn has_texts(&mut self, field: usize, is_text: bool) -> Result<bool> {
        let call = self.store.call_number();
        let mut types = match self.read.take() {
            Some((read_in, types)) if read_in == call => types,
            _ => self.store.get(TYPES)?.unwrap_or_default(),
        };
        if let Some(&Some(has_texts)) = types.get(field) {
            self.read = (self.written_in != Some(call)).then_some((call, types));
            return Ok(has_texts);
        }
        types.resize(types.len().max(field + 1), None);
        types[field] = Some(is_text);
        self.written_in = Some(call);
        self.store.put(TYPES, types).map(|()| is_text)
    }
}
