//! Signed numbers as zigzag varints, as in Avro and in the path of a Protobuf message.

/// Takes a number from the front. Returns `None` if the bytes end first, or if it has more than 64 bits.
#[inline(always)]
pub(crate) fn read(bytes: &mut &[u8]) -> Option<i64> {
    let (&first, rest) = bytes.split_first()?;
    *bytes = rest;
    let zigzag = if first < 0x80 { first.into() } else { read_rest(first, bytes)? };
    Some((zigzag >> 1) as i64 ^ -((zigzag & 1) as i64))
}

fn read_rest(first: u8, bytes: &mut &[u8]) -> Option<u64> {
    let (mut zigzag, mut done) = (u64::from(first & 0x7f), 0);
    // The next eight bytes are read at once, without a loop.
    if let Some(word) = bytes.first_chunk().map(|word| u64::from_le_bytes(*word)) {
        let ends = !word & 0x8080_8080_8080_8080;
        let word = word & (ends ^ ends.wrapping_sub(1));
        let pairs = (word & 0x007f_007f_007f_007f) | ((word & 0x7f00_7f00_7f00_7f00) >> 1);
        let quads = (pairs & 0x0000_3fff_0000_3fff) | ((pairs & 0x3fff_0000_3fff_0000) >> 2);
        zigzag |= ((quads & 0x0fff_ffff) | ((quads >> 32) << 28)) << 7;
        if ends != 0 {
            *bytes = &bytes[ends.trailing_zeros() as usize / 8 + 1..];
            return Some(zigzag);
        }
        done = 8;
    }
    for (index, &byte) in bytes.iter().enumerate().take(9).skip(done) {
        zigzag |= u64::from(byte & 0x7f) << (7 * (index + 1));
        if byte < 0x80 {
            *bytes = &bytes[index + 1..];
            return (index < 8 || byte < 2).then_some(zigzag);
        }
    }
    None
}

pub(crate) fn write(number: i64, out: &mut Vec<u8>) {
    let mut zigzag = ((number << 1) ^ (number >> 63)) as u64;
    while zigzag >= 0x80 {
        out.push(zigzag as u8 | 0x80);
        zigzag >>= 7;
    }
    out.push(zigzag as u8);
}
