//! Writes JSON without blanks, as `jq -c` does.

use std::fmt::{self, Write as _};

use super::{Text, Value};
use crate::limits;

/// The way to write arrays and objects of the record that the program has not changed.
#[derive(Clone, Copy, PartialEq)]
enum Untouched {
    /// Copies their text, without parsing it.
    Copy,
    /// Parses them, so that equal strings have the same escapes.
    Parse,
}

impl Value {
    /// Appends the JSON of an output.
    pub(crate) fn write_output(&self, out: &mut String) {
        self.write(out, Untouched::Copy);
        limits::allow_text(out.len());
    }

    pub(crate) fn to_json(&self) -> String {
        let mut json = String::new();
        self.write(&mut json, Untouched::Parse);
        json
    }

    /// Returns a string as it is, and the JSON of any other value.
    pub(crate) fn to_text(&self) -> Text {
        self.as_text().cloned().unwrap_or_else(|| self.to_json().as_str().into())
    }

    fn write(&self, out: &mut String, untouched: Untouched) {
        // Shared parts can make the JSON of a small value as large as they like.
        if !limits::allow_text(out.len()) {
            return;
        }
        let source = match self {
            Self::Array(array) => array.source.as_ref(),
            Self::Object(object) => object.source.as_ref(),
            _ => None,
        };
        if let Some(json) = source.filter(|_| untouched == Untouched::Copy) {
            return write_without_blanks(json, out);
        }
        match self {
            Self::Null => out.push_str("null"),
            Self::Bool(value) => out.push_str(if *value { "true" } else { "false" }),
            Self::Number(number) => write_number(*number, out),
            Self::Digits(digits) => out.push_str(digits),
            Self::String(text) => write_string(text, out),
            Self::Array(array) => {
                out.push('[');
                for (at, element) in array.items().iter().enumerate() {
                    out.push_str(if at == 0 { "" } else { "," });
                    element.write(out, untouched);
                }
                out.push(']');
            }
            Self::Object(object) | Self::Emitted(object) => {
                out.push('{');
                for (at, (name, value)) in object.items().iter().enumerate() {
                    out.push_str(if at == 0 { "" } else { "," });
                    write_string(name, out);
                    out.push(':');
                    value.write(out, untouched);
                }
                out.push('}');
            }
        }
    }
}

impl fmt::Display for Value {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(&self.to_json())
    }
}

fn write_without_blanks(json: &str, out: &mut String) {
    let mut copied = 0;
    let mut is_in_string = false;
    let mut bytes = json.bytes().enumerate();
    while let Some((at, byte)) = bytes.next() {
        match byte {
            b'"' => is_in_string = !is_in_string,
            b'\\' => _ = bytes.next(),
            ..=b' ' if !is_in_string => {
                out.push_str(&json[copied..at]);
                copied = at + 1;
            }
            _ => {}
        }
    }
    out.push_str(&json[copied..]);
}

fn write_string(text: &str, out: &mut String) {
    out.push('"');
    let mut copied = 0;
    for (at, byte) in
        text.bytes().enumerate().filter(|(_, byte)| matches!(byte, ..b' ' | b'"' | b'\\' | 0x7f))
    {
        out.push_str(&text[copied..at]);
        copied = at + 1;
        match byte {
            b'"' => out.push_str("\\\""),
            b'\\' => out.push_str("\\\\"),
            b'\n' => out.push_str("\\n"),
            b'\r' => out.push_str("\\r"),
            b'\t' => out.push_str("\\t"),
            0x08 => out.push_str("\\b"),
            0x0c => out.push_str("\\f"),
            _ => _ = write!(out, "\\u{byte:04x}"),
        }
    }
    out.push_str(&text[copied..]);
    out.push('"');
}

/// Writes the fewest digits that read as this number. As in jq, NaN is null, and infinity is the largest number.
fn write_number(number: f64, out: &mut String) {
    if number.is_nan() {
        return out.push_str("null");
    }
    if number.fract() == 0.0 && (1.0..1e15).contains(&number.abs()) {
        _ = write!(out, "{}", number as i64);
        return;
    }
    let number = number.clamp(f64::MIN, f64::MAX);
    let scientific = format!("{number:e}");
    let (digits, exponent) = scientific.split_once('e').unwrap_or((&scientific, "0"));
    let exponent: i32 = exponent.parse().unwrap_or(0);
    let count = digits.bytes().filter(u8::is_ascii_digit).count() as i32;
    _ = if (-4..count + 15).contains(&exponent) {
        write!(out, "{number}")
    } else {
        write!(out, "{digits}e{exponent:+03}")
    };
}
