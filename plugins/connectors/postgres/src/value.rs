//! Converts a JSON value to PostgreSQL's text for a column, with the escapes of COPY. The server checks the text, but it
//! rounds and guesses without a word, so those cases are found here.

use std::borrow::Cow;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD_PAD_INDIFFERENT;
use millstream_sdk::prelude::*;
use millstream_sdk::{find_byte, json_text};
use postgres_client::Form;
use serde_json::value::RawValue;

use crate::change::Origin;
use crate::config::{Config, Decimals, Unit};
use crate::connect_schema::Meaning;
use crate::table::{Class, Column};
use crate::{number, time};

/// NULL in COPY.
const NULL: &str = "\\N";
/// The most dimensions of an array in PostgreSQL.
const DIMENSIONS_MAX: usize = 6;
const NO_SCALE: &str = "a decimal in base64 needs a column with a scale, like numeric(10,2)";

/// Converts the values of a record.
pub(crate) struct Converter<'c> {
    pub(crate) config: &'c Config,
    pub(crate) origin: Origin,
    /// True if a column has rounded a value, as `round` allows.
    pub(crate) has_rounded: bool,
}

impl Converter<'_> {
    /// Appends a value. It then has no tab, line break or zero byte.
    #[inline]
    pub(crate) fn push(
        &mut self,
        line: &mut String,
        column: &Column,
        meaning: Meaning,
        json: &str,
    ) -> Result<()> {
        match unconverted(column, meaning, json) {
            Some(text) => {
                line.push_str(text);
                Ok(())
            }
            None => self.push_converted(line, column, meaning, json),
        }
    }

    #[inline(never)]
    fn push_converted(
        &mut self,
        line: &mut String,
        column: &Column,
        meaning: Meaning,
        json: &str,
    ) -> Result<()> {
        let text = self.text(column, &column.form, meaning, json).map_err(|error| {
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

    fn text<'j>(
        &mut self,
        column: &Column,
        form: &Form,
        meaning: Meaning,
        json: &'j str,
    ) -> Result<Cow<'j, str>> {
        match (form, json_text(json)?) {
            (Form::Json, Some(text)) => {
                if let Meaning::Decimal(scale) = meaning {
                    return Ok(number::from_base64(&text, scale)?.into());
                }
                let may_be_json = self.origin != Origin::Other
                    || meaning == Meaning::Json
                    || text.trim_start().starts_with(['{', '[']);
                Ok(if may_be_json && serde_json::from_str::<&RawValue>(&text).is_ok() {
                    text
                } else {
                    json.into()
                })
            }
            (Form::Bytes, text) => {
                let bytes = text.and_then(|text| STANDARD_PAD_INDIFFERENT.decode(&*text).ok());
                Ok(format!("\\x{}", hex::encode(bytes.ok_or("bytea takes a string in base64")?)).into())
            }
            (Form::Array { element, delimiter }, None) if json.starts_with('[') => {
                let mut text = String::new();
                let mut item = |json| self.text(column, element, meaning, json);
                push_array(&mut text, json, char::from(*delimiter), &mut item, 1)?;
                Ok(text.into())
            }
            (Form::Json | Form::Array { .. }, text) => Ok(text.unwrap_or(json.into())),
            (_, Some(text)) => self.fit(self.of_string(text, column.class, meaning)?, column.class),
            (_, None) => self.fit(self.of_other(json, column, meaning)?, column.class),
        }
    }

    /// Decodes a string that stands for a decimal or for bits.
    fn of_string<'j>(&self, text: Cow<'j, str>, class: Class, meaning: Meaning) -> Result<Cow<'j, str>> {
        let takes_empty = matches!(class, Class::Other | Class::Varchar { .. } | Class::Bits { .. });
        let scale = match (meaning, class) {
            _ if text.is_empty() && !takes_empty => {
                return Err(Error::reject("the string is empty: `empty_as_null: true` writes NULL for it"));
            }
            (Meaning::Decimal(scale), _) => scale,
            (Meaning::Bits(count), Class::Bits { is_varying: false }) => {
                let bytes = STANDARD_PAD_INDIFFERENT.decode(&*text).map_err(|_| "bits must be base64")?;
                let is_set = |bit: usize| bytes.get(bit / 8).is_some_and(|byte| (byte >> (bit % 8)) & 1 == 1);
                return Ok((0..count.into()).rev().map(|bit| if is_set(bit) { '1' } else { '0' }).collect());
            }
            (Meaning::Bits(_) | Meaning::Unknown, Class::Bits { .. })
                if meaning != Meaning::Unknown || self.origin == Origin::Debezium =>
            {
                return Err(Error::reject(
                    "Debezium's bits need a schema and the type bit(N): or else use bytea",
                ));
            }
            (Meaning::Unknown, Class::Decimal { scale })
                if self.config.decimals == Some(Decimals::Base64) =>
            {
                scale.ok_or(NO_SCALE)?
            }
            (Meaning::Unknown, Class::Integer | Class::Float { .. })
                if self.config.decimals == Some(Decimals::Base64) && number::is_base64(&text) =>
            {
                return Err(Error::reject(NO_SCALE));
            }
            // 1234 is also base64.
            (Meaning::Unknown, Class::Integer | Class::Decimal { .. } | Class::Float { .. })
                if self.origin == Origin::Debezium
                    && self.config.decimals != Some(Decimals::Text)
                    && number::is_base64(&text) =>
            {
                return Err(Error::reject(
                    "the string may be a decimal in base64, whose scale the record does not say: let Kafka Connect \
                     write schemas, or set `decimals` to base64 or text",
                ));
            }
            _ => return Ok(text),
        };
        Ok(number::from_base64(&text, scale)?.into())
    }

    /// Decodes a number that stands for a time, and an object that stands for a decimal.
    fn of_other<'j>(&self, json: &'j str, column: &Column, meaning: Meaning) -> Result<Cow<'j, str>> {
        let class = column.class;
        let takes_numbers = matches!(class, Class::Integer | Class::Decimal { .. } | Class::Float { .. });
        match json.as_bytes().first() {
            Some(b'{') if takes_numbers || matches!(meaning, Meaning::Decimal(_)) => {
                return Ok(number::from_object(json)?.map_or(json.into(), Cow::Owned));
            }
            Some(b't' | b'f') if matches!(class, Class::Bits { .. }) => {
                return Ok(if json == "true" { "1" } else { "0" }.into());
            }
            Some(b'-' | b'0'..=b'9') if !takes_numbers => {}
            _ => return Ok(json.into()),
        }
        let unit = || {
            // Debezium always counts a date in days. Its other units depend on the column that it has read.
            let usual = (class == Class::Date && self.origin == Origin::Debezium).then_some(Unit::Days);
            self.config.time_unit(&column.name, class == Class::Date).or(usual).ok_or_else(|| {
                format!(
                    "a number does not say the unit of its time: write ISO 8601, or set `time_unit: {{{}: UNIT}}` \
                     with days, s, ms, us or ns",
                    column.name
                )
            })
        };
        Ok(Cow::Owned(match (meaning, class) {
            (Meaning::Timestamp(unit), _) => time::timestamp(json, unit)?,
            (Meaning::Time(unit), Class::Interval { .. }) | (Meaning::Duration(unit), _) => {
                time::duration(json, unit)?
            }
            (Meaning::Time(unit), _) => time::time_of_day(json, unit)?,
            (_, Class::Date | Class::Timestamp { .. }) => time::timestamp(json, unit()?)?,
            (_, Class::Time { .. }) => time::time_of_day(json, unit()?)?,
            (_, Class::Interval { .. }) => time::duration(json, unit()?)?,
            _ => return Ok(json.into()),
        }))
    }

    /// Refuses a text of which the column would lose a part.
    fn fit<'j>(&mut self, mut text: Cow<'j, str>, class: Class) -> Result<Cow<'j, str>> {
        let is_rounded = match class {
            Class::Other | Class::Bits { .. } => return Ok(text),
            Class::Integer => return Ok(number::as_integer(text)),
            Class::Decimal { scale } => {
                scale.is_some_and(|scale| number::places(&text).is_some_and(|places| places > scale.into()))
            }

            Class::Float { is_single } => number::is_rounded_integer(&text, is_single),
            // The server refuses a longer text, unless the rest is blank.
            Class::Varchar { chars } => {
                text.ends_with(' ')
                    && text.chars().count() > chars
                    && text.chars().skip(chars).all(|c| c == ' ')
            }
            Class::Date | Class::Timestamp { .. } | Class::Time { .. } | Class::Interval { .. } => {
                time::fit(&mut text, class)?
            }
        };
        self.has_rounded |= is_rounded;
        match is_rounded && !self.config.round {
            true => Err(Error::reject(
                "its type would round or cut the value: change the type, or set `round: true`",
            )),
            false => Ok(text),
        }
    }
}

/// Returns the text of the most common values, which need no conversion and no check.
#[inline]
fn unconverted<'j>(column: &Column, meaning: Meaning, json: &'j str) -> Option<&'j str> {
    let bytes = json.as_bytes();
    match (bytes.first()?, &column.form, column.class) {
        (b'n', ..) => Some(NULL),
        (b't' | b'f', Form::Boolean, _) => Some(json),
        (b'-' | b'0'..=b'9', Form::Number, Class::Integer) => {
            find_byte(bytes, *b".eE").is_none().then_some(json)
        }
        (b'"', Form::Text, Class::Other) if !matches!(meaning, Meaning::Decimal(_)) => {
            json.get(1..json.len() - 1).filter(|_| find_byte(bytes, *b"\\").is_none())
        }
        _ => None,
    }
}

/// Appends a value that [`Converter::push`] has written as a constant of SQL. Those constants have the same escapes as COPY.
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

fn push_array<'j>(
    out: &mut String,
    json: &'j str,
    delimiter: char,
    text: &mut dyn FnMut(&'j str) -> Result<Cow<'j, str>>,
    dimension: usize,
) -> Result<()> {
    if dimension > DIMENSIONS_MAX {
        return Err(Error::reject(format!("an array has at most {DIMENSIONS_MAX} dimensions")));
    }
    out.push('{');
    for (index, item) in serde_json::from_str::<Vec<&'j RawValue>>(json)?.into_iter().enumerate() {
        if index > 0 {
            out.push(delimiter);
        }
        match item.get() {
            "null" => out.push_str("NULL"),
            inner if inner.starts_with('[') => push_array(out, inner, delimiter, text, dimension + 1)?,
            item => out.extend(["\"", &text(item)?.replace('\\', "\\\\").replace('"', "\\\""), "\""]),
        }
    }
    out.push('}');
    Ok(())
}
