//! Roots, powers and logarithms of numerics. They are computed with extra digits, and rounded to PostgreSQL's scales.

use std::cmp::Ordering;
use std::f64::consts::LN_10;

use num_bigint::BigInt;

use crate::failure::{Result, require};
use crate::numeric::Numeric::{self, Finite, Infinite, NaN};
use crate::numeric::{DIGITS_MAX, OVERFLOW, inexact_scale};
use crate::whole::Whole;

const EXTRA_DIGITS: i32 = 40;
#[expect(clippy::approx_constant, reason = "PostgreSQL's rounding of it decides scales")]
const DIGITS_PER_E: f64 = 0.434_294_481_903_252;
pub(super) const NEGATIVE_ROOT: &str = "cannot take square root of a negative number";
pub(super) const ZERO_POWER: &str = "zero raised to a negative power is undefined";
pub(super) const COMPLEX_POWER: &str =
    "a negative number raised to a non-integer power yields a complex result";

/// Returns e^x. Both have `scale` digits behind the point.
fn fixed_exp(x: &Whole, scale: i32) -> Whole {
    let one = Whole::ten_to(scale).big().into_owned();
    let x = x.big();
    let halvings = (x.bits() + 8).saturating_sub(one.bits());
    let mut sum = one.clone();
    let mut term = one.clone();
    let divisor = &one << halvings;
    let mut index = 0_u32;
    while term != BigInt::ZERO {
        index += 1;
        term = term * &*x / &divisor / index;
        sum += &term;
    }
    (0..halvings).fold(sum, |power, _| &power * &power / &one).into()
}

/// Returns the logarithm of a positive number, with `scale` digits behind the point.
fn fixed_ln(digits: &Whole, digits_scale: i32, scale: i32) -> Whole {
    let inner_scale = scale + digits_scale + 10;
    let one = Whole::ten_to(inner_scale).big().into_owned();
    let mut x = digits.shifted(inner_scale - digits_scale).big().into_owned();
    let mut doublings = 1_u32;
    while (&x - &one).bits() + 6 > one.bits() {
        x = (x * &one).sqrt();
        doublings += 1;
    }
    // ln x = 2 artanh((x - 1) / (x + 1))
    let mut term = (&x - &one) * &one / (&x + &one);
    let square = &term * &term / &one;
    let mut sum = BigInt::ZERO;
    let mut index = 1_u32;
    while term != BigInt::ZERO {
        sum += &term / index;
        term = term * &square / &one;
        index += 2;
    }
    Whole::from(sum << doublings).shifted(scale - inner_scale)
}

/// Estimates the power of ten of a positive number's logarithm.
fn ln_magnitude(digits: &Whole, scale: i32) -> i32 {
    let distance = digits.minus(&Whole::ten_to(scale));
    if distance.sign() == 0 {
        return 0;
    }
    if Finite(distance.clone(), scale).abs().compare(&Finite(Whole::Small(1), 1)).is_le() {
        return distance.digit_count() - scale - 1;
    }
    let count = digits.digit_count();
    let ln = Finite(digits.clone(), count).approximate().ln() + f64::from(count - scale) * LN_10;
    ln.abs().log10() as i32
}

/// Rounds away the errors of the computation first, so that an exact half is rounded as one.
fn finish(digits: &Whole, inner_scale: i32, scale: i32) -> Result<Numeric> {
    Numeric::new(digits.shifted(scale + EXTRA_DIGITS / 2 - inner_scale).shifted(-EXTRA_DIGITS / 2), scale)
}

/// Returns e^x, which is about 10^`magnitude`. `x` computes the exponent at a given scale.
fn exp_of(magnitude: f64, scale: i32, x: impl FnOnce(i32) -> Whole) -> Result<Numeric> {
    require(magnitude <= DIGITS_MAX.into(), OVERFLOW)?;
    if magnitude < f64::from(-scale - 2) {
        return Numeric::new(Whole::Small(0), scale);
    }
    let inner_scale = scale + (magnitude as i32).max(0) + EXTRA_DIGITS;
    finish(&fixed_exp(&x(inner_scale), inner_scale), inner_scale, scale)
}

pub(super) fn sqrt(x: &Numeric) -> Result<Numeric> {
    require(x.sign() >= 0, NEGATIVE_ROOT)?;
    let Finite(digits, x_scale) = x else { return Ok(x.clone()) };
    let scale = inexact_scale(2 * x.leading_group().0 + 1, *x_scale);
    Numeric::new(Whole::from(digits.shifted(2 * scale + 2 - x_scale).big().sqrt()).shifted(-1), scale)
}

pub(super) fn exp(x: &Numeric) -> Result<Numeric> {
    let Finite(digits, x_scale) = x else { return Ok(if x.sign() < 0 { 0.into() } else { x.clone() }) };
    let magnitude = (x.approximate() * DIGITS_PER_E).clamp(-1e6, 1e6);
    exp_of(magnitude, inexact_scale(magnitude as i32, *x_scale), |scale| digits.shifted(scale - x_scale))
}

pub(super) fn check_logarithm(to_zero: Ordering) -> Result<()> {
    require(to_zero.is_ne(), "cannot take logarithm of zero")?;
    require(to_zero.is_gt(), "cannot take logarithm of a negative number")
}

pub(super) fn ln(x: &Numeric) -> Result<Numeric> {
    check_logarithm(x.compare(&0.into()))?;
    let Finite(digits, x_scale) = x else { return Ok(x.clone()) };
    let scale = inexact_scale(ln_magnitude(digits, *x_scale), *x_scale);
    finish(&fixed_ln(digits, *x_scale, scale + EXTRA_DIGITS), scale + EXTRA_DIGITS, scale)
}

pub(super) fn log(base: &Numeric, x: &Numeric) -> Result<Numeric> {
    if *base == NaN || *x == NaN {
        return Ok(NaN);
    }
    check_logarithm(base.sign().min(x.sign()).cmp(&0))?;
    let (Finite(base, base_scale), Finite(digits, x_scale)) = (base, x) else { return x.over(base) };
    let base_magnitude = ln_magnitude(base, *base_scale);
    let scale = inexact_scale(ln_magnitude(digits, *x_scale) - base_magnitude, *base_scale.max(x_scale));
    let inner_scale = scale + 2 * base_magnitude.abs() + EXTRA_DIGITS;
    let divisor = fixed_ln(base, *base_scale, inner_scale);
    require(divisor.sign() != 0, "division by zero")?;
    finish(&fixed_ln(digits, *x_scale, inner_scale).shifted(inner_scale).over(&divisor), inner_scale, scale)
}

pub(super) fn power(base: &Numeric, exponent: &Numeric) -> Result<Numeric> {
    if *base == NaN || *exponent == NaN {
        return Ok(if exponent.is_zero() || base.to_int() == Some(1) { 1.into() } else { NaN });
    }
    require(!base.is_zero() || exponent.sign() >= 0, ZERO_POWER)?;
    if base.sign() < 0 {
        require(exponent.trimmed().scale().unwrap_or(0) == 0, COMPLEX_POWER)?;
        let result = power(&base.negated(), exponent)?;
        return Ok(if exponent.modulo(&2.into())?.sign() == 0 { result } else { result.negated() });
    }
    let (Finite(digits, base_scale), Finite(factor, factor_scale)) = (base, exponent) else {
        return Ok(match base.compare(&1.into()) as i64 * exponent.sign() {
            0 => 1.into(),
            1 => Infinite(1),
            _ => 0.into(),
        });
    };
    let whole = exponent.to_int().and_then(|whole| i32::try_from(whole).ok());
    let whole_scale = whole.map(|_| inexact_scale(0, *base_scale));
    if let (Some(count @ 0..=16), Some(scale)) = (whole, whole_scale) {
        let exact = Whole::from(digits.big().pow(count as u32));
        return Numeric::new(exact.shifted(scale - base_scale * count), scale);
    }
    if base.is_zero() {
        return Numeric::new(Whole::Small(0), whole_scale.unwrap_or(16));
    }
    let product = |scale, extra| {
        fixed_ln(digits, *base_scale, scale + extra).times(factor).shifted(-factor_scale - extra)
    };
    let rough_scale = 8 - ln_magnitude(digits, *base_scale);
    let magnitude =
        (Finite(product(rough_scale, 0), rough_scale).approximate() * DIGITS_PER_E).clamp(-1e6, 1e6);
    let scale = whole_scale.unwrap_or(inexact_scale(magnitude as i32, *base_scale.max(factor_scale)));
    exp_of(magnitude, scale, |scale| product(scale, factor.digit_count()))
}
