//! Logical types, and their text in JSON. One that is unknown or invalid is ignored, as the specification says.

use crate::error::{Result, ValueError};
use crate::json::{self, Json, Members, Number};
use crate::time;

/// The meaning of an int or a long. `digits` is 3 for milliseconds, 6 for microseconds and 9 for nanoseconds.
#[derive(Clone, Copy, PartialEq)]
pub(super) enum Whole {
    Plain,
    Date,
    Time {
        digits: u32,
    },
    Timestamp {
        digits: u32,
        is_utc: bool,
    },
    /// Debezium's date and its local timestamp, which have numbers for the infinities of PostgreSQL.
    EndlessDate,
    EndlessTimestamp {
        digits: u32,
    },
    /// Debezium's duration in microseconds.
    Microseconds,
}

/// The numbers for `-infinity` and `infinity`.
const DATE_ENDS: [i64; 2] = [-2_147_472_691, 2_146_033_979];
const MILLIS_ENDS: [i64; 2] = [-9_223_372_036_832_400_000, 9_223_372_036_825_200_000];
const END_NAMES: [&str; 2] = ["-infinity", "infinity"];

/// The meaning of bytes or a fixed.
#[derive(Clone, Copy, PartialEq)]
pub(super) enum Binary {
    Plain,
    Decimal {
        precision: u32,
        scale: i32,
    },
    /// A decimal that has its scale in each value.
    BigDecimal,
    Uuid,
    Duration,
}

pub(super) fn name_in(object: Members<'_>) -> &str {
    object.get("logicalType").and_then(Json::as_str).unwrap_or_default()
}

/// Debezium marks its times only with the name of their type in Kafka Connect.
fn debezium_name_in(object: Members<'_>) -> &str {
    let name = object.get("connect.name").and_then(Json::as_str);
    name.and_then(|name| name.strip_prefix("io.debezium.time.")).unwrap_or_default()
}

/// Returns true if a type, or a branch of it, is Debezium's string for a timestamp with a zone.
pub(super) fn is_zoned(ty: Json<'_>) -> bool {
    match ty {
        Json::Object(object) => debezium_name_in(object) == "ZonedTimestamp",
        Json::Array(mut branches) => branches.any(is_zoned),
        _ => false,
    }
}

impl Whole {
    pub(super) fn of_int(object: Members<'_>) -> Self {
        match name_in(object) {
            "date" => Self::Date,
            "time-millis" => Self::Time { digits: 3 },
            _ => match debezium_name_in(object) {
                "Date" => Self::EndlessDate,
                "Time" => Self::Time { digits: 3 },
                _ => Self::Plain,
            },
        }
    }

    pub(super) fn of_long(object: Members<'_>) -> Self {
        let name = name_in(object);
        let is_utc = !name.starts_with("local-");
        match name.strip_prefix("local-").unwrap_or(name) {
            "time-micros" if is_utc => Self::Time { digits: 6 },
            "timestamp-millis" => Self::Timestamp { digits: 3, is_utc },
            "timestamp-micros" => Self::Timestamp { digits: 6, is_utc },
            "timestamp-nanos" => Self::Timestamp { digits: 9, is_utc },
            _ => match debezium_name_in(object) {
                "MicroTime" => Self::Time { digits: 6 },
                "NanoTime" => Self::Time { digits: 9 },
                "Timestamp" => Self::EndlessTimestamp { digits: 3 },
                "MicroTimestamp" => Self::EndlessTimestamp { digits: 6 },
                "NanoTimestamp" => Self::EndlessTimestamp { digits: 9 },
                "MicroDuration" => Self::Microseconds,
                _ => Self::Plain,
            },
        }
    }

    /// Returns the numbers for the infinities, if the type has them.
    fn ends(self) -> Option<[i64; 2]> {
        match self {
            Self::EndlessDate => Some(DATE_ENDS),
            Self::EndlessTimestamp { digits: 3 } => Some(MILLIS_ENDS),
            Self::EndlessTimestamp { .. } => Some([i64::MIN, i64::MAX]),
            _ => None,
        }
    }

    #[inline(always)]
    pub(super) fn write(self, number: i64, out: &mut Vec<u8>) {
        match (self, number) {
            (Self::Plain, 0..10) => out.push(b'0' + number as u8),
            (Self::Plain, _) => json::write_integer(number, out),
            _ => self.write_text(number, out),
        }
    }

    /// Writes the text of a number. A time of day before 00:00 or after 24:00 has none, and stays a number.
    fn write_text(self, number: i64, out: &mut Vec<u8>) {
        // A division by a constant is much faster.
        let parts = |digits: u32| match digits {
            3 => (number.div_euclid(1000), number.rem_euclid(1000) as u32 * 1_000_000),
            6 => (number.div_euclid(1_000_000), number.rem_euclid(1_000_000) as u32 * 1000),
            _ => (number.div_euclid(1_000_000_000), number.rem_euclid(1_000_000_000) as u32),
        };
        if let Some(ends) = self.ends() {
            // Older releases of Debezium have the numbers of milliseconds for all units.
            let is_end = |end: &usize| number == ends[*end] || number == MILLIS_ENDS[*end];
            if let Some(end) = (0..2).find(is_end) {
                return json::write_string(END_NAMES[end], out);
            }
        }
        match self {
            Self::Date | Self::EndlessDate => time::write_date(number, out),
            Self::EndlessTimestamp { digits } => {
                Self::Timestamp { digits, is_utc: false }.write_text(number, out)
            }
            Self::Microseconds => {
                let (sign, size) = (if number < 0 { "-" } else { "" }, number.unsigned_abs());
                json::write_string(&format!("PT{sign}{}.{:06}S", size / 1_000_000, size % 1_000_000), out);
            }
            Self::Time { digits } if (0..=86_400 * 10_i64.pow(digits)).contains(&number) => {
                let (seconds, nanos) = parts(digits);
                time::write_time(seconds as u32, nanos, digits, out);
            }
            Self::Timestamp { digits, is_utc } => {
                let (seconds, nanos) = parts(digits);
                time::write_date_time(seconds, nanos, digits, is_utc, out);
            }
            Self::Plain | Self::Time { .. } => json::write_integer(number, out),
        }
    }

    /// Reads the text, or the number itself. `name` is "an int" or "a long".
    pub(super) fn read<T: TryFrom<i128>>(self, json: Json<'_>, name: &str) -> Result<T> {
        let text = match json {
            _ if self == Self::Plain => return json::read_integer(json, name),
            Json::String(text) if Number::parse(text).is_none() => text,
            Json::Number(_) | Json::String(_) => return json::read_integer(json, name),
            _ => "",
        };
        let fitting = |number: i128| {
            T::try_from(number).map_err(|_| ValueError::new(format!("{text} is out of the range of {name}")))
        };
        if let (Some(end), Some(ends)) = (END_NAMES.iter().position(|name| *name == text), self.ends()) {
            return fitting(ends[end].into());
        }
        let number = match self {
            Self::EndlessTimestamp { digits } => {
                return Self::Timestamp { digits, is_utc: false }.read(json, name);
            }
            Self::Microseconds => {
                let seconds = text.strip_prefix("PT").and_then(|text| Number::parse(text.strip_suffix('S')?));
                let number = seconds.and_then(|seconds| seconds.times_ten_to(6));
                number.ok_or_else(|| json::expected("a duration like PT1.500000S", json))?
            }
            Self::Plain | Self::Date | Self::EndlessDate => {
                time::read_date(text).ok_or_else(|| json::expected("a date like 2024-01-31", json))?.into()
            }
            Self::Time { digits } => {
                let time =
                    time::read_time(text).ok_or_else(|| json::expected("a time like 12:30:00", json))?;
                units(time.0.into(), time.1, digits)?
            }
            Self::Timestamp { digits, is_utc } => {
                let wanted = || json::expected("a timestamp like 2024-01-31T12:30:00Z", json);
                let time = time::read_date_time(text).ok_or_else(wanted)?;
                if !is_utc && time.offset_seconds.is_some_and(|offset| offset != 0) {
                    return Err(ValueError::new("a local timestamp can't keep an offset from UTC"));
                }
                units(time.seconds, time.nanos, digits)?
            }
        };
        fitting(number)
    }
}

fn units(seconds: i64, nanos: u32, digits: u32) -> Result<i128> {
    let unit = 10_u32.pow(9 - digits);
    if !nanos.is_multiple_of(unit) {
        return Err(ValueError::new(format!("the type keeps only {digits} digits after the seconds")));
    }
    Ok(i128::from(seconds) * 10_i128.pow(digits) + i128::from(nanos / unit))
}

impl Binary {
    /// Reads the logical type of bytes, or of a fixed with this size.
    pub(super) fn of(object: Members<'_>, size: Option<usize>) -> Self {
        match (name_in(object), size) {
            ("decimal", _) => Self::decimal(object, size).unwrap_or(Self::Plain),
            ("big-decimal", None) => Self::BigDecimal,
            ("uuid", Some(16)) => Self::Uuid,
            ("duration", Some(12)) => Self::Duration,
            _ => Self::Plain,
        }
    }

    fn decimal(object: Members<'_>, size: Option<usize>) -> Option<Self> {
        let number = |json| json::read_integer::<i32>(json, "").ok();
        let precision = number(object.get("precision")?)?;
        let scale = object.get("scale").map_or(Some(0), number)?;
        let fits =
            |size: usize| f64::from(precision) <= (8.0 * size as f64 - 1.0) * std::f64::consts::LOG10_2;
        let is_valid = precision > 0 && (0..=precision).contains(&scale) && size.is_none_or(fits);
        is_valid.then_some(Self::Decimal { precision: precision as u32, scale })
    }
}

/// The places of the dashes in the text of a UUID.
const DASHES: [usize; 4] = [8, 13, 18, 23];

pub(super) fn write_uuid(bytes: &[u8], out: &mut Vec<u8>) {
    out.push(b'"');
    let start = out.len();
    for byte in bytes {
        out.extend(DASHES.contains(&(out.len() - start)).then_some(b'-'));
        out.extend_from_slice(&[byte >> 4, byte & 15].map(|digit| b"0123456789abcdef"[usize::from(digit)]));
    }
    out.push(b'"');
}

/// Reads a UUID with or without its dashes.
pub(super) fn read_uuid(json: Json<'_>) -> Result<[u8; 16]> {
    let read = |text: &[u8]| {
        let has_dashes = text.len() == 36 && DASHES.iter().all(|&place| text[place] == b'-');
        let mut digits = text.iter().filter(|&&byte| !has_dashes || byte != b'-');
        let add = |sum: u128, _| Some((sum << 4) | u128::from(char::from(*digits.next()?).to_digit(16)?));
        (0..32).try_fold(0, add).filter(|_| has_dashes || text.len() == 32)
    };
    let uuid = json.as_str().map(str::as_bytes).and_then(read);
    uuid.map(u128::to_be_bytes).ok_or_else(|| json::expected("a UUID", json))
}

/// Writes months, days and milliseconds as `P14M3DT4.500S`.
pub(super) fn write_duration(bytes: &[u8], out: &mut Vec<u8>) {
    let [months, days, millis] = [0, 1, 2].map(|place| u32::from_le_bytes(bytes.as_chunks().0[place]));
    out.extend_from_slice(
        format!("\"P{months}M{days}DT{}.{:03}S\"", millis / 1000, millis % 1000).as_bytes(),
    );
}

/// Reads a duration of ISO 8601, with any of its units.
pub(super) fn read_duration(json: Json<'_>) -> Result<[u8; 12]> {
    let read = |text: &str| {
        let text = text.strip_prefix('P').filter(|text| !text.is_empty() && !text.ends_with('T'))?;
        let (date, time) = text.split_once('T').unwrap_or((text, ""));
        let (months, rest) = sum_of(date, &[('Y', 12), ('M', 1)], 0)?;
        let (days, "") = sum_of(rest, &[('W', 7), ('D', 1)], 0)? else { return None };
        let (millis, "") = sum_of(time, &[('H', 3600), ('M', 60), ('S', 1)], 3)? else { return None };
        [months, days, millis].map(u32::to_le_bytes).as_flattened().try_into().ok()
    };
    json.as_str().and_then(read).ok_or_else(|| json::expected("a duration like P1M2DT3.500S", json))
}

/// Adds up the amounts of these units at the front of a text, times a power of ten. Also returns the rest.
fn sum_of<'t>(mut text: &'t str, units: &[(char, u32)], power: u32) -> Option<(u32, &'t str)> {
    let mut sum = 0_u32;
    for &(letter, factor) in units {
        if let Some((amount, rest)) = text.split_once(letter) {
            let amount = u32::try_from(Number::parse(amount)?.times_ten_to(power)?).ok()?;
            sum = sum.checked_add(amount.checked_mul(factor)?)?;
            text = rest;
        }
    }
    Some((sum, text))
}
