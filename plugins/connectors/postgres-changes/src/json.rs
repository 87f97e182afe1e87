//! Writes PostgreSQL's text of a value as JSON, without building anything in between.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use millstream_sdk::find_byte;
use millstream_value::search::{CONTROL, first};
use postgres_client::Form;

/// Appends a value. A text that does not look as its form says becomes a string, so the result is always JSON.
#[inline]
pub(crate) fn write_value(form: &Form, text: &[u8], out: &mut Vec<u8>) {
    let start = out.len();
    let is_written = match form {
        Form::Text | Form::Json => false,
        Form::Boolean => put(if text == b"t" { b"true" } else { b"false" }, out),
        // NaN and the infinities end with a letter.
        Form::Number => text.last().is_some_and(u8::is_ascii_digit) && put(text, out),
        Form::Timestamp => write_timestamp(text, out),
        Form::Bytes => write_bytes(text, out).is_some(),
        Form::Array { element, delimiter } => write_array(element, *delimiter, text, out).is_some(),
    };
    if !is_written {
        out.truncate(start);
        write_string(text, out);
    }
}

/// Appends a string. The server sends only valid UTF-8.
#[inline]
#[cfg_attr(target_family = "wasm", target_feature(enable = "simd128"))]
pub(crate) fn write_string(mut text: &[u8], out: &mut Vec<u8>) {
    out.push(b'"');
    while let Some(at) = first::<2, CONTROL>(text, *b"\"\\") {
        out.extend_from_slice(&text[..at]);
        match text[at] {
            byte @ (b'"' | b'\\') => out.extend_from_slice(&[b'\\', byte]),
            b'\n' => out.extend_from_slice(b"\\n"),
            b'\r' => out.extend_from_slice(b"\\r"),
            b'\t' => out.extend_from_slice(b"\\t"),
            byte => out.extend_from_slice(format!("\\u{byte:04x}").as_bytes()),
        }
        text = &text[at + 1..];
    }
    out.extend_from_slice(text);
    out.push(b'"');
}

pub(crate) fn write_number(number: impl itoa::Integer, out: &mut Vec<u8>) {
    out.extend_from_slice(itoa::Buffer::new().format(number).as_bytes());
}

#[inline]
fn put(bytes: &[u8], out: &mut Vec<u8>) -> bool {
    out.extend_from_slice(bytes);
    true
}

fn write_timestamp(text: &[u8], out: &mut Vec<u8>) -> bool {
    let Some(space) = find_byte(text, *b" ").filter(|_| !text.ends_with(b" BC")) else { return false };
    let (date, time) = (&text[..space], &text[space + 1..]);
    let (time, end): (_, &[u8]) = time.strip_suffix(b"+00").map_or((time, b"\""), |time| (time, b"Z\""));
    put(b"\"", out) && put(date, out) && put(b"T", out) && put(time, out) && put(end, out)
}

fn write_bytes(text: &[u8], out: &mut Vec<u8>) -> Option<()> {
    out.push(b'"');
    // Only the last piece gets padding.
    let (mut bytes, mut letters) = ([0; 192], [0; 256]);
    for digits in text.strip_prefix(b"\\x")?.chunks(2 * bytes.len()) {
        let bytes = &mut bytes[..digits.len() / 2];
        hex::decode_to_slice(digits, bytes).ok()?;
        let length = STANDARD.encode_slice(bytes, &mut letters).ok()?;
        out.extend_from_slice(&letters[..length]);
    }
    out.push(b'"');
    Some(())
}

/// Converts a text like `{{1,NULL},{"a \"b\"",c}}`. One with bounds begins with a bracket, and is not converted.
fn write_array(element: &Form, delimiter: u8, mut text: &[u8], out: &mut Vec<u8>) -> Option<()> {
    text.starts_with(b"{").then_some(())?;
    let mut unquoted = Vec::new();
    while let Some((&first, rest)) = text.split_first() {
        text = match first {
            b'{' | b'}' => {
                out.push(if first == b'{' { b'[' } else { b']' });
                rest
            }
            b'"' => {
                let rest = unquote(rest, &mut unquoted)?;
                write_value(element, &unquoted, out);
                rest
            }
            _ if first == delimiter => {
                out.push(b',');
                rest
            }
            _ => {
                let (word, rest) = text.split_at(find_byte(text, [delimiter, b'}'])?);
                match word {
                    b"NULL" => out.extend_from_slice(b"null"),
                    _ => write_value(element, word, out),
                }
                rest
            }
        };
    }
    Some(())
}

/// Reads an element up to its closing quote, and returns the text after that.
fn unquote<'a>(mut text: &'a [u8], unquoted: &mut Vec<u8>) -> Option<&'a [u8]> {
    unquoted.clear();
    loop {
        let at = find_byte(text, *b"\"\\")?;
        unquoted.extend_from_slice(&text[..at]);
        if text[at] == b'"' {
            return Some(&text[at + 1..]);
        }
        unquoted.push(*text.get(at + 1)?);
        text = &text[at + 2..];
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn json(form: &Form, text: &str) -> String {
        let mut out = Vec::new();
        write_value(form, text.as_bytes(), &mut out);
        String::from_utf8(out).unwrap()
    }

    #[test]
    fn each_form_has_its_json() {
        let array = |element, delimiter| Form::Array { element: Box::new(element), delimiter };
        for (form, text, expected) in [
            (Form::Number, "-12345678901234567890.100", "-12345678901234567890.100"),
            (Form::Number, "-Infinity", r#""-Infinity""#),
            (Form::Timestamp, "2024-01-02 03:04:05.678+00", r#""2024-01-02T03:04:05.678Z""#),
            (Form::Timestamp, "0044-03-15 12:00:00 BC", r#""0044-03-15 12:00:00 BC""#),
            (Form::Timestamp, "infinity", r#""infinity""#),
            (Form::Bytes, r"\x00ff", r#""AP8=""#),
            (Form::Bytes, r"\x", r#""""#),
            (array(Form::Number, b','), "{{1,NULL},{NaN,4}}", r#"[[1,null],["NaN",4]]"#),
            (array(Form::Number, b','), "[0:1]={1,2}", r#""[0:1]={1,2}""#),
            (array(Form::Text, b','), r#"{"NULL","","a\"}\\",b}"#, r#"["NULL","","a\"}\\","b"]"#),
            (array(Form::Text, b';'), "{(1,1),(0,0);(2,2),(1,1)}", r#"["(1,1),(0,0)","(2,2),(1,1)"]"#),
            (array(Form::Bytes, b','), r#"{"\\x00"}"#, r#"["AA=="]"#),
            (array(Form::Boolean, b','), "{}", "[]"),
        ] {
            assert_eq!(json(&form, text), expected);
        }
        let bytes: Vec<u8> = (0..=255).cycle().take(1000).collect();
        let text = format!("\\x{}", hex::encode(&bytes));
        assert_eq!(json(&Form::Bytes, &text), format!("\"{}\"", STANDARD.encode(&bytes)));
    }

    #[test]
    fn each_character_survives_at_each_place() {
        for letter in ('\0'..='\u{ff}').chain(['€', '🙂']) {
            for at in 0..18 {
                let text = format!("{}{letter}!#]{letter}", "x".repeat(at));
                assert_eq!(serde_json::from_str::<String>(&json(&Form::Text, &text)).unwrap(), text);
            }
        }
    }
}
