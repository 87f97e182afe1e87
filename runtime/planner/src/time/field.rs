//! Reads the time of a record from a field of its JSON value: `time:` of a stage.

use jiff::Timestamp;
use jiff::civil::DateTime;
use jiff::fmt::strtime::{self, BrokenDownTime};
use jiff::tz::TimeZone;
use millstream_value::{FieldPath, Number};

/// Begins the reason for which a record without a time is rejected.
const NO_TIME: &str = "it has no readable time";

/// Formats of numbers, with the power of ten that makes milliseconds of them.
const UNITS: [(&str, i32); 4] =
    [("seconds", 3), ("milliseconds", 0), ("microseconds", -3), ("nanoseconds", -6)];
/// Without a format, a number has the unit with which it is in these milliseconds, from 1973 to 2100. No two units are.
const USUAL_MS: std::ops::Range<i64> = 100_000_000_000..4_102_444_800_000;
/// Characters of a value that a reason shows.
const SHOWN_MAX: usize = 60;
const EXAMPLE: &str = "%Y/%m/%d %H:%M:%S%.f";

/// See the module's documentation.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TimeField {
    path: String,
    field: FieldPath,
    format: Option<String>,
    /// The zone of times that name none.
    zone: Option<TimeZone>,
}

impl TimeField {
    /// `path` is `a.b.0` or a JSON Pointer, as for `by`. The error has a message and a remedy.
    pub fn new(path: &str, format: Option<&str>, zone: Option<&str>) -> Result<Self, (String, String)> {
        let field = FieldPath::parse(path)?;
        let zone = zone.map(|name| {
            let remedy = "use a name like Asia/Tokyo or UTC, or an offset like \"+09:00\"";
            zone_of(name).ok_or_else(|| (format!("{name:?} is not a time zone"), remedy.to_owned()))
        });
        let field =
            Self { path: path.to_owned(), field, format: format.map(str::to_owned), zone: zone.transpose()? };
        if let Some(format) = format.filter(|format| UNITS.iter().all(|(unit, _)| unit != format)) {
            let written = strtime::format(
                format,
                &Timestamp::constant(1_700_000_000, 0).to_zoned_datetime(TimeZone::UTC),
            );
            if let Err(error) = written.and_then(|text| field.with_format(format, &text)) {
                let remedy = format!(
                    "use strftime's, like \"{EXAMPLE}\", or seconds, milliseconds, microseconds or nanoseconds"
                );
                return Err((format!("the format {format:?} can't be used to parse times: {error}"), remedy));
            }
        }
        Ok(field)
    }

    /// Returns the time in a record's value, in milliseconds since the Unix epoch, or the reason to reject the record.
    pub fn read(&self, value: Option<&[u8]>) -> Result<i64, String> {
        let path = &self.path;
        let json = self.find(value).map_err(|reason| format!("{NO_TIME}: {reason}"))?;
        let unquoted = serde_json::from_str::<String>(json).ok();
        let read = self.parse(unquoted.as_deref().unwrap_or(json).trim());
        read.and_then(|ms| if ms < 0 { Err("Kafka's timestamps begin with 1970".to_owned()) } else { Ok(ms) })
            .map_err(|reason| {
                let shown: String = json.chars().take(SHOWN_MAX).collect();
                format!("{NO_TIME}: the field {path} is {shown}: {reason}")
            })
    }

    /// Does the same for the `not_before` of a queue, which may be missing or null, as in a tombstone.
    pub fn read_due(&self, value: Option<&[u8]>) -> Option<Result<i64, String>> {
        match self.field.one(value?) {
            Ok(None | Some("null")) => None,
            // People write this for "never". It lies beyond the range of times, which ends a day earlier.
            Ok(Some(text)) if text.starts_with("\"9999-12-3") => Some(Ok(Timestamp::MAX.as_millisecond())),
            _ => Some(self.read(value).map_err(|reason| reason.replace("\"time: {", "\"not_before: {"))),
        }
    }

    fn find<'j>(&self, value: Option<&'j [u8]>) -> Result<&'j str, String> {
        let missing = || format!("the field {} is missing", self.path);
        let value = value.ok_or_else(missing)?;
        let json = value.strip_prefix(b"\xef\xbb\xbf").unwrap_or(value).trim_ascii_start();
        if !matches!(json.first(), Some(b'{' | b'[')) {
            return Err("the value is not a JSON object".to_owned());
        }
        match self.field.one(json) {
            Ok(found) => found.ok_or_else(missing),
            // The limit on nesting protects parsers, and the stage may pass the value on without one.
            Err(reason) => self.field.direct_field(json).ok_or(reason),
        }
    }

    fn parse(&self, text: &str) -> Result<i64, String> {
        if let Some(format) = &self.format {
            return match UNITS.iter().find(|(unit, _)| unit == format) {
                Some((unit, power)) => number(text, *power).ok_or_else(|| format!("not a number of {unit}")),
                None => self.with_format(format, text).map_err(|_| format!("it does not match {format:?}")),
            };
        }
        if UNITS.iter().any(|(_, power)| number(text, *power).is_some()) {
            let mut times = UNITS.iter().filter_map(|(_, power)| number(text, *power));
            let advice = "its unit is not clear: add \"format: seconds\" or \"format: milliseconds\"";
            return times.find(|ms| USUAL_MS.contains(ms)).ok_or_else(|| advice.to_owned());
        }
        match (text.parse::<Timestamp>(), text.parse::<DateTime>(), &self.zone) {
            (Ok(time), ..) => Ok(milliseconds(time)),
            (_, Ok(local), Some(zone)) => {
                zone.to_timestamp(local).map(milliseconds).map_err(|error| error.to_string())
            }
            (_, Ok(_), None) => {
                Err(format!("it names no zone: write \"time: {{field: {}, zone: UTC}}\"", self.path))
            }
            _ => Err(format!(
                "it is neither RFC 3339 nor a number: write \"time: {{field: {}, format: '{EXAMPLE}'}}\" with its format",
                self.path
            )),
        }
    }

    fn with_format(&self, format: &str, text: &str) -> Result<i64, jiff::Error> {
        let parsed = BrokenDownTime::parse(format, text)?;
        let time = match parsed.to_timestamp() {
            Ok(time) => time,
            Err(_) if parsed.iana_time_zone().is_some() => parsed.to_zoned_datetime()?.timestamp(),
            Err(_) => self.zone.as_ref().unwrap_or(&TimeZone::UTC).to_timestamp(parsed.to_datetime()?)?,
        };
        Ok(milliseconds(time))
    }
}

/// Rounds down, also before 1970.
fn milliseconds(time: Timestamp) -> i64 {
    time.as_millisecond() - i64::from(time.subsec_nanosecond() % 1_000_000 < 0)
}

fn zone_of(name: &str) -> Option<TimeZone> {
    jiff::fmt::temporal::DateTimeParser::new().parse_time_zone(name).ok()
}

/// Returns a decimal number of a unit in milliseconds. It is read exactly: floating point would move times over the end of a
/// window.
fn number(text: &str, power: i32) -> Option<i64> {
    Number::parse(text)?.floor_times_ten_to(power)?.try_into().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// 2026-03-01T00:00:00Z
    const MARCH: i64 = 1_772_323_200_000;

    fn read(format: Option<&str>, zone: Option<&str>, json: &str) -> Result<i64, String> {
        TimeField::new("at", format, zone).unwrap().read(Some(format!(r#"{{"at": {json}}}"#).as_bytes()))
    }

    #[test]
    fn rfc_3339_and_numbers_need_no_format() {
        for json in [
            r#""2026-03-01T09:00:00.25+09:00""#,
            r#""2026-03-01 00:00:00.250999z""#,
            "1772323200.25",
            "1772323200250",
            r#""1772323200250""#,
            "1772323200250999",
            "1772323200250999999",
            "1.77232320025e9",
        ] {
            assert_eq!(read(None, None, json), Ok(MARCH + 250), "{json}");
        }
    }

    #[test]
    fn other_forms_have_a_format_and_a_zone() {
        assert_eq!(read(Some(EXAMPLE), None, r#""2026/03/01 00:00:04.91""#), Ok(MARCH + 4910));
        assert_eq!(read(Some(EXAMPLE), Some("Asia/Tokyo"), r#""2026/03/01 09:00:00""#), Ok(MARCH));
        assert_eq!(read(Some("%d/%b/%Y:%T %z"), Some("UTC"), r#""01/Mar/2026:01:00:00 +0100""#), Ok(MARCH));
        assert_eq!(read(Some("%Y%m%d"), None, "20260301"), Ok(MARCH));
        assert_eq!(read(None, Some("-05:30"), r#""2026-02-28 18:30""#), Ok(MARCH));
        assert_eq!(read(Some("seconds"), None, "61.5"), Ok(61_500));
        let inner = TimeField::new("/a.b/1/at", None, None).unwrap();
        assert_eq!(inner.read(Some(b"\xef\xbb\xbf {\"a.b\": [0, {\"at\": 1772323200}]}")), Ok(MARCH));
    }

    #[test]
    fn other_fields_may_be_nested_to_any_depth() {
        let json = format!(r#"1772323200, "tree": {}{}"#, "[".repeat(100_000), "]".repeat(100_000));
        assert_eq!(read(None, None, &json), Ok(MARCH));
    }

    #[test]
    fn a_time_that_could_be_misread_is_rejected() {
        for (json, reason) in [
            ("20260301", "its unit is not clear"),
            ("20260301120000", "its unit is not clear"),
            (r#""2026-03-01 00:00:00""#, "it names no zone"),
            (r#""03/01/2026""#, "neither RFC 3339 nor a number"),
            (r#""1969-12-31T23:59:59.9999Z""#, "begin with 1970"),
            ("null", "the field at is null"),
            ("1e999999999999", "neither"),
            ("}", "the value is not JSON"),
        ] {
            assert!(read(None, None, json).is_err_and(|error| error.contains(reason)), "{json}");
        }
        let field = TimeField::new("at", None, None).unwrap();
        assert_eq!(field.read(Some(b"{}")), Err(format!("{NO_TIME}: the field at is missing")));
        for (format, zone) in [(Some("yyyy-MM-dd"), None), (Some("%H:%M"), None), (None, Some("Mars/Base"))] {
            assert!(TimeField::new("at", format, zone).is_err(), "{format:?} {zone:?}");
        }
    }
}
