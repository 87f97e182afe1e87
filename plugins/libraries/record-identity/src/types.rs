//! Makes one group of `7` and `"7"`. The first such value of a field decides whether the partition writes them as texts.
//!
//! So a field with one type keeps that type in the results. The decision outlasts the groups: one that returned with
//! another key would also lie in another partition, and a join behind it could not order the two.

use std::cell::RefCell;
use std::rc::Rc;

use millstream_sdk::prelude::*;

use crate::{ignores_quotes, key_part};

const TYPES: &str = "types";

/// For each field of `by`: true if it has texts, once that is known.
type AreTexts = Vec<Option<bool>>;

pub struct Types {
    /// The key in the store. It names the fields, so that other fields don't inherit their types.
    fields: String,
    store: Rc<RefCell<State<AreTexts>>>,
    /// The stored value, and the number of the call that has read it.
    read: Option<(u64, AreTexts)>,
    /// The last call that has changed the value. It reads the store each time, because a rejection takes a change back.
    written_in: Option<u64>,
}

impl Types {
    /// Returns `None` in the first edition of the pipeline file, where `7` and `"7"` are two groups.
    pub fn open<'p>(paths: impl IntoIterator<Item = &'p str>) -> Result<Option<Self>> {
        if !ignores_quotes() {
            return Ok(None);
        }
        let fields = serde_json::Value::from_iter(paths).to_string();
        Ok(Some(Self { fields, store: Rc::new(State::open(TYPES)?.into()), read: None, written_in: None }))
    }

    /// Returns the types of another field, in the same store.
    #[must_use]
    pub fn of_field(&self, path: &str) -> Self {
        let fields = serde_json::Value::from(path).to_string();
        Self { fields, store: Rc::clone(&self.store), read: None, written_in: None }
    }

    /// Gives the value of a field the field's type. It is canonical JSON, and ends `key`, from `start` on.
    pub fn convert(&mut self, field: usize, key: &mut String, start: usize) -> Result<()> {
        let json = &key[start..];
        let is_text = json.starts_with('"');
        let has_other_form =
            if is_text { key_part(json).len() < json.len() } else { !json.starts_with(['n', '[', '{']) };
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

    fn has_texts(&mut self, field: usize, is_text: bool) -> Result<bool> {
        let mut store = self.store.borrow_mut();
        let call = store.call_number();
        let mut types = match self.read.take() {
            Some((read_in, types)) if read_in == call => types,
            _ => store.get(&self.fields)?.unwrap_or_default(),
        };
        if let Some(&Some(has_texts)) = types.get(field) {
            self.read = (self.written_in != Some(call)).then_some((call, types));
            return Ok(has_texts);
        }
        types.resize(types.len().max(field + 1), None);
        types[field] = Some(is_text);
        self.written_in = Some(call);
        store.put(&self.fields, types).map(|()| is_text)
    }
}
