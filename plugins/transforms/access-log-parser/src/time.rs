//! The time of a request: `17/May/2015:10:05:03 +0000`.

use jiff::civil::Date;
use millstream_sdk::find_byte;

use crate::line::{LineError, excerpt};

const MONTHS: [&[u8; 3]; 12] =
    [b"Jan", b"Feb", b"Mar", b"Apr", b"May", b"Jun", b"Jul", b"Aug", b"Sep", b"Oct", b"Nov", b"Dec"];
const EPOCH: Date = Date::constant(1970, 1, 1);
/// The longest form of a time in the output.
const RFC3339: [u8; 29] = *b"0000-00-00T00:00:00.000+00:00";

/// A point in time, as the server's local time and its offset.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Time {
    year: u16,
    month: u16,
    day: u16,
    hour: u16,
    minute: u16,
    /// 60 in a leap second.
    second: u16,
    millis: u16,
    zone_minutes: i16,
    /// The hours from 1970 to the local date, if the calendar has it.
    date_hours: Option<i64>,
}

impl Time {
    /// Parses the default format of Apache and nginx, or ISO 8601 (`$time_iso8601`). Seconds may have decimal places.
    pub(crate) fn parse(time: &[u8]) -> Result<Self, LineError> {
        let parsed = Self::read(time).ok_or_else(|| LineError::Time(excerpt(time)))?;
        if !parsed.exists() {
            return Err(LineError::NoSuchTime(excerpt(time)));
        }
        if parsed.epoch_ms() < 0 {
            return Err(LineError::BeforeEpoch);
        }
        Ok(parsed)
    }

    fn read(time: &[u8]) -> Option<Self> {
        let (local, zone_minutes) = split_zone(time)?;
        let (local, millis) = match find_byte(local, *b".") {
            Some(point) => (&local[..point], millis(&local[point + 1..])?),
            None => (local, 0),
        };
        let (month, [year, day, hour, minute, second]) = match local {
            [d1, d2, b'/', month @ .., b'/', y1, y2, y3, y4, b':', h1, h2, b':', m1, m2, b':', s1, s2] => {
                let named = MONTHS.iter().zip(1..).find(|(name, _)| name.eq_ignore_ascii_case(month));
                let parts: [&[u8]; 5] =
                    [&[*y1, *y2, *y3, *y4], &[*d1, *d2], &[*h1, *h2], &[*m1, *m2], &[*s1, *s2]];
                (named?.1, numbers(parts)?)
            }
            [year @ .., b'-', o1, o2, b'-', d1, d2, b'T', h1, h2, b':', m1, m2, b':', s1, s2] => {
                let year = if year.len() == 4 { year } else { return None };
                let parts: [&[u8]; 5] = [year, &[*d1, *d2], &[*h1, *h2], &[*m1, *m2], &[*s1, *s2]];
                (number(&[*o1, *o2])?, numbers(parts)?)
            }
            _ => return None,
        };
        let date_hours = date(year, month, day).map(|date| date.duration_since(EPOCH).as_hours());
        Some(Self { year, month, day, hour, minute, second, millis, zone_minutes, date_hours })
    }

    /// Returns the time in the format of RFC 3339, with the server's own offset.
    pub(crate) fn to_rfc3339(self, text: &mut [u8; RFC3339.len()]) -> &[u8] {
        let Self { year, month, day, hour, minute, second, millis, zone_minutes, .. } = self;
        *text = RFC3339;
        let put = |digits: &mut [u8], number: u16| {
            let [tens, ones] = [number / 10 % 10, number % 10].map(|digit| b'0' + digit.to_le_bytes()[0]);
            (digits[0], digits[1]) = (tens, ones);
        };
        for (at, number) in
            [(0, year / 100), (2, year), (5, month), (8, day), (11, hour), (14, minute), (17, second)]
        {
            put(&mut text[at..], number);
        }
        put(&mut text[20..], millis / 10);
        put(&mut text[21..], millis);
        let zone = if millis == 0 { 19 } else { 23 };
        if zone_minutes == 0 {
            text[zone] = b'Z';
            return &text[..=zone];
        }
        (text[zone], text[zone + 3]) = (if zone_minutes < 0 { b'-' } else { b'+' }, b':');
        put(&mut text[zone + 1..], zone_minutes.unsigned_abs() / 60);
        put(&mut text[zone + 4..], zone_minutes.unsigned_abs() % 60);
        &text[..zone + 6]
    }

    /// Returns the milliseconds since the Unix epoch.
    pub(crate) fn epoch_ms(self) -> i64 {
        let minutes = (self.date_hours.unwrap_or(0) + i64::from(self.hour)) * 60 + i64::from(self.minute);
        ((minutes - i64::from(self.zone_minutes)) * 60 + i64::from(self.second)) * 1000
            + i64::from(self.millis)
    }

    fn exists(self) -> bool {
        self.date_hours.is_some()
            && self.hour < 24
            && self.minute < 60
            && self.second <= 60
            && self.zone_minutes.unsigned_abs() < 24 * 60
    }
}

fn date(year: u16, month: u16, day: u16) -> Option<Date> {
    Date::new(year.try_into().ok()?, month.try_into().ok()?, day.try_into().ok()?).ok()
}

/// Splits a time into the local time and its offset from UTC in minutes.
fn split_zone(time: &[u8]) -> Option<(&[u8], i16)> {
    let (local, sign, hours, minutes) = match time {
        [local @ .., b'Z'] => return Some((local, 0)),
        [local @ .., b' ', sign, h1, h2, m1, m2] => (local, sign, [*h1, *h2], [*m1, *m2]),
        [local @ .., sign, h1, h2, b':', m1, m2] => (local, sign, [*h1, *h2], [*m1, *m2]),
        _ => return None,
    };
    let minutes = 60 * number(&hours)?.cast_signed() + number(&minutes)?.cast_signed();
    match sign {
        b'+' => Some((local, minutes)),
        b'-' => Some((local, -minutes)),
        _ => None,
    }
}

fn millis(fraction: &[u8]) -> Option<u16> {
    let is_fraction = !fraction.is_empty() && fraction.iter().all(u8::is_ascii_digit);
    let digits = fraction.iter().copied().chain([b'0'; 2]).take(3);
    is_fraction.then(|| digits.fold(0, |millis, digit| millis * 10 + u16::from(digit - b'0')))
}

fn numbers(parts: [&[u8]; 5]) -> Option<[u16; 5]> {
    let mut numbers = [0; 5];
    for (found, digits) in numbers.iter_mut().zip(parts) {
        *found = number(digits)?;
    }
    Some(numbers)
}

/// Parses a number of at most four digits.
fn number(digits: &[u8]) -> Option<u16> {
    digits
        .iter()
        .try_fold(0, |number, &byte| byte.is_ascii_digit().then(|| number * 10 + u16::from(byte - b'0')))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[track_caller]
    fn check(time: &str, rfc3339: &str, epoch_ms: i64) {
        let parsed = Time::parse(time.as_bytes()).unwrap();
        assert_eq!((parsed.to_rfc3339(&mut [0; _]), parsed.epoch_ms()), (rfc3339.as_bytes(), epoch_ms));
    }

    #[test]
    fn times_are_parsed() {
        check("17/May/2015:10:05:03 +0000", "2015-05-17T10:05:03Z", 1_431_857_103_000);
        check("01/Jan/1970:00:00:00 +0000", "1970-01-01T00:00:00Z", 0);
        check("10/Oct/2000:13:55:36 -0700", "2000-10-10T13:55:36-07:00", 971_211_336_000);
        check("29/Feb/2024:23:59:59 +0530", "2024-02-29T23:59:59+05:30", 1_709_231_399_000);
        check("01/Mar/2100:00:00:00 +0000", "2100-03-01T00:00:00Z", 4_107_542_400_000);
        check("31/Dec/2016:23:59:60 +0000", "2016-12-31T23:59:60Z", 1_483_228_800_000);
        check("17/May/2015:10:05:03.07 +0000", "2015-05-17T10:05:03.070Z", 1_431_857_103_070);
        check("2015-05-17T10:05:03Z", "2015-05-17T10:05:03Z", 1_431_857_103_000);
        check("2015-05-17T10:05:03.123456+05:30", "2015-05-17T10:05:03.123+05:30", 1_431_837_303_123);
    }

    #[test]
    fn invalid_times_are_refused() {
        let check = |time: &str, expect| assert_eq!(Time::parse(time.as_bytes()), Err(expect));
        for time in ["", "17/May/2015:10:05:03", "17/Mai/2015:10:05:03 +0000", "1x/May/2015:10:05:03 +0000"] {
            check(time, LineError::Time(time.to_owned()));
        }
        for time in ["2015-05-17", "2015-05-17T10:05Z", "15-05-17T10:05:03Z", "17/May/2015:10:05:03. +0000"] {
            check(time, LineError::Time(time.to_owned()));
        }
        check("2015-13-17T10:05:03Z", LineError::NoSuchTime("2015-13-17T10:05:03Z".to_owned()));
        for time in ["30/Feb/2024", "29/Feb/2100", "00/Jan/2024", "31/Apr/2024"] {
            let time = format!("{time}:00:00:00 +0000");
            check(&time, LineError::NoSuchTime(time.clone()));
        }
        for time in ["24:00:00 +0000", "00:60:00 +0000", "00:00:61 +0000", "00:00:00 +2400"] {
            let time = format!("01/Jan/2024:{time}");
            check(&time, LineError::NoSuchTime(time.clone()));
        }
        check("31/Dec/1969:23:59:59 +0000", LineError::BeforeEpoch);
    }
}
