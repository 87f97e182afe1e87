//! PostgreSQL's `jsonb`, kept as normalized text: no blanks, no exponents, and each key once, shorter keys first.

use std::borrow::Cow;

use millstream_value::search::{CONTROL, first};
use millstream_value::{scan, unescape};

use crate::bytes::{append, write_int_key, write_text_key};
use crate::failure::{Result, check_size, invalid};
use crate::numeric::Numeric;

/// The kinds of values, in the order in which they sort.
#[derive(Clone, Copy, PartialEq, PartialOrd)]
pub(crate) enum Shape {
    Null,
    String,
    Number,
    Boolean,
    Array,
    Object,
}

impl Shape {
    pub(crate) fn of(json: &str) -> Self {
        match json.as_bytes().first() {
            Some(b'n') => Self::Null,
            Some(b'"') => Self::String,
            Some(b't' | b'f') => Self::Boolean,
            Some(b'[') => Self::Array,
            Some(b'{') => Self::Object,
            _ => Self::Number,
        }
    }

    pub(crate) fn name(self) -> &'static str {
        ["null", "string", "number", "boolean", "array", "object"][self as usize]
    }
}

/// Returns the text of a JSON string.
#[inline]
#[cfg_attr(target_family = "wasm", target_feature(enable = "simd128"))]
pub(crate) fn unquoted(json: &str) -> Result<Cow<'_, str>> {
    let plain = json.get(1..json.len().saturating_sub(1)).unwrap_or_default();
    if first::<1, CONTROL>(plain.as_bytes(), *b"\\").is_none() {
        return Ok(plain.into());
    }
    let mut text = String::with_capacity(plain.len());
    unescape(&mut &json[1..], None, &mut text).map_err(|_| invalid("json", json))?;
    Ok(text.into())
}

#[cfg_attr(target_family = "wasm", target_feature(enable = "simd128"))]
pub(crate) fn write_string(out: &mut Vec<u8>, text: &str) {
    if first::<2, CONTROL>(text.as_bytes(), *b"\"\\").is_some() {
        // Writing to a vector can't fail.
        let _ = serde_json::to_writer(out, text);
        return;
    }
    out.push(b'"');
    append(out, text.as_bytes());
    out.push(b'"');
}

/// Returns the quoted keys and the values of an object, and nothing for other values.
#[cfg_attr(target_family = "wasm", target_feature(enable = "simd128"))]
pub(crate) fn members(json: &str) -> Vec<(&str, &str)> {
    let mut members = Vec::new();
    if Shape::of(json) == Shape::Object {
        scan::object_end(json.as_bytes(), 0, |name, at| {
            scan::value_end(json.as_bytes(), at, 0)
                .inspect(|end| members.push((&json[name.place], &json[at..*end])))
        });
    }
    members
}

/// Returns the elements of an array, and nothing for other values.
#[cfg_attr(target_family = "wasm", target_feature(enable = "simd128"))]
pub(crate) fn elements(json: &str) -> Vec<&str> {
    let mut elements = Vec::new();
    if Shape::of(json) == Shape::Array {
        scan::array_end(json.as_bytes(), 0, |at| {
            scan::value_end(json.as_bytes(), at, 0).inspect(|end| elements.push(&json[at..*end]))
        });
    }
    elements
}

/// Checks a text and its depth, and normalizes it.
pub(crate) fn parse(text: &str) -> Result<String> {
    let mut out = Vec::with_capacity(text.len());
    normalize(scan::trimmed(text).ok_or_else(|| invalid("json", text))?, &mut out)?;
    String::from_utf8(out).map_err(|_| invalid("json", text))
}

fn normalize(json: &str, out: &mut Vec<u8>) -> Result<()> {
    match Shape::of(json) {
        Shape::Null | Shape::Boolean => out.extend_from_slice(json.as_bytes()),
        Shape::String => write_string(out, &unquoted(json)?),
        Shape::Number => Numeric::parse(json)?.write_text(out),
        Shape::Array => {
            out.push(b'[');
            for (index, element) in elements(json).into_iter().enumerate() {
                out.extend((index > 0).then_some(b','));
                normalize(element, out)?;
            }
            out.push(b']');
        }
        Shape::Object => {
            // The last of equal keys wins.
            let members = members(json).into_iter().rev().map(|(key, value)| Ok((unquoted(key)?, value)));
            let mut members = members.collect::<Result<Vec<_>>>()?;
            members.sort_by(|(a, _), (b, _)| (a.len(), a).cmp(&(b.len(), b)));
            members.dedup_by(|(a, _), (b, _)| a == b);
            out.push(b'{');
            for (index, (key, value)) in members.iter().enumerate() {
                out.extend((index > 0).then_some(b','));
                write_string(out, key);
                out.push(b':');
                normalize(value, out)?;
            }
            out.push(b'}');
        }
    }
    check_size(out.len())
}

/// Appends PostgreSQL's text, which has a blank after each comma and colon.
pub(crate) fn write_text(out: &mut Vec<u8>, json: &str) {
    let mut is_in_string = false;
    let mut is_escaped = false;
    for byte in json.bytes() {
        out.push(byte);
        is_in_string ^= byte == b'"' && !is_escaped;
        is_escaped = byte == b'\\' && !is_escaped;
        if !is_in_string && matches!(byte, b',' | b':') {
            out.push(b' ');
        }
    }
}

/// Returns bytes that sort as the value does.
pub(crate) fn key(json: &str) -> Vec<u8> {
    let mut out = Vec::new();
    // PostgreSQL sorts an empty array before everything, but only at the top.
    if json == "[]" {
        out.push(1)
    } else {
        write_key(&mut out, json)
    }
    out
}

fn write_key(out: &mut Vec<u8>, json: &str) {
    let shape = Shape::of(json);
    out.push(2 + shape as u8);
    let children = match shape {
        Shape::Null => return,
        Shape::Boolean => return out.push((json == "true").into()),
        Shape::String => return write_text_key(out, &scan::unquoted(json)),
        Shape::Number => return Numeric::parse(json).unwrap_or(Numeric::NaN).write_key(out),
        Shape::Array => elements(json),
        Shape::Object => members(json).into_iter().flat_map(|(key, value)| [key, value]).collect(),
    };
    write_int_key(out, children.len() as i64);
    children.into_iter().for_each(|child| write_key(out, child));
}
