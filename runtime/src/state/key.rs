//! Keys of the changelog and of local stores: `STORE/KEY`. Stores whose names begin with `@` are the host's own.

use std::ops::Range;

const SEPARATOR: u8 = b'/';
/// The byte after the separator: it ends the range of a store's keys.
const AFTER_SEPARATOR: u8 = SEPARATOR + 1;

/// The event time that the partition has reached, as decimal text.
pub const EVENT_TIME: &[u8] = b"@meta/event-time";
/// The offset from which the changelog has all keys, as decimal text. Without this key, it is 0.
pub const COMPLETE_FROM: &[u8] = b"@meta/complete-from";
/// The offset of each row in the inputs of a stage that takes only inserts, as decimal text. Keys are `TOPIC/KEY`.
pub(super) const INSERTED: &str = "@inserted";
/// For each input of a stage that takes only inserts, the offset before which the state has all keys, as decimal text.
pub(super) const KEYS_BEFORE: &str = "@keys-before";
/// The keys that belong to the partition: see [`key_places`](super::key_places).
pub(super) const PLACED: &str = "@placed";
/// The formats of the values that a store has had. Keys are `STORE/FORMAT`.
pub(super) const FORMATS: &str = "@format";

pub(super) fn key_of(store: &str, key: &[u8]) -> Vec<u8> {
    let mut whole = Vec::with_capacity(store.len() + 1 + key.len());
    append_key(&mut whole, store, key);
    whole
}

pub(super) fn append_key(buffer: &mut Vec<u8>, store: &str, key: &[u8]) {
    buffer.extend_from_slice(store.as_bytes());
    buffer.push(SEPARATOR);
    buffer.extend_from_slice(key);
}

/// Returns a key that ends a range of all keys. No text begins with its byte, but a table may have any key.
pub(super) fn behind_all() -> Vec<u8> {
    vec![0xff; 1024]
}

/// True for the least key that a store of the plugin can have.
pub(super) fn begins_store(key: &[u8]) -> bool {
    !is_of_host(key) && key.strip_suffix(&[SEPARATOR]).is_some_and(|store| !store.contains(&SEPARATOR))
}

/// True for the keys of the host's own stores.
pub(super) fn is_of_host(key: &[u8]) -> bool {
    key.starts_with(b"@")
}

/// Returns the range of the keys of the host's own stores.
pub(super) fn of_host() -> Range<Vec<u8>> {
    vec![b'@']..vec![b'@' + 1]
}

/// Returns indexes in the order of their keys.
pub(super) fn sorted<'a>(
    indexes: impl Iterator<Item = usize>,
    key_of: impl Fn(usize) -> &'a [u8],
) -> Vec<usize> {
    let mut heads: Vec<(u128, usize)> = indexes.map(|index| (0, index)).collect();
    // The second round is for keys with a long common start, such as those of timers.
    for same_start in sort_by_heads(&mut heads, &key_of) {
        for same in sort_by_heads(same_start, &key_of) {
            same.sort_unstable_by_key(|(_, index)| key_of(*index));
        }
    }
    heads.into_iter().map(|(_, index)| index).collect()
}

/// Sorts indexes by the first bytes behind the common start of their keys. These decide most comparisons, and are compared as
/// a number. Returns the groups whose order is still open.
fn sort_by_heads<'h, 'a>(
    heads: &'h mut [(u128, usize)],
    key_of: &dyn Fn(usize) -> &'a [u8],
) -> impl Iterator<Item = &'h mut [(u128, usize)]> + use<'h> {
    let common = heads.iter().map(|(_, index)| key_of(*index)).reduce(|common, key| {
        &common[..common.iter().zip(key).take_while(|(one, other)| one == other).count()]
    });
    for (head, index) in heads.iter_mut() {
        let (rest, mut bytes) = (&key_of(*index)[common.map_or(0, <[u8]>::len)..], [0; size_of::<u128>()]);
        let count = rest.len().min(bytes.len());
        bytes[..count].copy_from_slice(&rest[..count]);
        *head = u128::from_be_bytes(bytes);
    }
    heads.sort_unstable_by_key(|(head, _)| *head);
    heads.chunk_by_mut(|a, b| a.0 == b.0).filter(|same| same.len() > 1)
}

/// Returns the range of a store's keys from `start` on and before `end`; without an end, to the last one.
pub(super) fn range_of(store: &str, start: &[u8], end: Option<&[u8]>) -> Range<Vec<u8>> {
    let end = match end {
        Some(end) => key_of(store, end),
        None => [store.as_bytes(), &[AFTER_SEPARATOR]].concat(),
    };
    key_of(store, start)..end
}

/// Returns the part of a key after the name of its store.
pub(super) fn within(store: &str, key: &[u8]) -> Vec<u8> {
    key.get(store.len() + 1..).unwrap_or_default().to_vec()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::state::check_store;

    #[test]
    fn stores_do_not_overlap() {
        let range = range_of("a", b"", None);
        assert!(range.contains(&key_of("a", b"")) && range.contains(&key_of("a", &[0xff; 9])));
        for other in ["a-b", "a.b", "a0", "a_", "aa", "A", "b"] {
            assert!(!range.contains(&key_of(other, b"x")), "{other}");
        }
        assert_eq!(within("a", &key_of("a", b"x/y")), b"x/y");
    }

    #[test]
    fn names_of_the_host_are_refused() {
        assert_eq!(check_store("totals_2.day-1"), Ok(()));
        for name in ["", "@meta", "a/b", "ä", &"x".repeat(101)] {
            assert!(check_store(name).is_err(), "{name}");
        }
    }
}
