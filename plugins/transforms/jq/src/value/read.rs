//! Reads JSON, one level at a time.

use std::cell::OnceCell;
use std::rc::Rc;

use millstream_value::{Number, scan, unescape};

use super::{Container, Item, Member, Text, Value, exact, without_duplicates};
use crate::mode;

impl Value {
    /// Checks all of the JSON, and parses its first level.
    pub(crate) fn parse(json: &str) -> Result<Self, String> {
        let text = Text::from(json.trim_matches([' ', '\t', '\r', '\n']));
        let value = match text.as_bytes().first() {
            Some(b'{') => Member::read(&text).map(|items| Self::Object(container(text, items.into()))),
            Some(b'[') => Self::read(&text).map(|items| Self::Array(container(text, items.into()))),
            _ => scan::trimmed(&text).map(|valid| Self::from_valid(valid, |part| text.part(part))),
        };
        value.ok_or_else(|| scan::mistake(json.as_bytes()))
    }

    /// Makes a value from valid JSON without blanks around it. `keep` stores a part of `json`.
    pub(crate) fn from_valid(json: &str, keep: impl FnOnce(&str) -> Text) -> Self {
        match json.as_bytes().first() {
            Some(b'{') => Self::Object(container(keep(json), OnceCell::new())),
            Some(b'[') => Self::Array(container(keep(json), OnceCell::new())),
            Some(b'"') => Self::String(unquoted(json, keep)),
            Some(b't') => Self::Bool(true),
            Some(b'f') => Self::Bool(false),
            Some(b'n') => Self::Null,
            _ => match json.parse::<i64>() {
                Ok(whole) if json.len() <= 15 && json != "-0" => Self::Number(whole as f64),
                _ => Self::Digits(keep(json)),
            },
        }
    }

    /// Reads a number. Forms that JSON lacks, like `+1`, `007` and `.5`, keep their digits if a float could lose some.
    pub(crate) fn parse_number(text: &str) -> Option<Self> {
        let number: f64 = text.parse().ok()?;
        let is_long = text.len() > f64::DIGITS as usize && number.is_normal();
        Some(match scan::trimmed(text) {
            Some(valid) => Self::from_valid(valid, |digits| digits.into()),
            None => match (is_long || mode::is_exact()).then(|| Number::parse(text)).flatten() {
                Some(digits) if digits.exponent.abs() > Number::EXPONENT_MAX / 2 => return None,
                Some(digits) => exact::from_digits(digits),
                None => Self::Number(number),
            },
        })
    }
}

fn container<T>(json: Text, items: OnceCell<Vec<T>>) -> Rc<Container<T>> {
    Rc::new(Container { source: Some(json), items, levels: 0 })
}

impl Item for Value {
    #[cfg_attr(target_family = "wasm", target_feature(enable = "simd128"))]
    fn read(json: &Text) -> Option<Vec<Self>> {
        let text: &str = json;
        let mut elements = Vec::new();
        let end = scan::array_end(text.as_bytes(), 0, |at| {
            let end = scan::value_end(text.as_bytes(), at, 1)?;
            elements.push(Self::from_valid(&text[at..end], |part| json.part(part)));
            Some(end)
        })?;
        (end == text.len()).then_some(elements)
    }
}

impl Item for Member {
    #[cfg_attr(target_family = "wasm", target_feature(enable = "simd128"))]
    fn read(json: &Text) -> Option<Vec<Self>> {
        let text: &str = json;
        let keep = |part: &str| json.part(part);
        let mut members = Vec::with_capacity((text.len() / 8).min(16));
        let end = scan::object_end(text.as_bytes(), 0, |name, at| {
            let end = scan::value_end(text.as_bytes(), at, 1)?;
            members.push((unquoted(&text[name.place], keep), Value::from_valid(&text[at..end], keep)));
            Some(end)
        })?;
        (end == text.len()).then(|| without_duplicates(members))
    }
}

/// Returns the text of a valid JSON string. Half of a surrogate pair becomes U+FFFD, where serde_json would fail.
fn unquoted(json: &str, keep: impl FnOnce(&str) -> Text) -> Text {
    let inside = &json[1..json.len() - 1];
    if !inside.contains('\\') {
        return keep(inside);
    }
    let mut text = String::with_capacity(inside.len());
    unescape(&mut &json[1..], Some(char::REPLACEMENT_CHARACTER), &mut text).expect("the string is valid");
    text.as_str().into()
}
