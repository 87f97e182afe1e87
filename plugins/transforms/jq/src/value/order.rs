//! Compares values: null, false, true, numbers, strings, arrays, objects.

use std::cmp::Ordering;

use millstream_sdk::Number;

use super::{Member, Value};
use crate::mode;

impl Value {
    /// Returns the order for sorting. It is total: NaN equals itself, and comes before all other numbers.
    pub(crate) fn order(&self, other: &Self) -> Ordering {
        match (self, other) {
            (Self::String(one), Self::String(other)) => str::cmp(one, other),
            (Self::Array(one), Self::Array(other)) => {
                order_of_lists(one.items().iter(), other.items().iter())
            }
            (Self::Object(one), Self::Object(other)) => {
                let one = sorted(one.items());
                let other = sorted(other.items());
                let names = one.iter().map(|(name, _)| &**name).cmp(other.iter().map(|(name, _)| &**name));
                names.then_with(|| {
                    order_of_lists(one.iter().map(|(_, value)| value), other.iter().map(|(_, value)| value))
                })
            }
            _ => match self.as_number().zip(other.as_number()) {
                Some((one, two)) => match one.partial_cmp(&two) {
                    None => two.is_nan().cmp(&one.is_nan()),
                    Some(Ordering::Equal) => self.order_of_digits(other, one),
                    Some(order) => order,
                },
                None => self.rank().cmp(&other.rank()),
            },
        }
    }

    /// Orders two numbers that are rounded to the same `number`, such as long ids.
    fn order_of_digits(&self, other: &Self, number: f64) -> Ordering {
        if (number == 0.0 && !mode::is_exact()) || matches!((self, other), (Self::Number(_), Self::Number(_)))
        {
            return Ordering::Equal;
        }
        let is_beyond_floats = number.is_infinite() && mode::is_exact();
        match (self, other) {
            (Self::Number(_), _) if is_beyond_floats => number.total_cmp(&0.0),
            (_, Self::Number(_)) if is_beyond_floats => number.total_cmp(&0.0).reverse(),
            _ => Number::parse(&self.to_json()).cmp(&Number::parse(&other.to_json())),
        }
    }

    fn rank(&self) -> u8 {
        match self {
            Self::Null => 0,
            Self::Bool(value) => 1 + u8::from(*value),
            Self::Number(_) | Self::Digits(_) => 3,
            Self::String(_) => 4,
            Self::Array(_) => 5,
            Self::Object(_) | Self::Emitted(_) => 6,
        }
    }
}

/// The order of `<` and `==`. Without `numbers: exact`, only numbers that are both as they were written are
/// compared with all their digits.
impl PartialOrd for Value {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        let is_computed = matches!(self, Self::Number(_)) || matches!(other, Self::Number(_));
        Some(match is_computed.then(|| self.as_number().zip(other.as_number())).flatten() {
            Some((one, _)) if one.is_nan() => Ordering::Less,
            Some((one, two)) if mode::is_exact() && one == two => self.order_of_digits(other, one),
            Some((one, other)) => one.partial_cmp(&other).unwrap_or(Ordering::Greater),
            None => self.order(other),
        })
    }
}

impl PartialEq for Value {
    fn eq(&self, other: &Self) -> bool {
        self.partial_cmp(other) == Some(Ordering::Equal)
    }
}

fn sorted(members: &[Member]) -> Vec<&Member> {
    let mut members: Vec<_> = members.iter().collect();
    members.sort_by_key(|(name, _)| &**name);
    members
}

fn order_of_lists<'v, I: ExactSizeIterator<Item = &'v Value>>(
    one: I,
    other: impl ExactSizeIterator<Item = &'v Value>,
) -> Ordering {
    let lengths = one.len().cmp(&other.len());
    one.zip(other).map(|(one, other)| one.order(other)).find(|order| order.is_ne()).unwrap_or(lengths)
}
