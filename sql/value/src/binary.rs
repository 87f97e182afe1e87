//! The form of values in state and in shuffles: a tag, and then the content. Stored data depends on these tags.

use millstream_value::scan;

use crate::bytes::{read_as, read_bytes, read_int, write_bytes, write_int};
use crate::calendar::DAY;
use crate::interval::Interval;
use crate::numeric::Numeric;
use crate::value::Value;
use crate::whole::Whole;

const NULL: u8 = 0;
const FALSE: u8 = 1;
const TRUE: u8 = 2;
const INT: u8 = 3;
const REAL: u8 = 4;
const FLOAT: u8 = 5;
const NUMERIC: u8 = 6;
const NUMERIC_NOT_FINITE: u8 = 7;
const TEXT: u8 = 8;
const CHAR: u8 = 9;
const DATE: u8 = 10;
const TIME: u8 = 11;
const TIMESTAMP: u8 = 12;
const INTERVAL: u8 = 13;
const JSONB: u8 = 14;
const UUID: u8 = 15;
const BYTEA: u8 = 16;

#[inline]
fn tagged(out: &mut Vec<u8>, tag: u8) -> &mut Vec<u8> {
    out.push(tag);
    out
}

fn read_array<const N: usize>(input: &mut &[u8]) -> Option<[u8; N]> {
    input.split_off(..N)?.try_into().ok()
}

fn read_text<'a>(input: &mut &'a [u8]) -> Option<&'a str> {
    str::from_utf8(read_bytes(input)?).ok()
}

impl Value {
    /// Appends the value. Two values have the same bytes exactly if they are `==`.
    pub fn write(&self, out: &mut Vec<u8>) {
        match self {
            Self::Null => out.push(NULL),
            Self::Bool(truth) => out.push(if *truth { TRUE } else { FALSE }),
            Self::Int(number) => write_int(tagged(out, INT), *number),
            // The bits of a computed NaN depend on the processor.
            Self::Real(number) if number.is_nan() => tagged(out, REAL).extend([0xff; 4]),
            Self::Float(number) if number.is_nan() => tagged(out, FLOAT).extend([0xff; 8]),
            Self::Real(number) => tagged(out, REAL).extend_from_slice(&number.to_le_bytes()),
            Self::Float(number) => tagged(out, FLOAT).extend_from_slice(&number.to_le_bytes()),
            Self::Numeric(Numeric::Finite(digits, scale)) => digits.write(*scale, tagged(out, NUMERIC)),
            Self::Numeric(special) => write_int(tagged(out, NUMERIC_NOT_FINITE), special.sign()),
            Self::Text(text) => write_bytes(tagged(out, TEXT), text.as_bytes()),
            Self::Char(text) => write_bytes(tagged(out, CHAR), text.as_bytes()),
            Self::Date(days) => write_int(tagged(out, DATE), (*days).into()),
            Self::Time(micros) => write_int(tagged(out, TIME), *micros),
            Self::Timestamp(at) => tagged(out, TIMESTAMP).extend_from_slice(&at.to_le_bytes()),
            Self::Interval(interval) => {
                write_int(tagged(out, INTERVAL), interval.months.into());
                write_int(out, interval.days.into());
                write_int(out, interval.micros);
            }
            Self::Jsonb(json) => write_bytes(tagged(out, JSONB), json.as_bytes()),
            Self::Uuid(bytes) => tagged(out, UUID).extend_from_slice(bytes),
            Self::Bytea(bytes) => write_bytes(tagged(out, BYTEA), bytes),
        }
    }

    /// Reads a value, and moves behind it. Returns `None` if the bytes are not a value.
    pub fn read(input: &mut &[u8]) -> Option<Self> {
        Some(match *input.split_off_first()? {
            NULL => Self::Null,
            FALSE => Self::Bool(false),
            TRUE => Self::Bool(true),
            INT => Self::Int(read_int(input)?),
            REAL => Self::Real(f32::from_le_bytes(read_array(input)?)),
            FLOAT => Self::Float(f64::from_le_bytes(read_array(input)?)),
            NUMERIC => {
                let (digits, scale) = Whole::read(input)?;
                Self::Numeric(Numeric::new(digits, scale).ok()?)
            }
            NUMERIC_NOT_FINITE => match read_int(input)? {
                0 => Self::Numeric(Numeric::NaN),
                sign => Self::Numeric(Numeric::Infinite(sign.signum())),
            },
            TEXT => Self::Text(read_text(input)?.into()),
            CHAR => Self::Char(read_text(input)?.into()),
            DATE => Self::Date(read_as(input)?),
            TIME => Self::Time(read_int(input).filter(|micros| (0..=DAY).contains(micros))?),
            TIMESTAMP => Self::Timestamp(i64::from_le_bytes(read_array(input)?)),
            INTERVAL => Self::Interval(Interval {
                months: read_as(input)?,
                days: read_as(input)?,
                micros: read_int(input)?,
            }),
            JSONB => Self::Jsonb(scan::trimmed(read_text(input)?)?.into()),
            UUID => Self::Uuid(read_array(input)?),
            BYTEA => Self::Bytea(read_bytes(input)?.into()),
            _ => return None,
        })
    }
}
