//! A condition, and the operand that it compares.

use std::borrow::Cow;
use std::cmp::Ordering;

use millstream_sdk::Number;
use regex_lite::Regex;
use serde_json::Value;

/// The value of the header or field that the conditions compare.
#[derive(Debug)]
pub(crate) enum Operand<'a> {
    Nothing,
    /// Text, or null.
    Header(Option<Cow<'a, str>>),
    /// Text, a boolean or null.
    Field(Value),
    /// The number as it is written. It may have more digits than a floating point number.
    Number(&'a str),
    /// An array or an object.
    Nested,
}

#[derive(Clone, Debug)]
pub(crate) enum Condition {
    Equals(Value),
    NotEquals(Value),
    In(Vec<Value>),
    StartsWith(String),
    Regex(Regex),
    Exists(bool),
    /// Holds if the order of the operand and the limit passes the test.
    Compare(Limit, fn(Ordering) -> bool),
}

/// A number of the configuration.
#[derive(Clone, Debug)]
pub(crate) struct Limit {
    nearest: f64,
    /// `None` for a fraction without quotes, whose digits the reader of the configuration has rounded.
    exact: Option<String>,
}

impl Limit {
    pub(crate) fn of(value: &Value) -> Option<Self> {
        let text = value.as_str().map_or_else(|| value.to_string(), str::to_owned);
        let text = number_in(&text)?;
        Some(Self { nearest: text.parse().ok()?, exact: (!value.is_f64()).then(|| text.to_owned()) })
    }

    /// Compares a number with this one.
    fn order_of(&self, number: &str) -> Option<Ordering> {
        match (number.parse::<f64>().ok()?.partial_cmp(&self.nearest)?, &self.exact) {
            (Ordering::Equal, Some(exact)) if exact != number => {
                Some(Number::parse(number)?.cmp(&Number::parse(exact)?))
            }
            (order, _) => Some(order),
        }
    }
}

impl Condition {
    pub(crate) fn holds(&self, operand: &Operand<'_>) -> bool {
        match self {
            Self::Equals(value) => operand.is(value),
            Self::NotEquals(value) => !operand.is(value),
            Self::In(values) => values.iter().any(|value| operand.is(value)),
            Self::StartsWith(prefix) => operand.text().is_some_and(|text| text.starts_with(prefix.as_str())),
            Self::Regex(regex) => operand.text().is_some_and(|text| regex.is_match(text)),
            Self::Exists(exists) => *exists != matches!(operand, Operand::Nothing),
            Self::Compare(limit, test) => {
                operand.number().and_then(|number| limit.order_of(number)).is_some_and(test)
            }
        }
    }

    /// Returns true if it must hold for each value of a field, and not for one of them.
    pub(crate) fn is_denial(&self) -> bool {
        matches!(self, Self::NotEquals(_))
    }

    /// Returns the only kind of operand for which the condition can hold, if there is one.
    pub(crate) fn kind(&self) -> Option<(&'static str, HasKind)> {
        match self {
            Self::Equals(_) | Self::NotEquals(_) | Self::In(_) | Self::Exists(_) => None,
            Self::StartsWith(_) | Self::Regex(_) => Some(("text", |operand| operand.text().is_some())),
            Self::Compare(..) => Some(("a number", |operand| operand.number().is_some())),
        }
    }
}

/// Returns true if a condition can apply to the operand.
pub(crate) type HasKind = fn(&Operand<'_>) -> bool;

impl<'a> Operand<'a> {
    pub(crate) fn field(json: &'a str) -> serde_json::Result<Self> {
        match json.as_bytes().first() {
            Some(b'-' | b'0'..=b'9') => Ok(Self::Number(json)),
            Some(b'[' | b'{') => Ok(Self::Nested),
            _ => serde_json::from_str(json).map(Self::Field),
        }
    }

    /// Two texts are compared as texts. If either side is a number, the other one may be a number in quotes.
    fn is(&self, value: &Value) -> bool {
        match (self, value) {
            (Self::Nothing | Self::Nested, _) => false,
            (Self::Number(found), Value::Number(value)) => is_number(found, value),
            (Self::Number(found), Value::String(text)) => {
                number_in(text).is_some_and(|text| are_equal(found, text))
            }
            (Self::Number(_), _) => false,
            (_, Value::Number(value)) => {
                self.text().and_then(number_in).is_some_and(|found| is_number(found, value))
            }
            (Self::Field(found), value) => found == value,
            (Self::Header(None), value) => value.is_null(),
            (Self::Header(Some(found)), Value::String(value)) => found == value,
            (Self::Header(Some(_)), Value::Null) => false,
            (Self::Header(Some(found)), value) => *found == value.to_string(),
        }
    }

    fn text(&self) -> Option<&str> {
        match self {
            Self::Header(text) => text.as_deref(),
            Self::Field(value) => value.as_str(),
            Self::Nothing | Self::Number(_) | Self::Nested => None,
        }
    }

    fn number(&self) -> Option<&str> {
        match self {
            Self::Number(json) => Some(json),
            _ => number_in(self.text()?),
        }
    }
}

fn is_number(found: &str, value: &serde_json::Number) -> bool {
    if value.is_f64() {
        return found.parse().ok() == value.as_f64();
    }
    are_equal(found, &value.to_string())
}

fn are_equal(one: &str, other: &str) -> bool {
    one == other || Number::parse(one).is_some_and(|one| Some(one) == Number::parse(other))
}

/// Returns the number that a text is, without blanks.
fn number_in(text: &str) -> Option<&str> {
    Some(text.trim()).filter(|text| Number::parse(text).is_some())
}
