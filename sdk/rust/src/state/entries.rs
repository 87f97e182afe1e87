//! Entries of a store in the order of their keys.

use std::collections::{BTreeMap, VecDeque};

use super::store::Store;
use super::{Value, host};
use crate::Result;

const PAGE_ENTRIES_FIRST: u32 = 32;
const PAGE_ENTRIES_MAX: u32 = 1024;

/// Entries of a store in the order of their keys, with the changes of this batch. They are read in parts, so a store
/// may be larger than the plugin's memory.
pub struct Entries<'a, T> {
    store: &'a Store<T>,
    /// The entries that this batch has changed. `None` is a deleted one.
    changes: BTreeMap<Vec<u8>, Option<T>>,
    page: VecDeque<host::Entry>,
    page_entries: u32,
    /// The first key of the next page, or `None` after the last page.
    next_start: Option<Vec<u8>>,
    end: Option<Vec<u8>>,
}

impl<'a, T: Value> Entries<'a, T> {
    pub(super) fn new(store: &'a Store<T>, start: &[u8], end: Option<Vec<u8>>) -> Self {
        let is_in_range = |key: &[u8]| key >= start && end.as_deref().is_none_or(|end| key < end);
        let cache = store.cache.borrow();
        let changes = cache.changes().filter(|(key, _)| is_in_range(key));
        let changes = changes.map(|(key, value)| (key.to_vec(), value.cloned())).collect();
        let page = VecDeque::new();
        Self { store, changes, page, page_entries: PAGE_ENTRIES_FIRST, next_start: Some(start.to_vec()), end }
    }

    /// Reads only `count` entries from the host at first, and more when they are needed. Use it if values are large and the
    /// loop mostly ends early.
    #[must_use]
    pub fn expecting(self, count: u32) -> Self {
        Self { page_entries: count.clamp(1, PAGE_ENTRIES_MAX), ..self }
    }

    fn read_page(&mut self) -> Result<()> {
        let Some(start) = self.next_start.take() else { return Ok(()) };
        self.page = self.store.scan(&start, self.end.as_deref(), self.page_entries)?.into();
        self.page_entries = (self.page_entries * 2).min(PAGE_ENTRIES_MAX);
        // The next possible key is the last one with a zero byte behind it.
        self.next_start = self.page.back().map(|last| [last.key.as_slice(), &[0]].concat());
        Ok(())
    }
}

impl<T: Value> Iterator for Entries<'_, T> {
    type Item = Result<(Vec<u8>, T)>;

    fn next(&mut self) -> Option<Self::Item> {
        loop {
            if self.page.is_empty()
                && let Err(error) = self.read_page()
            {
                self.changes.clear();
                return Some(Err(error));
            }
            let changed = self.changes.first_key_value().map(|(key, _)| key);
            match (self.page.front(), changed) {
                (Some(stored), changed) if changed.is_none_or(|changed| stored.key < *changed) => {
                    let host::Entry { key, value } = self.page.pop_front()?;
                    return Some(self.store.decode(&key, &value).map(|value| (key, value)));
                }
                (Some(stored), Some(changed)) if stored.key == *changed => {
                    self.page.pop_front();
                }
                _ => {
                    if let (key, Some(value)) = self.changes.pop_first()? {
                        return Some(Ok((key, value)));
                    }
                }
            }
        }
    }
}
