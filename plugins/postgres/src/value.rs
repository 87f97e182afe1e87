//! Converts a JSON value to PostgreSQL's text for a column, with the escapes of COPY. The server checks the text.

use std::borrow::Cow;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD_PAD_INDIFFERENT;
use jiff::Timestamp;
use millstream_sdk::prelude::*;
use millstream_sdk::{Decimal, find_byte, json_text};
use postgres_client::{Form, UNAVAILABLE};
use serde_json::value::RawValue;

use crate::table::{Class, Column};

/// NULL in COPY.
const NULL: &str = "\\N";

/// Debezium's placeholder in a column of bytes.
const UNAVAILABLE_BYTES: &str = "X19kZWJleml1bV91bmF2YWlsYWJsZV92YWx1ZQ==";
/// The most dimensions of an array in PostgreSQL.
const DIMENSIONS_MAX: usize = 6;
/// A longer number is no integer of PostgreSQL, and is left for the server to refuse.
const INTEGER_BYTES_MAX: usize = 40;

/// Returns true for the placeholder of a large value that has not changed.
pub(crate) fn is_unavailable(json: &str) -> bool {
    let text = || json.trim_matches(['[', ']']).trim_matches('"');
    (UNAVAILABLE.len()..UNAVAILABLE_BYTES.len() + 5).contains(&json.len())
        && matches!(text(), UNAVAILABLE | UNAVAILABLE_BYTES)
}

/// Appends a value. It then has no tab, line break or zero byte.
pub(crate) fn push(line: &mut String, column: &Column, json: &str, is_captured: bool) -> Result<()> {
    if json == "null" {
        line.push_str(NULL);
        return Ok(());
    }
    let text = text(&column.form, column.class, json, is_captured).map_err(|error| {
        format!("the field {:?} does not fit its column: {}", column.name, error.reason())
    })?;
    // Only a string with an escape, or blanks between tokens, can bring a special byte.
    if matches!(text, Cow::Borrowed(_)) && !json.starts_with(['{', '[']) && column.form != Form::Json {
        line.push_str(&text);
        return Ok(());
    }
    let mut rest = &*text;
    while let Some(at) = find_byte(rest.as_bytes(), *b"\\\t\n\r\0") {
        line.push_str(&rest[..at]);
        line.push_str(match rest.as_bytes()[at] {
            b'\\' => "\\\\",
            b'\t' => "\\t",
            b'\n' => "\\n",
            b'\r' => "\\r",
            // The server refuses it, with its reason.
            _ => "\\000",
        });
        rest = &rest[at + 1..];
    }
    line.push_str(rest);
    Ok(())
}

/// Appends a value that [`push`] has written as a constant of SQL. Those constants have the same escapes as COPY.
pub(crate) fn push_literal(sql: &mut String, value: &str) {
    if value == NULL {
        return sql.push_str("NULL");
    }
    sql.push_str("E'");
    let mut rest = value;
    while let Some(at) = find_byte(rest.as_bytes(), *b"'") {
        sql.extend([&rest[..at], "''"]);
        rest = &rest[at + 1..];
    }
    sql.extend([rest, "'"]);
}

fn text<'j>(form: &Form, class: Class, json: &'j str, is_captured: bool) -> Result<Cow<'j, str>> {
    Ok(match (form, json_text(json)?) {
        (Form::Json, Some(text)) => {
            let is_json = (is_captured || text.trim_start().starts_with(['{', '[']))
                && serde_json::from_str::<&RawValue>(&text).is_ok();
            if is_json { text } else { json.into() }
        }
        (Form::Bytes, text) => {
            let bytes = text.and_then(|text| STANDARD_PAD_INDIFFERENT.decode(&*text).ok());
            format!("\\x{}", hex::encode(bytes.ok_or("bytea takes a string in base64")?)).into()
        }
        (Form::Array { element, delimiter }, None) if json.starts_with('[') => {
            let mut text = String::new();
            push_array(&mut text, (element, *delimiter), json, is_captured, 1)?;
            text.into()
        }
        // The server would ignore the offset.
        (_, Some(text))
            if class == Class::LocalTimestamp
                && text.get(10..).is_some_and(|time| time.contains(['+', '-'])) =>
        {
            text.parse::<Timestamp>().map_or(text, |time| time.to_string().into())
        }
        (_, Some(text)) => text,
        (_, None) => number_or_other(class, json, is_captured)?,
    })
}

fn number_or_other(class: Class, json: &str, is_captured: bool) -> Result<Cow<'_, str>> {
    match class {
        // The server refuses 1.0 and 1e3.
        Class::Integer
            if json.len() <= INTEGER_BYTES_MAX
                && json.bytes().any(|byte| matches!(byte, b'.' | b'e' | b'E')) =>
        {
            Ok(Decimal::parse(json).map_or(json.into(), |number| number.to_string().into()))
        }
        Class::TimestampWithZone | Class::LocalTimestamp if !is_captured => {
            let time = json.parse().ok().and_then(|ms| Timestamp::from_millisecond(ms).ok());
            Ok(time.ok_or("write a time in ISO 8601, or in milliseconds since 1970")?.to_string().into())
        }
        // Debezium counts days, milliseconds or microseconds, depending on the column that it has read.
        Class::TimestampWithZone | Class::LocalTimestamp | Class::OtherTime => {
            Err(Error::reject("write a time in ISO 8601, because a number does not say its unit"))
        }
        Class::Integer | Class::Other => Ok(json.into()),
    }
}

fn push_array(
    out: &mut String,
    of: (&Form, u8),
    json: &str,
    is_captured: bool,
    dimension: usize,
) -> Result<()> {
    if dimension > DIMENSIONS_MAX {
        return Err(Error::reject(format!("an array has at most {DIMENSIONS_MAX} dimensions")));
    }
    out.push('{');
    for (index, item) in serde_json::from_str::<Vec<&RawValue>>(json)?.iter().enumerate() {
        if index > 0 {
            out.push(char::from(of.1));
        }
        match item.get() {
            "null" => out.push_str("NULL"),
            inner if inner.starts_with('[') => push_array(out, of, inner, is_captured, dimension + 1)?,
            item => {
                let item = text(of.0, Class::Other, item, is_captured)?;
                out.extend(["\"", &item.replace('\\', "\\\\").replace('"', "\\\""), "\""]);
            }
        }
    }
    out.push('}');
    Ok(())
}
