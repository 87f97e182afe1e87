//! Times like `30s` and sizes like `50MiB`. The node, the command line and plugins all read them here.
//!
//! A value is a number, which may have decimal places, and one suffix. Nothing is rounded. There are no months and no
//! years, whose length depends on the calendar, so `5M` is an error and not five months.
//!
//! ```
//! use millstream_units::Unit;
//!
//! assert_eq!(Unit::Milliseconds.parse("1.5s"), Ok(1500));
//! assert_eq!(Unit::Bytes.parse("50MiB"), Ok(50 << 20));
//! ```

#![warn(missing_docs)]

use std::fmt;
use std::time::Duration;

const SECOND_MS: u64 = 1000;
const MINUTE_MS: u64 = 60 * SECOND_MS;
const HOUR_MS: u64 = 60 * MINUTE_MS;
const DAY_MS: u64 = 24 * HOUR_MS;
const WEEK_MS: u64 = 7 * DAY_MS;

/// The suffixes of times, with their milliseconds.
const TIMES: [(&str, u64); 6] =
    [("ms", 1), ("s", SECOND_MS), ("m", MINUTE_MS), ("h", HOUR_MS), ("d", DAY_MS), ("w", WEEK_MS)];

/// The suffixes of sizes, with their bytes, the largest first. Their case does not matter.
const SIZES: [(&str, u64); 9] = [
    ("TiB", 1 << 40),
    ("TB", 1_000_000_000_000),
    ("GiB", 1 << 30),
    ("GB", 1_000_000_000),
    ("MiB", 1 << 20),
    ("MB", 1_000_000),
    ("KiB", 1 << 10),
    ("kB", 1000),
    ("B", 1),
];

/// The longest [`duration`]. The sum of two such times and a timestamp fits 63 bits.
const DURATION_MS_MAX: u64 = u32::MAX as u64 * WEEK_MS;

/// The unit in which a key or a flag counts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[expect(missing_docs, reason = "the names are the units")]
pub enum Unit {
    Bytes,
    Milliseconds,
    Seconds,
    Minutes,
    Hours,
}

/// The reason why a time or a size is refused. The caller names the key and the value.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum UnitError {
    /// The text is not a number with a suffix that fits the unit.
    Malformed(Unit),
    /// The number has a minus sign.
    Negative,
    /// The value is not a whole number of the unit.
    Fraction(Unit),
    /// The value does not fit its type.
    TooLarge,
}

impl Unit {
    /// Returns the unit that the name of a key has as one of its words, as in `call_timeout_ms` or `tail.cache.bytes`.
    pub fn of_key(key: &str) -> Option<Self> {
        key.split(['_', '.']).find_map(|word| match word {
            "bytes" => Some(Self::Bytes),
            "ms" => Some(Self::Milliseconds),
            "seconds" => Some(Self::Seconds),
            "minutes" => Some(Self::Minutes),
            "hours" => Some(Self::Hours),
            _ => None,
        })
    }

    /// Converts a number with a suffix to this unit.
    pub fn parse(self, text: &str) -> Result<u64, UnitError> {
        let (number, suffix) = split(text);
        let found = match self {
            Self::Bytes => SIZES.iter().find(|(name, _)| name.eq_ignore_ascii_case(suffix)),
            _ => TIMES.iter().find(|(name, _)| *name == suffix),
        };
        let (_, factor) = found.ok_or(UnitError::Malformed(self))?;
        self.scale(number, *factor)
    }

    /// Like [`Self::parse`], but a number without a suffix counts in this unit.
    pub fn parse_or_count(self, text: &str) -> Result<u64, UnitError> {
        match split(text) {
            (number, "") => self.scale(number, self.factor()),
            _ => self.parse(text),
        }
    }

    /// Returns the bytes or the milliseconds of this unit.
    fn factor(self) -> u64 {
        match self {
            Self::Bytes | Self::Milliseconds => 1,
            Self::Seconds => SECOND_MS,
            Self::Minutes => MINUTE_MS,
            Self::Hours => HOUR_MS,
        }
    }

    /// Converts `number` times `factor` bytes or milliseconds to this unit.
    fn scale(self, number: &str, factor: u64) -> Result<u64, UnitError> {
        let unsigned = number.strip_prefix(['+', '-']).unwrap_or(number);
        let (whole, places) = unsigned.split_once('.').unwrap_or((unsigned, ""));
        let digits = [whole, places].concat();
        if digits.is_empty() || !digits.bytes().all(|byte| byte.is_ascii_digit()) {
            return Err(UnitError::Malformed(self));
        }
        if number.starts_with('-') {
            return Err(UnitError::Negative);
        }
        let divisor =
            places.bytes().try_fold(u128::from(self.factor()), |divisor, _| divisor.checked_mul(10));
        let divisor = divisor.ok_or(UnitError::Fraction(self))?;
        let product = digits.parse::<u128>().ok().and_then(|digits| digits.checked_mul(factor.into()));
        let product = product.ok_or(UnitError::TooLarge)?;
        if !product.is_multiple_of(divisor) {
            return Err(UnitError::Fraction(self));
        }
        u64::try_from(product / divisor).map_err(|_| UnitError::TooLarge)
    }
}

/// Splits a text into its number and its suffix.
fn split(text: &str) -> (&str, &str) {
    let number = text.trim_end_matches(char::is_alphabetic);
    (number.trim_end(), &text[number.len()..])
}

/// Parses a time with a suffix. The result is a whole number of milliseconds.
pub fn duration(text: &str) -> Result<Duration, UnitError> {
    match Unit::Milliseconds.parse(text)? {
        ms @ ..=DURATION_MS_MAX => Ok(Duration::from_millis(ms)),
        _ => Err(UnitError::TooLarge),
    }
}

/// Returns true if the text begins like a number and ends with a suffix, which may be unknown.
pub fn has_suffix(text: &str) -> bool {
    let is_number =
        text.trim_start_matches(['+', '-', '.']).starts_with(|first: char| first.is_ascii_digit());
    is_number && text.ends_with(char::is_alphabetic)
}

/// Converts a value with a suffix to the unit of its key. Returns `None` if the key has no unit, or the value no suffix.
pub fn in_unit_of_key(key: &str, value: &str) -> Result<Option<u64>, UnitError> {
    let value = value.trim();
    Unit::of_key(key).filter(|_| has_suffix(value)).map(|unit| unit.parse(value)).transpose()
}

/// Formats a size exactly, with the largest suffix that divides it.
pub fn size_text(bytes: u64) -> String {
    let (name, factor) =
        SIZES.into_iter().find(|(_, factor)| bytes.is_multiple_of(*factor)).unwrap_or(("B", 1));
    format!("{} {name}", bytes / factor)
}

impl fmt::Display for Unit {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Bytes => "bytes",
            Self::Milliseconds => "milliseconds",
            Self::Seconds => "seconds",
            Self::Minutes => "minutes",
            Self::Hours => "hours",
        })
    }
}

impl fmt::Display for UnitError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Malformed(Unit::Bytes) => f.write_str("write a size like 64KiB, 50MiB or 10GB"),
            Self::Malformed(_) => f.write_str("write a time like 500ms, 30s, 5m, 12h or 7d"),
            Self::Negative => f.write_str("the value must not be negative"),
            Self::Fraction(unit) => write!(f, "the value must be a whole number of {unit}"),
            Self::TooLarge => f.write_str("the value is too large"),
        }
    }
}

impl std::error::Error for UnitError {}

#[cfg(test)]
mod tests {
    use super::Unit::{Bytes, Hours, Milliseconds, Seconds};
    use super::UnitError::{Fraction, Malformed, Negative, TooLarge};
    use super::*;

    #[test]
    fn a_value_is_converted_to_the_unit_or_refused() {
        for (unit, text, expected) in [
            (Milliseconds, "500ms", Ok(500)),
            (Milliseconds, "+30 s", Ok(30_000)),
            (Milliseconds, "5m", Ok(300_000)),
            (Milliseconds, "1.5h", Ok(5_400_000)),
            (Milliseconds, "7d", Ok(604_800_000)),
            (Milliseconds, "1w", Ok(604_800_000)),
            (Seconds, "2m", Ok(120)),
            (Hours, "7d", Ok(168)),
            (Bytes, "7 B", Ok(7)),
            (Bytes, "2kb", Ok(2000)),
            (Bytes, "50MB", Ok(50_000_000)),
            (Bytes, "50MiB", Ok(50 << 20)),
            (Bytes, "1.5gib", Ok(3 << 29)),
            (Bytes, "2TB", Ok(2_000_000_000_000)),
            (Milliseconds, "0.5ms", Err(Fraction(Milliseconds))),
            (Seconds, "1500ms", Err(Fraction(Seconds))),
            (Bytes, "1.1KiB", Err(Fraction(Bytes))),
            (Milliseconds, "-1s", Err(Negative)),
            (Bytes, "99999999999TiB", Err(TooLarge)),
            (Milliseconds, "9999999999999999999999999999999999999999s", Err(TooLarge)),
        ] {
            assert_eq!((unit.parse(text), unit.parse_or_count(text)), (expected, expected), "{text}");
        }
    }

    #[test]
    fn unknown_and_ambiguous_suffixes_are_refused() {
        for text in
            ["", "s", ".s", "5", "5M", "1mo", "1 minute", "1h30m", "1.2.3s", "+-1s", "5MiB", "7\u{e9}"]
        {
            assert_eq!(Milliseconds.parse(text), Err(Malformed(Milliseconds)), "{text}");
        }
        for text in ["GB", "5", "5G", "64m", "30s", "1e3B"] {
            assert_eq!(Bytes.parse(text), Err(Malformed(Bytes)), "{text}");
        }
    }

    #[test]
    fn a_number_without_a_suffix_counts_in_the_unit() {
        assert_eq!(Seconds.parse_or_count("30"), Ok(30));
        assert_eq!(Bytes.parse_or_count("1.5"), Err(Fraction(Bytes)));
    }

    #[test]
    fn a_duration_fits_a_timestamp() {
        assert_eq!(duration("4294967295w"), Ok(Duration::from_millis(DURATION_MS_MAX)));
        assert_eq!(duration("4294967296w"), Err(TooLarge));
    }

    #[test]
    fn the_name_of_a_key_gives_the_unit() {
        for (key, value, expected) in [
            ("retry_backoff_max_ms", "30s", Some(30_000)),
            ("log.scrub.bytes.per.second", " 1MiB ", Some(1 << 20)),
            ("offsets.retention.minutes", "1d", Some(1440)),
            ("retention.ms", "-1", None),
            ("retention.ms", "never", None),
            ("log_lines_per_second_max", "5s", None),
            ("items", "5s", None),
        ] {
            assert_eq!(in_unit_of_key(key, value), Ok(expected), "{key}={value}");
        }
    }

    #[test]
    fn a_size_is_shown_as_it_was_written() {
        for text in ["512 MiB", "10 GB", "7 B"] {
            assert_eq!(size_text(Bytes.parse(text).unwrap()), text);
        }
    }
}
