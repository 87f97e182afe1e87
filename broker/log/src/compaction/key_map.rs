//! Maps each key to the offset of its last record, in a limited amount of memory. It stores a hash of the key instead
//! of the key.
//!
//! The hash is SHA-256, cut to 128 bits, because clients choose the keys. If two keys had the same hash, compaction
//! would take them for one key and remove the record of the first.

use std::collections::HashMap;
use std::collections::hash_map::Entry;

use sha2::{Digest, Sha256};

/// Memory for one key, including the empty slots of the hash map.
const KEY_BYTES: usize = 64;

#[derive(Debug)]
pub(super) struct KeyMap {
    offsets: HashMap<u128, i64>,
    keys_max: usize,
}

impl KeyMap {
    /// Returns the number of keys that fit into `bytes` of memory.
    pub(super) fn keys_in(bytes: usize) -> usize {
        (bytes / KEY_BYTES).max(1)
    }

    pub(super) fn new(keys_max: usize) -> Self {
        Self { offsets: HashMap::new(), keys_max }
    }

    /// Stores the offset of a record with this key. Offsets must ascend. Returns false if there is no room for
    /// another key.
    pub(super) fn insert(&mut self, key: &[u8], offset: i64) -> bool {
        let has_room = self.offsets.len() < self.keys_max;
        let entry = self.offsets.entry(hash(key));
        let fits = has_room || matches!(entry, Entry::Occupied(_));
        if fits {
            entry.insert_entry(offset);
        }
        fits
    }

    /// Returns true if the key has a record after `offset`.
    pub(super) fn supersedes(&self, key: &[u8], offset: i64) -> bool {
        self.offsets.get(&hash(key)).is_some_and(|&last| last > offset)
    }
}

fn hash(key: &[u8]) -> u128 {
    let digest = Sha256::digest(key);
    let (half, _) = digest.split_first_chunk().expect("a digest has 32 bytes");
    u128::from_le_bytes(*half)
}

#[cfg(test)]
mod tests {
    use super::KeyMap;

    #[test]
    fn the_map_has_the_last_offset_of_each_key_until_it_is_full() {
        let mut map = KeyMap::new(2);
        assert!(map.insert(b"a", 1) && map.insert(b"", 2) && map.insert(b"a", 3));
        assert!(!map.insert(b"b", 4), "a third key");
        assert!(map.insert(b"a", 5));
        assert!(map.supersedes(b"a", 4) && !map.supersedes(b"a", 5));
        assert!(map.supersedes(b"", 1) && !map.supersedes(b"b", 0));
    }
}
