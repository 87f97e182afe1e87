//! The form of values in the JSON of records.

use base64::Engine;
use base64::engine::general_purpose::{STANDARD, STANDARD_NO_PAD, URL_SAFE_NO_PAD};

use crate::bytes::write_decimal;
use crate::calendar::{self, DAY, SECOND, days_of};
use crate::cast::integer;
use crate::failure::{Result, failure, invalid};
use crate::float::Float;
use crate::jsonb::{self, Shape};
use crate::numeric::Numeric;
use crate::time_text::{parse_plain, write_timestamp};
use crate::types::Type;
use crate::value::Value;
use crate::zone::UTC;

/// Reads seconds, milliseconds, microseconds or nanoseconds: the unit that gives a year from 1973 to 2100, or else
/// milliseconds. Debezium's unit depends on the column, so that is not assumed for a captured row.
fn timestamp_of_number(json: &str, is_captured: bool) -> Result<i64> {
    const FIRST: i64 = days_of(1973, 1, 1) * (DAY / SECOND);
    const END: i64 = days_of(2101, 1, 1) * (DAY / SECOND);
    let Numeric::Finite(digits, scale) = Numeric::parse(json)? else {
        return Err(invalid("timestamp", json));
    };
    let whole = digits.shifted(-scale).small().unwrap_or(0);
    let units = [(1, 6), (1000, 3), (1_000_000, 0), (1_000_000_000, -3)];
    let unit = units.iter().find(|(per_second, _)| (FIRST * per_second..END * per_second).contains(&whole));
    if unit.is_none() && is_captured && whole != 0 {
        return Err(failure(&format!(
            "the unit of the time {whole} is unknown: declare a bigint, and use to_timestamp"
        )));
    }
    calendar::timestamp(digits.shifted(unit.map_or(3, |(_, power)| *power) - scale).small())
}

/// Returns `None` if the number is whole but too large.
#[inline]
fn whole_number(json: &str, ty: Type) -> Result<Option<i64>> {
    if let Some((number, 0)) = Numeric::parse_short(json) {
        return Ok(Some(number));
    }
    match Numeric::parse(json)?.trimmed() {
        Numeric::Finite(digits, 0) => Ok(digits.small()),
        _ => Err(invalid(ty, json)),
    }
}

fn write_float(out: &mut Vec<u8>, number: impl Float) {
    if serde_json::to_writer(&mut *out, &number).is_ok() && out.ends_with(b".0") {
        out.truncate(out.len() - 2);
    }
}

impl Value {
    /// Does the same as [`Self::from_json`] for the usual forms of integers and timestamps, which need no check of UTF-8.
    #[inline(always)]
    pub fn from_plain_json(json: &[u8], ty: Type) -> Option<Self> {
        match (ty, json) {
            (Type::Int2 | Type::Int4 | Type::Int8, _) if (1..=18).contains(&json.len()) => {
                let add =
                    |sum: i64, byte: &u8| byte.is_ascii_digit().then(|| sum * 10 + i64::from(byte - b'0'));
                integer(Some(json.iter().try_fold(0, add)?), ty).ok()
            }
            (Type::Timestamp | Type::Timestamptz, [b'"', text @ .., b'"']) => {
                parse_plain(text).map(Self::Timestamp)
            }
            _ => None,
        }
    }

    /// Reads one valid JSON value without blanks around it. In a captured row, a string holds the text of a `jsonb`.
    pub fn from_json(json: &str, ty: Type, is_captured: bool) -> Result<Self> {
        match (Shape::of(json), ty) {
            (Shape::Null, _) => Ok(Self::Null),
            (Shape::Number, Type::Int2 | Type::Int4 | Type::Int8) => integer(whole_number(json, ty)?, ty),
            (Shape::Number, Type::Timestamp | Type::Timestamptz) => {
                timestamp_of_number(json, is_captured).map(Self::Timestamp)
            }
            (Shape::Number, Type::Date) => {
                calendar::date(whole_number(json, ty)?.unwrap_or(i64::MAX)).map(Self::Date)
            }
            // Writers differ in the unit of such a number.
            (Shape::Number, Type::Time | Type::Interval) => Err(invalid(ty, json)),
            (Shape::Boolean, Type::Bool) => Ok(Self::Bool(json.starts_with('t'))),
            (Shape::String, Type::Text) => Ok(Self::Text((*jsonb::unquoted(json)?).into())),
            (Shape::String, Type::Bytea) if !json.starts_with(r#""\\x"#) => {
                let text = jsonb::unquoted(json)?;
                let digits = text.trim_end_matches('=');
                let bytes = STANDARD_NO_PAD.decode(digits).or_else(|_| URL_SAFE_NO_PAD.decode(digits));
                Ok(Self::Bytea(bytes.map_err(|_| invalid("bytea (base64)", &text))?.into()))
            }
            (Shape::String, _) if is_captured || ty != Type::Jsonb => {
                Self::parse(&jsonb::unquoted(json)?, ty)
            }
            (_, Type::Bytea | Type::Uuid) => Err(invalid(ty, json)),
            _ => Self::parse(json, ty),
        }
    }

    /// Appends the value as JSON. The type only tells whether a timestamp has a time zone.
    pub fn write_json(&self, ty: Type, out: &mut Vec<u8>) {
        match self {
            Self::Null => out.extend_from_slice(b"null"),
            Self::Bool(true) => out.extend_from_slice(b"true"),
            Self::Bool(false) => out.extend_from_slice(b"false"),
            Self::Int(number) => write_decimal(out, *number),
            Self::Real(number) if number.is_finite() => write_float(out, *number),
            Self::Float(number) if number.is_finite() => write_float(out, *number),
            Self::Numeric(number @ Numeric::Finite(..)) => number.write_text(out),
            Self::Text(text) | Self::Char(text) => jsonb::write_string(out, text),
            Self::Jsonb(json) => out.extend_from_slice(json.as_bytes()),
            _ => {
                out.push(b'"');
                self.write_in_quotes(ty == Type::Timestamptz, out);
                out.push(b'"');
            }
        }
    }

    fn write_in_quotes(&self, has_zone: bool, out: &mut Vec<u8>) {
        const YEAR_1: i64 = days_of(1, 1, 1) * DAY;
        match self {
            Self::Timestamp(at) if (YEAR_1..i64::MAX).contains(at) => {
                write_timestamp(out, *at, b'T', None);
                if has_zone {
                    out.push(b'Z');
                }
            }
            Self::Timestamp(at) => write_timestamp(out, *at, b' ', has_zone.then_some(&UTC)),
            Self::Interval(interval) => interval.write_iso(out),
            Self::Bytea(bytes) => out.extend_from_slice(STANDARD.encode(bytes).as_bytes()),
            _ => self.write_text(out),
        }
    }
}
