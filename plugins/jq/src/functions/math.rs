//! Functions of numbers.

use super::{Function, functions};
use crate::value::{Result, Value};

pub(super) const ALL: &[Function] = functions! {
    "nan" / 0 => |_, _| Ok(f64::NAN.into()),
    "infinite" / 0 => |_, _| Ok(f64::INFINITY.into()),
    "isnan" / 0 => |input, _| Ok(input.as_number().is_some_and(f64::is_nan).into()),
    "isinfinite" / 0 => |input, _| Ok(input.as_number().is_some_and(f64::is_infinite).into()),
    "isnormal" / 0 => |input, _| Ok(input.as_number().is_some_and(f64::is_normal).into()),
    "floor" / 0 => |input, _| unary(&input, f64::floor),
    "ceil" / 0 => |input, _| unary(&input, f64::ceil),
    "round" / 0 => |input, _| unary(&input, f64::round),
    "trunc" / 0 => |input, _| unary(&input, f64::trunc),
    "rint" / 0 => |input, _| unary(&input, f64::round_ties_even),
    "nearbyint" / 0 => |input, _| unary(&input, f64::round_ties_even),
    "fabs" / 0 => |input, _| unary(&input, f64::abs),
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
    "pow" / 2 => |_, arguments| binary(arguments, f64::powf),
    "atan2" / 2 => |_, arguments| binary(arguments, f64::atan2),
    "hypot" / 2 => |_, arguments| binary(arguments, f64::hypot),
    "fmin" / 2 => |_, arguments| binary(arguments, f64::min),
    "fmax" / 2 => |_, arguments| binary(arguments, f64::max),
    "copysign" / 2 => |_, arguments| binary(arguments, f64::copysign),
    "fmod" / 2 => |_, arguments| binary(arguments, |a, b| a % b),
};

fn number(value: &Value) -> Result<f64> {
    value.as_number().ok_or_else(|| value.error("number required"))
}

fn unary(input: &Value, compute: fn(f64) -> f64) -> Result {
    Ok(compute(number(input)?).into())
}

fn binary(arguments: &[Value], compute: fn(f64, f64) -> f64) -> Result {
    Ok(compute(number(&arguments[0])?, number(&arguments[1])?).into())
}
