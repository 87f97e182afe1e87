//! Exact sums, from which values can be retracted.

use crate::bytes::{read_as, read_int, write_int};
use crate::failure::{Result, out_of_range};
use crate::float;
use crate::interval::Interval;
use crate::numeric::{DIGITS_MAX, Numeric};
use crate::types::Type;
use crate::value::Value;
use crate::whole::Whole;

/// Values are counted by class. The class of a finite numeric is its scale, and that of other finite values is 0.
const NAN: i32 = -2;
const INFINITY: i32 = NAN + 1;
const NEGATIVE_INFINITY: i32 = NAN - 1;

/// A sum of numbers or of intervals. Its value depends only on the values that are present, and not on their history.
#[derive(Clone, Debug, Default)]
pub struct Sum {
    /// The finite numbers at `scale`, or the microseconds of intervals.
    digits: Whole,
    scale: i32,
    /// The count of class 0, which needs no allocation.
    count: i64,
    /// The other classes in ascending order, with counts that are not 0.
    classes: Vec<(i32, i64)>,
    months_and_days: Option<Box<[Whole; 2]>>,
}

impl Sum {
    /// Adds a value `weight` times. A negative weight retracts it. NULL is ignored.
    pub fn add(&mut self, value: &Value, weight: i64) {
        let weighted = |number| {
            if weight == 1 { Whole::Small(number) } else { Whole::Small(number).times(&Whole::Small(weight)) }
        };
        match value {
            Value::Int(number) => {
                self.add_digits(&weighted(*number), 0);
                self.add_count(0, weight);
            }
            Value::Numeric(number) => self.add_number(number, number.scale().unwrap_or(0), weight),
            Value::Real(number) => self.add_number(&float::shortest((*number).into()), 0, weight),
            Value::Float(number) => self.add_number(&float::shortest(*number), 0, weight),
            Value::Interval(interval) => {
                self.add_number(&interval.micros.into(), 0, weight);
                self.add_months_and_days(&[weighted(interval.months.into()), weighted(interval.days.into())]);
            }
            _ => {}
        }
    }

    fn add_number(&mut self, number: &Numeric, class: i32, weight: i64) {
        let Numeric::Finite(digits, scale) = number else {
            return self.add_count(NAN + number.sign() as i32, weight);
        };
        self.add_digits(&digits.times(&Whole::Small(weight)), *scale);
        self.add_count(class, weight);
    }

    #[inline]
    fn add_digits(&mut self, digits: &Whole, scale: i32) {
        if scale > self.scale {
            self.digits = self.digits.shifted(scale - self.scale);
            self.scale = scale;
        }
        self.digits = self.digits.plus(&digits.shifted(self.scale - scale));
    }

    #[inline]
    fn add_count(&mut self, class: i32, weight: i64) {
        if class == 0 || weight == 0 {
            self.count = self.count.saturating_add(weight);
            return;
        }
        match self.classes.binary_search_by_key(&class, |(class, _)| *class) {
            Err(at) => self.classes.insert(at, (class, weight)),
            Ok(at) => match self.classes[at].1.saturating_add(weight) {
                0 => _ = self.classes.remove(at),
                count => self.classes[at].1 = count,
            },
        }
    }

    fn add_months_and_days(&mut self, more: &[Whole; 2]) {
        let sums = self.months_and_days.get_or_insert_default();
        **sums = [sums[0].plus(&more[0]), sums[1].plus(&more[1])];
        self.months_and_days.take_if(|sums| sums.iter().all(|sum| sum.sign() == 0));
    }

    /// Adds a partial sum, which may have more retractions than values.
    pub fn merge(&mut self, other: &Self) {
        self.add_digits(&other.digits, other.scale);
        self.add_count(0, other.count);
        other.classes.iter().for_each(|(class, count)| self.add_count(*class, *count));
        if let Some(more) = &other.months_and_days {
            self.add_months_and_days(more);
        }
    }

    /// Returns the sum as a number type or as an interval, or NULL if it has no values.
    pub fn value(&self, ty: Type) -> Result<Value> {
        let number = match self.classes[..] {
            [] if self.count == 0 => return Ok(Value::Null),
            _ if ty == Type::Interval => {
                let [months, days] = self.months_and_days.as_deref().cloned().unwrap_or_default();
                let small = |part: &Whole| part.small().ok_or_else(|| out_of_range(ty));
                return Interval::new(small(&months)?, small(&days)?, small(&self.digits)?.into())
                    .map(Value::Interval);
            }
            [] if ty == Type::Int8 && self.scale == 0 => {
                return self.digits.small().map(Value::Int).ok_or_else(|| out_of_range(ty));
            }
            [(NAN, _), ..] | [_, (NAN | INFINITY, _), ..] => Numeric::NaN,
            [(INFINITY, _), ..] => Numeric::Infinite(1),
            [(NEGATIVE_INFINITY, _), ..] => Numeric::Infinite(-1),
            _ if matches!(ty, Type::Float4 | Type::Float8) => {
                Numeric::Finite(self.digits.clone(), self.scale)
            }
            _ => {
                // Floats have fractions, although their class is 0.
                let exact = Numeric::Finite(self.digits.clone(), self.scale);
                let largest = self.classes.last().map_or(0, |(scale, _)| *scale);
                let needed = if largest < self.scale { exact.trimmed().scale() } else { None };
                exact.rounded(largest.max(needed.unwrap_or(0)).into())?
            }
        };
        Value::Numeric(number).cast(ty)
    }

    /// Appends the sum. Sums of the same values have the same bytes.
    pub fn write(&self, out: &mut Vec<u8>) {
        if let Numeric::Finite(digits, scale) = Numeric::Finite(self.digits.clone(), self.scale).trimmed() {
            digits.write(scale, out);
        }
        write_int(out, self.count);
        write_int(out, 2 * self.classes.len() as i64 + i64::from(self.months_and_days.is_some()));
        for (class, count) in &self.classes {
            write_int(out, (*class).into());
            write_int(out, *count);
        }
        self.months_and_days.as_deref().into_iter().flatten().for_each(|part| part.write(0, out));
    }

    /// Reads a sum, and moves behind it. Returns `None` if the bytes are not a sum.
    pub fn read(input: &mut &[u8]) -> Option<Self> {
        let (digits, scale) = Whole::read(input).filter(|(_, scale)| *scale <= DIGITS_MAX)?;
        let mut sum = Self { digits, scale, count: read_int(input)?, ..Self::default() };
        let header: u16 = read_as(input)?;
        for _ in 0..header / 2 {
            let class = read_as(input).filter(|class| (NEGATIVE_INFINITY..=DIGITS_MAX).contains(class))?;
            sum.add_count(class, read_int(input)?);
        }
        if header % 2 == 1 {
            sum.add_months_and_days(&[Whole::read(input)?.0, Whole::read(input)?.0]);
        }
        Some(sum)
    }
}
