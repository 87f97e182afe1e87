//! The keys of *twins*: two groups like 404 and `"404"`, whose totals would have the same key.
//!
//! While both exist, the text has the key `["404"]`. That is also the key of a third group, the text `["404"]`. So the
//! shuffle brings all three to one partition, where the totals notice a collision.

use crate::Number;

/// True if a text spells a value that is not a text.
#[must_use]
pub fn spells_value(text: &[u8]) -> bool {
    // Dates, addresses and ids begin with a digit, too.
    let is_number = matches!(text, [b'-' | b'0'..=b'9', ..])
        && str::from_utf8(text).is_ok_and(|text| Number::parse(text).is_some());
    is_number || matches!(text, b"null" | b"true" | b"false")
}

/// Returns `["404"]` for `404`.
#[must_use]
pub fn key_of_text(value: &[u8]) -> Vec<u8> {
    [b"[\"", value, b"\"]"].concat()
}

/// Returns `404` for `["404"]`.
#[must_use]
pub fn value_in_key(key: &[u8]) -> Option<&[u8]> {
    key.strip_prefix(b"[\"")?.strip_suffix(b"\"]").filter(|text| spells_value(text))
}

/// Returns the JSON of the third group's text.
#[must_use]
pub fn json_of_third(value: &[u8]) -> Vec<u8> {
    [br#""[\""#, value, br#"\"]""#].concat()
}

/// Returns `404` for the canonical JSON of the text `["404"]`.
#[must_use]
pub fn value_in_third(json: &[u8]) -> Option<&[u8]> {
    json.strip_suffix(br#"\"]""#)?.strip_prefix(br#""[\""#).filter(|text| spells_value(text))
}

/// True for a key that two groups can have while they are alone: null and `"null"`, or a twin and its third group.
#[must_use]
pub fn is_shared(key: &[u8]) -> bool {
    key == b"null" || value_in_key(key).is_some()
}
