//! Decimals of any size, between a JSON number and an unscaled integer in big-endian two's complement.

use num_bigint::{BigInt, Sign};

use crate::error::{Result, ValueError};
use crate::json::{self, Json, Number};
use crate::limits::DECIMAL_DIGITS_MAX;

/// The most zeros between the point and the first digit. A smaller number gets an exponent.
const ZEROS_MAX: usize = 100;

/// A number of JSON, with all its digits.
pub(crate) struct Decimal<'a>(Number<'a>);

impl<'a> Decimal<'a> {
    /// Reads a number, also from a string.
    pub(crate) fn read(json: Json<'a>) -> Result<Self> {
        let number = match json {
            Json::Number(text) | Json::String(text) => Number::parse(text),
            _ => None,
        };
        number.map(Self).ok_or_else(|| json::expected("a decimal number", json))
    }

    /// Returns the scale as it is written: 2 for `1.50`, and -3 for `1e3`. Beyond its range, `unscaled` fails.
    pub(crate) fn scale(&self) -> i32 {
        (-self.0.exponent).clamp(i32::MIN.into(), i32::MAX.into()) as i32
    }

    /// Returns the shortest bytes of the number times ten to the power of `scale`.
    pub(crate) fn unscaled(&self, scale: i32, precision: Option<u32>) -> Result<Vec<u8>> {
        let number = self.0.significant();
        if number.is_zero() {
            return Ok(vec![0]);
        }
        let zeros = u64::try_from(number.exponent + i64::from(scale)).map_err(|_| {
            ValueError::new(format!("the number has more digits after the point than the scale of {scale}"))
        })?;
        check_digits(number.digit_count() as u64 + zeros, scale, precision)?;
        let digits = number.digits().chain(std::iter::repeat_n(0, zeros as usize));
        if number.digit_count() as u64 + zeros <= i128::MAX.ilog10().into() {
            let size = digits.fold(0, |sum, digit| sum * 10 + i128::from(digit));
            return Ok(shortest(&if number.is_negative { -size } else { size }.to_be_bytes()).to_vec());
        }
        let sign = if number.is_negative { Sign::Minus } else { Sign::Plus };
        let long =
            BigInt::from_radix_be(sign, &digits.collect::<Vec<_>>(), 10).expect("the digits are decimal");
        Ok(long.to_signed_bytes_be())
    }
}

/// Writes a number from which [`Decimal`] reads the same unscaled integer and the same scale.
pub(crate) fn write(unscaled: &[u8], scale: i32, out: &mut Vec<u8>) -> Result {
    write_within(unscaled, scale, None, out)
}

/// Does the same as [`write`], but refuses more digits than `precision`.
pub(crate) fn write_within(unscaled: &[u8], scale: i32, precision: Option<u32>, out: &mut Vec<u8>) -> Result {
    let unscaled = shortest(unscaled);
    let is_negative = unscaled.first().is_some_and(|&byte| byte >= 0x80);
    if is_negative {
        out.push(b'-');
    }
    let (mut buffer, long);
    let digits = if unscaled.len() <= 8 {
        let number = unscaled.iter().fold(-i64::from(is_negative), |sum, &byte| (sum << 8) | i64::from(byte));
        buffer = itoa::Buffer::new();
        buffer.format(number.unsigned_abs()).as_bytes()
    } else {
        // Each byte is more than two digits.
        check_digits(2 * unscaled.len() as u64, scale, None)?;
        long = BigInt::from_signed_bytes_be(unscaled).magnitude().to_str_radix(10);
        long.as_bytes()
    };
    check_digits(digits.len() as u64, scale, precision)?;
    match usize::try_from(scale) {
        Ok(0) => json::append(digits, out),
        Ok(scale) if scale <= digits.len() + ZEROS_MAX => {
            let (whole, fraction) = digits.split_at(digits.len().saturating_sub(scale));
            json::append(if whole.is_empty() { b"0" } else { whole }, out);
            out.push(b'.');
            out.resize(out.len() + scale - fraction.len(), b'0');
            json::append(fraction, out);
        }
        _ => {
            out.extend_from_slice(digits);
            out.push(b'e');
            json::write_integer(-i64::from(scale), out);
        }
    }
    Ok(())
}

#[inline(always)]
fn check_digits(digits: u64, scale: i32, precision: Option<u32>) -> Result {
    match precision {
        Some(precision) if digits > precision.into() => Err(ValueError::new(format!(
            "the number is too large for a decimal with precision {precision} and scale {scale}"
        ))),
        _ if digits > DECIMAL_DIGITS_MAX => Err(ValueError::new(format!(
            "the decimal has more than {DECIMAL_DIGITS_MAX} digits: use a string for such numbers"
        ))),
        _ => Ok(()),
    }
}

/// Leaves out the bytes in front that only repeat the sign.
fn shortest(mut bytes: &[u8]) -> &[u8] {
    while let [0, 0..0x80, ..] | [0xff, 0x80..=0xff, ..] = bytes {
        bytes = &bytes[1..];
    }
    bytes
}

#[cfg(test)]
mod tests {
    use super::*;

    fn written(unscaled: &[u8], scale: i32) -> String {
        let mut out = Vec::new();
        write(unscaled, scale, &mut out).unwrap();
        String::from_utf8(out).unwrap()
    }

    fn unscaled(text: &str, scale: i32, precision: Option<u32>) -> Result<Vec<u8>> {
        Decimal::read(Json::Number(text))?.unscaled(scale, precision)
    }

    #[test]
    fn integers_around_each_power_of_two_agree_with_i128() {
        for number in (0..127).flat_map(|bits| [-1, 0, 1].map(|step| (1_i128 << bits) + step)) {
            for number in [number, -number] {
                assert_eq!(written(&number.to_be_bytes(), 0), number.to_string());
                assert_eq!(unscaled(&number.to_string(), 0, None).unwrap(), shortest(&number.to_be_bytes()));
            }
        }
    }

    #[test]
    fn the_scale_survives() {
        let long = format!("-{}.5", "1234567890".repeat(300));
        for text in ["1.50", "-0.05", "0.000", "12e3", "0e2", "7e-2000000000", &long] {
            let scale = Decimal::read(Json::Number(text)).unwrap().scale();
            assert_eq!(written(&unscaled(text, scale, None).unwrap(), scale), text);
        }
    }

    #[test]
    fn digits_are_never_dropped() {
        assert_eq!(unscaled("1.500", 2, Some(3)).unwrap(), [0, 150]);
        assert!(unscaled("1.505", 2, None).unwrap_err().reason().contains("scale of 2"));
        assert!(unscaled("10", 2, Some(3)).unwrap_err().reason().contains("precision 3"));
        assert!(unscaled("1e999999999", 0, None).unwrap_err().reason().contains("20000 digits"));
        assert!(write(&vec![1; 1 << 20], 0, &mut Vec::new()).is_err());
    }
}
