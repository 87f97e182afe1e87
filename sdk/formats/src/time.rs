//! Dates and times as ISO 8601 text, in the Gregorian calendar.
//!
//! Any 64-bit number of milliseconds has a text: years outside 0 to 9999 get a sign, as in Java and JavaScript. Calendar
//! libraries end at the year 9999, and producers use the largest number for "never".

use crate::json;

const DAY_SECONDS: i64 = 86_400;
/// The calendar repeats after 400 years. Here years begin in March, so that the leap day is their last day.
const ERA_DAYS: i64 = 146_097;
/// The days from 0000-03-01 to 1970-01-01.
const EPOCH_DAYS: i64 = 719_468;

/// A date and a time, as [`read_date_time`] finds them.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) struct DateTime {
    /// Since 1970 in UTC: the offset is subtracted already.
    pub(crate) seconds: i64,
    pub(crate) nanos: u32,
    /// `None` if the text has neither `Z` nor an offset.
    pub(crate) offset_seconds: Option<i32>,
}

/// Writes days since 1970 as a string.
pub(crate) fn write_date(days: i64, out: &mut Vec<u8>) {
    out.push(b'"');
    push_date(days, out);
    out.push(b'"');
}

/// Writes a string with 0, 3, 6 or 9 `digits` after the point, and with `Z` if it is UTC.
pub(crate) fn write_date_time(seconds: i64, nanos: u32, digits: u32, is_utc: bool, out: &mut Vec<u8>) {
    out.push(b'"');
    push_date(seconds.div_euclid(DAY_SECONDS), out);
    out.push(b'T');
    push_time(seconds.rem_euclid(DAY_SECONDS) as u32, nanos, digits, out);
    if is_utc {
        out.push(b'Z');
    }
    out.push(b'"');
}

/// Writes a time of day as a string. `seconds` is at most that of 24:00.
pub(crate) fn write_time(seconds: u32, nanos: u32, digits: u32, out: &mut Vec<u8>) {
    out.push(b'"');
    push_time(seconds, nanos, digits, out);
    out.push(b'"');
}

/// Reads `2024-01-02` as days since 1970.
pub(crate) fn read_date(text: &str) -> Option<i64> {
    let mut text = Text(text.as_bytes());
    text.date().filter(|_| text.0.is_empty())
}

/// Reads `03:04`, `03:04:05` or `03:04:05.678` as seconds and nanoseconds.
pub(crate) fn read_time(text: &str) -> Option<(u32, u32)> {
    let mut text = Text(text.as_bytes());
    text.time().filter(|_| text.0.is_empty())
}

/// Reads a date, optionally followed by `T` or a blank and a time, and then optionally by `Z` or an offset.
pub(crate) fn read_date_time(text: &str) -> Option<DateTime> {
    let mut text = Text(text.as_bytes());
    let days = text.date()?;
    let has_time = text.take(b"Tt ").is_some();
    let (seconds, nanos) = if has_time { text.time()? } else { (0, 0) };
    let offset_seconds = if has_time && !text.0.is_empty() { Some(text.offset()?) } else { None };
    let seconds = days * DAY_SECONDS + i64::from(seconds) - i64::from(offset_seconds.unwrap_or(0));
    text.0.is_empty().then_some(DateTime { seconds, nanos, offset_seconds })
}

#[inline(always)]
fn pair(number: u32) -> [u8; 2] {
    [b'0' + (number / 10) as u8, b'0' + (number % 10) as u8]
}

#[inline(always)]
fn triple(number: u32) -> [u8; 3] {
    let [tens, ones] = pair(number % 100);
    [b'0' + (number / 100) as u8, tens, ones]
}

fn push_date(days: i64, out: &mut Vec<u8>) {
    let (year, month, day) = date_of(days);
    if let Ok(year @ 0..=9999) = u32::try_from(year) {
        out.extend_from_slice([pair(year / 100), pair(year % 100)].as_flattened());
    } else {
        out.push(if year < 0 { b'-' } else { b'+' });
        out.resize(out.len() + 5_u32.saturating_sub(year.abs().ilog10()) as usize, b'0');
        json::write_integer(year.abs(), out);
    }
    let (month, day) = (pair(month), pair(day));
    out.extend_from_slice(&[b'-', month[0], month[1], b'-', day[0], day[1]]);
}

fn push_time(seconds: u32, nanos: u32, digits: u32, out: &mut Vec<u8>) {
    let [hour, minute, second] = [pair(seconds / 3600), pair(seconds / 60 % 60), pair(seconds % 60)];
    out.extend_from_slice(&[hour[0], hour[1], b':', minute[0], minute[1], b':', second[0], second[1]]);
    let [millis, micros, nanos] =
        [triple(nanos / 1_000_000), triple(nanos / 1000 % 1000), triple(nanos % 1000)];
    let fraction = [
        b'.', millis[0], millis[1], millis[2], micros[0], micros[1], micros[2], nanos[0], nanos[1], nanos[2],
    ];
    json::append_front(&fraction, if digits > 0 { 1 + digits as usize } else { 0 }, out);
}

/// Returns the year, the month and the day.
fn date_of(days: i64) -> (i64, u32, u32) {
    let days = days + EPOCH_DAYS;
    let day = days.rem_euclid(ERA_DAYS) as u32;
    let year = (day - day / 1460 + day / 36_524 - day / 146_096) / 365;
    let day = day - (365 * year + year / 4 - year / 100);
    let month = (5 * day + 2) / 153;
    let year = days.div_euclid(ERA_DAYS) * 400 + i64::from(year + month / 10);
    (year, (month + 2) % 12 + 1, day - (153 * month + 2) / 5 + 1)
}

fn days_of(year: i64, month: u32, day: u32) -> i64 {
    let year = year - i64::from(month < 3);
    let (era, year) = (year.div_euclid(400), year.rem_euclid(400));
    let day = i64::from((153 * ((month + 9) % 12) + 2) / 5 + day) - 1;
    era * ERA_DAYS + 365 * year + year / 4 - year / 100 + day - EPOCH_DAYS
}

/// The part of a text that is not read yet.
struct Text<'t>(&'t [u8]);

impl Text<'_> {
    fn take(&mut self, one_of: &[u8]) -> Option<u8> {
        let (first, rest) = self.0.split_first().filter(|(first, _)| one_of.contains(first))?;
        self.0 = rest;
        Some(*first)
    }

    fn digit_count(&self) -> usize {
        self.0.iter().take_while(|byte| byte.is_ascii_digit()).count()
    }

    /// Reads at most nine digits.
    fn number(&mut self, count: usize) -> Option<u32> {
        let (digits, rest) = self.0.split_at_checked(count)?;
        self.0 = rest;
        digits.iter().try_fold(0, |sum, &digit| Some(sum * 10 + char::from(digit).to_digit(10)?))
    }

    fn pair_after(&mut self, separator: &[u8]) -> Option<u32> {
        self.take(separator)?;
        self.number(2)
    }

    fn date(&mut self) -> Option<i64> {
        let sign = if self.take(b"+-") == Some(b'-') { -1 } else { 1 };
        let year = sign * i64::from(self.number(self.digit_count().clamp(4, 9))?);
        let (month, day) = (self.pair_after(b"-")?, self.pair_after(b"-")?);
        Some(days_of(year, month, day)).filter(|&days| date_of(days) == (year, month, day))
    }

    fn time(&mut self) -> Option<(u32, u32)> {
        let (hour, minute) = (self.number(2)?, self.pair_after(b":")?);
        let (mut second, mut nanos) = (0, 0);
        if self.take(b":").is_some() {
            second = self.number(2)?;
            if self.take(b".,").is_some() {
                let count = self.digit_count().clamp(1, 9);
                nanos = self.number(count)? * 10_u32.pow(9 - count as u32);
                while self.take(b"0").is_some() {}
            }
        }
        let time = (3600 * hour + 60 * minute + second, nanos);
        (minute < 60 && second < 60 && time <= (DAY_SECONDS as u32, 0)).then_some(time)
    }

    fn offset(&mut self) -> Option<i32> {
        let sign = match self.take(b"Zz+-")? {
            b'+' => 1,
            b'-' => -1,
            _ => return Some(0),
        };
        let hours = self.number(2)?;
        let minutes = if self.take(b":").is_some() || !self.0.is_empty() { self.number(2)? } else { 0 };
        (hours < 24 && minutes < 60).then_some(sign * (3600 * hours + 60 * minutes) as i32)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_calendar_agrees_with_jiff() {
        let epoch = jiff::civil::date(1970, 1, 1);
        for days in (-4_000_000..2_900_000).step_by(997).chain(10_900..11_400).chain(47_400..47_600) {
            let date = epoch + jiff::Span::new().days(days);
            let mut out = Vec::new();
            write_date(days, &mut out);
            assert_eq!(String::from_utf8(out).unwrap(), format!("\"{date}\""));
            assert_eq!(read_date(&date.to_string()), Some(days));
        }
    }

    #[test]
    fn the_usual_spellings_of_a_time_are_read() {
        let read = |text| read_date_time(text).map(|time| (time.seconds, time.nanos, time.offset_seconds));
        assert_eq!(read("1970-01-02"), Some((86_400, 0, None)));
        assert_eq!(read("1970-01-01 00:01"), Some((60, 0, None)));
        assert_eq!(read("1970-01-01T00:00:01.500000000000Z"), Some((1, 500_000_000, Some(0))));
        for text in ["1970-01-01T01:00:00+01", "1970-01-01T01:00:00+0100", "1970-01-01t01:00:00+01:00"] {
            assert_eq!(read(text), Some((0, 0, Some(3600))));
        }
        for text in ["2023-02-29", "2023-00-00", "2023-01-01T24:01", "2023-01-01T00:00:00.0000000001", "é"] {
            assert_eq!(read(text), None, "{text}");
        }
    }
}
