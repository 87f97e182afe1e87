//! Integers of any size, which allocate only beyond 64 bits.

use std::borrow::Cow;
use std::cmp::Ordering;
use std::sync::Arc;

use num_bigint::{BigInt, Sign};

use crate::bytes::{read_bytes, read_int, write_bytes, write_int};

/// More than any sum of numerics needs.
const STORED_BYTES_MAX: usize = 2048;

const POWERS_OF_TEN: [i64; 19] = {
    let mut powers = [1; 19];
    let mut at = 1;
    while at < powers.len() {
        powers[at] = powers[at - 1] * 10;
        at += 1;
    }
    powers
};

/// An integer. It is `Big` only if it can't be `Small`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Whole {
    Small(i64),
    Big(Arc<BigInt>),
}

impl Default for Whole {
    fn default() -> Self {
        Self::Small(0)
    }
}

impl From<BigInt> for Whole {
    fn from(number: BigInt) -> Self {
        i64::try_from(&number).map_or_else(|_| Self::Big(Arc::new(number)), Self::Small)
    }
}

impl From<i128> for Whole {
    fn from(number: i128) -> Self {
        i64::try_from(number).map_or_else(|_| Self::Big(Arc::new(number.into())), Self::Small)
    }
}

macro_rules! operation {
    ($name:ident, $checked:ident, $operator:tt) => {
        #[inline]
        pub(crate) fn $name(&self, other: &Self) -> Self {
            match self.small().zip(other.small()).and_then(|(a, b)| a.$checked(b)) {
                Some(result) => Self::Small(result),
                None => self.slowly(other, |a, b| a $operator b),
            }
        }
    };
}

impl Whole {
    operation!(plus, checked_add, +);
    operation!(minus, checked_sub, -);
    operation!(times, checked_mul, *);
    operation!(over, checked_div, /);
    operation!(modulo, checked_rem, %);

    #[inline(never)]
    fn slowly(&self, other: &Self, operation: fn(&BigInt, &BigInt) -> BigInt) -> Self {
        operation(&self.big(), &other.big()).into()
    }

    #[inline]
    pub(crate) fn small(&self) -> Option<i64> {
        if let Self::Small(number) = self { Some(*number) } else { None }
    }

    pub(crate) fn big(&self) -> Cow<'_, BigInt> {
        match self {
            Self::Small(number) => Cow::Owned((*number).into()),
            Self::Big(number) => Cow::Borrowed(number),
        }
    }

    pub(crate) fn ten_to(power: i32) -> Self {
        match POWERS_OF_TEN.get(power as usize) {
            Some(small) => Self::Small(*small),
            None => BigInt::from(10).pow(power.unsigned_abs()).into(),
        }
    }

    pub(crate) fn sign(&self) -> i64 {
        match self {
            Self::Small(number) => number.signum(),
            Self::Big(number) if number.sign() == Sign::Minus => -1,
            Self::Big(_) => 1,
        }
    }

    pub(crate) fn compare(&self, other: &Self) -> Ordering {
        self.minus(other).sign().cmp(&0)
    }

    /// Multiplies by a power of ten, and rounds half away from zero.
    #[inline]
    pub(crate) fn shifted(&self, power: i32) -> Self {
        match power {
            0 => self.clone(),
            1.. => self.times(&Self::ten_to(power)),
            _ => self.over_rounded(&Self::ten_to(-power)),
        }
    }

    /// Divides, and rounds half away from zero.
    pub(crate) fn over_rounded(&self, divisor: &Self) -> Self {
        let half = divisor.over(&Self::Small(2));
        if self.sign() == divisor.sign() { self.plus(&half) } else { self.minus(&half) }.over(divisor)
    }

    /// Calls `read` with the decimal digits, without a sign.
    pub(crate) fn with_digits<T>(&self, read: impl FnOnce(&str) -> T) -> T {
        match self {
            Self::Small(number) => read(itoa::Buffer::new().format(number.unsigned_abs())),
            Self::Big(number) => match u128::try_from(number.magnitude()) {
                Ok(number) => read(itoa::Buffer::new().format(number)),
                Err(_) => read(&number.magnitude().to_str_radix(10)),
            },
        }
    }

    /// Returns 0 for zero.
    pub(crate) fn digit_count(&self) -> i32 {
        match self {
            Self::Small(number) => number.unsigned_abs().checked_ilog10().map_or(0, |log| log as i32 + 1),
            Self::Big(_) => self.with_digits(str::len) as i32,
        }
    }

    /// Returns about the number of its bytes.
    pub(crate) fn size(&self) -> usize {
        if let Self::Big(number) = self { number.bits() as usize / 8 } else { 4 }
    }

    /// Appends the number and a scale. The scale's sign tells the two forms apart.
    pub(crate) fn write(&self, scale: i32, out: &mut Vec<u8>) {
        write_int(out, if self.small().is_some() { scale } else { !scale }.into());
        match self {
            Self::Small(number) => write_int(out, *number),
            Self::Big(number) => write_bytes(out, &number.to_signed_bytes_le()),
        }
    }

    pub(crate) fn read(input: &mut &[u8]) -> Option<(Self, i32)> {
        let scale = i32::from(i16::try_from(read_int(input)?).ok()?);
        if scale >= 0 {
            return Some((Self::Small(read_int(input)?), scale));
        }
        let bytes = read_bytes(input).filter(|bytes| bytes.len() <= STORED_BYTES_MAX)?;
        Some((BigInt::from_signed_bytes_le(bytes).into(), !scale))
    }
}
