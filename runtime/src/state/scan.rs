//! Reads a range of keys through several layers of changes and a local store.

use std::ops::{ControlFlow, Range};

use millstream_port::StateError;

use super::changes::Changes;
use super::entry::Entry;
use super::local_store::{LocalStore, StoreChange};

/// Bytes of the entries that one scan returns to a plugin.
pub(super) const SCAN_BYTES_MAX: usize = 4 * 1024 * 1024;

/// Passes the entries of a range to `each`, in the order of their keys. Of several layers that have a key, the first one
/// counts, and the store is the last layer.
pub(super) fn scan(
    layers: &[&Changes],
    store: &dyn LocalStore,
    range: Range<Vec<u8>>,
    each: &mut dyn FnMut(&[u8], &Entry) -> ControlFlow<()>,
) -> Result<(), StateError> {
    let Range { start, end } = range;
    if start >= end {
        return Ok(());
    }
    let mut changes = merged(layers, &start..&end).peekable();
    let mut pass = |(key, value): StoreChange<'_>| match value.map(Entry::decode) {
        None => ControlFlow::Continue(()),
        Some(Ok(entry)) => each(key, &entry).map_break(Ok),
        Some(Err(error)) => ControlFlow::Break(Err(error)),
    };
    let mut pass_until = |key: &[u8], stored: &[u8]| {
        while let Some(change) = changes.next_if(|(changed, _)| *changed <= key) {
            pass(change)?;
            if change.0 == key {
                return ControlFlow::Continue(());
            }
        }
        pass((key, Some(stored)))
    };
    let mut ended = None;
    store.scan(&start, &end, &mut |key, stored| {
        pass_until(key, stored).map_break(|outcome| ended = Some(outcome))
    })?;
    ended.or_else(|| changes.try_for_each(pass).break_value()).unwrap_or(Ok(()))
}

/// Returns the changes of a range in the order of their keys, each from the first layer that has its key.
fn merged<'a>(
    layers: &[&'a Changes],
    range: Range<&[u8]>,
) -> impl Iterator<Item = StoreChange<'a>> + use<'a> {
    let mut sources: Vec<_> = layers.iter().map(|&layer| layer.range(range.clone()).peekable()).collect();
    std::iter::from_fn(move || {
        let first =
            sources.iter_mut().filter_map(|source| source.peek().copied()).min_by_key(|(key, _)| *key)?;
        for source in &mut sources {
            source.next_if(|(key, _)| *key == first.0);
        }
        Some(first)
    })
}
