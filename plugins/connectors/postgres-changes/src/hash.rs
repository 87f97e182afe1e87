//! A hash that is the same in all versions, because slots and positions keep it.

/// FNV-1a.
pub(crate) fn hash(bytes: impl IntoIterator<Item = u8>) -> u32 {
    bytes.into_iter().fold(0x811c_9dc5, |hash, byte| (hash ^ u32::from(byte)).wrapping_mul(0x0100_0193))
}

/// Spreads each bit of a hash over all bits, so that the sums of similar keys' hashes differ.
pub(crate) fn spread(hash: u32) -> u32 {
    (0..3).fold(hash, |bits, _| (bits ^ (bits >> 15)).wrapping_mul(0x9e37_79b1))
}
