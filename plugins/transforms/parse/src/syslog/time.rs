//! The times of syslog, as texts that a stage's `time` reads. A time without a zone gets none.

use jiff::civil::{DateTime, Time};
use jiff::tz::Offset;
use jiff::{SignedDuration, Timestamp};

const MONTHS: [&str; 12] =
    ["Jan", "Feb", "Mar", "Apr", "May", "Jun", "Jul", "Aug", "Sep", "Oct", "Nov", "Dec"];

/// A line may be so far ahead of its record's timestamp, because of zones and wrong clocks.
const AHEAD_MAX: SignedDuration = SignedDuration::from_hours(7 * 24);

/// One of so many years in a row has a 29 February.
const YEARS_TO_LEAP: i16 = 8;

/// Returns a time like `2026-03-01T10:00:00Z` as it is, if it is one.
pub(super) fn rfc_3339(text: &str) -> Option<String> {
    let is_time =
        text.contains('T') && (text.parse::<Timestamp>().is_ok() || text.parse::<DateTime>().is_ok());
    is_time.then(|| text.to_owned())
}

/// Reads a time like `Mar  1 10:00:00` or `Mar 1 2026 10:00:00.123`, and returns it with the rest of the line. Without
/// a year, it is the latest such time that is not long after `timestamp`.
pub(super) fn with_month(line: &str, year: Option<u16>, timestamp: i64) -> Option<(String, &str)> {
    let mut rest = line;
    let mut next = || {
        let trimmed = rest.trim_start_matches(' ');
        let (word, after) = trimmed.split_once(' ').unwrap_or((trimmed, ""));
        rest = after;
        word
    };
    let name = next();
    let (month, _) = (1..).zip(MONTHS).find(|(_, month)| month.eq_ignore_ascii_case(name))?;
    let (day, third) = (next().parse().ok()?, next());
    let (year, clock) = match third.parse::<u16>() {
        Ok(year) => (Some(year), next()),
        Err(_) => (year, third),
    };
    let time: Time = Some(clock.trim_end_matches(':')).filter(|clock| clock.contains(':'))?.parse().ok()?;
    let in_year = |year| Some(jiff::civil::Date::new(year, month, day).ok()?.to_datetime(time));
    let time = match year {
        Some(year) => in_year(year.try_into().ok()?)?,
        None => {
            let latest = Timestamp::from_millisecond(timestamp).ok()?.checked_add(AHEAD_MAX).ok()?;
            let latest = Offset::UTC.to_datetime(latest);
            (0..=YEARS_TO_LEAP)
                .filter_map(|back| in_year(latest.year() - back))
                .find(|time| *time <= latest)?
        }
    };
    Some((time.to_string(), rest))
}
