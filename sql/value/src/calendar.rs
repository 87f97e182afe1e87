//! The Gregorian calendar, in days and microseconds since 1970. The year 0 is 1 BC.
//!
//! The least and the greatest integer stand for `-infinity` and `infinity`.

use std::ops::Range;

use crate::failure::{Result, out_of_range};

pub(crate) const SECOND: i64 = 1_000_000;
pub(crate) const MINUTE: i64 = 60 * SECOND;
pub(crate) const HOUR: i64 = 60 * MINUTE;
pub(crate) const DAY: i64 = 24 * HOUR;
pub(crate) const DAYS_IN_400_YEARS: i64 = 146_097;
/// PostgreSQL counts from here, which shows in how it rounds.
pub(crate) const YEAR_2000: i64 = days_of(2000, 1, 1) * DAY;
/// The first one is the Julian day 0.
pub(crate) const DATES: Range<i64> = days_of(-4713, 11, 24)..days_of(5_874_898, 1, 1);
/// The end leaves room to add any offset without an overflow.
pub(crate) const TIMESTAMPS: Range<i64> = DATES.start * DAY..days_of(294_001, 1, 1) * DAY;

pub(crate) const fn days_of(year: i64, month: i64, day: i64) -> i64 {
    // With years that begin in March, the leap day comes last.
    let year = if month <= 2 { year - 1 } else { year };
    let leap_days = year.div_euclid(4) - year.div_euclid(100) + year.div_euclid(400);
    year * 365 + leap_days + (153 * ((month + 9) % 12) + 2) / 5 + day - 719_469
}

/// Returns the year, the month and the day.
pub(crate) fn civil(days: i64) -> (i64, i64, i64) {
    let quarter_days = 4 * (days + 719_468) + 3;
    let in_century = quarter_days.rem_euclid(DAYS_IN_400_YEARS) as u32 | 3;
    let year = 100 * quarter_days.div_euclid(DAYS_IN_400_YEARS) + i64::from(in_century / 1461);
    let fifths = in_century % 1461 / 4 * 5 + 2;
    let month = (fifths / 153 + 2) % 12 + 1;
    (year + i64::from(month <= 2), month.into(), (fifths % 153 / 5 + 1).into())
}

pub(crate) fn month_length(year: i64, month: i64) -> i64 {
    days_of(year + month / 12, month % 12 + 1, 1) - days_of(year, month, 1)
}

/// Returns `None` if the calendar has no such day.
pub(crate) fn checked_days(year: i64, month: i64, day: i64) -> Option<i64> {
    let exists = (1..=12).contains(&month) && day >= 1 && (day <= 28 || day <= month_length(year, month));
    exists.then(|| days_of(year, month, day))
}

/// Allows 24:00:00 and a leap second.
pub(crate) fn checked_time(hour: i64, minute: i64, micros: i64) -> Option<i64> {
    let exists =
        (0..=24).contains(&hour) && (0..60).contains(&minute) && (0..=MINUTE + SECOND).contains(&micros);
    exists.then(|| hour * HOUR + minute * MINUTE + micros).filter(|time| *time <= DAY)
}

/// Returns 1 for Monday, and 7 for Sunday.
pub(crate) fn weekday(days: i64) -> i64 {
    (days + 3).rem_euclid(7) + 1
}

/// Returns the year and the week of ISO 8601.
pub(crate) fn iso_week(days: i64) -> (i64, i64) {
    let thursday = days + 4 - weekday(days);
    let year = civil(thursday).0;
    (year, (thursday - days_of(year, 1, 1)) / 7 + 1)
}

/// Counts years or centuries as people do: -1 is followed by 1.
pub(crate) fn without_zero(year: i64) -> i64 {
    year - i64::from(year <= 0)
}

pub(crate) fn is_infinite(timestamp: i64) -> bool {
    matches!(timestamp, i64::MIN | i64::MAX)
}

pub(crate) fn is_infinite_date(date: i32) -> bool {
    matches!(date, i32::MIN | i32::MAX)
}

/// Checks the range of a computed timestamp. `None` is an overflow.
#[inline]
pub(crate) fn timestamp(micros: Option<i64>) -> Result<i64> {
    micros.filter(|micros| TIMESTAMPS.contains(micros)).ok_or_else(|| out_of_range("timestamp"))
}

/// Adds microseconds. An infinite timestamp stays as it is.
#[inline]
pub(crate) fn shifted(at: i64, micros: i64) -> Result<i64> {
    if is_infinite(at) { Ok(at) } else { timestamp(at.checked_add(micros)) }
}

pub(crate) fn timestamp_at(days: i64, time: i64) -> Result<i64> {
    timestamp(days.checked_mul(DAY).and_then(|midnight| midnight.checked_add(time)))
}

pub(crate) fn date(days: i64) -> Result<i32> {
    if DATES.contains(&days) { Ok(days as i32) } else { Err(out_of_range("date")) }
}

pub(crate) fn midnight(date: i32) -> Result<i64> {
    match date {
        i32::MIN => Ok(i64::MIN),
        i32::MAX => Ok(i64::MAX),
        _ => timestamp_at(date.into(), 0),
    }
}

pub(crate) fn date_of(timestamp: i64) -> i32 {
    match timestamp {
        i64::MIN => i32::MIN,
        i64::MAX => i32::MAX,
        _ => timestamp.div_euclid(DAY) as i32,
    }
}

/// A unit of time, from short to long.
#[derive(Clone, Copy, PartialEq, PartialOrd)]
pub(crate) enum Unit {
    Microsecond,
    Millisecond,
    Second,
    Minute,
    Hour,
    Day,
    Week,
    Month,
    Quarter,
    Year,
    Decade,
    Century,
    Millennium,
}

impl Unit {
    /// The name must be in lower case.
    pub(crate) fn named(name: &str) -> Option<Self> {
        Some(match name {
            "microsecond" | "microseconds" | "us" | "usec" | "usecs" => Self::Microsecond,
            "millisecond" | "milliseconds" | "ms" | "msec" | "msecs" => Self::Millisecond,
            "second" | "seconds" | "s" | "sec" | "secs" => Self::Second,
            "minute" | "minutes" | "m" | "min" | "mins" => Self::Minute,
            "hour" | "hours" | "h" | "hr" | "hrs" => Self::Hour,
            "day" | "days" | "d" => Self::Day,
            "week" | "weeks" | "w" => Self::Week,
            "month" | "months" | "mon" | "mons" => Self::Month,
            "quarter" | "qtr" => Self::Quarter,
            "year" | "years" | "y" | "yr" | "yrs" => Self::Year,
            "decade" | "decades" => Self::Decade,
            "century" | "centuries" => Self::Century,
            "millennium" | "millennia" | "millenniums" => Self::Millennium,
            _ => return None,
        })
    }

    /// In microseconds up to a week, and in months beyond.
    pub(crate) fn length(self) -> i64 {
        [1, 1000, SECOND, MINUTE, HOUR, DAY, 7 * DAY, 1, 3, 12, 120, 1200, 12_000][self as usize]
    }
}
