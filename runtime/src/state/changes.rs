//! Changes of keys that are not in the local store yet, and reads through several layers of them.

use std::collections::BTreeMap;
use std::iter::Peekable;
use std::ops::{ControlFlow, Range};

use super::entry::Entry;
use super::port::{LocalStore, StateError};

/// Bytes of the entries that one scan returns to a plugin.
pub(super) const SCAN_BYTES_MAX: usize = 4 * 1024 * 1024;
/// Memory of a change besides its key and its value.
const OVERHEAD_BYTES: usize = 96;
/// Entries that are read from the local store at a time.
const CHUNK_ENTRIES: usize = 256;

/// The last change of each key; none deletes it.
#[derive(Debug, Default)]
pub(crate) struct Changes {
    by_key: BTreeMap<Vec<u8>, Option<Entry>>,
    /// About the memory that they take.
    bytes: usize,
}

impl Changes {
    pub(super) fn insert(&mut self, key: Vec<u8>, entry: Option<Entry>) {
        let size = |entry: &Option<Entry>| entry.as_ref().map_or(0, |entry| entry.bytes.len());
        self.bytes += size(&entry);
        let added = key.len() + OVERHEAD_BYTES;
        match self.by_key.insert(key, entry) {
            Some(before) => self.bytes -= size(&before),
            None => self.bytes += added,
        }
    }

    /// Adds later changes.
    pub(super) fn extend(&mut self, later: Self) {
        if self.by_key.is_empty() {
            *self = later;
            return;
        }
        for (key, entry) in later.by_key {
            self.insert(key, entry);
        }
    }

    /// Returns the change of a key, if there is one.
    pub(super) fn get(&self, key: &[u8]) -> Option<Option<&Entry>> {
        self.by_key.get(key).map(Option::as_ref)
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = (&[u8], Option<&Entry>)> {
        self.by_key.iter().map(|(key, entry)| (key.as_slice(), entry.as_ref()))
    }

    pub(super) fn range(&self, range: Range<Vec<u8>>) -> impl Iterator<Item = (&[u8], Option<&Entry>)> {
        // A range that ends before it starts is empty here, and a panic for the map.
        let range = if range.start < range.end { range } else { Vec::new()..Vec::new() };
        self.by_key.range(range).map(|(key, entry)| (key.as_slice(), entry.as_ref()))
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.by_key.is_empty()
    }

    pub(super) fn len(&self) -> usize {
        self.by_key.len()
    }

    pub(crate) fn bytes(&self) -> usize {
        self.bytes
    }
}

/// Entries in the order of their keys; none for a deleted one.
type Source<'a> = Peekable<Box<dyn Iterator<Item = (&'a [u8], Option<&'a Entry>)> + 'a>>;

/// Passes the entries of a range to `each`, in the order of their keys. Of several layers that have a key, the first one
/// counts, and the store is the last layer.
pub(super) fn scan(
    layers: &[&Changes],
    store: &dyn LocalStore,
    range: Range<Vec<u8>>,
    each: &mut dyn FnMut(&[u8], &Entry) -> ControlFlow<()>,
) -> Result<(), StateError> {
    let Range { mut start, end } = range;
    while start < end {
        let mut stored = Vec::new();
        store.scan(&start, &end, &mut |key, value| {
            stored.push((key.to_vec(), Entry::decode(value)));
            if stored.len() < CHUNK_ENTRIES { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
        })?;
        let stored = stored.into_iter().map(|(key, entry)| Ok((key, entry?)));
        let stored: Vec<(Vec<u8>, Entry)> = stored.collect::<Result<_, StateError>>()?;
        // Behind a full chunk the store has more entries, so only keys up to its last one are merged now.
        let chunk_end = match stored.last() {
            Some((last, _)) if stored.len() == CHUNK_ENTRIES => [last.as_slice(), &[0]].concat(),
            _ => end.clone(),
        };
        let changed = layers.iter().map(|layer| source(layer.range(start.clone()..chunk_end.clone())));
        let stored = source(stored.iter().map(|(key, entry)| (key.as_slice(), Some(entry))));
        let mut sources: Vec<Source<'_>> = changed.chain([stored]).collect();
        while let Some(key) = sources.iter_mut().filter_map(|source| Some(source.peek()?.0)).min() {
            let mut newest = None;
            for source in &mut sources {
                if let Some((_, entry)) = source.next_if(|(found, _)| *found == key) {
                    newest.get_or_insert(entry);
                }
            }
            if let Some(entry) = newest.flatten()
                && each(key, entry).is_break()
            {
                return Ok(());
            }
        }
        drop(sources);
        start = chunk_end;
    }
    Ok(())
}

fn source<'a>(entries: impl Iterator<Item = (&'a [u8], Option<&'a Entry>)> + 'a) -> Source<'a> {
    let entries: Box<dyn Iterator<Item = _> + 'a> = Box::new(entries);
    entries.peekable()
}
