//! `extract`, `date_part` and `date_trunc`.

use std::borrow::Cow;

use crate::builtin::{Builtin, builtins, or_null};
use crate::calendar::{
    DAY, HOUR, MINUTE, SECOND, Unit, civil, date_of, days_of, is_infinite, is_infinite_date, iso_week,
    midnight, shifted, timestamp_at, weekday, without_zero,
};
use crate::failure::{Failure, Result, quoting};
use crate::interval::Interval;
use crate::numeric::Numeric;
use crate::whole::Whole;
use crate::zone::{UTC, Zone};

pub(super) static ALL: &[Builtin] = builtins! {
    "extract"(name: Text, date: Date) -> Numeric = or_null!(get(name, |name| of_date(name, date))?.exact());
    "extract"(name: Text, time: Time) -> Numeric = or_null!(get(name, |name| of_time(name, time))?.exact());
    "extract"(name: Text, a: Interval) -> Numeric = or_null!(get(name, |name| of_interval(name, a))?.exact());
    "extract"(name: Text, at: Timestamp) -> Numeric = or_null!(of_timestamp(name, at, None)?.exact());
    "extract"(name: Text, at: Timestamptz, zone: Zone) -> Numeric =
        or_null!(of_timestamp(name, at, Some(zone.offset(at)))?.exact());
    "date_part"(name: Text, date: Date) -> Float8 = or_null!(of_timestamp(name, midnight(date)?, None)?.float());
    "date_part"(name: Text, time: Time) -> Float8 = or_null!(get(name, |name| of_time(name, time))?.float());
    "date_part"(name: Text, a: Interval) -> Float8 = or_null!(get(name, |name| of_interval(name, a))?.float());
    "date_part"(name: Text, at: Timestamp) -> Float8 = or_null!(of_timestamp(name, at, None)?.float());
    "date_part"(name: Text, at: Timestamptz, zone: Zone) -> Float8 =
        or_null!(of_timestamp(name, at, Some(zone.offset(at)))?.float());
    "date_trunc"(unit: Text, at: Timestamp) -> Timestamp = truncate(unit, at, &UTC)?;
    "date_trunc"(unit: Text, at: Timestamptz, zone: Zone) -> Timestamptz = truncate(unit, at, &zone)?;
    "date_trunc"(unit: Text, at: Timestamptz, zone: Text) -> Timestamptz = truncate(unit, at, &Zone::named(zone)?)?;
    "date_trunc"(unit: Text, a: Interval) -> Interval = truncate_interval(unit, a)?;
};

enum Field {
    Null,
    Infinite(i64),
    Whole(i64),
    /// The digits, their scale, and the float that PostgreSQL computes, which is not always the nearest one.
    Fraction(i128, i32, f64),
}

impl Field {
    fn exact(self) -> Option<Numeric> {
        match self {
            Self::Null => None,
            Self::Infinite(sign) => Some(Numeric::Infinite(sign)),
            Self::Whole(number) => Some(number.into()),
            Self::Fraction(digits, scale, _) => Some(Numeric::Finite(Whole::from(digits), scale)),
        }
    }

    fn float(self) -> Option<f64> {
        if let Self::Fraction(.., float) = self { Some(float) } else { Some(self.exact()?.approximate()) }
    }

    /// Returns infinity for the epoch and for units of a year or more, and NULL for other fields.
    fn of_infinity(name: &str, sign: i64) -> Self {
        let grows = matches!(name, "epoch" | "isoyear") || Unit::named(name) >= Some(Unit::Year);
        if grows { Self::Infinite(sign) } else { Self::Null }
    }
}

fn unsupported(name: &str) -> Failure {
    quoting("unit not supported for this type", name)
}

/// Calls `find` with the name in lower case.
fn get<T>(name: &str, find: impl FnOnce(&str) -> Option<T>) -> Result<T> {
    let has_capitals = name.bytes().any(|byte| byte.is_ascii_uppercase());
    find(&if has_capitals { name.to_ascii_lowercase().into() } else { Cow::from(name) })
        .ok_or_else(|| unsupported(name))
}

fn of_time(name: &str, micros: i64) -> Option<Field> {
    if name == "epoch" {
        return Some(Field::Fraction(micros.into(), 6, micros as f64 / 1e6));
    }
    let rest = micros % MINUTE;
    let seconds = (rest / SECOND) as f64;
    let fraction = (rest % SECOND) as f64;
    Some(match Unit::named(name)? {
        Unit::Microsecond => Field::Whole(rest),
        Unit::Millisecond => Field::Fraction(rest.into(), 3, seconds * 1e3 + fraction / 1e3),
        Unit::Second => Field::Fraction(rest.into(), 6, seconds + fraction / 1e6),
        Unit::Minute => Field::Whole(micros / MINUTE % 60),
        Unit::Hour => Field::Whole(micros / HOUR),
        _ => return None,
    })
}

fn of_date(name: &str, date: i32) -> Option<Field> {
    let days = i64::from(date);
    let (year, month, day) = civil(days);
    let number = match name {
        "epoch" => days * (DAY / SECOND),
        "dow" => weekday(days) % 7,
        "isodow" => weekday(days),
        "doy" => days - days_of(year, 1, 0),
        "isoyear" => without_zero(iso_week(days).0),
        _ => match Unit::named(name)? {
            Unit::Day => day,
            Unit::Week => iso_week(days).1,
            Unit::Month => month,
            Unit::Quarter => (month + 2) / 3,
            Unit::Year => without_zero(year),
            Unit::Decade => year.div_euclid(10),
            Unit::Century => without_zero((year + 99).div_euclid(100)),
            Unit::Millennium => without_zero((year + 999).div_euclid(1000)),
            _ => return None,
        },
    };
    Some(if is_infinite_date(date) { Field::of_infinity(name, days.signum()) } else { Field::Whole(number) })
}

fn of_timestamp(name: &str, at: i64, offset: Option<i64>) -> Result<Field> {
    let local = at.saturating_add(offset.unwrap_or(0));
    get(name, |name| {
        let field = match name {
            "epoch" => of_time(name, at)?,
            "timezone" => Field::Whole(offset? / SECOND),
            "timezone_hour" => Field::Whole(offset? / HOUR),
            "timezone_minute" => Field::Whole(offset? / MINUTE % 60),
            _ => of_time(name, local.rem_euclid(DAY)).or_else(|| of_date(name, date_of(local)))?,
        };
        Some(if is_infinite(at) { Field::of_infinity(name, at.signum()) } else { field })
    })
}

fn of_interval(name: &str, interval: Interval) -> Option<Field> {
    let months = i64::from(interval.months);
    if name == "epoch" {
        // A year has 365.25 days here, and a month has 30.
        let seconds = [months / 12 * 31_557_600, months % 12 * 2_592_000, i64::from(interval.days) * 86_400];
        let exact =
            i128::from(seconds.iter().sum::<i64>()) * i128::from(SECOND) + i128::from(interval.micros);
        let float = seconds.iter().fold(interval.micros as f64 / 1e6, |sum, part| sum + *part as f64);
        return Some(Field::Fraction(exact, 6, float));
    }
    Some(Field::Whole(match Unit::named(name)? {
        Unit::Day => interval.days.into(),
        Unit::Month => months % 12,
        Unit::Quarter => months % 12 / 3 + 1,
        unit if unit >= Unit::Year => months / unit.length(),
        _ => return of_time(name, interval.micros),
    }))
}

fn truncate(name: &str, at: i64, zone: &Zone) -> Result<i64> {
    let unit = get(name, Unit::named)?;
    let local = zone.to_local(at)?;
    if unit < Unit::Day || is_infinite(at) {
        return shifted(at, -local.rem_euclid(unit.length()));
    }
    let days = local.div_euclid(DAY);
    let (year, month, _) = civil(days);
    let first_day = match unit {
        Unit::Day => days,
        Unit::Week => days + 1 - weekday(days),
        Unit::Decade => days_of(year - year.rem_euclid(10), 1, 1),
        Unit::Century | Unit::Millennium => days_of(year - (year - 1).rem_euclid(unit.length() / 12), 1, 1),
        _ => days_of(year, month - (month - 1) % unit.length(), 1),
    };
    zone.to_utc(timestamp_at(first_day, 0)?)
}

fn truncate_interval(name: &str, whole: Interval) -> Result<Interval> {
    Ok(match get(name, Unit::named)? {
        Unit::Week => return Err(unsupported(name)),
        Unit::Day => Interval { micros: 0, ..whole },
        unit if unit < Unit::Day => Interval { micros: whole.micros - whole.micros % unit.length(), ..whole },
        unit => Interval { months: whole.months - whole.months % unit.length() as i32, days: 0, micros: 0 },
    })
}
