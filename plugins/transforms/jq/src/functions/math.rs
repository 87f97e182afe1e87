//! Functions of numbers.

use bigdecimal::RoundingMode;

use super::{Function, functions};
use crate::mode;
use crate::value::{Result, Value, exact};

pub(super) const ALL: &[Function] = functions! {
    "nan" / 0 => |_, _| Ok(f64::NAN.into()),
    "infinite" / 0 => |_, _| Ok(f64::INFINITY.into()),
    "isnan" / 0 => |input, _| Ok(input.as_number().is_some_and(f64::is_nan).into()),
    "isinfinite" / 0 => |input, _| {
        Ok((!exact::applies_to(&input) && input.as_number().is_some_and(f64::is_infinite)).into())
    },
    "isnormal" / 0 => |input, _| match exact::applies_to(&input) {
        true => Ok((input != Value::count(0)).into()),
        false => Ok(input.as_number().is_some_and(f64::is_normal).into()),
    },
    "floor" / 0 => |input, _| rounded(&input, f64::floor, RoundingMode::Floor),
    "ceil" / 0 => |input, _| rounded(&input, f64::ceil, RoundingMode::Ceiling),
    "round" / 0 => |input, _| rounded(&input, f64::round, RoundingMode::HalfUp),
    "trunc" / 0 => |input, _| rounded(&input, f64::trunc, RoundingMode::Down),
    "rint" / 0 => |input, _| rounded(&input, f64::round_ties_even, RoundingMode::HalfEven),
    "nearbyint" / 0 => |input, _| rounded(&input, f64::round_ties_even, RoundingMode::HalfEven),
    "fabs" / 0 => |input, _| input.with_sign(false),
    "sqrt" / 0 => |input, _| unary(&input, f64::sqrt),
    "cbrt" / 0 => |input, _| unary(&input, f64::cbrt),
    "exp" / 0 => |input, _| unary(&input, f64::exp),
    "exp2" / 0 => |input, _| unary(&input, f64::exp2),
    "expm1" / 0 => |input, _| unary(&input, f64::exp_m1),
    "log" / 0 => |input, _| unary(&input, f64::ln),
    "log2" / 0 => |input, _| unary(&input, f64::log2),
    "log10" / 0 => |input, _| unary(&input, f64::log10),
    "log1p" / 0 => |input, _| unary(&input, f64::ln_1p),
    "sin" / 0 => |input, _| unary(&input, f64::sin),
    "cos" / 0 => |input, _| unary(&input, f64::cos),
    "tan" / 0 => |input, _| unary(&input, f64::tan),
    "asin" / 0 => |input, _| unary(&input, f64::asin),
    "acos" / 0 => |input, _| unary(&input, f64::acos),
    "atan" / 0 => |input, _| unary(&input, f64::atan),
    "sinh" / 0 => |input, _| unary(&input, f64::sinh),
    "cosh" / 0 => |input, _| unary(&input, f64::cosh),
    "tanh" / 0 => |input, _| unary(&input, f64::tanh),
    "asinh" / 0 => |input, _| unary(&input, f64::asinh),
    "acosh" / 0 => |input, _| unary(&input, f64::acosh),
    "atanh" / 0 => |input, _| unary(&input, f64::atanh),
    "pow" / 2 => |_, arguments| power(arguments),
    "atan2" / 2 => |_, arguments| binary(arguments, f64::atan2),
    "hypot" / 2 => |_, arguments| binary(arguments, f64::hypot),
    "fmin" / 2 => |_, arguments| extreme(arguments, f64::min, Value::lt),
    "fmax" / 2 => |_, arguments| extreme(arguments, f64::max, Value::gt),
    "copysign" / 2 => |_, arguments| arguments[0].with_sign(number(&arguments[1])?.is_sign_negative()),
    "fmod" / 2 => |_, arguments| match mode::is_exact() {
        true => arguments[0].clone() % arguments[1].clone(),
        false => binary(arguments, |a, b| a % b),
    },
};

fn number(value: &Value) -> Result<f64> {
    value.as_number().ok_or_else(|| value.error("number required"))
}

fn rounded(input: &Value, compute: fn(f64) -> f64, mode: RoundingMode) -> Result {
    if exact::applies_to(input) { exact::rounded(input, mode) } else { unary(input, compute) }
}

fn power(arguments: &[Value]) -> Result {
    if arguments.iter().all(exact::applies_to)
        && let Some(power) = exact::power(&arguments[0], &arguments[1])?
    {
        return Ok(power);
    }
    binary(arguments, f64::powf)
}

/// Returns the smaller or the greater argument. Any number is preferred to NaN.
fn extreme(
    arguments: &[Value],
    compute: fn(f64, f64) -> f64,
    is_preferred: fn(&Value, &Value) -> bool,
) -> Result {
    if !mode::is_exact() {
        return binary(arguments, compute);
    }
    let first = number(&arguments[0])?;
    let second = number(&arguments[1])?;
    let takes_second = first.is_nan() || (!second.is_nan() && is_preferred(&arguments[1], &arguments[0]));
    Ok(arguments[usize::from(takes_second)].clone())
}

fn unary(input: &Value, compute: fn(f64) -> f64) -> Result {
    Ok(compute(number(input)?).into())
}

fn binary(arguments: &[Value], compute: fn(f64, f64) -> f64) -> Result {
    Ok(compute(number(&arguments[0])?, number(&arguments[1])?).into())
}
