//! A map by bytes, and their order.

use std::cmp::Ordering;

use millstream_sdk::Result;
use millstream_value::search::is_equal;

/// It keeps the order of its entries, so that outputs don't depend on a seed.
pub type Map<T> = indexmap::IndexMap<Vec<u8>, T, foldhash::fast::RandomState>;

/// Compares words. In WebAssembly, the standard library compares byte by byte.
#[inline(always)]
pub(crate) fn compare(mut one: &[u8], mut other: &[u8]) -> Ordering {
    while let Some((first, second)) = one.split_first_chunk().zip(other.split_first_chunk()) {
        let difference = u64::from_le_bytes(*first.0) ^ u64::from_le_bytes(*second.0);
        if difference != 0 {
            let at = difference.trailing_zeros() as usize / 8;
            return first.0[at].cmp(&second.0[at]);
        }
        one = first.1;
        other = second.1;
    }
    one.iter().cmp(other)
}

/// A key of a [`Map`] that is compared by words.
#[derive(Hash)]
struct Wanted<'k>(&'k [u8]);

impl indexmap::Equivalent<Vec<u8>> for Wanted<'_> {
    fn equivalent(&self, key: &Vec<u8>) -> bool {
        is_equal(self.0, key)
    }
}

/// Returns the entry of a key, and copies the key only if it is new.
pub fn entry<'m, T>(map: &'m mut Map<T>, key: &[u8], new: impl FnOnce() -> Result<T>) -> Result<&'m mut T> {
    let index = match map.get_index_of(&Wanted(key)) {
        Some(index) => index,
        None => map.insert_full(key.to_vec(), new()?).0,
    };
    Ok(&mut map[index])
}
