//! Reads a range of keys through several layers of changes and a local store.

use std::iter::Peekable;
use std::ops::{ControlFlow, Range};

use millstream_port::StateError;

use super::changes::Changes;
use super::entry::Entry;
use super::local_store::{LocalStore, StoreChange};

/// Bytes of the entries that one scan returns to a plugin.
pub(super) const SCAN_BYTES_MAX: usize = 4 * 1024 * 1024;
/// Entries that are read from the local store at a time.
const CHUNK_ENTRIES: usize = 256;

/// Changes in the order of their keys.
type Source<'a> = Peekable<Box<dyn Iterator<Item = StoreChange<'a>> + 'a>>;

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
            stored.push((key.to_vec(), value.to_vec()));
            if stored.len() < CHUNK_ENTRIES { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
        })?;
        // Behind a full chunk the store has more entries, so only keys up to its last one are merged now.
        let chunk_end = match stored.last() {
            Some((last, _)) if stored.len() == CHUNK_ENTRIES => [last.as_slice(), &[0]].concat(),
            _ => end.clone(),
        };
        let changed = layers.iter().map(|layer| source(layer.range(&start..&chunk_end)));
        let stored = source(stored.iter().map(|(key, value)| (key.as_slice(), Some(value.as_slice()))));
        let mut sources: Vec<Source<'_>> = changed.chain([stored]).collect();
        while let Some(key) = sources.iter_mut().filter_map(|source| Some(source.peek()?.0)).min() {
            let mut newest = None;
            for source in &mut sources {
                if let Some((_, value)) = source.next_if(|(found, _)| *found == key) {
                    newest.get_or_insert(value);
                }
            }
            if let Some(value) = newest.flatten()
                && each(key, &Entry::decode(value)?).is_break()
            {
                return Ok(());
            }
        }
        start = chunk_end;
    }
    Ok(())
}

fn source<'a>(changes: impl Iterator<Item = StoreChange<'a>> + 'a) -> Source<'a> {
    let changes: Box<dyn Iterator<Item = _> + 'a> = Box::new(changes);
    changes.peekable()
}
