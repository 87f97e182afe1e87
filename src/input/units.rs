//! Parsers of the flags that take a time like `30s`, a size like `50MiB`, or a setting like `retention.ms=7d`.

use std::ops::RangeInclusive;
use std::time::Duration;

use clap::ValueEnum;
use millstream_units::{Unit, UnitError, duration, in_unit_of_key};

/// Parses `NAME=VALUE`. The value may contain more equals signs.
pub(crate) fn name_and_value(text: &str) -> Result<(String, String), &'static str> {
    match text.split_once('=') {
        Some((name, value)) if !name.is_empty() => Ok((name.to_owned(), value.to_owned())),
        _ => Err("write it as NAME=VALUE"),
    }
}

/// Returns a parser of values in `range`. A number without a suffix counts in `unit`.
pub(crate) fn within(
    unit: Unit,
    range: RangeInclusive<u64>,
) -> impl Fn(&str) -> Result<u64, String> + Clone + Send + Sync + 'static {
    move |text| match unit.parse_or_count(text) {
        Ok(value) if range.contains(&value) => Ok(value),
        Ok(_) => Err(format!("the value must be from {} to {} {unit}", range.start(), range.end())),
        Err(error) => Err(error.to_string()),
    }
}

/// Parses a time. A number without a suffix counts seconds, and may have any number of decimal places.
pub(crate) fn seconds(text: &str) -> Result<Duration, UnitError> {
    match text.parse::<f64>() {
        Ok(seconds) if seconds < 0.0 => Err(UnitError::Negative),
        Ok(seconds) if seconds.is_finite() => {
            Duration::try_from_secs_f64(seconds).map_err(|_| UnitError::TooLarge)
        }
        _ => duration(text),
    }
}

/// Parses a time as milliseconds. A number without a suffix counts seconds.
pub(crate) fn seconds_as_ms<T: TryFrom<u64>>(text: &str) -> Result<T, UnitError> {
    let suffix = if text.ends_with(char::is_alphabetic) { "" } else { "s" };
    T::try_from(Unit::Milliseconds.parse(&format!("{text}{suffix}"))?).map_err(|_| UnitError::TooLarge)
}

/// Parses a time as milliseconds. A number without a suffix counts milliseconds, and may have decimal places.
pub(crate) fn fractional_ms(text: &str) -> Result<f64, UnitError> {
    text.parse().or_else(|_| Unit::Milliseconds.parse(text).map(|ms| ms as f64))
}

/// Parses a time that needs a suffix, as milliseconds.
pub(crate) fn lifetime_ms(text: &str) -> Result<i64, String> {
    positive(Unit::Milliseconds.parse(text))
}

/// Parses bytes per second. The size may end with `/s`, and may lack its `B`: `50M` is 50 MB per second.
pub(crate) fn bytes_per_second(text: &str) -> Result<i64, String> {
    let text = text.to_ascii_lowercase();
    positive(Unit::Bytes.parse(&format!("{}b", text.trim_end_matches("/s").trim_end_matches('b'))))
}

fn positive(parsed: Result<u64, UnitError>) -> Result<i64, String> {
    match parsed.and_then(|value| i64::try_from(value).map_err(|_| UnitError::TooLarge)) {
        Ok(0) => Err("the value must be more than 0".to_owned()),
        value => value.map_err(|error| error.to_string()),
    }
}

/// Parses `NAME=VALUE` of a topic. Converts a value like that of `retention.ms=7d` to the number that Kafka takes.
pub(crate) fn topic_setting(text: &str) -> Result<(String, String), String> {
    let (name, value) = name_and_value(text)?;
    let number = in_unit_of_key(&name, &value).map_err(|error| error.to_string())?;
    Ok((name, number.map_or(value, |number| number.to_string())))
}

/// Returns the word by which users choose `value` in a flag.
pub(crate) fn word_of(value: impl ValueEnum) -> String {
    value.to_possible_value().expect("no value is hidden").get_name().to_owned()
}

/// Splits a text at its first `separator`. None if a part is empty.
pub(crate) fn two_parts(text: &str, separator: char) -> Option<(String, String)> {
    let (first, second) = text.split_once(separator)?;
    (!first.is_empty() && !second.is_empty()).then(|| (first.to_owned(), second.to_owned()))
}

/// Parses a time, or a duration before now, to milliseconds since 1970.
pub(crate) fn time_or_ago_ms(text: &str) -> Result<i64, String> {
    millstream_api::timestamp::parse(text.strip_prefix('@').unwrap_or(text)).or_else(|error| {
        let ago = seconds(text).map_err(|_| format!("{error}, or a duration like 2h"))?;
        Ok(i64::try_from(crate::terminal::clock::since_1970().saturating_sub(ago).as_millis())
            .unwrap_or(i64::MAX))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Parses a value as the flag does. Returns milliseconds or bytes.
    fn parse(flag: &str, text: &str) -> Option<f64> {
        match flag {
            "--timeout" => seconds(text).ok().map(|time| time.as_micros() as f64 / 1000.0),
            "--wait" => seconds_as_ms::<u32>(text).ok().map(f64::from),
            "--linger-ms" => fractional_ms(text).ok(),
            "--valid-for" => lifetime_ms(text).ok().map(|ms| ms as f64),
            "--throttle" => bytes_per_second(text).ok().map(|bytes| bytes as f64),
            "--transaction-ms" => within(Unit::Milliseconds, 1..=30_000)(text).ok().map(|ms| ms as f64),
            "--batch-bytes" => within(Unit::Bytes, 1..=1 << 30)(text).ok().map(|bytes| bytes as f64),
            _ => unreachable!("{flag}"),
        }
    }

    #[test]
    fn settings_are_names_and_values() {
        assert_eq!(name_and_value("a=b=c"), Ok(("a".into(), "b=c".into())));
        assert_eq!(name_and_value("a="), Ok(("a".into(), String::new())));
        assert!(name_and_value("a").is_err());
        assert!(name_and_value("=b").is_err());
    }

    #[test]
    fn spellings_of_earlier_releases_keep_their_meaning() {
        for (flag, text, expected) in [
            ("--timeout", "2", 2000.0),
            ("--timeout", ".0005", 0.5),
            ("--timeout", "1e2", 100_000.0),
            ("--wait", "30", 30_000.0),
            ("--wait", "500ms", 500.0),
            ("--wait", "+2m", 120_000.0),
            ("--linger-ms", "0.5", 0.5),
            ("--valid-for", "30m", 1_800_000.0),
            ("--valid-for", "12h", 43_200_000.0),
            ("--valid-for", "7d", 604_800_000.0),
            ("--throttle", "1", 1.0),
            ("--throttle", "500k", 500_000.0),
            ("--throttle", "50m", 50_000_000.0),
            ("--throttle", "50M", 50_000_000.0),
            ("--throttle", "50MB/s", 50_000_000.0),
            ("--throttle", "2g", 2_000_000_000.0),
            ("--transaction-ms", "100", 100.0),
            ("--batch-bytes", "1024", 1024.0),
        ] {
            assert_eq!(parse(flag, text), Some(expected), "{flag} {text}");
        }
    }

    #[test]
    fn every_flag_takes_units() {
        for flag in ["--timeout", "--wait", "--linger-ms", "--valid-for", "--transaction-ms"] {
            assert_eq!(parse(flag, "30s"), Some(30_000.0), "{flag}");
            for wrong in ["", "s", "m", "-1s", "0.5ms", "5M", "50MiB", "99999999999999d"] {
                assert_eq!(parse(flag, wrong), None, "{flag} {wrong}");
            }
        }
        for flag in ["--throttle", "--batch-bytes"] {
            assert_eq!(parse(flag, "50MiB"), Some(52_428_800.0), "{flag}");
            for wrong in ["", "M", "0", "-1", "1.5", "5x", "30s", "99999999999GB"] {
                assert_eq!(parse(flag, wrong), None, "{flag} {wrong}");
            }
        }
        assert_eq!((parse("--valid-for", "7"), parse("--valid-for", "0h")), (None, None));
    }

    #[test]
    fn a_setting_of_a_topic_becomes_a_number() {
        let value = |text| topic_setting(text).map(|(_, value)| value);
        assert_eq!(value("retention.ms=7d").as_deref(), Ok("604800000"));
        assert_eq!(value("retention.ms=-1").as_deref(), Ok("-1"));
        assert_eq!(value("compression.type=lz4").as_deref(), Ok("lz4"));
        assert!(value("retention.bytes=7d").is_err());
    }
}
