//! The meaning of a value in a key. From edition 2 of the pipeline file on, `7` and `"7"` are the same.

use std::borrow::Cow;
use std::sync::LazyLock;

use millstream_sdk::{Result, json_text};
use millstream_value::key::is_shortest_value;

use crate::canonical;

/// The host sets it in pipelines of edition 2 or later.
const EDITION: &str = "MILLSTREAM_EDITION";

/// True if a text equals the number or the boolean that it spells.
pub fn ignores_quotes() -> bool {
    static IS_SET: LazyLock<bool> = LazyLock::new(|| std::env::var_os(EDITION).is_some());
    *IS_SET
}

/// Returns the form of [canonical](crate::canonical) JSON that is the same for all values with one meaning in a key.
pub fn key_part(json: &str) -> &str {
    let text = json.strip_prefix('"').and_then(|rest| rest.strip_suffix('"'));
    text.filter(|text| ignores_quotes() && is_shortest_value(text)).unwrap_or(json)
}

/// Returns the key that a valid JSON value is by itself: a text without its quotes, and any other value [`canonical`].
pub fn key_of_value(json: &str) -> Result<Cow<'_, str>> {
    json_text(json)?.map_or_else(|| canonical(json), Ok)
}
