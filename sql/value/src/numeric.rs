//! PostgreSQL's `numeric`: exact decimals, with its scales of results.

use std::cmp::Ordering;

use num_bigint::BigInt;

use self::Numeric::{Finite, Infinite, NaN};
use crate::bytes::{eat, eat_sign, eat_while, trim, write_int_key, written};
use crate::failure::{Result, invalid, require};
use crate::whole::Whole;

/// The most digits on each side of the point.
pub(crate) const DIGITS_MAX: i32 = 2000;
pub(crate) const OVERFLOW: &str = "value overflows numeric format (2000 digits on each side of the point)";

/// A decimal number. `==` compares the spelling, so 1.0 and 1.00 differ.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Numeric {
    /// The digits, and how many of them are behind the point.
    Finite(Whole, i32),
    /// With the sign: 1 or -1.
    Infinite(i64),
    NaN,
}

impl From<i64> for Numeric {
    fn from(number: i64) -> Self {
        Finite(Whole::Small(number), 0)
    }
}

/// Returns the scale that gives an inexact result of about 10^`magnitude` 16 digits.
pub(crate) fn inexact_scale(magnitude: i32, at_least: i32) -> i32 {
    (16 - magnitude).max(at_least).clamp(0, 1000)
}

impl Numeric {
    /// Checks the limits. A negative scale appends zeros.
    #[inline]
    pub(crate) fn new(digits: Whole, scale: i32) -> Result<Self> {
        require((-DIGITS_MAX..=DIGITS_MAX).contains(&scale), OVERFLOW)?;
        let digits = if scale < 0 { digits.shifted(-scale) } else { digits };
        let scale = scale.max(0);
        let is_short = digits.size() < DIGITS_MAX as usize / 3;
        require(is_short || digits.digit_count() - scale <= DIGITS_MAX, OVERFLOW)?;
        Ok(Finite(digits, scale))
    }

    /// Reads up to 18 digits without an exponent. Returns them and the scale.
    #[inline]
    pub(crate) fn parse_short(text: &str) -> Option<(i64, i32)> {
        let (sign, unsigned) = match text.as_bytes() {
            [b'-', rest @ ..] => (-1, rest),
            all => (1, all),
        };
        if unsigned.len() > 18 || !unsigned.last()?.is_ascii_digit() {
            return None;
        }
        let mut digits = 0;
        let mut scale = 0;
        for (at, byte) in unsigned.iter().enumerate() {
            match byte {
                b'0'..=b'9' => digits = digits * 10 + i64::from(byte - b'0'),
                b'.' if scale == 0 => scale = unsigned.len() - at - 1,
                _ => return None,
            }
        }
        Some((sign * digits, scale as i32))
    }

    pub(crate) fn parse(text: &str) -> Result<Self> {
        if let Some((digits, scale)) = Self::parse_short(text) {
            return Ok(Finite(Whole::Small(digits), scale));
        }
        let rest = &mut trim(text);
        if rest.eq_ignore_ascii_case("nan") {
            return Ok(NaN);
        }
        let sign = eat_sign(rest);
        if rest.eq_ignore_ascii_case("inf") || rest.eq_ignore_ascii_case("infinity") {
            return Ok(Infinite(sign));
        }
        let whole = eat_while(rest, |c| c.is_ascii_digit());
        let fraction = if eat(rest, ".") { eat_while(rest, |c| c.is_ascii_digit()) } else { "" };
        let exponent = if eat(rest, "e") { rest.parse().ok() } else { rest.is_empty().then_some(0) };
        require(whole.len() + fraction.len() <= 2 * DIGITS_MAX as usize, OVERFLOW)?;
        let digits = [whole, fraction].concat().parse::<BigInt>().ok();
        let (digits, exponent) = digits.zip(exponent).ok_or_else(|| invalid("numeric", text))?;
        Self::new((digits * sign).into(), (fraction.len() as i32).saturating_sub(exponent))
    }

    pub(crate) fn write_text(&self, out: &mut Vec<u8>) {
        if self.sign() < 0 {
            out.push(b'-');
        }
        match self {
            NaN => out.extend_from_slice(b"NaN"),
            Infinite(_) => out.extend_from_slice(b"Infinity"),
            Finite(digits, scale) => digits.with_digits(|digits| {
                let scale = *scale as usize;
                let (whole, fraction) = digits.as_bytes().split_at(digits.len().saturating_sub(scale));
                out.extend_from_slice(if whole.is_empty() { b"0" } else { whole });
                if scale > 0 {
                    out.push(b'.');
                    out.resize(out.len() + scale - fraction.len(), b'0');
                    out.extend_from_slice(fraction);
                }
            }),
        }
    }

    pub(crate) fn text(&self) -> String {
        written(|out| self.write_text(out))
    }

    /// Returns the nearest float, which may be infinite or zero.
    pub(crate) fn approximate(&self) -> f64 {
        match self {
            // Both operands are exact, so the quotient is rounded correctly.
            Finite(Whole::Small(digits), scale @ ..=18) if digits.unsigned_abs() < 1 << 53 => {
                *digits as f64 / 10_i64.pow(*scale as u32) as f64
            }
            _ => self.text().parse().unwrap_or(f64::NAN),
        }
    }

    /// Returns 0 for NaN.
    pub(crate) fn sign(&self) -> i64 {
        match self {
            Finite(digits, _) => digits.sign(),
            Infinite(sign) => *sign,
            NaN => 0,
        }
    }

    pub(crate) fn is_zero(&self) -> bool {
        matches!(self, Finite(Whole::Small(0), _))
    }

    pub(crate) fn scale(&self) -> Option<i32> {
        if let Finite(_, scale) = self { Some(*scale) } else { None }
    }

    /// Returns the number if it is whole and fits.
    pub(crate) fn to_int(&self) -> Option<i64> {
        if let Finite(digits, 0) = self.trimmed() { digits.small() } else { None }
    }

    /// Orders -Infinity, negative numbers, zero, positive numbers, Infinity and NaN.
    fn class(&self) -> u8 {
        match self {
            Finite(digits, _) => (3 + digits.sign()) as u8,
            Infinite(sign) => (3 + 2 * sign) as u8,
            NaN => 6,
        }
    }

    /// Returns the digits of two finite numbers at their common scale.
    #[inline]
    fn aligned(&self, other: &Self) -> Option<(Whole, Whole, i32)> {
        let (Finite(a, a_scale), Finite(b, b_scale)) = (self, other) else { return None };
        let scale = *a_scale.max(b_scale);
        Some((a.shifted(scale - a_scale), b.shifted(scale - b_scale), scale))
    }

    pub(crate) fn compare(&self, other: &Self) -> Ordering {
        self.aligned(other).map_or_else(|| self.class().cmp(&other.class()), |(a, b, _)| a.compare(&b))
    }

    pub(crate) fn write_key(&self, out: &mut Vec<u8>) {
        out.push(self.class());
        let start = out.len();
        if let Finite(digits, scale) = self
            && !self.is_zero()
        {
            digits.with_digits(|digits| {
                write_int_key(out, digits.len() as i64 - i64::from(*scale));
                out.extend_from_slice(digits.trim_end_matches('0').as_bytes());
            });
            out.push(0);
        }
        if self.sign() < 0 {
            out[start..].iter_mut().for_each(|byte| *byte = !*byte);
        }
    }

    pub(crate) fn negated(&self) -> Self {
        match self {
            Finite(digits, scale) => Finite(Whole::Small(0).minus(digits), *scale),
            _ => Self::infinite_or_nan(-self.sign()),
        }
    }

    pub(crate) fn abs(&self) -> Self {
        if self.sign() < 0 { self.negated() } else { self.clone() }
    }

    fn infinite_or_nan(sign: i64) -> Self {
        if sign == 0 { NaN } else { Infinite(sign) }
    }

    pub(crate) fn plus(&self, other: &Self) -> Result<Self> {
        match (self.aligned(other), self, other) {
            (Some((a, b, scale)), ..) => Self::new(a.plus(&b), scale),
            (_, Finite(..), special) | (_, special, Finite(..)) => Ok(special.clone()),
            _ => Ok(if self == other { self.clone() } else { NaN }),
        }
    }

    pub(crate) fn times(&self, other: &Self) -> Result<Self> {
        match (self, other) {
            (Finite(a, a_scale), Finite(b, b_scale)) => Self::new(a.times(b), a_scale + b_scale),
            _ => Ok(Self::infinite_or_nan(self.sign() * other.sign())),
        }
    }

    /// Returns the position and the value of the first digit in base 10,000, on which PostgreSQL's scales depend.
    pub(crate) fn leading_group(&self) -> (i32, i64) {
        match self {
            Finite(digits, scale) if !self.is_zero() => digits.with_digits(|digits| {
                let magnitude = digits.len() as i32 - scale - 1;
                let group = digits.bytes().chain([b'0'; 3]).take(magnitude.rem_euclid(4) as usize + 1);
                (magnitude.div_euclid(4), group.fold(0, |group, digit| group * 10 + i64::from(digit - b'0')))
            }),
            _ => (0, 0),
        }
    }

    fn divide(&self, other: &Self, finite: impl FnOnce(Whole, Whole, i32) -> Result<Self>) -> Result<Self> {
        require(!other.is_zero() || *self == NaN, "division by zero")?;
        match (self.aligned(other), self, other) {
            (Some((a, b, scale)), ..) => finite(a, b, scale),
            (_, Finite(..), Infinite(_)) => Ok(0.into()),
            (_, Infinite(sign), Finite(..)) => Ok(Infinite(sign * other.sign())),
            _ => Ok(NaN),
        }
    }

    pub(crate) fn over(&self, other: &Self) -> Result<Self> {
        self.divide(other, |a, b, scale| {
            let (a_weight, a_group) = self.leading_group();
            let (b_weight, b_group) = other.leading_group();
            let scale = inexact_scale(4 * (a_weight - b_weight - i32::from(a_group <= b_group)), scale);
            let wide = a.small().zip(b.small()).and_then(|(a, b)| {
                let doubled =
                    10_i128.checked_pow(scale as u32)?.checked_mul(2 * i128::from(a))? / i128::from(b);
                Some(Whole::from(doubled - doubled / 2))
            });
            Self::new(wide.unwrap_or_else(|| a.shifted(scale).over_rounded(&b)), scale)
        })
    }

    pub(crate) fn whole_quotient(&self, other: &Self) -> Result<Self> {
        self.divide(other, |a, b, _| Self::new(a.over(&b), 0))
    }

    pub(crate) fn modulo(&self, other: &Self) -> Result<Self> {
        Ok(match self.divide(other, |a, b, scale| Self::new(a.modulo(&b), scale))? {
            Infinite(_) => NaN,
            Finite(..) if other.scale().is_none() => self.clone(),
            rest => rest,
        })
    }

    fn rescaled(&self, places: i64, divide: impl FnOnce(&Whole, &Whole) -> Whole) -> Result<Self> {
        let Finite(digits, scale) = self else { return Ok(self.clone()) };
        let limit = i64::from(DIGITS_MAX) + 1;
        let places = places.clamp(-limit, limit) as i32;
        if places >= *scale {
            return Self::new(digits.shifted(places - scale), places);
        }
        Self::new(divide(digits, &Whole::ten_to(scale - places)), places.max(-DIGITS_MAX))
    }

    pub(crate) fn rounded(&self, places: i64) -> Result<Self> {
        self.rescaled(places, Whole::over_rounded)
    }

    pub(crate) fn truncated(&self, places: i64) -> Result<Self> {
        self.rescaled(places, Whole::over)
    }

    pub(crate) fn floor(&self) -> Result<Self> {
        self.rescaled(0, |digits, unit| {
            digits.over(unit).plus(&Whole::Small(digits.modulo(unit).sign().min(0)))
        })
    }

    /// Removes the zeros at the end of the fraction.
    pub(crate) fn trimmed(&self) -> Self {
        match self {
            _ if self.is_zero() => 0.into(),
            Finite(digits, scale @ 1..) => {
                let zeros = digits.with_digits(|digits| digits.len() - digits.trim_end_matches('0').len());
                let zeros = (zeros as i32).min(*scale);
                Finite(digits.shifted(-zeros), scale - zeros)
            }
            _ => self.clone(),
        }
    }

    /// Applies the precision and the scale of a type.
    #[inline]
    pub(crate) fn fitted(self, modifier: Option<(u16, i16)>) -> Result<Self> {
        let Some((precision, places)) = modifier else { return Ok(self) };
        let rounded = if self.scale() == Some(places.into()) { self } else { self.rounded(places.into())? };
        let fits = match &rounded {
            Finite(digits, scale) => digits.digit_count() - scale <= i32::from(precision) - i32::from(places),
            special => *special == NaN,
        };
        require(fits, "numeric field overflow").map(|()| rounded)
    }
}
