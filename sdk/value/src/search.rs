//! Searches bytes with the SIMD instructions of WebAssembly. The plugin needs no flag of the compiler for them.
//!
//! The host checks a call's time limit in each round of a loop, so a loop over single bytes is slow in a plugin.

/// A kind of bytes at which a search stops, beside those that it names: none.
pub const NO_KIND: u8 = 0;
/// The bytes before the space.
pub const CONTROL: u8 = 1;
/// Those, and the bytes from 128 on.
pub const CONTROL_OR_NOT_ASCII: u8 = 2;

const BLOCK: usize = 16;
const HALF: usize = BLOCK / 2;

/// Returns the position of the first byte that is one of `wanted`. This is several times as fast as
/// [`Iterator::position`].
///
/// ```
/// # use millstream_value::search::find_byte;
/// assert_eq!(find_byte(b"GET /search?q=mill HTTP/1.1", *b"?#"), Some(11));
/// ```
#[must_use]
#[inline]
#[cfg_attr(target_family = "wasm", target_feature(enable = "simd128"))]
pub fn find_byte<const N: usize>(bytes: &[u8], wanted: [u8; N]) -> Option<usize> {
    first::<N, NO_KIND>(bytes, wanted)
}

/// Returns the position of the first byte that is one of `wanted`, or of the kind. The function into which it is
/// inlined should enable `simd128`: otherwise each block costs a call.
#[inline(always)]
#[must_use]
pub fn first<const N: usize, const KIND: u8>(bytes: &[u8], wanted: [u8; N]) -> Option<usize> {
    let Some(last) = bytes.len().checked_sub(BLOCK) else { return first_of_few::<N, KIND>(bytes, wanted) };
    // Most searches end in the first block. Before the loop, it costs no check of the time limit.
    if let Some(found) = first_in_block::<N, KIND>(word(bytes)?, word(&bytes[HALF..])?, wanted) {
        return Some(found);
    }
    let mut at = 0;
    while at < last {
        // The last block may overlap the one before.
        at = last.min(at + BLOCK);
        let (front, back) = bytes[at..].first_chunk::<BLOCK>()?.split_at(HALF);
        if let Some(found) = first_in_block::<N, KIND>(word(front)?, word(back)?, wanted) {
            return Some(at + found);
        }
    }
    None
}

/// Compares several bytes at a time. The `memcmp` of WebAssembly is a call, and takes one at a time.
#[inline(always)]
#[must_use]
pub fn is_equal(one: &[u8], other: &[u8]) -> bool {
    match one.len() {
        length if length != other.len() => false,
        0 => true,
        length @ 1..4 => one[0] == other[0] && (length == 1 || one.last_chunk::<2>() == other.last_chunk()),
        4..8 => one.first_chunk::<4>() == other.first_chunk() && one.last_chunk::<4>() == other.last_chunk(),
        _ => {
            one.last_chunk::<8>() == other.last_chunk()
                && one.as_chunks::<8>().0.iter().eq(other.as_chunks().0)
        }
    }
}

/// Searches less than a block.
#[inline(always)]
fn first_of_few<const N: usize, const KIND: u8>(bytes: &[u8], wanted: [u8; N]) -> Option<usize> {
    let Some(back) = bytes.len().checked_sub(HALF) else {
        let (Some(front), Some(back)) = (bytes.first_chunk(), bytes.last_chunk()) else {
            return bytes.iter().position(|byte| is_match::<N, KIND>(*byte, wanted));
        };
        let both = u64::from(u32::from_le_bytes(*front)) | u64::from(u32::from_le_bytes(*back)) << 32;
        let found = first_in_block::<N, KIND>(both, both, wanted)?;
        return Some(if found < HALF / 2 { found } else { bytes.len() + found - HALF });
    };
    let found = first_in_block::<N, KIND>(word(bytes)?, word(&bytes[back..])?, wanted)?;
    Some(if found < HALF { found } else { back + found - HALF })
}

#[inline(always)]
fn word(bytes: &[u8]) -> Option<u64> {
    Some(u64::from_le_bytes(*bytes.first_chunk()?))
}

#[inline(always)]
fn is_match<const N: usize, const KIND: u8>(byte: u8, wanted: [u8; N]) -> bool {
    let is_of_kind = match KIND {
        CONTROL => byte < b' ',
        CONTROL_OR_NOT_ASCII => byte < b' ' || !byte.is_ascii(),
        _ => false,
    };
    // `contains` would call `memchr`.
    is_of_kind | wanted.iter().fold(false, |is_found, other| is_found | (*other == byte))
}

#[cfg(target_family = "wasm")]
#[inline]
#[target_feature(enable = "simd128")]
fn first_in_block<const N: usize, const KIND: u8>(front: u64, back: u64, wanted: [u8; N]) -> Option<usize> {
    use std::arch::wasm32::{i8x16_lt, u8x16_bitmask, u8x16_eq, u8x16_lt, u8x16_splat, u64x2, v128_or};

    let block = u64x2(front, back);
    let mut matches = match KIND {
        CONTROL => u8x16_lt(block, u8x16_splat(b' ')),
        // Bytes that are not ASCII are negative.
        CONTROL_OR_NOT_ASCII => i8x16_lt(block, u8x16_splat(b' ')),
        _ => u8x16_splat(0),
    };
    for byte in wanted {
        matches = v128_or(matches, u8x16_eq(block, u8x16_splat(byte)));
    }
    let bits = u32::from(u8x16_bitmask(matches));
    (bits != 0).then_some(bits.trailing_zeros() as usize)
}

#[cfg(not(target_family = "wasm"))]
#[inline]
fn first_in_block<const N: usize, const KIND: u8>(front: u64, back: u64, wanted: [u8; N]) -> Option<usize> {
    const ONES: u64 = u64::MAX / 255;
    // Sets bit 7 of the first byte below the limit, and of none before it.
    let below = |word: u64, limit: u8| word.wrapping_sub(ONES * u64::from(limit)) & !word;
    let first_in = |word: u64| {
        let mut matches = match KIND {
            CONTROL => below(word, b' '),
            CONTROL_OR_NOT_ASCII => below(word, b' ') | word,
            _ => 0,
        };
        for byte in wanted {
            matches |= below(word ^ (ONES * u64::from(byte)), 1);
        }
        let bits = matches & (ONES * 0x80);
        (bits != 0).then_some(bits.trailing_zeros() as usize / 8)
    };
    first_in(front).or_else(|| Some(HALF + first_in(back)?))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_difference_is_found_at_each_place_of_each_length() {
        for length in 0..3 * BLOCK {
            let bytes = vec![b'a'; length];
            assert!(is_equal(&bytes, &bytes.clone()) && !is_equal(&bytes, &vec![b'a'; length + 1]));
            for at in 0..length {
                let mut other = bytes.clone();
                other[at] = b'b';
                assert!(!is_equal(&bytes, &other), "{at} of {length}");
            }
        }
    }

    #[test]
    fn no_byte_changes_the_result_for_its_neighbour() {
        for pair in 0..=u16::MAX {
            let mut bytes = [b'a'; BLOCK];
            bytes[2..4].copy_from_slice(&pair.to_le_bytes());
            let expect = bytes.iter().position(|byte| matches!(byte, ..b' ' | b'"' | 0xe9));
            assert_eq!(first::<2, CONTROL>(&bytes, [b'"', 0xe9]), expect, "{bytes:?}");
        }
    }

    #[test]
    fn the_first_match_is_found_at_each_place_of_each_length() {
        for length in 0..3 * BLOCK {
            assert_eq!(find_byte(&vec![b'a'; length], *b"xy"), None);
            for at in 0..length {
                let mut bytes = vec![b'a'; length];
                (bytes[length - 1], bytes[at]) = (b'x', b'y');
                assert_eq!(find_byte(&bytes, *b"xy"), Some(at));
                bytes[at] = 0x80;
                assert_eq!(first::<0, CONTROL>(&bytes, []), None);
                assert_eq!(first::<0, CONTROL_OR_NOT_ASCII>(&bytes, []), Some(at));
            }
        }
    }
}
