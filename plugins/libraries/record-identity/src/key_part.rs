//! The meaning of a value in a key. From edition 2 of the pipeline file on, `7` and `"7"` are the same.

use std::sync::LazyLock;

use millstream_sdk::Decimal;

/// The host sets it in pipelines of edition 2 or later.
const EDITION: &str = "MILLSTREAM_EDITION";

/// True if a text equals the number or the boolean that it spells.
pub fn ignores_quotes() -> bool {
    static IS_SET: LazyLock<bool> = LazyLock::new(|| std::env::var_os(EDITION).is_some());
    *IS_SET
}

/// Returns the form of [canonical](crate::canonical) JSON that is the same for all values with one meaning in a key.
pub fn key_part(json: &str) -> &str {
    if ignores_quotes() { unquoted(json) } else { json }
}

/// Returns `7` for `"7"`. Texts like `"07"` and `"7.0"` stay, because no number is written like that.
fn unquoted(json: &str) -> &str {
    let Some(text) = json.strip_prefix('"').and_then(|rest| rest.strip_suffix('"')) else { return json };
    let spells_value = match text.as_bytes() {
        b"true" | b"false" => true,
        [b'1'..=b'9', rest @ ..] if rest.iter().all(u8::is_ascii_digit) => true,
        [b'-' | b'0'..=b'9', ..] if !text.contains(['e', 'E']) => {
            Decimal::parse(text).is_some_and(|number| number.to_string() == text)
        }
        _ => false,
    };
    if spells_value { text } else { json }
}

#[cfg(test)]
mod tests {
    use super::unquoted;

    #[test]
    fn only_the_shortest_spelling_of_a_value_loses_its_quotes() {
        for text in ["7", "0", "-1.5", "0.25", "true", "653247040368672768123"] {
            assert_eq!(unquoted(&format!("\"{text}\"")), text);
        }
        for text in ["07", "7.0", "-0", "1e2", "2026-03-01", "null", "True", "", "-"] {
            let json = format!("\"{text}\"");
            assert_eq!(unquoted(&json), json);
        }
    }
}
