//! PostgreSQL's `interval`: its arithmetic and its texts.

use crate::bytes::{eat, eat_digits, eat_fraction, eat_sign, eat_while, trim, write_decimal};
use crate::calendar::{DAY, HOUR, MINUTE, SECOND, Unit};
use crate::failure::{Result, invalid, out_of_range, require};
use crate::time_text::{eat_minutes, write_fraction, write_time};

/// A length of time. Its parts are separate, because months and days vary in length.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Interval {
    pub months: i32,
    pub days: i32,
    pub micros: i64,
}

impl Interval {
    pub(crate) fn new(months: i64, days: i64, micros: i128) -> Result<Self> {
        match (months.try_into(), days.try_into(), micros.try_into()) {
            (Ok(months), Ok(days), Ok(micros)) => Ok(Self { months, days, micros }),
            _ => Err(out_of_range("interval")),
        }
    }

    pub(crate) fn of_micros(micros: i64) -> Self {
        Self { months: 0, days: 0, micros }
    }

    /// Returns the days and the rest by which intervals are compared. A month has 30 days.
    pub(crate) fn span(self) -> (i64, i64) {
        let days = i64::from(self.months) * 30 + i64::from(self.days);
        (days + self.micros.div_euclid(DAY), self.micros.rem_euclid(DAY))
    }

    /// Adds `other` if the sign is 1, and subtracts it if the sign is -1.
    pub(crate) fn plus(self, sign: i64, other: Self) -> Result<Self> {
        Self::new(
            i64::from(self.months) + sign * i64::from(other.months),
            i64::from(self.days) + sign * i64::from(other.days),
            i128::from(self.micros) + i128::from(sign) * i128::from(other.micros),
        )
    }

    pub(crate) fn negated(self) -> Result<Self> {
        Self::default().plus(-1, self)
    }

    /// Multiplies or divides each part. Fractions go to the next smaller part.
    pub(crate) fn scaled(self, scale: impl Fn(f64) -> f64) -> Result<Self> {
        let six_places = |number: f64| (number * 1e6).round_ties_even() / 1e6;
        let months = scale(self.months.into());
        let days = scale(self.days.into());
        let more_days = six_places(months.fract() * 30.0);
        let seconds = six_places((days.fract() + more_days - more_days.trunc()) * 86_400.0);
        let micros = (scale(self.micros as f64) + seconds % 86_400.0 * 1e6).round_ties_even();
        require(micros.is_finite(), "interval out of range")?;
        let days = days.trunc() + more_days.trunc() + (seconds / 86_400.0).trunc();
        Self::new(months as i64, days as i64, micros as i128)
    }

    fn of_amount((whole, fraction): (i64, f64), unit: Unit) -> Option<Self> {
        let micros =
            |exact: f64| exact as i128 + if exact.fract().abs() > 0.5 { exact.signum() as i128 } else { 0 };
        let with_days = |months, days: i64, more: f64| {
            Self::new(months, days.saturating_add(more as i64), micros(more.fract() * DAY as f64))
        };
        let rest = fraction * unit.length() as f64;
        match unit {
            Unit::Day => with_days(0, whole, fraction),
            Unit::Week => with_days(0, whole * 7, fraction * 7.0),
            Unit::Month => with_days(whole, 0, fraction * 30.0),
            Unit::Quarter => return None,
            _ if unit < Unit::Day => {
                Self::new(0, 0, i128::from(whole) * i128::from(unit.length()) + micros(rest))
            }
            _ => {
                Self::new(whole.checked_mul(unit.length())?.checked_add(rest.round_ties_even() as i64)?, 0, 0)
            }
        }
        .ok()
    }

    pub(crate) fn parse(text: &str) -> Result<Self> {
        let parsed = match text.strip_prefix('P') {
            Some(rest) => Self::parse_iso(rest),
            None => Self::parse_words(&text.to_ascii_lowercase()),
        };
        parsed.ok_or_else(|| invalid("interval", text))
    }

    fn parse_iso(text: &str) -> Option<Self> {
        let (date, time) = text.split_once('T').unwrap_or((text, ""));
        let date_units = [('Y', Unit::Year), ('M', Unit::Month), ('W', Unit::Week), ('D', Unit::Day)];
        let time_units = [('H', Unit::Hour), ('M', Unit::Minute), ('S', Unit::Second)];
        let mut sum = Self::default();
        for (mut rest, units) in [(date, &date_units[..]), (time, &time_units[..])] {
            while !rest.is_empty() {
                let amount = eat_amount(&mut rest)?;
                let (_, unit) = units.iter().find(|(letter, _)| rest.starts_with(*letter))?;
                rest = &rest[1..];
                sum = sum.plus(1, Self::of_amount(amount, *unit)?).ok()?;
            }
        }
        (!text.is_empty()).then_some(sum)
    }

    fn parse_words(text: &str) -> Option<Self> {
        let text = trim(text).trim_start_matches(['@', ' ']);
        let (mut rest, sign) = text.strip_suffix(" ago").map_or((text, 1), |rest| (rest, -1));
        let mut sum = Self::default();
        let mut seen = 0;
        let mut needs_hours = false;
        while !rest.is_empty() {
            let number = eat_while(&mut rest, |c| matches!(c, '0'..='9' | '+' | '-' | '.' | ':'));
            rest = rest.trim_ascii_start();
            let name = eat_while(&mut rest, |c| c.is_ascii_alphabetic());
            if rest.starts_with(|c: char| c.is_ascii_digit()) && name.len() > 1 && name != "mon" {
                return None;
            }
            rest = rest.trim_start_matches([' ', ',', '\t', '\n']);
            // A bare number means seconds at the end, and days before hours.
            let default = if rest.is_empty() { Unit::Second } else { Unit::Day };
            let (part, units) = Self::parse_part(number, name, default)?;
            if seen & units != 0 || needs_hours && units & bit(Unit::Hour) == 0 {
                return None;
            }
            needs_hours = name.is_empty() && units == bit(Unit::Day);
            seen |= units;
            sum = sum.plus(sign, part).ok()?;
        }
        (seen != 0).then_some(sum)
    }

    /// Reads `1.5 days`, `1:30` or `1-6`. Also returns the set of units that may not occur again.
    fn parse_part(mut number: &str, name: &str, default: Unit) -> Option<(Self, u32)> {
        let sign = if number.starts_with('-') { -1 } else { 1 };
        let is_whole = !number.trim_start_matches(|c| matches!(c, '0'..='9' | '+' | '-')).starts_with('.');
        let rest = &mut number;
        let (whole, fraction) = eat_amount(rest)?;
        if rest.is_empty() {
            let unit = if name.is_empty() { default } else { Unit::named(name)? };
            let units =
                if unit == Unit::Second && fraction != 0.0 { bit(Unit::Minute) - 1 } else { bit(unit) };
            return Some((Self::of_amount((whole, fraction), unit)?, units));
        }
        let (part, units) = if eat(rest, "-") {
            let months = eat_digits(rest, 1, 2).filter(|months| *months < 12)?;
            (Self::new(whole.checked_mul(12)?.checked_add(sign * months)?, 0, 0), bit(Unit::Month))
        } else {
            let (minute, micros) = eat_minutes(rest)?;
            let micros = i128::from(whole) * i128::from(HOUR) + i128::from(sign * (minute * MINUTE + micros));
            (Self::new(0, 0, micros), bit(Unit::Day) - 1)
        };
        (rest.is_empty() && name.is_empty() && is_whole).then_some((part.ok()?, units))
    }

    /// Appends a text such as `1 year 2 mons -3 days +04:05:06`.
    pub(crate) fn write_text(self, out: &mut Vec<u8>) {
        let mut previous = 0;
        let mut begin = |out: &mut Vec<u8>, amount: i64| {
            out.extend((previous != 0).then_some(b' '));
            out.extend(if amount < 0 { Some(b'-') } else { (previous < 0).then_some(b'+') });
            previous = amount;
        };
        for (amount, unit) in [(self.months / 12, " year"), (self.months % 12, " mon"), (self.days, " day")] {
            if amount != 0 {
                begin(out, amount.into());
                write_decimal(out, amount.unsigned_abs().into());
                out.extend(unit.bytes().chain((amount != 1).then_some(b's')));
            }
        }
        if self.micros != 0 || self == Self::default() {
            begin(out, self.micros);
            write_time(out, self.micros);
        }
    }

    /// Appends a text such as `P1Y2M-3DT4H5M6S`.
    pub(crate) fn write_iso(self, out: &mut Vec<u8>) {
        let part = |out: &mut Vec<u8>, amount: i64, letter| {
            if amount != 0 {
                write_decimal(out, amount);
                out.push(letter);
            }
        };
        out.extend_from_slice(if self == Self::default() { b"PT0S" } else { b"P" });
        part(out, (self.months / 12).into(), b'Y');
        part(out, (self.months % 12).into(), b'M');
        part(out, self.days.into(), b'D');
        out.extend((self.micros != 0).then_some(b'T'));
        part(out, self.micros / HOUR, b'H');
        part(out, self.micros / MINUTE % 60, b'M');
        if self.micros % MINUTE != 0 {
            out.extend((self.micros < 0).then_some(b'-'));
            write_decimal(out, (self.micros / SECOND % 60).abs());
            write_fraction(out, self.micros);
            out.push(b'S');
        }
    }
}

fn bit(unit: Unit) -> u32 {
    1 << unit as u32
}

/// Returns the whole part and the fraction, both with the sign.
fn eat_amount(rest: &mut &str) -> Option<(i64, f64)> {
    let fewest = usize::from(!rest.starts_with('.'));
    let sign = eat_sign(rest);
    Some((sign * eat_digits(rest, fewest, 18)?, sign as f64 * eat_fraction(rest)?))
}
