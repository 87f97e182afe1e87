//! Converts a JSON value to the value of a scalar column. Nothing is rounded or cut: a value fits, or it is refused.

use std::borrow::Cow;
use std::ops::Range;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD_PAD_INDIFFERENT;
use jiff::civil::{Date, DateTime, Time};
use jiff::tz::Offset;
use jiff::{SignedDuration, Timestamp};
use millstream_sdk::{Decimal, json_text};

use crate::columns::Scalar;

const NANOS_PER_MICRO: i128 = 1000;
const NANOS_PER_MILLI: i128 = 1_000_000;
const SECONDS_PER_DAY: i64 = 24 * 60 * 60;
/// A longer text is no number that fits a column, so it is not parsed.
const NUMBER_BYTES_MAX: usize = 1100;
/// These numbers are far more likely seconds from 1973 on than milliseconds before March 1973.
const LIKELY_SECONDS: Range<i64> = 100_000_000..100_000_000_000;
/// The end of the year 9999. A larger number has a smaller unit.
const EPOCH_MS_MAX: i64 = 253_402_300_799_999;

/// A value in one of Parquet's physical types.
#[derive(Clone, Debug, PartialEq)]
pub(crate) enum Cell<'a> {
    Boolean(bool),
    Int32(i32),
    Int64(i64),
    Float(f32),
    Double(f64),
    /// The digits of a decimal, without its point.
    Int128(i128),
    Bytes(Cow<'a, [u8]>),
}

/// Returns `None` if the value does not fit. `json` is valid, and not null. Numbers may be in strings.
pub(crate) fn convert(json: &str, to: Scalar) -> Option<Cell<'_>> {
    if matches!(to, Scalar::Json | Scalar::EmptyObject) || (to == Scalar::AnyText && !json.starts_with('"')) {
        return Some(Cell::Bytes(json.as_bytes().into()));
    }
    let text = json_text(json).ok()?;
    let number = text.as_deref().unwrap_or(json);
    Some(match to {
        Scalar::Boolean => Cell::Boolean(json.parse().ok()?),
        Scalar::Int32 => Cell::Int32(scaled(number, 0)?.try_into().ok()?),
        Scalar::Int64 => Cell::Int64(scaled(number, 0)?.try_into().ok()?),
        Scalar::Uint64 => Cell::Int64(u64::try_from(scaled(number, 0)?).ok()?.cast_signed()),
        Scalar::Float => Cell::Float(float(number, f32::DIGITS)?),
        Scalar::Double => Cell::Double(float(number, f64::DIGITS)?),
        Scalar::Decimal { precision, scale } => {
            let fits = |digits: &i128| digits.unsigned_abs() < 10_u128.pow(precision.into());
            Cell::Int128(scaled(number, scale).filter(fits)?)
        }
        Scalar::Null | Scalar::Json | Scalar::EmptyObject => return None,
        Scalar::String | Scalar::AnyText => Cell::Bytes(match text? {
            Cow::Borrowed(text) => text.as_bytes().into(),
            Cow::Owned(text) => text.into_bytes().into(),
        }),
        Scalar::Bytes => Cell::Bytes(STANDARD_PAD_INDIFFERENT.decode(&*text?).ok()?.into()),
        Scalar::Date => Cell::Int32(days(&text?)?),
        Scalar::Time => {
            let text = text.filter(|text| text.bytes().all(|byte| matches!(byte, b'0'..=b':' | b'.')))?;
            let since = text.parse::<Time>().ok()?.duration_since(Time::midnight());
            Cell::Int64(in_unit(since.as_nanos(), NANOS_PER_MICRO)?)
        }
        Scalar::Timestamp { is_utc, has_nanos } => {
            let nanos = match &text {
                Some(text) => since_epoch(text).filter(|(_, has_zone)| *has_zone == is_utc)?.0.as_nanos(),
                None => i128::from(epoch_ms(json)?) * NANOS_PER_MILLI,
            };
            Cell::Int64(in_unit(nanos, if has_nanos { 1 } else { NANOS_PER_MICRO })?)
        }
    })
}

/// Returns the time since 1970 of an ISO 8601 text, and true if the text has a zone. Without one, it counts as UTC.
pub(crate) fn since_epoch(text: &str) -> Option<(SignedDuration, bool)> {
    let epoch = Offset::UTC.to_datetime(Timestamp::UNIX_EPOCH);
    // `Timestamp` ends a day before the year 9999 does, and databases use its last day for "never".
    let (local, has_zone) = text.strip_suffix(['Z', 'z']).map_or((text, false), |local| (local, true));
    let has_offset = local.get("YYYY-MM-DD".len()..)?.contains(['+', '-', '[']);
    match has_offset {
        true => Some((text.parse::<Timestamp>().ok()?.as_duration(), true)),
        false => Some((local.parse::<DateTime>().ok()?.duration_since(epoch), has_zone)),
    }
}

/// Returns a number of milliseconds since 1970, unless it seems to have another unit.
pub(crate) fn epoch_ms(number: &str) -> Option<i64> {
    let number = i64::try_from(scaled(number, 0)?).ok()?;
    let size = number.checked_abs()?;
    (size <= EPOCH_MS_MAX && !LIKELY_SECONDS.contains(&size)).then_some(number)
}

/// Returns the end of an error for a number that is no time, and otherwise nothing.
pub(crate) fn unit_hint(json: &str) -> &'static str {
    match scaled(json, 0).is_some() && epoch_ms(json).is_none() {
        true => ": the number seems to count seconds or microseconds, so convert it with builtin:jq",
        false => "",
    }
}

fn days(text: &str) -> Option<i32> {
    // The parser would accept a time behind the date, and forget it.
    let date: Date = text.parse().ok().filter(|_| text.len() == "YYYY-MM-DD".len())?;
    (date.duration_since(jiff::civil::date(1970, 1, 1)).as_secs() / SECONDS_PER_DAY).try_into().ok()
}

fn in_unit(nanos: i128, unit: i128) -> Option<i64> {
    (nanos % unit == 0).then(|| (nanos / unit).try_into().ok())?
}

/// Returns a number with all its digits and without an exponent, unless that would have over a thousand zeros.
pub(crate) fn plain(number: &str) -> Option<String> {
    (number.len() <= NUMBER_BYTES_MAX).then(|| Decimal::parse(number))?.map(|number| number.to_string())
}

/// Returns the number times 10 to the power of `scale`, if that is whole.
fn scaled(number: &str, scale: u8) -> Option<i128> {
    if let Ok(whole) = number.parse::<i64>() {
        return i128::from(whole).checked_mul(10_i128.pow(scale.into()));
    }
    millstream_sdk::Number::parse(number)?.times_ten_to(scale.into())
}

/// Returns a float that gives the same number if it is printed again. Any number of up to `digits` digits does.
fn float<F: std::str::FromStr + std::fmt::LowerExp>(number: &str, digits: u32) -> Option<F> {
    let float: F = (number.len() <= NUMBER_BYTES_MAX).then(|| number.parse().ok())??;
    let is_short = number.len() <= digits as usize && number.bytes().all(|byte| byte <= b'9');
    if is_short || matches!(number, "NaN" | "Infinity" | "-Infinity") {
        return Some(float);
    }
    let exact = Decimal::parse(number)?;
    let mantissa = number.split(['e', 'E']).next()?.replace(['-', '.'], "");
    let places = mantissa.trim_matches('0').len().saturating_sub(1);
    // Most programs print the fewest digits that identify a float, and some print 17.
    let is_same = |printed: String| Decimal::parse(&printed).is_some_and(|printed| printed == exact);
    (is_same(format!("{float:e}")) || is_same(format!("{float:.places$e}"))).then_some(float)
}
