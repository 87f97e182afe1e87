//! Writes numbers as times, and checks the times whose text the server would guess or cut.

use std::borrow::Cow;

use jiff::tz::Offset;
use jiff::{SignedDuration, Timestamp};
use millstream_sdk::Decimal;
use millstream_sdk::prelude::*;

use crate::config::Unit;
use crate::table::Class;

const SECOND: i128 = 1_000_000_000;
const DAY: i128 = 86_400 * SECOND;
/// Debezium's numbers for the infinite timestamps of PostgreSQL, in any unit.
const INFINITIES: [(&str, &str); 4] = [
    ("9223372036825200000", "infinity"),
    ("9223372036854775807", "infinity"),
    ("-9223372036832400000", "-infinity"),
    ("-9223372036854775808", "-infinity"),
];
const MONTHS: [&str; 12] =
    ["Jan", "Feb", "Mar", "Apr", "May", "Jun", "Jul", "Aug", "Sep", "Oct", "Nov", "Dec"];

/// Returns the date and time of a number of units since 1970.
pub(crate) fn timestamp(json: &str, unit: Unit) -> Result<String> {
    if let Some((_, text)) = INFINITIES.iter().find(|(number, _)| *number == json) {
        return Ok((*text).to_owned());
    }
    let time = nanoseconds(json, unit).ok().and_then(|time| Timestamp::from_duration(time).ok());
    let time = Offset::UTC
        .to_datetime(time.ok_or("the time is not within the years -9999 to 9999: check its unit")?);
    Ok(if unit == Unit::Days { time.date().to_string() } else { time.to_string() })
}

/// Returns the time of a number of units since midnight.
pub(crate) fn time_of_day(json: &str, unit: Unit) -> Result<String> {
    match (0..=DAY).contains(&nanoseconds(json, unit)?.as_nanos()) {
        true => duration(json, unit),
        false => Err(Error::reject("the time is not within a day: check its unit")),
    }
}

/// Returns a number of units as hours, minutes and seconds.
pub(crate) fn duration(json: &str, unit: Unit) -> Result<String> {
    let time = nanoseconds(json, unit)?;
    let (sign, time) = (if time.is_negative() { "-" } else { "" }, time.unsigned_abs());
    let (seconds, fraction) = (time.as_secs(), format!(".{:09}", time.subsec_nanos()));
    let fraction = fraction.trim_end_matches('0').trim_end_matches('.');
    Ok(format!("{sign}{:02}:{:02}:{:02}{fraction}", seconds / 3600, seconds / 60 % 60, seconds % 60))
}

fn nanoseconds(json: &str, unit: Unit) -> Result<SignedDuration> {
    let (factor, exponent) = match unit {
        Unit::Days => (86_400, 9),
        Unit::S => (1, 9),
        Unit::Ms => (1, 6),
        Unit::Us => (1, 3),
        Unit::Ns => (1, 0),
    };
    let shifted =
        || Decimal::parse(&format!("{}e{exponent}", Decimal::parse(json)?))?.to_string().parse().ok();
    let count = json
        .parse::<i64>()
        .map_or_else(|_| shifted(), |count| Some(i128::from(count) * 10_i128.pow(exponent)));
    let time = count.and_then(|count| count.checked_mul(factor)).and_then(|total| {
        Some(SignedDuration::new((total / SECOND).try_into().ok()?, (total % SECOND) as i32))
    });
    time.ok_or_else(|| Error::reject("the number is too large for a time, or finer than a nanosecond"))
}

/// Adapts the text to a column of times. Returns true if the column loses a part of it.
pub(crate) fn fit(text: &mut Cow<'_, str>, class: Class) -> Result<bool> {
    match class {
        Class::Interval { digits } => Ok(fraction_digits(text) > digits),
        Class::Time { has_zone, digits } => {
            let (clock, zone) = split_clock(text);
            if !clock.contains(':') {
                return Err(Error::reject("write a time of day in ISO 8601, like 15:04:05"));
            }
            if !has_zone && !is_utc(zone) && !matches!(zone, "AM" | "PM") {
                return Err(Error::reject("the column would ignore the time zone: use the type timetz"));
            }
            Ok(fraction_digits(clock) > digits)
        }
        _ => {
            let (changed, is_rounded) = fit_date(text, class)?;
            if let Some(changed) = changed {
                *text = changed.into();
            }
            Ok(is_rounded)
        }
    }
}

/// Does the same for a date or a timestamp. Returns a text only if the server needs another one.
fn fit_date(text: &str, class: Class) -> Result<(Option<String>, bool)> {
    let (text, era) = text.strip_suffix(" BC").map_or((text, ""), |text| (text, " BC"));
    let Some((year, month_and_day, rest)) = split_date(text) else {
        // The server would guess the order of 01/02/03, and `now` is another time at each attempt.
        let is_infinite = text.trim_start_matches(['-', '+']).eq_ignore_ascii_case("infinity");
        return match class {
            _ if is_infinite => Ok((None, false)),
            Class::Timestamp { has_zone: true, digits }
                if MONTHS.iter().any(|month| text.contains(month)) =>
            {
                Ok((None, fraction_digits(text) > digits))
            }
            _ => Err(Error::reject("write a time in ISO 8601, like 2024-01-31 or 2024-01-31T15:04:05Z")),
        };
    };
    let (clock, zone) = split_clock(rest.trim_start_matches(['T', 't', ' ']));
    let is_rounded = match class {
        Class::Timestamp { has_zone: false, .. } if !is_utc(zone) => {
            // The server would ignore the offset.
            let time = format!("{year}{month_and_day}T{clock}{zone}").parse::<Timestamp>().ok();
            let unknown = "write the time zone as an offset, like +02:00, or use the type timestamptz";
            let time = time.filter(|_| era.is_empty()).ok_or(unknown)?.to_string();
            let (changed, is_rounded) = fit_date(&time, class)?;
            return Ok((Some(changed.unwrap_or(time)), is_rounded));
        }
        Class::Timestamp { digits, .. } => fraction_digits(clock) > digits,
        _ => clock.bytes().any(|byte| matches!(byte, b'1'..=b'9')),
    };
    // The server knows no year 0 and no sign.
    let is_unusual = year.starts_with(['+', '-']) || year == "0000";
    let changed = is_unusual.then(|| year.parse::<i64>().ok()).flatten().map(|year| match year {
        1.. => format!("{year:04}{month_and_day}{rest}{era}"),
        _ => format!("{:04}{month_and_day}{rest} BC{era}", year.unsigned_abs() + 1),
    });
    Ok((changed, is_rounded))
}

/// Splits a text into a year, `-MONTH-DAY`, and the rest.
fn split_date(text: &str) -> Option<(&str, &str, &str)> {
    let bytes = text.as_bytes();
    let end_of_digits = |at: usize| at + bytes[at..].iter().take_while(|byte| byte.is_ascii_digit()).count();
    let end_of_part = |at: usize| matches!(bytes.get(at), Some(b'-' | b'/')).then(|| end_of_digits(at + 1));
    let start = usize::from(text.starts_with(['+', '-']));
    let year = Some(end_of_digits(start)).filter(|end| end - start >= 4)?;
    let day = end_of_part(end_of_part(year)?)?;
    Some((&text[..year], &text[year..day], &text[day..]))
}

/// Splits a text into a time of day and its zone.
fn split_clock(text: &str) -> (&str, &str) {
    let end = text.bytes().take_while(|byte| matches!(byte, b'0'..=b':' | b'.')).count();
    (&text[..end], text[end..].trim_ascii())
}

fn is_utc(zone: &str) -> bool {
    matches!(zone, "" | "Z" | "z" | "UTC" | "GMT" | "+00" | "+0000" | "+00:00" | "-00:00")
}

/// Returns the number of digits after the last point, without zeros at their end.
fn fraction_digits(text: &str) -> usize {
    let Some(point) = text.bytes().rposition(|byte| byte == b'.') else { return 0 };
    let digits = text[point + 1..].bytes().take_while(u8::is_ascii_digit);
    (1..).zip(digits).filter(|(_, digit)| *digit != b'0').last().map_or(0, |(count, _)| count)
}
