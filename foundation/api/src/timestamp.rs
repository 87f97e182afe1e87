//! Parses and formats points in time: RFC 3339 and similar forms, or the time since 1970.

use jiff::SignedDuration;
use jiff::civil::DateTime;
use thiserror::Error;

#[derive(Debug, Error, PartialEq)]
#[error(
    "not a time: write 2026-01-31T12:00, 2026-01-31T12:00:00+01:00, or seconds or milliseconds since 1970"
)]
pub struct NotATime;

const EPOCH: DateTime = DateTime::constant(1970, 1, 1, 0, 0, 0, 0);
/// The calendar repeats after 400 years.
const CYCLE_MS: i64 = 146_097 * 86_400_000;
/// The last millisecond of the year 9999.
const MS_MAX: i64 = 253_402_300_799_999;
/// Numbers in this range are seconds, in the years 1973 to 5138. As milliseconds they would all be before 1974.
const SECONDS: std::ops::Range<i64> = 100_000_000..100_000_000_000;

/// Parses `text`. Returns milliseconds since 1970.
pub fn parse(text: &str) -> Result<i64, NotATime> {
    if let Some(since_epoch_ms) = since_epoch(text) {
        return if since_epoch_ms <= MS_MAX { Ok(since_epoch_ms) } else { Err(NotATime) };
    }
    let (date, time) = text.split_once(['T', ' ']).unwrap_or((text, "00:00Z"));
    let [year, month, day] = numbers(date, '-').ok_or(NotATime)?;
    let (time, offset_ms) = split_offset(time)?;
    let (clock, fraction_ms) = match time.split_once('.') {
        Some((clock, fraction)) => (clock, fraction_to_ms(fraction)?),
        None => (time, 0),
    };
    let without_seconds = || numbers(clock, ':').map(|[hour, minute]| [hour, minute, 0]);
    let [hour, minute, second] = numbers(clock, ':').or_else(without_seconds).ok_or(NotATime)?;
    let small = |number: i64| i8::try_from(number).map_err(|_| NotATime);
    let year = i16::try_from(year).ok().filter(|year| *year >= EPOCH.year()).ok_or(NotATime)?;
    let local =
        DateTime::new(year, small(month)?, small(day)?, small(hour)?, small(minute)?, small(second)?, 0);
    let local_ms = local.map_err(|_| NotATime)?.duration_since(EPOCH).as_secs() * 1000;
    let since_epoch_ms = local_ms + fraction_ms - offset_ms;
    if since_epoch_ms < 0 { Err(NotATime) } else { Ok(since_epoch_ms) }
}

/// Parses a number of seconds, with or without decimal places, or of milliseconds. Returns milliseconds, or None if
/// `text` is not a number.
fn since_epoch(text: &str) -> Option<i64> {
    let (whole, fraction) = match text.split_once('.') {
        Some((whole, fraction)) => (whole, Some(fraction)),
        None => (text, None),
    };
    if whole.is_empty() || !whole.bytes().all(|byte| byte.is_ascii_digit()) {
        return None;
    }
    // A number that does not fit is too late in any case.
    let number = whole.parse().unwrap_or(i64::MAX);
    match fraction {
        Some(fraction) => Some(number.saturating_mul(1000).saturating_add(fraction_to_ms(fraction).ok()?)),
        None if SECONDS.contains(&number) => Some(number * 1000),
        None => Some(number),
    }
}

/// Formats milliseconds since 1970 as RFC 3339, without fractions of a second.
pub fn format(ms: i64) -> String {
    // Jiff ends with the year 9999, but a record may have any timestamp.
    let time = EPOCH + SignedDuration::from_millis(ms.rem_euclid(CYCLE_MS));
    let year = i64::from(time.year()) + 400 * ms.div_euclid(CYCLE_MS);
    format!("{year:04}-{}Z", time.strftime("%m-%dT%H:%M:%S"))
}

/// Splits `Z`, `+02:00`, `+0200` or `+02` off the end. Returns the offset in milliseconds, which is 0 (UTC) if there
/// is none.
fn split_offset(time: &str) -> Result<(&str, i64), NotATime> {
    if let Some(time) = time.strip_suffix(['Z', 'z']) {
        return Ok((time, 0));
    }
    let Some(at) = time.rfind(['+', '-']) else { return Ok((time, 0)) };
    let offset = &time[at + 1..];
    let [hours, minutes] = match offset.len() {
        2 => numbers(offset, ':').map(|[hours]| [hours, 0]),
        4 => numbers(offset, ':').map(|[both]| [both / 100, both % 100]),
        _ => numbers(offset, ':'),
    }
    .ok_or(NotATime)?;
    if hours > 23 || minutes > 59 {
        return Err(NotATime);
    }
    let offset_ms = (hours * 60 + minutes) * 60_000;
    Ok((&time[..at], if time[at..].starts_with('-') { -offset_ms } else { offset_ms }))
}

fn fraction_to_ms(fraction: &str) -> Result<i64, NotATime> {
    if fraction.is_empty() || !fraction.bytes().all(|byte| byte.is_ascii_digit()) {
        return Err(NotATime);
    }
    let digits = fraction.bytes().chain(std::iter::repeat(b'0')).take(3);
    Ok(digits.fold(0, |ms, digit| ms * 10 + i64::from(digit - b'0')))
}

/// Parses exactly `N` unsigned numbers of at most four digits.
fn numbers<const N: usize>(text: &str, separator: char) -> Option<[i64; N]> {
    let mut numbers = [0; N];
    let mut parts = text.split(separator);
    for number in &mut numbers {
        let part = parts.next()?;
        if part.is_empty() || part.len() > 4 || !part.bytes().all(|byte| byte.is_ascii_digit()) {
            return None;
        }
        *number = part.parse().ok()?;
    }
    parts.next().is_none().then_some(numbers)
}

#[cfg(test)]
mod tests {
    use super::{NotATime, format, parse};

    #[test]
    fn a_formatted_time_is_parsed_to_the_same_time() {
        assert_eq!(format(951_827_696_789), "2000-02-29T12:34:56Z");
        assert_eq!(format(-1), "1969-12-31T23:59:59Z");
        assert_eq!(format(i64::MAX), "292278994-08-17T07:12:55Z");
        for ms in (0..253_402_300_799_000).step_by(86_400_000 * 13 + 3_723_000) {
            assert_eq!(parse(&format(ms)), Ok(ms), "{ms}");
        }
    }

    #[test]
    fn common_forms_are_parsed() {
        let check = |text: &str, expected: i64| assert_eq!(parse(text), Ok(expected), "{text}");
        check("0", 0);
        check("1700000000000", 1_700_000_000_000);
        check("1970-01-01T00:00:00Z", 0);
        check("2000-02-29T12:34:56.789Z", 951_827_696_789);
        check("2026-11-22T20:00:00+02:00", 1_795_370_400_000);
        check("2026-11-22 18:00:00.5", 1_795_370_400_500);
        check("2026-11-22", 1_795_305_600_000);
        check("9999-12-31T23:59:59Z", 253_402_300_799_000);
        check("2026-11-22T20:00+0200", 1_795_370_400_000);
        check("2026-11-22T13:00:00-05", 1_795_370_400_000);
        check("2026-11-22 18:00", 1_795_370_400_000);
        check("2026-03-01T15:30:00+0530", 1_772_359_200_000);
    }

    /// Symptom: `--from @$(date +%s)` began in January 1970. Cause: its seconds were taken for milliseconds.
    #[test]
    fn seconds_since_1970_are_distinguished_from_milliseconds() {
        let check = |text: &str, expected: Result<i64, NotATime>| assert_eq!(parse(text), expected, "{text}");
        check("1795370400", Ok(1_795_370_400_000));
        check("1795370400.25", Ok(1_795_370_400_250));
        check("1795370400000", Ok(1_795_370_400_000));
        check("1000", Ok(1000));
        // Microseconds and nanoseconds.
        check("1795370400000000", Err(NotATime));
        check("1795370400000000000", Err(NotATime));
    }

    #[test]
    fn invalid_times_are_refused() {
        for text in [
            "",
            "now",
            "-1",
            "2026-02-29",
            "2026-13-01",
            "2026-1-1T24:00:00Z",
            "1969-12-31",
            "1970-01-01T00:00:00+01:00",
            "2026-01-01T00",
            "2026-01-01T00:00+5",
            "2026-01-01T00:00+05300",
            "1795370400.",
            "2026-01-01T00:00:00.Z",
            "99999999999999999999",
        ] {
            assert_eq!(parse(text), Err(NotATime), "{text}");
        }
    }
}
