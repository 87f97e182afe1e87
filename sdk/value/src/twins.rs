//! The keys of *twins*: two groups like 404 and `"404"`, whose totals would have the same key.
//!
//! While both exist, the text has the key `["404"]`. That is also the key of a third group, the text `["404"]`. So the
//! shuffle brings all three to one partition, where the totals notice a collision.

use crate::{FieldPath, Number};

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

/// The group of a row whose key [`is_shared`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Group<'k> {
    Null,
    Text(&'k [u8]),
    /// A later plugin has removed or changed the group's field.
    Unknown,
}

/// Reads the group from the field in which totals write it.
#[must_use]
pub fn group_of<'k>(key: &'k [u8], row: &[u8], field: &str) -> Group<'k> {
    let json = FieldPath::direct(vec![field.to_owned()]).ok().and_then(|path| path.direct_field(row));
    match json.and_then(|json| serde_json::from_str::<Option<String>>(json).ok()) {
        Some(None) if key == b"null" => Group::Null,
        Some(Some(text)) => {
            let mut groups = [key].into_iter().chain(value_in_key(key));
            groups.find(|group| *group == text.as_bytes()).map_or(Group::Unknown, Group::Text)
        }
        _ => Group::Unknown,
    }
}

/// Says why a stage stops at a text that meets a row of an [unknown](Group::Unknown) group.
#[must_use]
pub fn doubt_about(text: &str) -> String {
    format!(
        "the text {text:?} has the key of a row of totals, which may belong to another group, like null: keep the field of \
         the group in these rows"
    )
}
