//! Dates and times, in UTC. As in jq, a time is seconds since 1970, or a broken-down time: an array of year, month from
//! 0, day, hour, minute, second, weekday and day of the year from 0.

use jiff::Timestamp;
use jiff::civil::Date;
use jiff::fmt::strtime::{BrokenDownTime, Config, PosixCustom};
use jiff::tz::{Offset, TimeZone};

use super::strptime::{self, Fields};
use super::{Function, functions};
use crate::mode;
use crate::value::{Error, Result, Value};

pub(super) const ALL: &[Function] = functions! {
    "now" / 0 => |_, _| Ok((Timestamp::now().as_microsecond() as f64 / 1e6).into()),
    "gmtime" / 0 => |input, _| gmtime(&input),
    "mktime" / 0 => |input, _| Ok(mktime(&input)?.as_second().into()),
    "strftime" / 1 => |input, arguments| strftime(&input, &arguments[0]),
    "strptime" / 1 => |input, arguments| parse(&input, &arguments[0]),
    "todate" / 0 => |input, _| strftime(&input, &ISO_8601.into()),
    "fromdate" / 0 => |input, _| from_date(&input),
};

const ISO_8601: &str = "%Y-%m-%dT%H:%M:%SZ";

fn timestamp(seconds: f64) -> Result<Timestamp> {
    let time = Timestamp::from_second(seconds as i64).ok().filter(|_| !seconds.is_nan());
    time.ok_or_else(|| {
        Value::from(seconds)
            .error("is not a time before the year 10000: if it is milliseconds, divide it by 1000")
    })
}

fn gmtime(input: &Value) -> Result {
    let seconds = input.as_number().ok_or_else(|| Error::str("gmtime() requires numeric inputs"))?;
    let time = Offset::UTC.to_datetime(timestamp(seconds)?);
    let [month, day, hour, minute, second] =
        [time.month() - 1, time.day(), time.hour(), time.minute(), time.second()].map(f64::from);
    let fields = [time.year().into(), month, day, hour, minute, second + (seconds - seconds.floor())];
    Ok(broken_down(fields, time.date()))
}

fn broken_down(fields: Fields, date: Date) -> Value {
    let days = [date.weekday().to_sunday_zero_offset().into(), f64::from(date.day_of_year() - 1)];
    fields.into_iter().chain(days).map(Value::Number).collect()
}

fn mktime(input: &Value) -> Result<Timestamp> {
    let fields = input.as_array().unwrap_or_default().iter().take(6).map_while(Value::as_number);
    let fields = Fields::try_from(fields.collect::<Vec<_>>());
    from_fields(
        fields.map_err(|_| input.error("is not a broken-down time: make one with gmtime or strptime"))?,
    )
}

/// A field beyond its range carries over, so that programs can add months and days.
fn from_fields(fields: Fields) -> Result<Timestamp> {
    let [year, month, day, hour, minute, second] = fields.map(f64::trunc);
    let first = Date::new((year + month.div_euclid(12.0)) as i16, month.rem_euclid(12.0) as i8 + 1, 1);
    let first = first.and_then(|first| Offset::UTC.to_timestamp(first.into())).map_err(Error::str)?;
    timestamp(first.as_second() as f64 + (((day - 1.0) * 24.0 + hour) * 60.0 + minute) * 60.0 + second)
}

fn strftime(input: &Value, format: &Value) -> Result {
    let format = format.as_text().ok_or_else(|| Error::str("strftime/1 requires a string format"))?;
    let time = match (input, input.as_number()) {
        (_, Some(seconds)) => timestamp(seconds)?,
        (Value::Array(_), _) => mktime(input)?,
        _ => return Err(Error::str("strftime/1 requires parsed datetime inputs")),
    };
    let config = Config::new().custom(PosixCustom::new()).lenient(true);
    let time = time.to_zoned_datetime(TimeZone::UTC);
    BrokenDownTime::from(&time).to_string_with_config(&config, &**format).map(Value::from).map_err(Error::str)
}

fn parse(input: &Value, format: &Value) -> Result {
    let Some((text, format)) = input.as_text().zip(format.as_text()) else {
        return Err(Error::str("strptime/1 requires string inputs and arguments"));
    };
    let (fields, offset) = strptime::parse(text, format).ok_or_else(|| {
        Error::str(format_args!("date \"{}\" does not match format \"{}\"", &**text, &**format))
    })?;
    if offset != 0.0 && mode::applies_offset() {
        return gmtime(&(from_fields(fields)?.as_second() as f64 - offset).into());
    }
    let [year, month, day, ..] = fields;
    let date = Offset::UTC.to_datetime(from_fields([year, month, day, 0.0, 0.0, 0.0])?).date();
    Ok(broken_down(fields, date))
}

/// Reads what jq reads, and also fractions of seconds and offsets.
fn from_date(input: &Value) -> Result {
    let by_jq = parse(input, &ISO_8601.into()).and_then(|time| mktime(&time));
    let time = by_jq.or_else(|error| input.as_text().and_then(|text| text.parse().ok()).ok_or(error))?;
    Ok((time.as_microsecond() as f64 / 1e6).into())
}
