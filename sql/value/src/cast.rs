//! Reads values from text, and converts between types. Casts that need the session's time zone are functions.

use std::num::IntErrorKind::{NegOverflow, PosOverflow};

use crate::bytes::{eat, trim};
use crate::calendar::{self, DAY};
use crate::failure::{Failure, Result, invalid, out_of_range, quoting, wrong_argument};
use crate::interval::Interval;
use crate::jsonb::{self, Shape};
use crate::numeric::Numeric;
use crate::types::Type;
use crate::value::Value;
use crate::zone::UTC;
use crate::{float, time_text};

/// Checks that a number fits an integer type. `None` is an overflow.
#[inline]
pub(crate) fn integer(number: Option<i64>, ty: Type) -> Result<Value> {
    let fits = |number: &i64| match ty {
        Type::Int2 => i16::try_from(*number).is_ok(),
        Type::Int4 => i32::try_from(*number).is_ok(),
        _ => true,
    };
    number.filter(fits).map(Value::Int).ok_or_else(|| out_of_range(ty))
}

/// Applies the length of a string type. Only a cast may cut off more than blanks.
fn string(text: &str, ty: Type, is_cast: bool) -> Result<Value> {
    let (Type::Varchar(length) | Type::Char(length)) = ty else { return Ok(Value::Text(text.into())) };
    let length = length as usize;
    let excess = if length == 0 || text.len() <= length { None } else { text.char_indices().nth(length) };
    let (kept, cut) = text.split_at(excess.map_or(text.len(), |(at, _)| at));
    if !is_cast && cut.bytes().any(|byte| byte != b' ') {
        return Err(quoting(&format!("value too long for type {ty}"), text));
    }
    if let Type::Varchar(_) = ty {
        return Ok(Value::Text(kept.into()));
    }
    Ok(Value::Char(match length.saturating_sub(kept.chars().count()) {
        0 => kept.into(),
        missing => [kept, &" ".repeat(missing)].concat().into(),
    }))
}

fn parse_bool(text: &str) -> Option<bool> {
    match trim(text).to_ascii_lowercase().as_str() {
        "t" | "tr" | "tru" | "true" | "y" | "ye" | "yes" | "on" | "1" => Some(true),
        "f" | "fa" | "fal" | "fals" | "false" | "n" | "no" | "of" | "off" | "0" => Some(false),
        _ => None,
    }
}

fn parse_uuid(text: &str) -> Option<[u8; 16]> {
    let mut rest = text.strip_prefix('{').map_or(Some(text), |inner| inner.strip_suffix('}'))?;
    let mut bytes = [0; 16];
    for (index, group) in bytes.chunks_mut(2).enumerate() {
        if index > 0 {
            eat(&mut rest, "-");
        }
        hex::decode_to_slice(rest.get(..4)?, group).ok()?;
        rest = &rest[4..];
    }
    rest.is_empty().then_some(bytes)
}

fn parse_bytea(text: &str) -> Option<Vec<u8>> {
    let mut bytes = Vec::new();
    if let Some(digits) = text.strip_prefix("\\x") {
        for group in digits.split_ascii_whitespace() {
            bytes.extend(hex::decode(group).ok()?);
        }
        return Some(bytes);
    }
    let mut rest = text.as_bytes();
    loop {
        let (byte, length) = match *rest {
            [] => return Some(bytes),
            [b'\\', b'\\', ..] => (b'\\', 2),
            [b'\\', a @ b'0'..=b'3', b @ b'0'..=b'7', c @ b'0'..=b'7', ..] => {
                ((a & 7) << 6 | (b & 7) << 3 | c & 7, 4)
            }
            [b'\\', ..] => return None,
            [byte, ..] => (byte, 1),
        };
        bytes.push(byte);
        rest = &rest[length..];
    }
}

impl Value {
    /// Reads a text as PostgreSQL's input function of the type does. The default time zone is UTC.
    pub fn parse(text: &str, ty: Type) -> Result<Self> {
        let invalid = || invalid(ty, text);
        Ok(match ty {
            Type::Unknown | Type::Text | Type::Varchar(_) | Type::Char(_) => string(text, ty, false)?,
            Type::Bool => Self::Bool(parse_bool(text).ok_or_else(invalid)?),
            Type::Int2 | Type::Int4 | Type::Int8 => match trim(text).parse::<i64>() {
                Err(error) if !matches!(error.kind(), PosOverflow | NegOverflow) => return Err(invalid()),
                parsed => integer(parsed.ok(), ty)?,
            },
            Type::Numeric(modifier) => Self::Numeric(Numeric::parse(text)?.fitted(modifier)?),
            Type::Float4 => Self::Real(float::parse(text)?),
            Type::Float8 => Self::Float(float::parse(text)?),
            Type::Date => Self::Date(time_text::parse_date(text)?),
            Type::Time => Self::Time(time_text::parse_time(text)?),
            Type::Timestamp | Type::Timestamptz => {
                Self::Timestamp(match time_text::parse_plain(text.as_bytes()) {
                    Some(at) => at,
                    None => time_text::parse_timestamp(text, (ty == Type::Timestamptz).then_some(&UTC))?,
                })
            }
            Type::Interval => Self::Interval(Interval::parse(text)?),
            Type::Jsonb => Self::Jsonb(jsonb::parse(text)?.into()),
            Type::Uuid => Self::Uuid(parse_uuid(text).ok_or_else(invalid)?),
            Type::Bytea => Self::Bytea(parse_bytea(text).ok_or_else(invalid)?.into()),
        })
    }

    pub(crate) fn cast(&self, ty: Type) -> Result<Self> {
        Ok(match (self, ty) {
            (Self::Null, _) => Self::Null,
            (Self::Char(text), Type::Text | Type::Varchar(_)) => {
                string(text.trim_end_matches(' '), ty, true)?
            }
            (Self::Bool(truth), _) if ty.is_string() => {
                string(if *truth { "true" } else { "false" }, ty, true)?
            }
            _ if ty.is_string() => string(&self.text(), ty, true)?,
            (Self::Text(text) | Self::Char(text), _) => Self::parse(text, ty)?,
            (Self::Jsonb(json), _) => match Shape::of(json) {
                Shape::Boolean if ty == Type::Bool => Self::Bool(&**json == "true"),
                Shape::Number if ty.is_number() => Self::Numeric(Numeric::parse(json)?).cast(ty)?,
                shape => return Err(Failure(format!("cannot cast jsonb {} to type {ty}", shape.name()))),
            },
            _ if ty.is_number() => self.cast_number(ty)?,
            (Self::Int(number), Type::Bool) => Self::Bool(*number != 0),
            (Self::Date(date), Type::Timestamp) => Self::Timestamp(calendar::midnight(*date)?),
            (Self::Timestamp(at), Type::Date) => Self::Date(calendar::date_of(*at)),
            (Self::Timestamp(at), Type::Time) if calendar::is_infinite(*at) => Self::Null,
            (Self::Timestamp(at), Type::Time) => Self::Time(at.rem_euclid(DAY)),
            (Self::Interval(interval), Type::Time) => Self::Time(interval.micros.rem_euclid(DAY)),
            (Self::Time(micros), Type::Interval) => Self::Interval(Interval::of_micros(*micros)),
            _ => return Err(wrong_argument()),
        })
    }

    fn cast_number(&self, ty: Type) -> Result<Self> {
        Ok(match (self, ty) {
            (Self::Bool(truth), _) => Self::Int((*truth).into()),
            (Self::Int(x), Type::Numeric(modifier)) => Self::Numeric(Numeric::from(*x).fitted(modifier)?),
            (Self::Int(x), Type::Float4) => Self::Real(*x as f32),
            (Self::Int(x), Type::Float8) => Self::Float(*x as f64),
            (Self::Int(x), _) => integer(Some(*x), ty)?,
            (Self::Numeric(x), Type::Numeric(modifier)) => Self::Numeric(x.clone().fitted(modifier)?),
            (Self::Numeric(x), Type::Float4) => Self::Real(float::parse(&x.text())?),
            (Self::Numeric(x), Type::Float8) => match x.approximate() {
                near if near.is_normal() => Self::Float(near),
                _ => Self::Float(float::parse(&x.text())?),
            },
            (Self::Numeric(x), _) => integer(x.rounded(0)?.to_int(), ty)?,
            (Self::Real(x), Type::Numeric(modifier)) => {
                Self::Numeric(float::to_numeric(*x)?.fitted(modifier)?)
            }
            (Self::Real(x), _) => Self::Float((*x).into()).cast_number(ty)?,
            (Self::Float(x), Type::Numeric(modifier)) => {
                Self::Numeric(float::to_numeric(*x)?.fitted(modifier)?)
            }
            (Self::Float(x), Type::Float4) => Self::Real(float::checked(*x as f32, [*x; 2], *x == 0.0)?),
            (Self::Float(x), Type::Float8) => Self::Float(*x),
            (Self::Float(x), _) => {
                let fits = (i64::MIN as f64..i64::MAX as f64).contains(x);
                integer(fits.then(|| x.round_ties_even() as i64), ty)?
            }
            _ => return Err(wrong_argument()),
        })
    }
}
