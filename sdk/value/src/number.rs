//! The digits of a number, without any rounding.

use std::cmp::Ordering;

/// A number with all its digits, borrowed from its text. `1`, `1.0` and `10e-1` are equal.
#[derive(Clone, Copy, Debug, Default)]
pub struct Number<'a> {
    /// True if it has a minus sign.
    pub is_negative: bool,
    whole: &'a str,
    fraction: &'a str,
    /// The digits, read as one integer, are multiplied by this power of ten.
    pub exponent: i64,
}

impl<'a> Number<'a> {
    /// A greater exponent counts as this one. It is far beyond any valid exponent, and far from an overflow.
    pub const EXPONENT_MAX: i64 = 1 << 60;

    /// Reads a number of JSON, and also `+1`, `01`, `.5` and `5.`.
    #[must_use]
    #[inline]
    pub fn parse(text: &'a str) -> Option<Self> {
        let (is_negative, text) = split_sign(text);
        let (whole, rest) = split_while(text, u8::is_ascii_digit);
        let (fraction, rest) =
            rest.strip_prefix('.').map_or(("", rest), |rest| split_while(rest, u8::is_ascii_digit));
        if whole.is_empty() && fraction.is_empty() {
            return None;
        }
        let exponent = if rest.is_empty() { 0 } else { exponent(rest)? } - fraction.len() as i64;
        let without_zeros = |digits| split_while(digits, |digit| *digit == b'0').1;
        let whole = without_zeros(whole);
        let fraction = if whole.is_empty() { without_zeros(fraction) } else { fraction };
        Some(Self { is_negative, whole, fraction, exponent })
    }

    /// Returns the values of the digits. The first one is not 0.
    #[inline]
    pub fn digits(&self) -> impl Iterator<Item = u8> {
        self.whole.bytes().chain(self.fraction.bytes()).map(|digit| digit - b'0')
    }

    /// Returns the number of those digits.
    #[must_use]
    pub fn digit_count(&self) -> usize {
        self.whole.len() + self.fraction.len()
    }

    /// Returns true for 0, however it is written.
    #[must_use]
    pub fn is_zero(&self) -> bool {
        self.digit_count() == 0
    }

    /// Returns the same number without zeros at the end.
    #[must_use]
    pub fn significant(&self) -> Self {
        if self.is_zero() {
            return Self { is_negative: false, exponent: 0, ..*self };
        }
        let fraction = self.fraction.trim_end_matches('0');
        let whole = if fraction.is_empty() { self.whole.trim_end_matches('0') } else { self.whole };
        let exponent = self.exponent + (self.digit_count() - whole.len() - fraction.len()) as i64;
        Self { whole, fraction, exponent, ..*self }
    }

    /// Returns the number times a power of ten, if that is a whole number that fits.
    #[must_use]
    pub fn times_ten_to(&self, power: u32) -> Option<i128> {
        let power = i32::try_from(power).ok()?;
        self.floor_times_ten_to(power).filter(|_| self.significant().exponent + i64::from(power) >= 0)
    }

    /// Returns the number times a power of ten, rounded down to a whole number, if that fits.
    #[must_use]
    pub fn floor_times_ten_to(&self, power: i32) -> Option<i128> {
        let number = self.significant();
        let length = number.digit_count() as i64 + number.exponent + i64::from(power);
        let length = usize::try_from(length.max(0)).ok()?;
        let mut digits = number.digits().chain(std::iter::repeat(0)).take(length);
        let magnitude =
            digits.try_fold(0, |sum: i128, digit| sum.checked_mul(10)?.checked_add(digit.into()))?;
        Some(if number.is_negative {
            -magnitude - i128::from(length < number.digit_count())
        } else {
            magnitude
        })
    }
}

#[inline]
fn split_sign(text: &str) -> (bool, &str) {
    match text.as_bytes().first() {
        Some(sign @ (b'-' | b'+')) => (*sign == b'-', &text[1..]),
        _ => (false, text),
    }
}

/// Splits a text after its first bytes of an ASCII kind.
#[inline]
fn split_while(text: &str, is_of_kind: impl Fn(&u8) -> bool) -> (&str, &str) {
    text.split_at(text.bytes().take_while(is_of_kind).count())
}

fn exponent(text: &str) -> Option<i64> {
    let (is_negative, digits) = split_sign(text.strip_prefix(['e', 'E'])?);
    let size = digits.parse().unwrap_or(i64::MAX).min(Number::EXPONENT_MAX);
    let is_valid = !digits.is_empty() && digits.bytes().all(|byte| byte.is_ascii_digit());
    is_valid.then_some(if is_negative { -size } else { size })
}

impl Ord for Number<'_> {
    fn cmp(&self, other: &Self) -> Ordering {
        let [one, other] = [self, other].map(Self::significant);
        let sign = |number: Self| (!number.is_negative, !number.is_zero());
        let point = |number: Self| number.exponent + number.digit_count() as i64;
        let by_size = point(one).cmp(&point(other)).then_with(|| one.digits().cmp(other.digits()));
        sign(one).cmp(&sign(other)).then(if one.is_negative { by_size.reverse() } else { by_size })
    }
}

impl PartialOrd for Number<'_> {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl PartialEq for Number<'_> {
    fn eq(&self, other: &Self) -> bool {
        self.cmp(other).is_eq()
    }
}

impl Eq for Number<'_> {}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn short_numbers_are_read_and_ordered_as_floats_are() {
        let mut texts = vec![String::new()];
        for _ in 0..4 {
            let longer = |text: &String| {
                ["", "0", "1", "9", "-", "+", ".", "e", "é"].map(|end| format!("{text}{end}"))
            };
            texts = texts.iter().flat_map(longer).collect();
        }
        let mut numbers = Vec::new();
        for text in &texts {
            assert_eq!(Number::parse(text).is_some(), text.parse::<f64>().is_ok(), "{text}");
            numbers.extend(Number::parse(text).zip(text.parse::<f64>().ok()));
        }
        numbers.sort_by_key(|(number, _)| *number);
        for ((one, float), (next, next_float)) in numbers.iter().zip(&numbers[1..]) {
            assert_eq!(one.partial_cmp(next), float.partial_cmp(next_float), "{one:?} {next:?}");
            assert!(*float > 1e15 || one.floor_times_ten_to(0) == Some(float.floor() as i128), "{one:?}");
        }
        assert!(Number::parse("9007199254740993") > Number::parse("9007199254740992"));
    }
}
