//! The points in time and the durations of a case.

use millstream_runtime::pipeline::yaml_options;
use millstream_units::Unit;
use serde::Deserialize;
use serde_json::Value;

/// The wall clock at the beginning of a case: 2035-01-01T00:00:00Z. It is fixed, so that outputs are the same each day, and
/// later than the times that records usually have, because topics refuse those of the future.
pub(in crate::cli) const NOW_MS: i64 = 2_051_222_400_000;
/// The last millisecond of the year 9999.
pub(super) const TIME_MS_MAX: i64 = 253_402_300_799_999;
/// The longest time that a step lets pass: ten years.
const AFTER_MS_MAX: u64 = 10 * 366 * 24 * 60 * 60 * 1000;

/// A point in time, written as a date or as milliseconds since 1970.
#[derive(Debug, Clone, Copy, Deserialize)]
#[serde(try_from = "Value")]
pub(in crate::cli) struct Time {
    pub(in crate::cli) ms: i64,
    /// The whole number as which it is written, with or without quotes.
    number: Option<i64>,
}

impl TryFrom<Value> for Time {
    type Error = String;

    fn try_from(value: Value) -> Result<Self, String> {
        let number = whole_number(&value);
        let parsed = value.as_str().and_then(|text| millstream_api::timestamp::parse(text).ok());
        parsed.or(number).map(|ms| Self { ms, number }).ok_or_else(|| not_a_time(&value))
    }
}

impl Time {
    /// A number in quotes can be seconds in the case of a pipeline. In that of a plugin, it is always milliseconds.
    pub(in crate::cli) fn never_in_seconds(self) -> Self {
        Self { ms: self.number.unwrap_or(self.ms), ..self }
    }

    /// Refuses a time that a pipeline can't have. A plugin alone may be tested with any number.
    pub(in crate::cli) fn check_range(self) -> Result<(), String> {
        if (-1..=TIME_MS_MAX).contains(&self.ms) { Ok(()) } else { Err(not_a_time(&Value::from(self.ms))) }
    }
}

fn not_a_time(value: &Value) -> String {
    format!("{value} is not a time: write 2026-03-01T10:00:00Z, or milliseconds since 1970")
}

/// A duration in milliseconds, written as that number or like `30s`.
#[derive(Debug, Clone, Copy, Deserialize)]
#[serde(try_from = "Value")]
pub(in crate::cli) struct Wait(pub(in crate::cli) u64);

impl TryFrom<Value> for Wait {
    type Error = String;

    fn try_from(value: Value) -> Result<Self, String> {
        if let Some(ms) = value.as_u64().or_else(|| u64::try_from(whole_number(&value)?).ok()) {
            return Ok(Self(ms));
        }
        let text = value.as_str().map_or_else(|| value.to_string(), str::to_owned);
        Unit::Milliseconds.parse_or_count(&text).map(Self).map_err(|error| error.to_string())
    }
}

/// Checks the time that passes before a step.
pub(in crate::cli) fn check_after(after: Option<Wait>) -> Result<(), String> {
    match after {
        Some(Wait(ms)) if ms > AFTER_MS_MAX => {
            Err(format!("`after` is {ms} ms, which is more than ten years"))
        }
        _ => Ok(()),
    }
}

/// Also reads the numbers that are text in other fields, such as `60_000`.
fn whole_number(value: &Value) -> Option<i64> {
    value
        .as_i64()
        .or_else(|| serde_saphyr::from_str_with_options::<i64>(value.as_str()?, yaml_options()).ok())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cli::cases::parse_cases;

    #[test]
    fn a_duration_has_a_unit_or_is_milliseconds() {
        let waits = parse_cases::<Wait>("[1m, 60s, 60000, '60000', 60_000, 60000.0, 0xea60]").unwrap();
        assert_eq!(waits.iter().map(|wait| wait.0).collect::<Vec<_>>(), [60_000; 7]);
        for text in ["[-1]", "[0.5]", "[soon]"] {
            assert!(parse_cases::<Wait>(text).is_err(), "{text}");
        }
    }
}
