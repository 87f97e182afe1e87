//! Time zones. Offsets are microseconds east of UTC.

use jiff::Timestamp;
use jiff::tz::{AmbiguousOffset, Offset, TimeZone};

use crate::bytes::{eat, eat_digits, eat_sign};
use crate::cache::Cache;
use crate::calendar::{DAY, DAYS_IN_400_YEARS, HOUR, MINUTE, SECOND, shifted};
use crate::failure::{Result, quoting};

/// PostgreSQL reads an abbreviation as a fixed offset, even if a zone with daylight saving time has that name.
#[rustfmt::skip]
const ABBREVIATIONS: [(&str, i64); 17] = [
    ("UTC", 0), ("GMT", 0), ("Z", 0), ("WET", 0), ("CET", 1), ("CEST", 2), ("EET", 2), ("EEST", 3), ("JST", 9),
    ("EST", -5), ("EDT", -4), ("CST", -6), ("CDT", -5), ("MST", -7), ("MDT", -6), ("PST", -8), ("PDT", -7),
];

#[derive(Clone)]
pub(crate) enum Zone {
    Fixed(i64),
    Rules(TimeZone),
}

pub(crate) const UTC: Zone = Zone::Fixed(0);

impl Zone {
    #[inline]
    pub(crate) fn named(name: &str) -> Result<Self> {
        thread_local!(static ZONES: Cache<Zone> = const { Cache::new() });
        if name == "UTC" {
            return Ok(UTC);
        }
        ZONES.with(|zones| {
            zones.get(name, || Self::find(name).ok_or_else(|| quoting("time zone not recognized", name)))
        })
    }

    fn find(mut name: &str) -> Option<Self> {
        if let Some((_, hours)) = ABBREVIATIONS.iter().find(|(known, _)| known.eq_ignore_ascii_case(name)) {
            return Some(Self::Fixed(hours * HOUR));
        }
        if name.contains('/') {
            return TimeZone::get(name).ok().filter(|zone| !zone.is_unknown()).map(Self::Rules);
        }
        // POSIX counts to the west: UTC+3 is three hours behind UTC.
        let rest = &mut name;
        let _ = eat(rest, "UTC") || eat(rest, "GMT");
        let sign = eat_sign(rest);
        let hours = eat_digits(rest, 1, 2)?;
        let minutes = if eat(rest, ":") { eat_digits(rest, 2, 2)? } else { 0 };
        (rest.is_empty() && minutes < 60).then_some(Self::Fixed(-sign * (hours * HOUR + minutes * MINUTE)))
    }

    pub(crate) fn offset(&self, at: i64) -> i64 {
        match self {
            Self::Fixed(offset) => *offset,
            Self::Rules(rules) => i64::from(rules.to_offset(instant(at)).seconds()) * SECOND,
        }
    }

    /// A session's zone is UTC, or has rules.
    pub(crate) fn abbreviation(&self, at: i64) -> String {
        match self {
            Self::Fixed(_) => "UTC".to_owned(),
            Self::Rules(rules) => rules.to_offset_info(instant(at)).abbreviation().to_owned(),
        }
    }

    pub(crate) fn to_local(&self, at: i64) -> Result<i64> {
        shifted(at, self.offset(at))
    }

    /// A time that is skipped or repeated gets the later of its two meanings.
    pub(crate) fn to_utc(&self, local: i64) -> Result<i64> {
        let Self::Rules(rules) = self else { return shifted(local, -self.offset(local)) };
        let (AmbiguousOffset::Unambiguous { offset }
        | AmbiguousOffset::Gap { before: offset, .. }
        | AmbiguousOffset::Fold { after: offset, .. }) =
            rules.to_ambiguous_timestamp(Offset::UTC.to_datetime(instant(local))).offset();
        shifted(local, -i64::from(offset.seconds()) * SECOND)
    }
}

/// jiff ends with the year 9999. Later times are moved back by whole cycles of the calendar.
fn instant(micros: i64) -> Timestamp {
    const CYCLE: i64 = DAYS_IN_400_YEARS * DAY;
    let micros = if micros > CYCLE { CYCLE + micros % CYCLE } else { micros };
    Timestamp::from_second(micros.div_euclid(SECOND)).unwrap_or(Timestamp::UNIX_EPOCH)
}
