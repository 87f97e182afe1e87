//! Reads from a row what its key means. A key like `1.10` or `null` has no type, but the field that a stage has made it of has.
//!
//! The plan names that field. Only the row itself counts as evidence, because producers may write to the same table.

use serde_json::{Value, json};

use crate::{Decimal, FieldPath, twins};

/// The value that a row shows for its key.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum KeyField {
    Null,
    Text(String),
    /// A number or a boolean, which may have any spelling.
    Other,
    /// The field is missing, or the key can't be made of it.
    Unknown,
}

impl KeyField {
    /// Looks for the field in the row, and in the sides of a join. Totals write a path like `a.b` as one name.
    ///
    /// A row from before an edit of the writer has its key in another field.
    #[must_use]
    pub fn of(key: &[u8], row: &[u8], field: &str) -> Self {
        let paths = [FieldPath::direct(vec![field.to_owned()]), FieldPath::new(field)];
        let read = |object: &[u8]| {
            let found = paths.iter().flatten().filter_map(|path| path.direct_field(object));
            found.map(|json| Self::of_json(key, json)).find(|found| *found != Self::Unknown)
        };
        let in_sides = || {
            let Ok(Value::Object(sides)) = serde_json::from_slice(row) else { return None };
            sides.values().find_map(|side| read(side.to_string().as_bytes()))
        };
        // The text `null` in another field may only be a label for the group null.
        let in_another = || text_of_key(key, row).filter(|_| !twins::is_shared(key)).map(Self::Text);
        read(row).or_else(in_sides).or_else(in_another).unwrap_or(Self::Unknown)
    }

    fn of_json(key: &[u8], json: &str) -> Self {
        match serde_json::from_str(json) {
            Ok(Value::Null) if key == b"null" => Self::Null,
            Ok(Value::String(text)) if has_text(key, &text) => Self::Text(text),
            Ok(Value::Number(_) | Value::Bool(_)) if !twins::is_shared(key) && has_value(key, json) => {
                Self::Other
            }
            _ => Self::Unknown,
        }
    }
}

/// Returns a text at any depth of a row that has the bytes of its key. A query's key also has the name of that field.
fn text_of_key(key: &[u8], row: &[u8]) -> Option<String> {
    fn find(key: &[u8], object: &Value) -> Option<String> {
        object.as_object()?.iter().find_map(|(name, value)| match value {
            Value::String(text) => {
                let is_key = key == text.as_bytes() || key == json!({name: text}).to_string().as_bytes();
                is_key.then(|| text.clone())
            }
            _ => find(key, value),
        })
    }
    find(key, &serde_json::from_slice(row).ok()?)
}

/// True if a key looks like JSON, but its row has it as a text with these quotes.
#[must_use]
pub fn is_text_with_quotes(key: &[u8], row: &[u8]) -> bool {
    key.contains(&b'"')
        && row.contains(&b'\\')
        && text_of_key(key, row).is_some_and(|text| text.as_bytes() == key)
}

/// True if a key is this text, or is JSON with it, like `"1.10"`, `["1.10"]` and `{"k":"1.10"}`.
fn has_text(key: &[u8], text: &str) -> bool {
    let quoted = Value::from(text).to_string();
    key == text.as_bytes() || key.windows(quoted.len()).any(|part| part == quoted.as_bytes())
}

/// True if a key is this number or boolean in any spelling, or is JSON with it.
fn has_value(key: &[u8], json: &str) -> bool {
    let number = Decimal::parse(json).map(|number| number.to_string());
    let is_equal = |word: &str| {
        word == json || (number.is_some() && Decimal::parse(word).map(|of| of.to_string()) == number)
    };
    str::from_utf8(key).is_ok_and(|key| key.split(['"', ':', '}', ' ']).any(is_equal))
}

/// Says why a stage stops at a row whose field is [unknown](KeyField::Unknown).
#[must_use]
pub fn doubt_about(key: &[u8]) -> String {
    format!(
        "the key {} of the table may stand for a text or for another value, and its row does not show which: keep the \
         field of which that key is made in the rows. If the table's writer had another key before, run \
         `millstream pipeline rebuild` or `reset` for this pipeline",
        String::from_utf8_lossy(key)
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_field_that_spells_the_key_counts() {
        let text = |text: &str| KeyField::Text(text.to_owned());
        for (key, row, field, expected) in [
            ("1.10", r#"{"k":"1.10"}"#, "k", text("1.10")),
            ("1.10", r#"{"k":1.1}"#, "k", KeyField::Other),
            ("1.10", r#"{"k":"v1.10"}"#, "k", KeyField::Unknown),
            (r#"{"k":"7.0"}"#, r#"{"k":"7.0"}"#, "k", text("7.0")),
            ("null", r#"{"a.k":null}"#, "a.k", KeyField::Null),
            ("null", r#"{"a":{"k":"null"}}"#, "a.k", text("null")),
            ("null", r#"{"left":null,"right":{"k":"null"}}"#, "k", text("null")),
            ("null", r#"{"k":0}"#, "k", KeyField::Unknown),
            ("1.10", r#"{"a":{"k":5},"b":{"k":"1.10"}}"#, "k", text("1.10")),
            (r#"{"k": 7.0}"#, r#"{"k":7}"#, "k", KeyField::Other),
            ("null", "no JSON", "k", KeyField::Unknown),
            ("1.10", r#"{"k":"a","before":"1.10"}"#, "k", text("1.10")),
            (r#""x""#, r#"{"before":{"k2":"\"x\""}}"#, "k", text(r#""x""#)),
            (r#"{"before":"7.0"}"#, r#"{"before":"7.0"}"#, "k", text("7.0")),
            (r#""x""#, r#"{"label":"x"}"#, "k", KeyField::Unknown),
            ("null", r#"{"label":"null"}"#, "k", KeyField::Unknown),
        ] {
            assert_eq!(KeyField::of(key.as_bytes(), row.as_bytes(), field), expected, "{key} {row}");
        }
    }
}
