//! The operators `+`, `-`, `*`, `/` and `%`. By default they compute with 64-bit floating point numbers, as jq does.

use std::ops::{Add, Div, Mul, Neg, Rem, Sub};

use jaq_core::ops::Math;

use super::{Result, Value, exact};
use crate::{limits, mode};

impl Add for Value {
    type Output = Result;

    fn add(self, other: Self) -> Result {
        Ok(match (&self, &other) {
            (Self::Null, _) => other,
            (_, Self::Null) => self,
            (Self::String(one), Self::String(other)) if limits::allow_text(one.len() + other.len()) => {
                [&**one, &**other].concat().into()
            }
            (Self::Array(one), Self::Array(other))
                if limits::allow_elements(one.items().len() + other.items().len()) =>
            {
                Self::array([one.items(), other.items()].concat())
            }
            (Self::Object(one), Self::Object(other)) => Self::object([one.items(), other.items()].concat()),
            _ if are_exact(&self, &other) => exact::binary(&self, Math::Add, &other)?,
            _ => numbers(&self, &other, "cannot be added").map(|(one, other)| one + other)?.into(),
        })
    }
}

impl Sub for Value {
    type Output = Result;

    fn sub(self, other: Self) -> Result {
        Ok(match self.as_array().zip(other.as_array()) {
            Some((one, other)) => one.iter().filter(|element| !other.contains(element)).cloned().collect(),
            None if are_exact(&self, &other) => exact::binary(&self, Math::Sub, &other)?,
            None => numbers(&self, &other, "cannot be subtracted").map(|(one, other)| one - other)?.into(),
        })
    }
}

impl Mul for Value {
    type Output = Result;

    fn mul(self, other: Self) -> Result {
        let repeated = self.as_text().zip(other.as_number()).or(other.as_text().zip(self.as_number()));
        Ok(match (repeated, &self, &other) {
            (Some((text, times)), ..) => {
                let is_valid = times >= 0.0 && limits::allow_text(text.len().saturating_mul(times as usize));
                is_valid.then(|| text.repeat(times as usize)).into()
            }
            (None, Self::Object(_), Self::Object(_)) => merged(&self, &other),
            _ if are_exact(&self, &other) => exact::binary(&self, Math::Mul, &other)?,
            _ => numbers(&self, &other, "cannot be multiplied").map(|(one, other)| one * other)?.into(),
        })
    }
}

impl Div for Value {
    type Output = Result;

    fn div(self, other: Self) -> Result {
        if let Some((text, separator)) = self.as_text().zip(other.as_text()) {
            let part = |part| Self::String(text.part(part));
            return Ok(match text.is_empty() || separator.is_empty() {
                true => text.split_inclusive(|_| true).map(part).collect(),
                false => text.split(&**separator).map(part).collect(),
            });
        }
        if are_exact(&self, &other) {
            return exact::binary(&self, Math::Div, &other);
        }
        let (dividend, divisor) = numbers(&self, &other, "cannot be divided")?;
        if divisor == 0.0 {
            return Err(self.error_with(&other, "cannot be divided because the divisor is zero"));
        }
        Ok((dividend / divisor).into())
    }
}

impl Rem for Value {
    type Output = Result;

    fn rem(self, other: Self) -> Result {
        if are_exact(&self, &other) {
            return exact::binary(&self, Math::Rem, &other);
        }
        let (dividend, divisor) = numbers(&self, &other, "cannot be divided (remainder)")?;
        if dividend.is_nan() || divisor.is_nan() {
            return Ok(f64::NAN.into());
        }
        if divisor as i64 == 0 {
            return Err(self.error_with(&other, "cannot be divided (remainder) because the divisor is zero"));
        }
        Ok(Self::Number((dividend as i64).wrapping_rem(divisor as i64) as f64))
    }
}

impl Neg for Value {
    type Output = Result;

    fn neg(self) -> Result {
        if exact::applies_to(&self) {
            return exact::binary(&Self::count(0), Math::Sub, &self);
        }
        self.as_number().map(|number| Self::Number(-number)).ok_or_else(|| self.error("cannot be negated"))
    }
}

impl Value {
    /// Returns this number with the given sign.
    pub(crate) fn with_sign(&self, is_negative: bool) -> Result {
        let number = self.as_number().ok_or_else(|| self.error("number required"))?;
        let value = if mode::is_exact() { self.clone() } else { number.into() };
        if number.is_sign_negative() == is_negative { Ok(value) } else { -value }
    }
}

fn are_exact(one: &Value, other: &Value) -> bool {
    mode::is_exact() && [one, other].iter().all(|value| matches!(value, Value::Number(_) | Value::Digits(_)))
}

#[inline(always)]
fn numbers(one: &Value, other: &Value, problem: &str) -> Result<(f64, f64)> {
    one.as_number().zip(other.as_number()).ok_or_else(|| one.error_with(other, problem))
}

/// Merges objects at all levels. Of other values, the new one wins.
fn merged(old: &Value, new: &Value) -> Value {
    let (Value::Object(old), Value::Object(new)) = (old, new) else { return new.clone() };
    let changed = new.items().iter().map(|(name, value)| {
        (name.clone(), old.get(name).map_or_else(|| value.clone(), |old| merged(old, value)))
    });
    Value::object(old.items().iter().cloned().chain(changed).collect())
}
