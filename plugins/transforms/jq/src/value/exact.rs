//! The arithmetic of `numbers: exact`.
//!
//! Operands are read from their JSON, and results are stored like the numbers of a record. So values need no third
//! kind of number, and a floating point number, such as a result of `sqrt`, means the digits that it is written with.

use bigdecimal::num_bigint::{BigInt, BigUint, Sign};
use bigdecimal::{BigDecimal, RoundingMode, Zero};
use jaq_core::ops::Math;
use millstream_sdk::{Decimal, Number};

use super::{Error, Result, Value};
use crate::mode;

/// Most digits of an operand or a result, when it is written without an exponent.
const DIGITS_MAX: i64 = 1000;
/// A quotient that does not end has at least this many decimal places, and this many significant digits.
const QUOTIENT_DIGITS: i64 = 34;

/// Returns true if `numbers: exact` is set, and the value is a finite number.
pub(crate) fn applies_to(value: &Value) -> bool {
    mode::is_exact() && (matches!(value, Value::Digits(_)) || value.as_number().is_some_and(f64::is_finite))
}

pub(super) fn binary(one: &Value, operator: Math, other: &Value) -> Result {
    let left = decimal(one)?;
    let right = decimal(other)?;
    value(&match operator {
        Math::Add => left + right,
        Math::Sub => left - right,
        Math::Mul => left * right,
        _ if right.is_zero() => {
            return Err(one.error_with(other, "cannot be divided because the divisor is zero"));
        }
        Math::Div => quotient(left, right),
        Math::Rem => left % right,
    })
}

pub(crate) fn rounded(number: &Value, mode: RoundingMode) -> Result {
    value(&decimal(number)?.with_scale_round(0, mode))
}

/// Returns `None` if the exponent has a fraction.
pub(crate) fn power(base: &Value, exponent: &Value) -> Result<Option<Value>> {
    let (exponent, places) = decimal(exponent)?.into_bigint_and_exponent();
    if places > 0 {
        return Ok(None);
    }
    let count = exponent.magnitude() * BigUint::from(10_u8).pow(-places as u32);
    // Each product is checked, so a huge exponent fails early.
    let mut power = Value::count(1);
    for bit in (0..count.bits()).rev() {
        power = binary(&power, Math::Mul, &power)?;
        if count.bit(bit) {
            power = binary(&power, Math::Mul, base)?;
        }
    }
    Ok(Some(if exponent.sign() == Sign::Minus { (Value::count(1) / power)? } else { power }))
}

/// The `/` of `BigDecimal` stops at 100 digits, also if the quotient ends later.
fn quotient(dividend: BigDecimal, divisor: BigDecimal) -> BigDecimal {
    let (dividend, dividend_places) = dividend.into_bigint_and_exponent();
    let (divisor, divisor_places) = divisor.into_bigint_and_exponent();
    let places = dividend_places - divisor_places;
    // A quotient of integers that ends has fewer decimal places than its divisor has bits.
    let shift = divisor.bits() as i64 + QUOTIENT_DIGITS + 1 + (-places).max(0);
    let dividend = dividend * BigInt::from(10).pow(shift as u32);
    let quotient = BigDecimal::new(&dividend / &divisor, places + shift);
    if (dividend % divisor).is_zero() {
        return quotient;
    }
    let leading_zeros = (places + shift - quotient.digits() as i64).max(0);
    quotient.with_scale_round(QUOTIENT_DIGITS + leading_zeros, RoundingMode::HalfUp)
}

/// Reads an operand. Its digits have no zeros at the end.
fn decimal(operand: &Value) -> Result<BigDecimal> {
    if !applies_to(operand) {
        return Err(Error::str("`numbers: exact` cannot compute with nan or infinite"));
    }
    let json = if let Value::Digits(digits) = operand { digits.clone() } else { operand.to_text() };
    let number = within_limit(&json).ok_or_else(|| {
        operand.error(format_args!("has more than {DIGITS_MAX} digits, the limit of `numbers: exact`"))
    })?;
    let sign = if number.is_negative { Sign::Minus } else { Sign::Plus };
    let digits: Vec<_> = number.digits().collect();
    let digits = BigInt::from_radix_be(sign, &digits, 10).expect("the digits are decimal");
    Ok(BigDecimal::new(digits, -number.exponent))
}

fn value(result: &BigDecimal) -> Result {
    let (digits, places) = result.as_bigint_and_scale();
    let json = format!("{digits}e{}", -places);
    let number = within_limit(&json).ok_or_else(|| {
        Error::str(format_args!(
            "the exact result has more than {DIGITS_MAX} digits: round the operands first"
        ))
    })?;
    Ok(from_digits(number))
}

pub(super) fn from_digits(number: Number<'_>) -> Value {
    Value::from_valid(&Decimal::from(number).to_string(), |digits| digits.into())
}

fn within_limit(json: &str) -> Option<Number<'_>> {
    let number = Number::parse(json)?.significant();
    let before_point = (number.digit_count() as i64 + number.exponent).max(0);
    let after_point = (-number.exponent).max(0);
    (before_point + after_point <= DIGITS_MAX).then_some(number)
}
