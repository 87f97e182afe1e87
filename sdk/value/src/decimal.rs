//! Numbers with all their digits.

use std::fmt;

use crate::Number;

/// Most zeros that are written. A number with more of them gets an exponent.
const ZEROS_MAX: i64 = 1000;

/// An exact JSON number: `1`, `1.0` and `10e-1` are equal, and two long ids that differ in their last digit are not.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Decimal {
    is_negative: bool,
    /// Without zeros at either end. Empty for zero.
    digits: String,
    /// The digits are multiplied by this power of ten.
    exponent: i64,
}

impl Decimal {
    /// Parses a number. Returns `None` if `json` is not one.
    #[must_use]
    pub fn parse(json: &str) -> Option<Self> {
        let number = Number::parse(json)?;
        let has_digit = |text: &str| text.starts_with(|first: char| first.is_ascii_digit());
        let is_json = json.trim_start_matches('-').split('.').all(has_digit);
        (is_json && number.exponent.abs() < Number::EXPONENT_MAX / 2).then(|| number.into())
    }

    fn new(is_negative: bool, digits: &str, exponent: i64) -> Self {
        let shown = digits.trim_end_matches('0');
        let zeros = i64::try_from(digits.len() - shown.len()).unwrap_or(i64::MAX);
        let digits = shown.trim_start_matches('0').to_owned();
        if digits.is_empty() {
            return Self { is_negative: false, digits, exponent: 0 };
        }
        Self { is_negative, digits, exponent: exponent.saturating_add(zeros) }
    }

    /// Returns bytes that sort as the numbers do. Those of one number never begin those of another.
    #[must_use]
    pub fn order(&self) -> Vec<u8> {
        let magnitude = self.exponent.saturating_add_unsigned(self.digits.len() as u64);
        let sign = u8::from(!self.is_negative) * (1 + u8::from(!self.digits.is_empty()));
        let bytes = (magnitude ^ i64::MIN).to_be_bytes().into_iter().chain(self.digits.bytes()).chain([0]);
        [sign].into_iter().chain(bytes.map(|byte| if self.is_negative { !byte } else { byte })).collect()
    }

    /// Rounds to at most `places` decimal places. A number in the middle is rounded away from zero.
    #[must_use]
    pub fn rounded(&self, places: u32) -> Self {
        let last = -i64::from(places);
        let Ok(dropped @ 1..) = usize::try_from(last.saturating_sub(self.exponent)) else {
            return self.clone();
        };
        let Some(kept) = self.digits.len().checked_sub(dropped) else { return Self::new(false, "", 0) };
        let (kept, rest) = self.digits.split_at(kept);
        let is_up = rest.as_bytes().first().is_some_and(|digit| *digit >= b'5');
        let digits = if is_up { successor(kept) } else { kept.to_owned() };
        Self::new(self.is_negative, &digits, last)
    }
}

impl From<Number<'_>> for Decimal {
    fn from(number: Number<'_>) -> Self {
        let number = number.significant();
        let digits = number.digits().map(|digit| char::from(b'0' + digit)).collect();
        Self { is_negative: number.is_negative, digits, exponent: number.exponent }
    }
}

/// Returns the next whole number.
fn successor(digits: &str) -> String {
    let kept = digits.trim_end_matches('9');
    let zeros = "0".repeat(digits.len() - kept.len());
    match kept.as_bytes().split_last() {
        Some((last, front)) => {
            let front = &kept[..front.len()];
            format!("{front}{}{zeros}", char::from(last + 1))
        }
        None => format!("1{zeros}"),
    }
}

impl fmt::Display for Decimal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { is_negative, digits, exponent } = self;
        if digits.is_empty() {
            return f.write_str("0");
        }
        f.write_str(if *is_negative { "-" } else { "" })?;
        if exponent.unsigned_abs() > ZEROS_MAX.unsigned_abs() {
            return write!(f, "{digits}e{exponent}");
        }
        let places = usize::try_from(-exponent).unwrap_or_default();
        match digits.len().checked_sub(places) {
            _ if places == 0 => {
                write!(f, "{digits}{}", "0".repeat(usize::try_from(*exponent).unwrap_or_default()))
            }
            None | Some(0) => write!(f, "0.{digits:0>places$}"),
            Some(whole) => write!(f, "{}.{}", &digits[..whole], &digits[whole..]),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn equal_numbers_are_equal_however_they_are_written() {
        let parse = |json| Decimal::parse(json).unwrap();
        for (json, shown) in [
            ("1", "1"),
            ("1.0", "1"),
            ("10e-1", "1"),
            ("-0.0", "0"),
            ("120E+1", "1200"),
            ("-0.00120", "-0.0012"),
            ("12.5", "12.5"),
            ("653247040368672768123", "653247040368672768123"),
            ("1E4000", "1e4000"),
        ] {
            assert_eq!(parse(json).to_string(), shown, "{json}");
            assert_eq!(parse(json), parse(shown), "{json}");
        }
        assert_ne!(parse("653247040368672768123"), parse("653247040368672768124"));
        for json in ["", "-", "x", "1.", ".5", "1e", "\"1\"", "null", "1 ", "1e99999999999999999999"] {
            assert_eq!(Decimal::parse(json), None, "{json}");
        }
    }

    #[test]
    fn numbers_are_rounded_by_their_digits() {
        let check = |json: &str, places, expect: &str| {
            assert_eq!(Decimal::parse(json).unwrap().rounded(places).to_string(), expect, "{json}");
        };
        check("-3.14159", 1, "-3.1");
        check("2.5", 0, "3");
        check("-2.5", 0, "-3");
        check("0.5", 0, "1");
        check("0.49", 0, "0");
        check("0.04", 0, "0");
        check("999.96", 1, "1000");
        check("1.005", 2, "1.01");
        check("653247040368672768123.4", 0, "653247040368672768123");
        check("1E400", 0, &format!("1{}", "0".repeat(400)));
        check("1e-999999999", 3, "0");
    }
}
