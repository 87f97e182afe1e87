//! Reads JSON, one level at a time.

use std::cell::OnceCell;
use std::fmt;
use std::rc::Rc;

use millstream_sdk::Number;
use serde::de::{Deserializer, IgnoredAny, MapAccess, Visitor};
use serde_json::value::RawValue;

use super::{Container, Item, Member, Text, Value, exact, without_duplicates};
use crate::mode;

impl Value {
    /// Checks all of the JSON, and parses its first level.
    pub(crate) fn parse(json: &str) -> Result<Self, String> {
        millstream_sdk::check_json_nesting(json.as_bytes()).map_err(|error| error.reason().to_owned())?;
        let whole = Text::from(json);
        let json = whole.part(whole.trim_matches([' ', '\t', '\r', '\n']));
        let value = match json.as_bytes().first() {
            Some(b'{') => Member::read(&whole).map(|items| Self::Object(container(json, items.into()))),
            Some(b'[') => Self::read(&whole).map(|items| Self::Array(container(json, items.into()))),
            _ => serde_json::from_str(&whole)
                .map(|IgnoredAny| Self::from_valid(&json, |part| whole.part(part))),
        };
        value.map_err(|error| format!("the value is not JSON: {error}"))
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

    /// Reads a number. Forms that JSON lacks, like `+1`, `007` and `.5`, keep their digits only with `numbers: exact`.
    pub(crate) fn parse_number(text: &str) -> Option<Self> {
        let number = text.parse().ok()?;
        Some(match serde_json::from_str(text) {
            Ok(IgnoredAny) => Self::from_valid(text, |digits| digits.into()),
            Err(_) => match mode::is_exact().then(|| Number::parse(text)).flatten() {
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
    fn read(json: &Text) -> serde_json::Result<Vec<Self>> {
        let elements: Vec<&RawValue> = serde_json::from_str(json)?;
        Ok(elements.iter().map(|element| Self::from_valid(element.get(), |part| json.part(part))).collect())
    }
}

impl Item for Member {
    fn read(json: &Text) -> serde_json::Result<Vec<Self>> {
        let mut deserializer = serde_json::Deserializer::from_str(json);
        let members = deserializer.deserialize_map(Members(json))?;
        deserializer.end()?;
        Ok(without_duplicates(members))
    }
}

/// Reads the members of the object in this text.
struct Members<'j>(&'j Text);

impl<'j> Visitor<'j> for Members<'j> {
    type Value = Vec<Member>;

    fn expecting(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("an object")
    }

    fn visit_map<A: MapAccess<'j>>(self, mut map: A) -> Result<Vec<Member>, A::Error> {
        let keep = |part: &str| self.0.part(part);
        let mut members = Vec::with_capacity((self.0.len() / 8).min(16));
        while let Some((name, value)) = map.next_entry::<&RawValue, &RawValue>()? {
            members.push((unquoted(name.get(), keep), Value::from_valid(value.get(), keep)));
        }
        Ok(members)
    }
}

/// Returns the text of a valid JSON string. Half of a surrogate pair becomes U+FFFD, where serde_json would fail.
fn unquoted(json: &str, keep: impl FnOnce(&str) -> Text) -> Text {
    let mut rest = &json[1..json.len() - 1];
    if !rest.contains('\\') {
        return keep(rest);
    }
    let mut text = String::with_capacity(rest.len());
    while let Some(at) = rest.find('\\') {
        text.push_str(&rest[..at]);
        rest = &rest[at..];
        if rest.starts_with("\\u") {
            let units = std::iter::from_fn(|| {
                let (digits, after) = rest.strip_prefix("\\u")?.split_at(4);
                rest = after;
                u16::from_str_radix(digits, 16).ok()
            });
            text.extend(char::decode_utf16(units).map(|unit| unit.unwrap_or(char::REPLACEMENT_CHARACTER)));
            continue;
        }
        text.push(match rest.as_bytes()[1] {
            b'b' => '\u{8}',
            b'f' => '\u{c}',
            b'n' => '\n',
            b'r' => '\r',
            b't' => '\t',
            other => other.into(),
        });
        rest = &rest[2..];
    }
    text.push_str(rest);
    text.as_str().into()
}
