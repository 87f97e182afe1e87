//! The digits of a number, without any rounding.

/// The number `whole.fraction`, read as one integer, times ten to the power of `exponent`.
#[derive(Clone, Copy)]
pub(crate) struct Number<'a> {
    pub(crate) is_negative: bool,
    whole: &'a str,
    fraction: &'a str,
    pub(crate) exponent: i64,
}

impl<'a> Number<'a> {
    /// Reads a number of JSON, and also `+1`, `01`, `.5` and `5.`.
    pub(crate) fn parse(text: &'a str) -> Option<Self> {
        /// Far beyond any valid exponent, and far from an overflow.
        const EXPONENT_MAX: i64 = 1 << 40;
        let unsigned = |text: &'a str| (text.starts_with('-'), text.strip_prefix(['-', '+']).unwrap_or(text));
        let are_digits = |text: &str| text.bytes().all(|byte| byte.is_ascii_digit());
        let (is_negative, text) = unsigned(text);
        let (digits, exponent) = text.split_once(['e', 'E']).unwrap_or((text, "0"));
        let (whole, fraction) = digits.split_once('.').unwrap_or((digits, ""));
        let (is_small, exponent) = unsigned(exponent);
        let has_digits = whole.len() + fraction.len() > 0 && !exponent.is_empty();
        if !has_digits || ![whole, fraction, exponent].into_iter().all(are_digits) {
            return None;
        }
        let exponent = exponent.parse().unwrap_or(EXPONENT_MAX).min(EXPONENT_MAX);
        let exponent = if is_small { -exponent } else { exponent } - fraction.len() as i64;
        let whole = whole.trim_start_matches('0');
        let fraction = if whole.is_empty() { fraction.trim_start_matches('0') } else { fraction };
        Some(Self { is_negative, whole, fraction, exponent })
    }

    /// Returns the values of the digits. The first one is not 0.
    pub(crate) fn digits(&self) -> impl Iterator<Item = u8> {
        self.whole.bytes().chain(self.fraction.bytes()).map(|digit| digit - b'0')
    }

    pub(crate) fn digit_count(&self) -> usize {
        self.whole.len() + self.fraction.len()
    }

    pub(crate) fn is_zero(&self) -> bool {
        self.digit_count() == 0
    }

    /// Returns the same number without zeros at the end.
    pub(crate) fn significant(&self) -> Self {
        if self.is_zero() {
            return Self { is_negative: false, exponent: 0, ..*self };
        }
        let fraction = self.fraction.trim_end_matches('0');
        let whole = if fraction.is_empty() { self.whole.trim_end_matches('0') } else { self.whole };
        let exponent = self.exponent + (self.digit_count() - whole.len() - fraction.len()) as i64;
        Self { whole, fraction, exponent, ..*self }
    }

    pub(crate) fn equals(&self, other: &Number<'_>) -> bool {
        let (this, other) = (self.significant(), other.significant());
        (this.is_negative, this.exponent) == (other.is_negative, other.exponent)
            && this.digits().eq(other.digits())
    }

    /// Returns the number times a power of ten, if that is a whole number that fits.
    pub(crate) fn times_ten_to(&self, power: u32) -> Option<i128> {
        let number = self.significant();
        let add = |sum: i128, digit: u8| sum.checked_mul(10)?.checked_add(digit.into());
        let factor = 10_i128.checked_pow(u32::try_from(number.exponent + i64::from(power)).ok()?)?;
        let magnitude = number.digits().try_fold(0, add)?.checked_mul(factor)?;
        Some(if number.is_negative { -magnitude } else { magnitude })
    }
}
