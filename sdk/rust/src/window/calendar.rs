//! Windows that follow the calendar and the clocks of a time zone.

use std::time::Duration;

use jiff::Timestamp;
use jiff::civil::{Date, DateTime};
use jiff::tz::{AmbiguousOffset, Offset, TimeZone};
use serde::{Deserialize, Serialize};

use super::configured_time;
use super::span::{Span, millis};
use crate::{Error, Result};

const HOUR_MS: i64 = 3_600_000;
const DAY_MS: i64 = 24 * HOUR_MS;
/// 5 January 1970.
const FIRST_MONDAY_MS: i64 = 4 * DAY_MS;
const FIRST_YEAR: i64 = 1970;

/// The length of a window by the calendar. Periods of several days, weeks or months are counted from the first one of
/// 1970, so three months are a quarter.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Period {
    /// A time on the clock.
    Time(Duration),
    /// Days, from midnight to midnight.
    Days(u32),
    /// Weeks, which begin on Monday.
    Weeks(u32),
    /// Months.
    Months(u32),
}

/// A time zone. The plugin has the database of zones in it.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct Zone {
    name: String,
    rules: TimeZone,
}

/// Windows whose bounds are local times. `size` and `every` count in the unit.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Calendar {
    unit: Unit,
    pub(super) size: i64,
    pub(super) every: i64,
    zone: Zone,
}

/// The unit in which a local time is counted.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
enum Unit {
    Ms,
    MsFromMonday,
    Months,
}

/// Reads a period like 30s, 12h, 1d, 2w, 3mo, day, week or month from a plugin's configuration. The error names the key.
pub fn configured_period(key: &str, value: &serde_json::Value) -> Result<Period, String> {
    let count = |unit: &str| value.as_str()?.strip_suffix(unit)?.trim_end().parse::<u32>().ok();
    let period = match value.as_str() {
        Some("day") => Some(Period::Days(1)),
        Some("week") => Some(Period::Weeks(1)),
        Some("month") => Some(Period::Months(1)),
        _ => count("w").map(Period::Weeks).or_else(|| count("mo").map(Period::Months)),
    };
    let period = period.or_else(|| configured_time(key, value).ok().map(Period::Time));
    period.ok_or_else(|| format!("`{key}` is {value}: write a time like 500ms, 30s, 5m, 12h, 1d, 1w or 1mo"))
}

impl Zone {
    /// Reads a name like `Asia/Tokyo` or `UTC`, or an offset like `+09:00`.
    pub fn parse(text: &str) -> Result<Self, String> {
        if text.eq_ignore_ascii_case("UTC") || text == "Z" || offset(text) == Some(Offset::UTC) {
            return Ok(Self::utc());
        }
        let rules = offset(text).map(TimeZone::fixed).or_else(|| TimeZone::get(text).ok());
        let Some(rules) = rules.filter(|rules| !rules.is_unknown()) else {
            return Err(format!(
                "{text:?} is not a time zone: use a name like Asia/Tokyo, or an offset like +09:00"
            ));
        };
        Ok(Self { name: rules.iana_name().unwrap_or(text).to_owned(), rules })
    }

    fn utc() -> Self {
        Self { name: "UTC".to_owned(), rules: TimeZone::UTC }
    }

    /// Returns what the clocks show at a time, in milliseconds since they showed 1970.
    fn local(&self, time: i64) -> Option<i64> {
        let offset = self.rules.to_offset(second_of(time)?);
        Some(time + i64::from(offset.seconds()) * 1000)
    }

    /// Returns the last time up to this one at which the clocks show a multiple of `step`.
    fn last_multiple(&self, time: i64, step: i64) -> Option<i64> {
        let local = self.local(time)?;
        let surplus = local.rem_euclid(step);
        if self.local(time - surplus)? == local - surplus {
            return Some(time - surplus);
        }
        let change = self.rules.preceding(second_of(time + 1000)?).next()?;
        self.last_multiple(change.timestamp().as_millisecond() - 1, step)
    }

    /// Returns the first time from this one on at which the clocks show a multiple of `step`.
    fn next_multiple(&self, time: i64, step: i64) -> Option<i64> {
        let local = self.local(time)?;
        let rest = (-local).rem_euclid(step);
        if self.local(time + rest)? == local + rest {
            return Some(time + rest);
        }
        let change = self.rules.following(second_of(time)?).next()?;
        self.next_multiple(change.timestamp().as_millisecond(), step)
    }

    /// Returns the first time at which the clocks show `local`, or jump over it.
    fn time_of(&self, local: i64) -> Option<i64> {
        let at = |offset: Offset| local - i64::from(offset.seconds()) * 1000;
        match self.rules.to_ambiguous_timestamp(civil(local)?).offset() {
            AmbiguousOffset::Unambiguous { offset } | AmbiguousOffset::Fold { before: offset, .. } => {
                Some(at(offset))
            }
            AmbiguousOffset::Gap { after, .. } => {
                Some(self.rules.following(second_of(at(after))?).next()?.timestamp().as_millisecond())
            }
        }
    }
}

/// Reads `+09:00`, `+0900` or `+09`.
fn offset(text: &str) -> Option<Offset> {
    let (sign, digits) = text.split_at_checked(1)?;
    let (hours, minutes) = digits.split_once(':').or_else(|| digits.split_at_checked(2))?;
    let number = |text: &str| match text.as_bytes() {
        [b'0'..=b'9'] | [b'0'..=b'9', b'0'..=b'9'] => text.parse::<i32>().ok(),
        _ => None,
    };
    let hours = number(hours).filter(|hours| *hours < 24)?;
    let minutes = if digits.len() == 2 && minutes.is_empty() { Some(0) } else { number(minutes) };
    let seconds = hours * 3600 + minutes.filter(|minutes| *minutes < 60)? * 60;
    match sign {
        "+" => Offset::from_seconds(seconds).ok(),
        "-" => Offset::from_seconds(-seconds).ok(),
        _ => None,
    }
}

fn second_of(time: i64) -> Option<Timestamp> {
    Timestamp::from_second(time.div_euclid(1000)).ok()
}

fn civil(local: i64) -> Option<DateTime> {
    Some(Offset::UTC.to_datetime(second_of(local)?))
}

impl PartialEq for Zone {
    fn eq(&self, other: &Self) -> bool {
        self.name == other.name
    }
}

impl Eq for Zone {}

impl TryFrom<String> for Zone {
    type Error = String;

    fn try_from(text: String) -> Result<Self, String> {
        Self::parse(&text)
    }
}

impl From<Zone> for String {
    fn from(zone: Zone) -> Self {
        zone.name
    }
}

/// Returns the span of these periods in UTC.
pub(super) fn span(size: Period, every: Period) -> Result<Span, &'static str> {
    let counted = |period| match period {
        Period::Time(time) => (Unit::Ms, millis(time)),
        Period::Days(days) => (Unit::Ms, i64::from(days) * DAY_MS),
        Period::Weeks(weeks) => (Unit::MsFromMonday, i64::from(weeks) * 7 * DAY_MS),
        Period::Months(months) => (Unit::Months, i64::from(months)),
    };
    let (size_unit, size) = counted(size);
    let (unit, every) = counted(every);
    if (size_unit == Unit::Months) != (unit == Unit::Months) {
        return Err("months differ in length: write both the size and `every` in months, or neither");
    }
    Ok(Calendar { unit, size, every, zone: Zone::utc() }.into_span())
}

/// Moves a span to a zone.
pub(super) fn in_zone(span: Span, zone: Zone) -> Result<Span, &'static str> {
    match span {
        Span::Fixed { size, every } => Ok(Calendar { unit: Unit::Ms, size, every, zone }.into_span()),
        Span::Calendar(calendar) => Ok(Calendar { zone, ..calendar }.into_span()),
        Span::Session { .. } => Err("sessions are the same in each time zone: remove the `zone`"),
    }
}

impl Calendar {
    fn into_span(self) -> Span {
        match self {
            Self { unit: Unit::Ms, size, every, zone } if zone == Zone::utc() => Span::Fixed { size, every },
            calendar => Span::Calendar(calendar),
        }
    }

    /// Passes the start and the end of each window that has this time to `each`, the last one first.
    pub(super) fn windows(&self, time: i64, each: &mut dyn FnMut(i64, i64)) -> Result<()> {
        let mut all = || {
            let (mut start, mut end) = self.last_window(time)?;
            while end > time {
                each(start, end);
                if self.size == self.every {
                    break;
                }
                (start, end) = self.last_window(start - 1)?;
            }
            Some(())
        };
        all().ok_or_else(|| Error::reject(format!("the window of its time {time} ends after the year 9999")))
    }

    /// Returns the start of the first window that begins at this time or later.
    pub(super) fn first_start(&self, time: i64) -> Option<i64> {
        let (_, end) = Self { size: self.every, ..self.clone() }.last_window(time - 1)?;
        Some(end)
    }

    /// Returns the last window that begins at this time or before it.
    fn last_window(&self, time: i64) -> Option<(i64, i64)> {
        if self.unit == Unit::Ms && self.every <= HOUR_MS {
            return self.last_short_window(time);
        }
        let count = self.count_at(time)?;
        let mut first = count - count.rem_euclid(self.every);
        // After the clocks were set back, they show a time of a window that has ended.
        let mut next = self.time_of(first + self.every)?;
        while next <= time {
            first += self.every;
            next = self.time_of(first + self.every)?;
        }
        let end = if self.size == self.every { next } else { self.time_of(first + self.size)? };
        Some((self.time_of(first)?, end))
    }

    /// A short window begins whenever the clocks show a multiple of `every`, also for the second time.
    fn last_short_window(&self, time: i64) -> Option<(i64, i64)> {
        let start = self.zone.last_multiple(time, self.every)?;
        let next = self.zone.next_multiple(start + 1, self.every)?;
        Some((start, if self.size == self.every { next } else { next.max(start + self.size) }))
    }

    /// Returns the local time in the unit.
    fn count_at(&self, time: i64) -> Option<i64> {
        let local = self.zone.local(time)?;
        Some(match self.unit {
            Unit::Ms => local,
            Unit::MsFromMonday => local - FIRST_MONDAY_MS,
            Unit::Months => {
                let date = civil(local)?;
                (i64::from(date.year()) - FIRST_YEAR) * 12 + i64::from(date.month()) - 1
            }
        })
    }

    /// Returns the time of a local time in the unit.
    fn time_of(&self, count: i64) -> Option<i64> {
        self.zone.time_of(match self.unit {
            Unit::Ms => count,
            Unit::MsFromMonday => count + FIRST_MONDAY_MS,
            Unit::Months => {
                let year = i16::try_from(FIRST_YEAR + count.div_euclid(12)).ok()?;
                let month = i8::try_from(count.rem_euclid(12) + 1).ok()?;
                let midnight = Date::new(year, month, 1).ok()?.at(0, 0, 0, 0);
                Offset::UTC.to_timestamp(midnight).ok()?.as_millisecond()
            }
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn span_of(zone: &str, size: &str, every: &str) -> Span {
        let period = |text: &str| configured_period("window", &text.into()).unwrap();
        in_zone(span(period(size), period(every)).unwrap(), Zone::parse(zone).unwrap()).unwrap()
    }

    fn time(text: &str) -> i64 {
        text.parse::<Timestamp>().unwrap().as_millisecond()
    }

    fn windows(span: &Span, time: i64) -> Vec<(i64, i64)> {
        let mut found = Vec::new();
        span.windows(time, |start, end| found.push((start, end))).unwrap();
        found
    }

    #[test]
    fn windows_follow_the_calendar() {
        for (zone, size, start, end) in [
            ("Asia/Tokyo", "day", "2026-03-02T00:00+09:00", "2026-03-03T00:00+09:00"),
            ("+09:00", "1d", "2026-03-02T00:00+09:00", "2026-03-03T00:00+09:00"),
            ("-0330", "1d", "2026-03-02T00:00-03:30", "2026-03-03T00:00-03:30"),
            ("+05:30", "1h", "2026-03-02T10:00+05:30", "2026-03-02T11:00+05:30"),
            ("UTC", "week", "2026-03-02T00:00Z", "2026-03-09T00:00Z"),
            ("UTC", "1mo", "2024-02-01T00:00Z", "2024-03-01T00:00Z"),
            ("Europe/Berlin", "3mo", "2025-10-01T00:00+02:00", "2026-01-01T00:00+01:00"),
            ("Europe/Berlin", "1w", "2026-03-23T00:00+01:00", "2026-03-30T00:00+02:00"),
            ("Europe/Berlin", "1d", "2026-03-29T00:00+01:00", "2026-03-30T00:00+02:00"),
            ("Europe/Berlin", "1d", "2026-10-25T00:00+02:00", "2026-10-26T00:00+01:00"),
            ("Europe/Berlin", "6h", "2026-10-25T00:00+02:00", "2026-10-25T06:00+01:00"),
            ("Europe/Berlin", "1h", "2026-10-25T02:00+02:00", "2026-10-25T02:00+01:00"),
            ("Europe/Berlin", "1h", "2026-10-25T02:00+01:00", "2026-10-25T03:00+01:00"),
            // A day without a midnight, and one with two.
            ("America/Sao_Paulo", "1d", "2018-11-04T01:00-02:00", "2018-11-05T00:00-02:00"),
            ("America/Havana", "1d", "2023-11-05T00:00-04:00", "2023-11-06T00:00-05:00"),
            // The next day was skipped.
            ("Pacific/Apia", "1d", "2011-12-29T00:00-10:00", "2011-12-31T00:00+14:00"),
            // The clocks move by half an hour.
            ("Australia/Lord_Howe", "1h", "2023-10-01T01:00+10:30", "2023-10-01T03:00+11:00"),
            ("Australia/Lord_Howe", "1h", "2023-04-02T01:00+11:00", "2023-04-02T02:00+10:30"),
        ] {
            let span = span_of(zone, size, size);
            let (start, end) = (time(start), time(end));
            for time in [start, start.midpoint(end), end - 1] {
                assert_eq!(windows(&span, time), [(start, end)], "{size} in {zone} at {time}");
            }
            assert_eq!((span.first_start(start), span.first_start(start + 1)), (start, end), "{zone}");
        }
    }

    #[test]
    fn each_time_is_in_one_window() {
        for (zone, day) in [
            ("Europe/Berlin", "2026-03-28T00:00Z"),
            ("Europe/Berlin", "2026-10-24T00:00Z"),
            ("Australia/Lord_Howe", "2023-03-31T00:00Z"),
            ("Australia/Lord_Howe", "2023-09-29T00:00Z"),
            ("Pacific/Apia", "2011-12-29T00:00Z"),
        ] {
            for size in ["7m", "20m", "45m", "1h", "90m", "2h", "5h", "1d"] {
                let span = span_of(zone, size, size);
                let mut last = windows(&span, time(day))[0];
                for time in (time(day)..).step_by(60_000).take(3 * 24 * 60) {
                    let window = windows(&span, time)[0];
                    let follows = if time < last.1 { window == last } else { window.0 == last.1 };
                    assert!(follows && time < window.1, "{size} in {zone} at {time}: {last:?}, {window:?}");
                    last = window;
                }
            }
        }
    }

    #[test]
    fn periods_can_hop() {
        let months = windows(&span_of("Asia/Tokyo", "2mo", "1mo"), time("2026-01-31T15:00Z"));
        let first = |month: u8| time(&format!("2026-{month:02}-01T00:00+09:00"));
        assert_eq!(months, [(first(2), first(4)), (first(1), first(3))]);
        assert_eq!(windows(&span_of("Europe/Berlin", "1w", "1d"), time("2026-03-30T12:00Z")).len(), 7);
        assert_eq!(windows(&span_of("Europe/Berlin", "1h", "15m"), time("2026-03-29T01:00Z")).len(), 4);
        assert!(span(Period::Months(1), Period::Days(1)).is_err());
    }

    #[test]
    fn odd_zones_and_times_are_errors() {
        for zone in ["", "+", "+9x", "+24:00", "+09:60", "09:00", "+-9:00", "Tokyo", "é", "Etc/Unknown"] {
            assert!(Zone::parse(zone).is_err(), "{zone}");
        }
        for size in ["1h", "1d", "1mo"] {
            assert!(span_of("Asia/Tokyo", size, size).windows(i64::MAX, |_, _| ()).is_err());
        }
        assert!(span_of("+09", "4000000000mo", "4000000000mo").windows(0, |_, _| ()).is_err());
    }
}
