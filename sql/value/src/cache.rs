//! Keeps what was made from a text, such as a compiled pattern.

use std::cell::RefCell;
use std::collections::BTreeMap;

use crate::failure::Result;

const ENTRIES_MAX: usize = 128;

pub(crate) struct Cache<T>(RefCell<BTreeMap<String, T>>);

impl<T: Clone> Cache<T> {
    pub(crate) const fn new() -> Self {
        Self(RefCell::new(BTreeMap::new()))
    }

    pub(crate) fn get(&self, text: &str, make: impl FnOnce() -> Result<T>) -> Result<T> {
        if let Some(found) = self.0.borrow().get(text) {
            return Ok(found.clone());
        }
        let made = make()?;
        let mut entries = self.0.borrow_mut();
        if entries.len() >= ENTRIES_MAX {
            entries.clear();
        }
        entries.insert(text.to_owned(), made.clone());
        Ok(made)
    }
}
