//! Reads the names of types.

use millstream_sql_value::Type;
use sqlparser::ast::{CharacterLength, DataType, ExactNumberInfo, TimezoneInfo};

use crate::error::{Place, Result, SqlError, did_you_mean, not_supported};

const NAMES: &str = "boolean, smallint, integer, bigint, numeric, real, double precision, text, varchar, char, date, \
    time, timestamp, timestamptz, interval, jsonb, uuid, bytea";
const LENGTH_MAX: u64 = 10 << 20;

/// Returns the type that a name stands for. `json` is `jsonb`, and times always have microseconds.
pub fn type_of(name: &DataType, place: Place) -> Result<Type> {
    let length = |given: &Option<CharacterLength>, default| match given {
        None => Ok(default),
        Some(CharacterLength::IntegerLength { length: length @ 1..=LENGTH_MAX, unit: None }) => {
            Ok(*length as u32)
        }
        _ => Err(SqlError::new(place, format!("the length of a type must be from 1 to {LENGTH_MAX}"))),
    };
    Ok(match name {
        DataType::Bool | DataType::Boolean => Type::Bool,
        DataType::SmallInt(None) | DataType::Int2(None) => Type::Int2,
        DataType::Int(None) | DataType::Integer(None) | DataType::Int4(None) => Type::Int4,
        DataType::BigInt(None) | DataType::Int8(None) => Type::Int8,
        DataType::Numeric(digits) | DataType::Decimal(digits) | DataType::Dec(digits) => {
            numeric(digits, place)?
        }
        DataType::Real | DataType::Float4 | DataType::Float(ExactNumberInfo::Precision(1..=24)) => {
            Type::Float4
        }
        DataType::DoublePrecision | DataType::Float8 => Type::Float8,
        DataType::Float(ExactNumberInfo::None | ExactNumberInfo::Precision(25..=53)) => Type::Float8,
        DataType::Text => Type::Text,
        DataType::Varchar(given) | DataType::CharacterVarying(given) | DataType::CharVarying(given) => {
            Type::Varchar(length(given, 0)?)
        }
        DataType::Char(given) | DataType::Character(given) => Type::Char(length(given, 1)?),
        DataType::Custom(..) if name.to_string().eq_ignore_ascii_case("bpchar") => Type::Char(0),
        DataType::Date => Type::Date,
        DataType::Time(_, TimezoneInfo::None | TimezoneInfo::WithoutTimeZone) => Type::Time,
        DataType::Timestamp(_, TimezoneInfo::None | TimezoneInfo::WithoutTimeZone) => Type::Timestamp,
        DataType::Timestamp(..) => Type::Timestamptz,
        DataType::Interval { fields: None, precision: None } => Type::Interval,
        DataType::JSON | DataType::JSONB => Type::Jsonb,
        DataType::Uuid => Type::Uuid,
        DataType::Bytea => Type::Bytea,
        DataType::Array(_) => return Err(not_supported(place, "an array type").remedy("use `jsonb`")),
        _ => return Err(unknown(&name.to_string().to_lowercase(), place)),
    })
}

fn numeric(digits: &ExactNumberInfo, place: Place) -> Result<Type> {
    Ok(Type::Numeric(match *digits {
        ExactNumberInfo::None => None,
        ExactNumberInfo::Precision(precision @ 1..=1000) => Some((precision as u16, 0)),
        ExactNumberInfo::PrecisionAndScale(precision @ 1..=1000, scale @ -1000..=1000) => {
            Some((precision as u16, scale as i16))
        }
        _ => {
            return Err(SqlError::new(
                place,
                "numeric needs a precision from 1 to 1000, and a scale from -1000 to 1000",
            ));
        }
    }))
}

fn unknown(name: &str, place: Place) -> SqlError {
    let meant = match name {
        "string" => "text",
        "double" => "double precision",
        "long" | "bigserial" => "bigint",
        "serial" => "integer",
        "datetime" => "timestamp",
        _ => name,
    };
    let remedy = did_you_mean(meant, NAMES.split(", ")).unwrap_or_else(|| format!("use one of {NAMES}"));
    not_supported(place, format!("the type `{name}`")).remedy(remedy)
}
