//! Signed numbers as zigzag varints, as in Avro and in the path of a Protobuf message.

/// Takes a number from the front. Returns `None` if the bytes end first, or if it has more than 64 bits.
#[inline]
pub(crate) fn read(bytes: &mut &[u8]) -> Option<i64> {
    let (&first, rest) = bytes.split_first()?;
    *bytes = rest;
    let zigzag = if first < 0x80 { first.into() } else { read_rest(first, bytes)? };
    Some((zigzag >> 1) as i64 ^ -((zigzag & 1) as i64))
}

fn read_rest(first: u8, bytes: &mut &[u8]) -> Option<u64> {
    let mut zigzag = u64::from(first & 0x7f);
    for (index, &byte) in bytes.iter().take(9).enumerate() {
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
