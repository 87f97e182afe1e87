//! Reads the decimals of Kafka Connect, and finds the numbers that a column would round.

use std::borrow::Cow;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use millstream_sdk::prelude::*;
use millstream_sdk::{Decimal, Number};
use num_bigint::BigInt;
use serde::Deserialize;

/// The largest decimal in base64 that is read. It has over 2,400 digits.
const DECIMAL_BYTES_MAX: usize = 1024;
/// A decimal that needs more zeros after its point gets an exponent.
const ZEROS_MAX: usize = 40;
/// The length of the longest `bigint`.
const INTEGER_BYTES_MAX: usize = 20;

/// Returns true if the text may be a decimal in base64.
pub(crate) fn is_base64(text: &str) -> bool {
    !text.is_empty() && !text.eq_ignore_ascii_case("infinity") && STANDARD.decode(text).is_ok()
}

/// Returns true if the text is more likely a decimal in base64, like `B8Y=`, than a word. `iPad` could be both.
pub(crate) fn looks_like_base64(text: &str) -> bool {
    text.len() <= 16 && text.ends_with('=') && is_base64(text)
}

/// Returns Debezium's `{scale, value}` as a number, or `None` for any other object.
pub(crate) fn from_object(json: &str) -> Result<Option<String>> {
    #[derive(Deserialize)]
    #[serde(deny_unknown_fields)]
    struct Scaled {
        scale: i32,
        value: String,
    }

    serde_json::from_str(json).ok().map(|Scaled { scale, value }| from_base64(&value, scale)).transpose()
}

/// Returns a number from its digits in two's complement, with the highest byte first.
pub(crate) fn from_base64(text: &str, scale: i32) -> Result<String> {
    let bytes = STANDARD.decode(text).ok().filter(|bytes| (1..=DECIMAL_BYTES_MAX).contains(&bytes.len()));
    let bytes = bytes.ok_or_else(|| format!("a decimal must be base64 of 1 to {DECIMAL_BYTES_MAX} bytes"))?;
    let is_negative = bytes[0] >= 0x80;
    let digits = BigInt::from_signed_bytes_be(&bytes).magnitude().to_str_radix(10);
    let sign = if is_negative { "-" } else { "" };
    Ok(match usize::try_from(scale) {
        Ok(0) => format!("{sign}{digits}"),
        Ok(scale) if scale <= digits.len() + ZEROS_MAX => {
            let digits = format!("{digits:0>width$}", width = scale + 1);
            let (whole, fraction) = digits.split_at(digits.len() - scale);
            format!("{sign}{whole}.{fraction}")
        }
        _ => format!("{sign}{digits}e{}", -i64::from(scale)),
    })
}

/// Writes `1.0` and `1e3` without their point and exponent, which the server refuses in an integer.
pub(crate) fn as_integer(text: Cow<'_, str>) -> Cow<'_, str> {
    if !text.bytes().any(|byte| matches!(byte, b'.' | b'e' | b'E')) {
        return text;
    }
    let plain = Decimal::parse(&text).map(|number| number.to_string());
    plain.filter(|plain| plain.len() <= INTEGER_BYTES_MAX).map_or(text, Cow::Owned)
}

/// Returns the decimal places that a number needs: 1 for `1.50`, and -2 for `100`. Zero and other texts have none.
pub(crate) fn places(text: &str) -> Option<i64> {
    // The server also reads `1_000.5`, and `$1,000.50` as money.
    let is_plain = |letter: &char| letter.is_ascii_digit() || ".eE+-".contains(*letter);
    let places = |number: Number<'_>| (!number.is_zero()).then(|| -number.significant().exponent);
    Number::parse(text).map_or_else(
        || places(Number::parse(text.chars().filter(is_plain).collect::<String>().trim_matches(['+', '-']))?),
        places,
    )
}

/// Returns true for an integer that a floating-point column changes. A fraction always takes the nearest value.
pub(crate) fn is_rounded_integer(text: &str, is_single: bool) -> bool {
    /// Even `real` has each integer with this many digits.
    const EXACT_DIGITS: usize = 7;
    let digits = text.trim_start_matches(['-', '+', '0']);
    if digits.len() <= EXACT_DIGITS || !digits.bytes().all(|byte| byte.is_ascii_digit()) {
        return false;
    }
    // Programs write a large float with its exact value, or with the fewest digits that identify it.
    let differs =
        |float: &dyn std::fmt::Display| format!("{float}") != digits && format!("{float:.0}") != digits;
    match is_single {
        true => digits.parse::<f32>().is_ok_and(|float| differs(&float)),
        false => digits.parse::<f64>().is_ok_and(|float| differs(&float)),
    }
}
