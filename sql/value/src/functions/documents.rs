//! The operators and functions of `jsonb`.

use std::borrow::Cow;

use millstream_value::scan::unquoted;

use crate::builtin::{Builtin, builtins, or_null};
use crate::bytes::written;
use crate::failure::{Result, require};
use crate::jsonb::{self, Shape, elements, members};
use crate::time_text::write_timestamp;
use crate::types::Type;
use crate::value::Value;

pub(super) static ALL: &[Builtin] = builtins! {
    "->"(json: Jsonb, key: Text) -> Jsonb = or_null!(member(json, key));
    "->"(json: Jsonb, index: Int4) -> Jsonb = or_null!(element(json, index));
    "->>"(json: Jsonb, key: Text) -> Text = or_null!(member(json, key).and_then(text));
    "->>"(json: Jsonb, index: Int4) -> Text = or_null!(element(json, index).and_then(text));
    "path step"(json: Jsonb, name: Text) -> Jsonb = or_null!(step(json, name));
    "path text"(json: Jsonb) -> Text = or_null!(text(json));
    "@>"(a: Jsonb, b: Jsonb) -> Bool = contains_at_top(a, b);
    "<@"(a: Jsonb, b: Jsonb) -> Bool = contains_at_top(b, a);
    "?"(json: Jsonb, key: Text) -> Bool =
        member(json, key).is_some() || contains_at_top(json, &written(|out| jsonb::write_string(out, key)));
    "||"(a: Jsonb, b: Jsonb) -> Jsonb = concatenated(a, b)?;
    "jsonb_typeof"(json: Jsonb) -> Text = Shape::of(json).name();
    "jsonb_array_length"(json: Jsonb) -> Int4 = {
        require(Shape::of(json) == Shape::Array, "cannot get array length of a non-array")?;
        elements(json).len() as i64
    };
};

fn member<'a>(json: &'a str, key: &str) -> Option<&'a str> {
    members(json).into_iter().find(|(name, _)| unquoted(name) == key).map(|(_, value)| value)
}

/// As in PostgreSQL, a scalar is its own only element.
fn element(json: &str, index: i64) -> Option<&str> {
    let elements = if Shape::of(json) < Shape::Array { vec![json] } else { elements(json) };
    elements
        .get(usize::try_from(if index < 0 { index + elements.len() as i64 } else { index }).ok()?)
        .copied()
}

fn step<'a>(json: &'a str, name: &str) -> Option<&'a str> {
    match Shape::of(json) {
        Shape::Array => element(json, name.trim_ascii_start().parse().ok()?),
        _ => member(json, name),
    }
}

fn text(json: &str) -> Option<Cow<'_, str>> {
    match Shape::of(json) {
        Shape::Null => None,
        Shape::String => Some(unquoted(json)),
        _ => Some(written(|out| jsonb::write_text(out, json)).into()),
    }
}

/// Only at the top does an array contain a bare scalar.
fn contains_at_top(whole: &str, part: &str) -> bool {
    contains(whole, part)
        || Shape::of(part) < Shape::Array && elements(whole).iter().any(|own| contains(own, part))
}

fn contains(whole: &str, part: &str) -> bool {
    match Shape::of(part) {
        shape if shape != Shape::of(whole) => false,
        Shape::Object => {
            // Both have their keys in the same order.
            let mut own = members(whole).into_iter();
            members(part)
                .iter()
                .all(|(key, value)| own.any(|(name, own)| name == *key && contains(own, value)))
        }
        Shape::Array => {
            let own = elements(whole);
            elements(part).iter().all(|element| own.iter().any(|own| contains(own, element)))
        }
        Shape::Number if whole.contains('.') || part.contains('.') => jsonb::key(whole) == jsonb::key(part),
        _ => whole == part,
    }
}

fn concatenated(a: &str, b: &str) -> Result<String> {
    let (open, close) = if a.starts_with('{') && b.starts_with('{') { ('{', '}') } else { ('[', ']') };
    let [a, b] =
        [a, b].map(|json| json.strip_prefix(open).and_then(|rest| rest.strip_suffix(close)).unwrap_or(json));
    jsonb::parse(&format!("{open}{a}{}{b}{close}", if a.is_empty() || b.is_empty() { "" } else { "," }))
}

/// Returns the JSON that `to_jsonb` makes of a value, not yet normalized.
pub(crate) fn json_of(value: &Value) -> String {
    written(|out| match value {
        Value::Real(number) if number.is_finite() => value.write_text(out),
        Value::Float(number) if number.is_finite() => value.write_text(out),
        Value::Interval(_) | Value::Bytea(_) => jsonb::write_string(out, &value.text()),
        Value::Timestamp(at) => {
            jsonb::write_string(out, &written(|out| write_timestamp(out, *at, b'T', None)))
        }
        _ => value.write_json(Type::Unknown, out),
    })
}

pub(crate) fn object(keys_and_values: &[&Value]) -> Result<String> {
    let mut members = Vec::new();
    for [key, value] in keys_and_values.as_chunks().0 {
        require(!matches!(key, Value::Null | Value::Jsonb(_)), "a key must not be null or jsonb")?;
        let key = json_of(key);
        let quote = if Shape::of(&key) == Shape::String { "" } else { "\"" };
        members.push(format!("{quote}{key}{quote}:{}", json_of(value)));
    }
    Ok(format!("{{{}}}", members.join(",")))
}

pub(crate) fn array(values: &[&Value]) -> String {
    format!("[{}]", values.iter().copied().map(json_of).collect::<Vec<_>>().join(","))
}
