//! Splits a response into records.

use millstream_sdk::{ConfigSchema, FieldPath, check_json_nesting};
use serde::Deserialize;
use serde_json::value::RawValue;

use crate::config::Config;

/// The part of a response that becomes a record.
#[derive(Deserialize, Clone, Copy, Default, PartialEq, ConfigSchema)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Split {
    /// An element of an array.
    #[default]
    Json,
    /// A line that is not empty.
    Lines,
    /// The whole response.
    None,
}

/// A part of the response, with its original bytes.
pub(crate) struct Item<'a> {
    pub(crate) value: &'a [u8],
    pub(crate) key: Option<String>,
    pub(crate) cursor: Option<String>,
}

/// Splits a response. The error says why the response is invalid.
pub(crate) fn split<'a>(body: &'a [u8], config: &Config) -> Result<Vec<Item<'a>>, String> {
    // Some servers begin the answer with a byte order mark, which is not JSON.
    let text = body.strip_prefix(b"\xef\xbb\xbf").unwrap_or(body);
    match config.split {
        _ if text.trim_ascii().is_empty() => Ok(Vec::new()),
        Split::None => Ok(vec![item(body, serde_json::from_slice(text).ok(), config)?]),
        Split::Lines => {
            let lines = text.split(|&byte| byte == b'\n');
            let lines = lines.map(|line| line.strip_suffix(b"\r").unwrap_or(line));
            let lines = lines.filter(|line| !line.is_empty());
            lines.map(|line| item(line, serde_json::from_slice(line).ok(), config)).collect()
        }
        Split::Json => {
            let answer: &RawValue =
                serde_json::from_slice(text).map_err(|error| format!("the answer is not JSON: {error}"))?;
            let items = elements(answer, &config.items)?;
            items.into_iter().map(|json| item(json.get().as_bytes(), Some(json), config)).collect()
        }
    }
}

/// Returns the elements of the array at `pointer`. An idle server may send `null` or `{}` there, or leave the array out.
fn elements<'a>(answer: &'a RawValue, pointer: &str) -> Result<Vec<&'a RawValue>, String> {
    let found = at(answer, pointer)?;
    if let Some(elements) = found.and_then(|found| serde_json::from_str(found).ok()) {
        return Ok(elements);
    }
    let is_error = ["error", "errors"]
        .iter()
        .any(|name| matches!(at(answer, name), Ok(Some(error)) if !is_blank(error)));
    match found {
        _ if is_error => Err(format!("the answer has an error, and no array at \"items\": {pointer:?}")),
        Some(found) if is_blank(found) => Ok(Vec::new()),
        Some(_) => Err(format!("the answer has no array at \"items\": {pointer:?}")),
        // Elements in another place mean that the pointer is wrong.
        None if has_elements(answer) => Err(format!("the answer has nothing at \"items\": {pointer:?}")),
        None => Ok(Vec::new()),
    }
}

fn is_blank(value: &str) -> bool {
    let start: Vec<u8> = value.bytes().filter(|byte| !byte.is_ascii_whitespace()).take(5).collect();
    matches!(&start[..], b"null" | b"false" | b"{}" | b"[]" | b"\"\"")
}

/// Returns true if `value` contains an array that is not empty, at any depth.
fn has_elements(value: &RawValue) -> bool {
    let mut is_text = false;
    let mut bytes = value.get().bytes().filter(|byte| !byte.is_ascii_whitespace());
    while let Some(byte) = bytes.next() {
        match byte {
            b'"' => is_text = !is_text,
            b'\\' => _ = bytes.next(),
            b'[' if !is_text && bytes.next() != Some(b']') => return true,
            _ => {}
        }
    }
    false
}

fn item<'a>(value: &'a [u8], json: Option<&RawValue>, config: &Config) -> Result<Item<'a>, String> {
    let field = |path: Option<&str>| json.zip(path).map_or(Ok(None), |(json, path)| at(json, path));
    let text = |field: &str| match field {
        "null" => None,
        text if text.starts_with('"') => serde_json::from_str(text).ok(),
        // A number may have more digits than a numeric type can hold.
        other => Some(other.to_owned()),
    };
    // Some servers mark the last page with an empty cursor, which would request the first page.
    let pointer = config.cursor.as_ref().map(|cursor| cursor.pointer.as_str());
    let cursor = field(pointer)?.and_then(text).filter(|cursor| !cursor.is_empty());
    Ok(Item { value, key: field(config.key.as_deref())?.and_then(text), cursor })
}

/// Returns the original text at a path. It is first read as a JSON pointer, whose first slash can be missing.
/// An empty path means the whole answer or element.
fn at<'a>(value: &'a RawValue, path: &str) -> Result<Option<&'a str>, String> {
    if path.is_empty() {
        return Ok(Some(value.get()));
    }
    let json = value.get().as_bytes();
    let pointer = FieldPath::new(&["/", path.strip_prefix('/').unwrap_or(path)].concat())?;
    if let Some(found) = pointer.direct_field(json) {
        return Ok(Some(found));
    }
    let path = FieldPath::new(path).unwrap_or(pointer);
    if check_json_nesting(json).is_ok() { path.one(json) } else { Ok(path.direct_field(json)) }
}
