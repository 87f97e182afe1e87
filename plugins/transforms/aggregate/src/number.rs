//! Numbers that are added and compared by their decimal digits.

use std::cmp::Ordering;
use std::f64::consts::LOG2_10;
use std::fmt::{self, Write as _};

use millstream_sdk::{Decimal, json_number};
use serde::{Deserialize, Deserializer, Serialize, Serializer, de, ser};
use serde_json::value::RawValue;

/// A number has up to this many digits. Further ones are rounded.
const DIGITS_MAX: u32 = 36;

/// One more than the greatest integer with [`DIGITS_MAX`] digits.
const LIMIT: u128 = 10_u128.pow(DIGITS_MAX);

/// The greatest exponent of a field. It leaves room for the exponents of sums and quotients.
const EXPONENT_MAX: u32 = 1_000_000_000;

/// Most digits of a quotient that is not exact.
const QUOTIENT_DIGITS: u32 = 16;

/// A decimal number: `digits` times ten to the power of `exponent`.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Number {
    /// Below [`LIMIT`] without its sign.
    digits: i128,
    exponent: i32,
}

impl Number {
    pub(crate) const ONE: Self = Self { digits: 1, exponent: 0 };

    /// Parses a number. Returns `None` for other texts, and for exponents beyond 32 bits.
    pub(crate) fn parse(text: &str) -> Option<Self> {
        // Most numbers are small and whole, and WebAssembly is slow with 128 bits.
        if let Ok(digits) = text.parse::<i64>() {
            return Some(Self { digits: digits.into(), exponent: 0 });
        }
        let exact = millstream_sdk::Number::parse(text)?;
        let surplus = exact.digit_count().saturating_sub(DIGITS_MAX as usize);
        let digits = if exact.digit_count() <= u64::MAX.ilog10() as usize {
            exact.digits().fold(0, |sum, digit| sum * 10 + u64::from(digit)).into()
        } else {
            let mut digits = exact.digits();
            let kept =
                digits.by_ref().take(DIGITS_MAX as usize).fold(0, |sum, digit| sum * 10 + u128::from(digit));
            kept + u128::from(digits.next() >= Some(5))
        };
        let number = Self::rounded(digits, i32::try_from(exact.exponent + surplus as i64).ok()?)?;
        Some(if exact.is_negative { Self { digits: -number.digits, ..number } } else { number })
    }

    /// Parses a JSON number, or a text that has one.
    pub(crate) fn of_field(json: &str) -> Option<Self> {
        if json.starts_with('"') { Self::parse(&json_number(json)?) } else { Self::parse(json) }
    }

    pub(crate) fn is_zero(self) -> bool {
        self.digits == 0
    }

    /// True if sums and quotients of such numbers are correct.
    pub(crate) fn is_computable(self) -> bool {
        self.is_zero() || self.exponent.unsigned_abs() <= EXPONENT_MAX
    }

    /// True if a histogram has a bucket for it.
    pub(crate) fn has_bucket(self) -> bool {
        self.is_zero() || (-307..=100_000).contains(&(i64::from(self.exponent) + i64::from(self.length())))
    }

    /// Returns the logarithm of a number that is too great for a floating point number, without its sign.
    pub(crate) fn huge_log2(self) -> Option<f64> {
        #[expect(clippy::cast_precision_loss, reason = "an approximation is asked for")]
        let log2 = || (self.digits.unsigned_abs() as f64).log2() + f64::from(self.exponent) * LOG2_10;
        (self.exponent > 0).then(log2).filter(|log2| *log2 >= f64::from(f64::MAX_EXP))
    }

    /// Adds two numbers. The sum is exact if it has no more than [`DIGITS_MAX`] digits.
    pub(crate) fn plus(self, other: Self) -> Self {
        if self.is_zero() || other.is_zero() {
            return if self.is_zero() { other } else { self };
        }
        if self.exponent == other.exponent && (self.digits + other.digits).unsigned_abs() < LIMIT {
            return Self { digits: self.digits + other.digits, ..self };
        }
        let (high, low) = if self.exponent >= other.exponent { (self, other) } else { (other, self) };
        let distance = high.exponent.abs_diff(low.exponent);
        let zeros = distance.min(DIGITS_MAX - high.length());
        let high = high.digits * power(zeros);
        let low_digits = divided(low.digits, distance - zeros);
        // Both are below the limit, so their sum fits.
        let sum = high + low_digits;
        let exponent = low.exponent.saturating_add_unsigned(distance - zeros);
        let rounded = Self::rounded(sum.unsigned_abs(), exponent).unwrap_or_default();
        Self { digits: rounded.digits * sum.signum(), ..rounded }
    }

    pub(crate) fn negated(self) -> Self {
        Self { digits: -self.digits, ..self }
    }

    /// Returns `None` if the sum would be rounded.
    pub(crate) fn exactly_plus(self, other: Self) -> Option<Self> {
        let sum = self.plus(other);
        (sum.plus(other.negated()) == self && sum.plus(self.negated()) == other).then_some(sum)
    }

    /// True if no sum is rounded while `count` numbers are added, in any order. They are no further from 0 than `limit`,
    /// and have at most so many decimal `places`.
    pub(crate) fn has_room_for(self, count: u64, limit: Self, places: u32) -> bool {
        let sum = if self.is_zero() { Self::default() } else { self };
        let magnitude = |number: Self| i64::from(number.exponent) + i64::from(number.length());
        let added = magnitude(limit) + i64::from(count.max(1).ilog10() + 1);
        let whole_digits = magnitude(sum).max(added) + 1;
        whole_digits + i64::from(places).max(-i64::from(sum.exponent)) <= i64::from(DIGITS_MAX)
    }

    /// Returns bytes that sort as the numbers do. The first is 1.
    pub(crate) fn order(self) -> Vec<u8> {
        [1].into_iter().chain(self.decimal().iter().flat_map(Decimal::order)).collect()
    }

    fn decimal(self) -> Option<Decimal> {
        Decimal::parse(&format!("{}e{}", self.digits, self.exponent))
    }

    /// Divides by a count. A quotient that is not exact has [`QUOTIENT_DIGITS`].
    pub(crate) fn divided_by(self, count: u64) -> Self {
        let zeros = DIGITS_MAX - self.length();
        let (dividend, divisor) = (self.digits * power(zeros), i128::from(count.max(1)));
        let exponent = self.exponent.saturating_sub_unsigned(zeros);
        let quotient = Self { digits: dividend / divisor, exponent };
        if dividend % divisor == 0 {
            return quotient;
        }
        let surplus = quotient.length().saturating_sub(QUOTIENT_DIGITS);
        let exponent = exponent.saturating_add_unsigned(surplus);
        Self { digits: divided(quotient.digits, surplus), exponent }
    }

    /// Returns the nearest floating point number, or one beside it. The greatest ones stand for those beyond them.
    pub(crate) fn approximate(self) -> f64 {
        #[expect(clippy::cast_precision_loss, reason = "an approximation is asked for")]
        let digits = self.digits as f64;
        // Two steps: the power alone can be too great or too small for a floating point number.
        let half = self.exponent / 2;
        let value = digits * 10_f64.powi(half) * 10_f64.powi(self.exponent - half);
        if value.is_nan() { 0.0 } else { value.clamp(f64::MIN, f64::MAX) }
    }

    /// Does the same as `write!`, but faster for a small whole number.
    pub(crate) fn write(self, json: &mut String) -> fmt::Result {
        match i64::try_from(self.digits) {
            Ok(digits) if self.exponent == 0 => json.write_str(itoa::Buffer::new().format(digits)),
            _ => write!(json, "{self}"),
        }
    }

    /// Returns a number with one digit too many in the valid form.
    fn rounded(digits: u128, exponent: i32) -> Option<Self> {
        let is_long = digits >= LIMIT;
        let digits = if is_long { (digits + 5) / 10 } else { digits };
        let exponent = exponent.checked_add(i32::from(is_long))?;
        Some(Self { digits: i128::try_from(digits).ok()?, exponent })
    }

    /// Returns the number of digits.
    fn length(self) -> u32 {
        self.digits.unsigned_abs().checked_ilog10().map_or(0, |log| log + 1)
    }
}

/// Returns a power of ten. `exponent` is up to [`DIGITS_MAX`].
fn power(exponent: u32) -> i128 {
    10_i128.pow(exponent)
}

/// Removes digits at the end. Half is rounded away from zero.
fn divided(digits: i128, removed: u32) -> i128 {
    match removed {
        0 => digits,
        1..=DIGITS_MAX => (digits + digits.signum() * (power(removed) / 2)) / power(removed),
        _ => 0,
    }
}

impl Ord for Number {
    fn cmp(&self, other: &Self) -> Ordering {
        if self.exponent == other.exponent {
            return self.digits.cmp(&other.digits);
        }
        let signs = self.digits.signum().cmp(&other.digits.signum());
        if signs.is_ne() || self.is_zero() {
            return signs;
        }
        let magnitude = |number: &Self| i64::from(number.exponent) + i64::from(number.length());
        let magnitudes = magnitude(self).cmp(&magnitude(other));
        let unsigned = magnitudes.then_with(|| {
            // The one with the greater exponent has so many digits fewer.
            let zeros = |number: &Self, other: &Self| number.exponent.saturating_sub(other.exponent).max(0);
            let scaled =
                |number: &Self, zeros: i32| number.digits.unsigned_abs() * 10_u128.pow(zeros.unsigned_abs());
            scaled(self, zeros(self, other)).cmp(&scaled(other, zeros(other, self)))
        });
        if self.digits < 0 { unsigned.reverse() } else { unsigned }
    }
}

impl PartialOrd for Number {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl PartialEq for Number {
    fn eq(&self, other: &Self) -> bool {
        self.cmp(other).is_eq()
    }
}

impl Eq for Number {}

impl fmt::Display for Number {
    /// Writes a JSON number.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.exponent == 0 {
            return write!(f, "{}", self.digits);
        }
        match self.decimal() {
            Some(decimal) => write!(f, "{decimal}"),
            None => f.write_str("null"),
        }
    }
}

impl Serialize for Number {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        match i64::try_from(self.digits) {
            Ok(digits) if self.exponent == 0 => serializer.serialize_i64(digits),
            _ => RawValue::from_string(self.to_string()).map_err(ser::Error::custom)?.serialize(serializer),
        }
    }
}

impl<'de> Deserialize<'de> for Number {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let json = <&RawValue>::deserialize(deserializer)?.get();
        Self::parse(json).ok_or_else(|| de::Error::custom(format_args!("{json} is not a number")))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn number(json: &str) -> Number {
        Number::parse(json).unwrap()
    }

    #[test]
    fn numbers_keep_their_digits() {
        for (json, shown) in [
            ("0", "0"),
            ("-0.0", "0"),
            ("404", "404"),
            ("-12.50", "-12.5"),
            ("1E3", "1000"),
            ("25e-1", "2.5"),
            ("653247040368672768123", "653247040368672768123"),
            ("1e4000", "1e4000"),
            ("999999999999999999999999999999999999", "999999999999999999999999999999999999"),
            ("9999999999999999999999999999999999999", "10000000000000000000000000000000000000"),
            ("1234567890.123456789012345678901234567", "1234567890.12345678901234567890123457"),
            ("0.000000000000000000000000000000000000000001", "0.000000000000000000000000000000000000000001"),
        ] {
            assert_eq!(number(json).to_string(), shown, "{json}");
        }
        for json in ["", "-", "null", "\"1\"", "true", "1e99999999999", "1.2.3"] {
            assert!(Number::parse(json).is_none(), "{json}");
        }
    }

    #[test]
    fn sums_are_exact() {
        for (a, b, sum) in [
            ("0.1", "0.2", "0.3"),
            ("9007199254740993", "1", "9007199254740994"),
            ("1e3", "-0.001", "999.999"),
            ("-5", "5.0", "0"),
            ("1e400", "1", &format!("1{}", "0".repeat(400))),
            ("1e-400", "1", "1"),
            ("999999999999999999999999999999999999", "1", "1000000000000000000000000000000000000"),
            ("-999999999999999999999999999999999999", "-9", "-1000000000000000000000000000000000010"),
            ("0", "1e2000000000", "1e2000000000"),
        ] {
            assert_eq!(number(a).plus(number(b)).to_string(), sum, "{a} + {b}");
            assert_eq!(number(b).plus(number(a)).to_string(), sum, "{b} + {a}");
        }
    }

    #[test]
    fn numbers_are_ordered() {
        let ordered = [
            "-1e400",
            "-10",
            "-9.99",
            "-1e-9",
            "0",
            "1e-2000000000",
            "0.1",
            "0.11",
            "9.99",
            "10",
            "10.01",
            "1e400",
            "1.1e400",
        ];
        for (at, a) in ordered.iter().enumerate() {
            for (other, b) in ordered.iter().enumerate() {
                assert_eq!(number(a).cmp(&number(b)), at.cmp(&other), "{a} and {b}");
                assert_eq!(number(a).order().cmp(&number(b).order()), at.cmp(&other), "{a} and {b}");
            }
        }
        assert_eq!(number("1.0"), number("10e-1"));
    }

    #[test]
    fn quotients_are_exact_or_rounded() {
        for (sum, count, quotient) in [
            ("3", 2, "1.5"),
            ("0.3", 3, "0.1"),
            ("1", 3, "0.3333333333333333"),
            ("-2", 3, "-0.6666666666666667"),
            ("653247040368672768123", 1, "653247040368672768123"),
            ("0", 5, "0"),
            ("1", u64::MAX, "0.00000000000000000005421010862427522"),
        ] {
            assert_eq!(number(sum).divided_by(count).to_string(), quotient, "{sum} / {count}");
        }
    }

    #[test]
    fn every_number_has_an_approximation() {
        assert_eq!(number("-12.5").approximate(), -12.5);
        assert_eq!(number("1e400").approximate(), f64::MAX);
        assert_eq!(number("-1e2000000000").approximate(), f64::MIN);
        assert_eq!(number("1e-2000000000").approximate(), 0.0);
        assert!((number("12345678901234567890e-330").approximate() / 1.234_567_89e-311 - 1.0).abs() < 1e-8);
    }
}
