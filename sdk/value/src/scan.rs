//! Checks JSON and finds the ends of its values, several times as fast as serde_json does in WebAssembly.
//!
//! Each function takes the position of a value's first byte, and returns the position after its last byte. It returns
//! `None` for invalid JSON. The caller then lets serde_json read the text, so that results and errors are its own. As in
//! the values that serde_json skips, strings need not be UTF-8, and may have half of a surrogate pair.

use std::borrow::Cow;
use std::ops::Range;

use serde::de::IgnoredAny;

use crate::nesting::{self, JSON_LEVELS_MAX};
use crate::search::{CONTROL, CONTROL_OR_NOT_ASCII, first};

/// The name of a member.
#[derive(Debug)]
pub struct Name {
    /// With its quotes.
    pub place: Range<usize>,
    /// True if it is ASCII without escapes.
    pub is_plain: bool,
}

impl Name {
    /// Returns the name without its quotes and escapes, or `None` if it is not UTF-8.
    #[must_use]
    pub fn text(self, json: &[u8]) -> Option<Cow<'_, str>> {
        str::from_utf8(json.get(self.place)?).ok().map(unquoted)
    }
}

/// Returns the text of a name in quotes. An invalid escape is part of the name.
#[must_use]
pub fn unquoted(name: &str) -> Cow<'_, str> {
    let plain = name.trim_matches('"');
    if !name.contains('\\') {
        return Cow::Borrowed(plain);
    }
    serde_json::from_str(name).map_or(Cow::Borrowed(plain), Cow::Owned)
}

/// Returns the place of the only value of a text, without the blanks around it. `value` returns its end.
#[inline(always)]
pub fn whole(json: &[u8], value: impl FnOnce(usize) -> Option<usize>) -> Option<Range<usize>> {
    let start = after_blanks(json, 0);
    let end = value(start)?;
    (after_blanks(json, end) == json.len()).then_some(start..end)
}

/// Returns valid JSON without the blanks around it.
#[cfg_attr(target_family = "wasm", target_feature(enable = "simd128"))]
pub fn trimmed(text: &str) -> Option<&str> {
    text.get(whole(text.as_bytes(), |at| value_end(text.as_bytes(), at, 0))?)
}

/// Says what is wrong with a text that the scanner has refused.
#[must_use]
pub fn mistake(json: &[u8]) -> String {
    nesting::check(json).err().unwrap_or_else(|| match serde_json::from_slice::<IgnoredAny>(json) {
        Err(error) => format!("the value is not JSON: {error}"),
        Ok(_) => "the value is not JSON: it is not UTF-8".to_owned(),
    })
}

/// Skips a value that lies in `level` arrays and objects.
#[inline(always)]
pub fn value_end(json: &[u8], at: usize, level: usize) -> Option<usize> {
    let rest = json.get(at..)?;
    match rest.first()? {
        b'"' => Some(string_end(json, at)?.0),
        b'{' | b'[' => container_end(json, at, level),
        b'n' => (rest.first_chunk()? == b"null").then_some(at + 4),
        b't' => (rest.first_chunk()? == b"true").then_some(at + 4),
        b'f' => (rest.first_chunk()? == b"false").then_some(at + 5),
        _ => number_end(json, at),
    }
}

#[inline(never)]
#[cfg_attr(target_family = "wasm", target_feature(enable = "simd128"))]
fn container_end(json: &[u8], at: usize, level: usize) -> Option<usize> {
    match json.get(at)? {
        _ if level >= JSON_LEVELS_MAX => None,
        b'{' => object_end(json, at, |_, at| value_end(json, at, level + 1)),
        _ => array_end(json, at, |at| value_end(json, at, level + 1)),
    }
}

/// Calls `member` with each name of an object and the position of its value. `member` returns the value's end.
#[inline(always)]
pub fn object_end(
    json: &[u8],
    at: usize,
    mut member: impl FnMut(Name, usize) -> Option<usize>,
) -> Option<usize> {
    let mut at = after_blanks(json, at + 1);
    if *json.get(at)? == b'}' {
        return Some(at + 1);
    }
    loop {
        let start = token(json, at, b'"')?;
        let (end, is_plain) = string_end(json, start)?;
        let value = after_blanks(json, token(json, end, b':')? + 1);
        at = after_blanks(json, member(Name { place: start..end, is_plain }, value)?);
        match json.get(at)? {
            b',' => at += 1,
            b'}' => return Some(at + 1),
            _ => return None,
        }
    }
}

/// Calls `element` with the position of each element of an array. `element` returns its end.
#[inline(always)]
pub fn array_end(json: &[u8], at: usize, mut element: impl FnMut(usize) -> Option<usize>) -> Option<usize> {
    let mut at = after_blanks(json, at + 1);
    if *json.get(at)? == b']' {
        return Some(at + 1);
    }
    loop {
        at = after_blanks(json, element(at)?);
        match json.get(at)? {
            b',' => at = after_blanks(json, at + 1),
            b']' => return Some(at + 1),
            _ => return None,
        }
    }
}

/// Returns the position of the next byte that is not a blank, if it is `byte`.
#[inline(always)]
fn token(json: &[u8], at: usize, byte: u8) -> Option<usize> {
    if *json.get(at)? == byte {
        return Some(at);
    }
    let at = after_blanks(json, at);
    (*json.get(at)? == byte).then_some(at)
}

/// Returns the position of the next byte that is not a blank.
#[inline(always)]
#[must_use]
pub fn after_blanks(json: &[u8], mut at: usize) -> usize {
    // Most JSON has no blanks, and the test before the loop spares the check of the time limit.
    if json.get(at).is_some_and(|byte| *byte <= b' ') {
        while matches!(json.get(at), Some(b' ' | b'\n' | b'\r' | b'\t')) {
            at += 1;
        }
    }
    at
}

/// Also returns true if the string is ASCII without escapes.
#[inline(always)]
fn string_end(json: &[u8], at: usize) -> Option<(usize, bool)> {
    let stop = at + 1 + first::<2, CONTROL_OR_NOT_ASCII>(json.get(at + 1..)?, *b"\"\\")?;
    if *json.get(stop)? == b'"' { Some((stop + 1, true)) } else { Some((rest_of_string(json, stop)?, false)) }
}

#[inline(never)]
#[cfg_attr(target_family = "wasm", target_feature(enable = "simd128"))]
fn rest_of_string(json: &[u8], mut at: usize) -> Option<usize> {
    loop {
        at += first::<2, CONTROL>(json.get(at..)?, *b"\"\\")?;
        at += match json.get(at..)? {
            [b'"', ..] => return Some(at + 1),
            [b'\\', b'"' | b'\\' | b'/' | b'b' | b'f' | b'n' | b'r' | b't', ..] => 2,
            [b'\\', b'u', digits @ ..] if digits.first_chunk::<4>()?.iter().all(u8::is_ascii_hexdigit) => 6,
            _ => return None,
        };
    }
}

#[inline(always)]
fn number_end(json: &[u8], mut at: usize) -> Option<usize> {
    at += usize::from(*json.get(at)? == b'-');
    at = if *json.get(at)? == b'0' { at + 1 } else { digits_end(json, at)? };
    if json.get(at) == Some(&b'.') {
        at = digits_end(json, at + 1)?;
    }
    if matches!(json.get(at), Some(b'e' | b'E')) {
        at = digits_end(json, at + 1 + usize::from(matches!(json.get(at + 1), Some(b'+' | b'-'))))?;
    }
    Some(at)
}

/// Skips at least one digit.
#[inline(always)]
fn digits_end(json: &[u8], start: usize) -> Option<usize> {
    const ONES: u64 = u64::MAX / 255;
    let mut at = start;
    if let Some(bytes) = json.get(at..)?.first_chunk() {
        // Sets bit 7 of the first byte that is no digit, and of none before it.
        let values = u64::from_le_bytes(*bytes) ^ (ONES * u64::from(b'0'));
        at += ((values.wrapping_add(ONES * (0x80 - 10)) | values) & (ONES * 0x80)).trailing_zeros() as usize
            / 8;
    }
    while json.get(at).is_some_and(u8::is_ascii_digit) {
        at += 1;
    }
    (at > start).then_some(at)
}

#[cfg(test)]
mod tests {
    #[test]
    fn digits_end_at_each_other_byte_at_each_place() {
        for (at, byte) in (0..12).flat_map(|at| (0..=u8::MAX).map(move |byte| (at, byte))) {
            let mut json = *b"909876543210";
            json[at] = byte;
            let expect = if byte.is_ascii_digit() { json.len() } else { at };
            assert_eq!(super::digits_end(&json, 0), (expect > 0).then_some(expect), "{json:?}");
        }
    }
}
