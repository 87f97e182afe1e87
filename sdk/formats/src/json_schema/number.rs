//! Numbers of JSON, compared by their decimal digits.

use std::cmp::Ordering;
use std::fmt;

/// The number `0.DIGITS × 10^point`. Equal numbers have equal fields.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub(super) struct Number {
    is_negative: bool,
    /// Without a zero at either end, so zero has none.
    digits: String,
    point: i64,
}

impl Number {
    /// `text` is a number of JSON.
    pub(super) fn new(text: &str) -> Self {
        let number = millstream_value::Number::parse(text).unwrap_or_default().significant();
        Self {
            is_negative: number.is_negative,
            digits: number.digits().map(|digit| char::from(b'0' + digit)).collect(),
            point: number.digit_count() as i64 + number.exponent,
        }
    }

    pub(super) fn is_integer(&self) -> bool {
        self.exponent() >= 0
    }

    /// Returns true if the number can be the argument of [`is_multiple_of`](Self::is_multiple_of).
    pub(super) fn is_divisor(&self) -> bool {
        !self.is_negative && self.digits.parse::<u64>().is_ok()
    }

    pub(super) fn is_multiple_of(&self, divisor: &Self) -> bool {
        let Ok(modulus) = divisor.digits.parse::<u64>() else { return false };
        let Ok(zeros) = u64::try_from(self.exponent() - divisor.exponent()) else {
            return self.digits.is_empty();
        };
        // The modulus has fewer than 64 factors of 2 or 5, so more zeros change nothing.
        let digits = self.digits.bytes().chain(std::iter::repeat_n(b'0', zeros.min(64) as usize));
        digits.fold(0, |rest, digit| (rest * 10 + u128::from(digit - b'0')) % u128::from(modulus)) == 0
    }

    /// Returns the value of a keyword that counts, such as `maxItems`.
    pub(super) fn to_count(&self) -> Option<usize> {
        let count = if self.point > 20 { usize::MAX } else { self.to_string().parse().unwrap_or(usize::MAX) };
        (self.is_integer() && !self.is_negative).then_some(count)
    }

    /// Returns the power of ten of the last digit.
    fn exponent(&self) -> i64 {
        self.point - self.digits.len() as i64
    }
}

impl PartialOrd for Number {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        let sign =
            |number: &Self| i8::from(!number.digits.is_empty()) * if number.is_negative { -1 } else { 1 };
        let by_size = (self.point, &self.digits).cmp(&(other.point, &other.digits));
        Some(sign(self).cmp(&sign(other)).then(if self.is_negative { by_size.reverse() } else { by_size }))
    }
}

impl fmt::Display for Number {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (sign, digits) = (if self.is_negative { "-" } else { "" }, &self.digits);
        match (self.point, self.exponent()) {
            _ if digits.is_empty() => formatter.write_str("0"),
            (_, zeros @ 0..=20) => write!(formatter, "{sign}{digits}{}", "0".repeat(zeros as usize)),
            (point @ 1.., ..0) => {
                let (whole, fraction) = digits.split_at(point as usize);
                write!(formatter, "{sign}{whole}.{fraction}")
            }
            (point @ -20..=0, _) => write!(formatter, "{sign}0.{}{digits}", "0".repeat(-point as usize)),
            (_, exponent) => write!(formatter, "{sign}{digits}e{exponent}"),
        }
    }
}
