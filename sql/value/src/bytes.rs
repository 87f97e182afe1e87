//! Integers and strings as bytes: compact, sortable, or as text.

/// Appends bytes. In WebAssembly, a copy of a variable length calls the host, which takes longer than a few fixed ones.
#[inline]
pub fn append(out: &mut Vec<u8>, bytes: &[u8]) {
    match bytes.len() {
        0..4 => bytes.iter().for_each(|byte| out.push(*byte)),
        4..8 => append_ends::<4>(out, bytes),
        8..16 => append_ends::<8>(out, bytes),
        16..=32 => append_ends::<16>(out, bytes),
        _ => out.extend_from_slice(bytes),
    }
}

/// Appends `N` to `2 * N` bytes, as two parts that overlap.
#[inline(always)]
fn append_ends<const N: usize>(out: &mut Vec<u8>, bytes: &[u8]) {
    let last_start = bytes.len() - N;
    out.extend_from_slice(&bytes[..N]);
    out.truncate(out.len() - N + last_start);
    out.extend_from_slice(&bytes[last_start..][..N]);
}

/// Appends a zigzag varint.
#[inline(always)]
pub fn write_int(out: &mut Vec<u8>, number: i64) {
    match ((number << 1) ^ (number >> 63)) as u64 {
        small @ ..0x80 => out.push(small as u8),
        large => write_long(out, large),
    }
}

fn write_long(out: &mut Vec<u8>, mut rest: u64) {
    while rest >= 0x80 {
        out.push(rest as u8 | 0x80);
        rest >>= 7;
    }
    out.push(rest as u8);
}

/// Reads a zigzag varint, and moves behind it.
#[inline(always)]
pub fn read_int(input: &mut &[u8]) -> Option<i64> {
    let (bits, rest) = match **input {
        [low @ ..0x80, ref rest @ ..] => (i64::from(low), rest),
        [low, high @ ..0x80, ref rest @ ..] => (i64::from(low & 0x7f) | i64::from(high) << 7, rest),
        _ => return read_long(input),
    };
    *input = rest;
    Some((bits >> 1) ^ -(bits & 1))
}

fn read_long(input: &mut &[u8]) -> Option<i64> {
    let mut bits = 0;
    for (at, &byte) in input.iter().take(10).enumerate() {
        bits |= u64::from(byte & 0x7f) << (7 * at);
        if byte < 0x80 {
            *input = &input[at + 1..];
            return (at < 9 || byte < 2).then_some((bits >> 1) as i64 ^ -((bits & 1) as i64));
        }
    }
    None
}

pub(crate) fn read_as<T: TryFrom<i64>>(input: &mut &[u8]) -> Option<T> {
    read_int(input)?.try_into().ok()
}

/// Appends bytes behind their length.
#[inline]
pub fn write_bytes(out: &mut Vec<u8>, bytes: &[u8]) {
    write_int(out, bytes.len() as i64);
    append(out, bytes);
}

#[inline(always)]
pub fn read_bytes<'a>(input: &mut &'a [u8]) -> Option<&'a [u8]> {
    let length = usize::try_from(read_int(input)?).ok()?;
    input.split_off(..length)
}

/// Appends a byte for the sign and the length, and then the significant bytes.
#[inline]
pub(crate) fn write_int_key(out: &mut Vec<u8>, number: i64) {
    let unused = (number ^ (number >> 63)).leading_zeros() / 8;
    out.push(if number < 0 { 0x77 + unused } else { 0x88 - unused } as u8);
    // A copy of a fixed length is one instruction in WebAssembly.
    out.extend_from_slice(&number.wrapping_shl(unused * 8).to_be_bytes());
    out.truncate(out.len() - unused as usize);
}

/// UTF-8 has no byte above 0xf4, so adding 2 makes room for the end mark without escapes.
pub(crate) fn write_text_key(out: &mut Vec<u8>, text: &str) {
    let (words, rest) = text.as_bytes().as_chunks();
    for word in words {
        out.extend_from_slice(&(u64::from_le_bytes(*word) + u64::from_le_bytes([2; 8])).to_le_bytes());
    }
    out.extend(rest.iter().map(|byte| byte + 2));
    out.push(1);
}

#[inline]
pub(crate) fn write_decimal(out: &mut Vec<u8>, number: i64) {
    append(out, itoa::Buffer::new().format(number).as_bytes());
}

/// Returns the UTF-8 that `write` appends.
pub(crate) fn written(write: impl FnOnce(&mut Vec<u8>)) -> String {
    let mut out = Vec::new();
    write(&mut out);
    String::from_utf8(out).unwrap_or_default()
}

/// Removes the white space that C's `isspace` knows.
pub(crate) fn trim(text: &str) -> &str {
    text.trim_matches(|c| matches!(c, ' ' | '\t'..='\r'))
}

/// Moves behind `prefix`, in any case, if the text begins with it.
pub(crate) fn eat(rest: &mut &str, prefix: &str) -> bool {
    let found = rest.split_at_checked(prefix.len()).filter(|(start, _)| start.eq_ignore_ascii_case(prefix));
    found.map(|(_, after)| *rest = after).is_some()
}

/// Moves behind an optional sign. Returns 1 or -1.
pub(crate) fn eat_sign(rest: &mut &str) -> i64 {
    if !eat(rest, "+") && eat(rest, "-") { -1 } else { 1 }
}

pub(crate) fn eat_while<'a>(rest: &mut &'a str, is_wanted: impl Fn(char) -> bool) -> &'a str {
    let (start, after) = rest.split_at(rest.find(|c| !is_wanted(c)).unwrap_or(rest.len()));
    *rest = after;
    start
}

/// Reads a number of `fewest` to `most` digits. `most` is at most 18.
pub(crate) fn eat_digits(rest: &mut &str, fewest: usize, most: usize) -> Option<i64> {
    let count = rest.bytes().take(most).take_while(u8::is_ascii_digit).count();
    let (digits, after) = (count >= fewest).then(|| rest.split_at(count))?;
    *rest = after;
    Some(digits.bytes().fold(0, |number, digit| number * 10 + i64::from(digit - b'0')))
}

/// Reads an optional point and the digits behind it.
pub(crate) fn eat_fraction(rest: &mut &str) -> Option<f64> {
    if !rest.starts_with('.') {
        return Some(0.0);
    }
    eat_while(rest, |c| c == '.' || c.is_ascii_digit()).parse().ok()
}
