//! Values, their order, and their text.

use std::borrow::Cow;
use std::cmp::Ordering;
use std::sync::Arc;

use crate::bytes::{write_decimal, write_int_key, write_text_key, written};
use crate::interval::Interval;
use crate::numeric::Numeric;
use crate::{float, jsonb, time_text};

/// A value of any type. `==` compares the spelling, and [`Value::compare`] compares as SQL does.
#[derive(Clone, Debug, Default)]
pub enum Value {
    #[default]
    Null,
    Bool(bool),
    /// An integer of any width.
    Int(i64),
    Real(f32),
    Float(f64),
    Numeric(Numeric),
    Text(Arc<str>),
    /// A `char(n)`, with its padding.
    Char(Arc<str>),
    /// Days since 1970. The least and the greatest number are infinite.
    Date(i32),
    /// Microseconds since midnight.
    Time(i64),
    /// Microseconds since 1970, with or without time zone. The least and the greatest number are infinite.
    Timestamp(i64),
    Interval(Interval),
    /// Normalized JSON text.
    Jsonb(Arc<str>),
    Uuid([u8; 16]),
    Bytea(Arc<[u8]>),
}

const _: () = assert!(size_of::<Value>() <= 32);

impl PartialEq for Value {
    fn eq(&self, other: &Self) -> bool {
        match (self, other) {
            (Self::Real(a), Self::Real(b)) => a.to_bits() == b.to_bits() || a.is_nan() && b.is_nan(),
            (Self::Float(a), Self::Float(b)) => a.to_bits() == b.to_bits() || a.is_nan() && b.is_nan(),
            (Self::Numeric(a), Self::Numeric(b)) => a == b,
            (Self::Interval(a), Self::Interval(b)) => a == b,
            (Self::Text(a), Self::Text(b))
            | (Self::Char(a), Self::Char(b))
            | (Self::Jsonb(a), Self::Jsonb(b)) => a == b,
            _ => std::mem::discriminant(self) == std::mem::discriminant(other) && self.compare(other).is_eq(),
        }
    }
}

impl Eq for Value {}

impl Value {
    #[inline]
    pub fn is_null(&self) -> bool {
        matches!(self, Self::Null)
    }

    /// Returns about the number of bytes that [`Value::write`] appends.
    #[inline]
    pub fn size(&self) -> usize {
        match self {
            Self::Null | Self::Bool(_) => 1,
            Self::Text(text) | Self::Char(text) | Self::Jsonb(text) => 3 + text.len(),
            Self::Bytea(bytes) => 3 + bytes.len(),
            Self::Numeric(Numeric::Finite(digits, _)) => 4 + digits.size(),
            Self::Uuid(_) => 17,
            _ => 9,
        }
    }

    /// Compares two values of one type, as SQL does. NULL comes first.
    #[inline]
    pub fn compare(&self, other: &Self) -> Ordering {
        match (self, other) {
            (Self::Int(a), Self::Int(b)) | (Self::Timestamp(a), Self::Timestamp(b)) => a.cmp(b),
            _ => self.compare_others(other),
        }
    }

    fn compare_others(&self, other: &Self) -> Ordering {
        match (self, other) {
            (Self::Bool(a), Self::Bool(b)) => a.cmp(b),
            (Self::Real(a), Self::Real(b)) => float::rank((*a).into()).cmp(&float::rank((*b).into())),
            (Self::Float(a), Self::Float(b)) => float::rank(*a).cmp(&float::rank(*b)),
            (Self::Numeric(a), Self::Numeric(b)) => a.compare(b),
            (Self::Text(a), Self::Text(b)) => a.cmp(b),
            (Self::Char(a), Self::Char(b)) => a.trim_end_matches(' ').cmp(b.trim_end_matches(' ')),
            (Self::Date(a), Self::Date(b)) => a.cmp(b),
            (Self::Time(a), Self::Time(b)) => a.cmp(b),
            (Self::Interval(a), Self::Interval(b)) => a.span().cmp(&b.span()),
            (Self::Jsonb(a), Self::Jsonb(b)) => jsonb::key(a).cmp(&jsonb::key(b)),
            (Self::Uuid(a), Self::Uuid(b)) => a.cmp(b),
            (Self::Bytea(a), Self::Bytea(b)) => a.cmp(b),
            _ => other.is_null().cmp(&self.is_null()),
        }
    }

    /// Appends bytes that compare as the values of one type do. No key is the start of another.
    /// NULL is the byte 0, and no other key begins with 0 or 255.
    pub fn write_key(&self, out: &mut Vec<u8>) {
        match self {
            Self::Null => out.push(0),
            Self::Bool(truth) => out.push(1 + u8::from(*truth)),
            Self::Int(number) | Self::Time(number) | Self::Timestamp(number) => write_int_key(out, *number),
            Self::Date(days) => write_int_key(out, (*days).into()),
            Self::Real(number) => write_int_key(out, float::rank((*number).into())),
            Self::Float(number) => write_int_key(out, float::rank(*number)),
            Self::Numeric(number) => number.write_key(out),
            Self::Text(text) => write_text_key(out, text),
            Self::Char(text) => write_text_key(out, text.trim_end_matches(' ')),
            Self::Interval(interval) => {
                let (days, micros) = interval.span();
                write_int_key(out, days);
                write_int_key(out, micros);
            }
            Self::Jsonb(json) => out.extend(jsonb::key(json)),
            Self::Uuid(bytes) => {
                out.push(1);
                out.extend_from_slice(bytes);
            }
            Self::Bytea(bytes) => {
                out.push(1);
                for &byte in bytes.iter() {
                    out.extend((byte <= 1).then_some(1));
                    out.push(byte);
                }
                out.push(0);
            }
        }
    }

    /// Returns the text that PostgreSQL shows. A timestamp has no zone, and NULL is empty.
    pub fn text(&self) -> Cow<'_, str> {
        match self {
            Self::Text(text) | Self::Char(text) => Cow::Borrowed(text),
            _ => written(|out| self.write_text(out)).into(),
        }
    }

    pub(crate) fn write_text(&self, out: &mut Vec<u8>) {
        match self {
            Self::Null => {}
            Self::Bool(truth) => out.push(if *truth { b't' } else { b'f' }),
            Self::Int(number) => write_decimal(out, *number),
            Self::Real(number) => out.extend(float::text(*number).bytes()),
            Self::Float(number) => out.extend(float::text(*number).bytes()),
            Self::Numeric(number) => number.write_text(out),
            Self::Text(text) | Self::Char(text) => out.extend_from_slice(text.as_bytes()),
            Self::Date(days) => time_text::write_date(out, *days, |_| ()),
            Self::Time(micros) => time_text::write_time(out, *micros),
            Self::Timestamp(at) => time_text::write_timestamp(out, *at, b' ', None),
            Self::Interval(interval) => interval.write_text(out),
            Self::Jsonb(json) => jsonb::write_text(out, json),
            Self::Uuid(bytes) => {
                for (at, byte) in bytes.iter().enumerate() {
                    out.extend(matches!(at, 4 | 6 | 8 | 10).then_some(b'-'));
                    out.extend([byte >> 4, byte & 15].map(|digit| b"0123456789abcdef"[usize::from(digit)]));
                }
            }
            Self::Bytea(bytes) => out.extend("\\x".bytes().chain(hex::encode(bytes).bytes())),
        }
    }
}
