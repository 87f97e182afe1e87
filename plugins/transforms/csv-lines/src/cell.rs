//! The value of a field.

use std::borrow::Cow;

use millstream_sdk::Decimal;
use serde::{Serialize, Serializer};
use serde_json::value::RawValue;

/// A field's value.
#[derive(Clone, Debug)]
pub(crate) enum Cell<'a> {
    /// A missing number.
    Null,
    Text(&'a str),
    Number {
        value: f64,
        /// The number with all its digits.
        json: Box<RawValue>,
    },
}

impl<'a> Cell<'a> {
    /// Parses a number. Returns `None` if the field is not one. An empty field is null.
    pub(crate) fn number(field: &'a str, decimal: Option<char>) -> Option<Self> {
        let text = field.trim();
        if text.is_empty() {
            return Some(Self::Null);
        }
        let text = match decimal {
            Some(decimal) => plain(text, decimal)?,
            None => Cow::Borrowed(text),
        };
        let value = text.parse::<f64>().ok().filter(|value| value.is_finite())?;
        let mut json = text
            .parse::<i64>()
            .map_or_else(|_| serde_json::Value::from(value).to_string(), |n| n.to_string());
        if let Some(exact) = millstream_sdk::Number::parse(&text)
            .map(Decimal::from)
            .filter(|exact| Decimal::parse(&json).as_ref() != Some(exact))
        {
            json = exact.to_string();
        }
        Some(Self::Number { value, json: RawValue::from_string(json).ok()? })
    }

    pub(crate) fn is_at_least(&self, limit: f64) -> bool {
        matches!(self, Self::Number { value, .. } if *value >= limit)
    }
}

impl Serialize for Cell<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        match self {
            Self::Null => serializer.serialize_unit(),
            Self::Text(text) => serializer.serialize_str(text),
            Self::Number { json, .. } => json.serialize(serializer),
        }
    }
}

/// Returns a number without separators between groups of three digits, and with a decimal point: `1.234,50` becomes
/// `1234.50`.
fn plain(text: &str, decimal: char) -> Option<Cow<'_, str>> {
    let (whole, fraction) = match text.split_once(decimal) {
        Some((whole, fraction)) => (whole, Some(fraction)),
        None => (text, None),
    };
    let is_group_end =
        |char: char| char != decimal && matches!(char, '.' | ',' | ' ' | '\'' | '\u{a0}' | '\u{202f}');
    let digits = whole.trim_start_matches(['-', '+']);
    let whole: Cow<'_, str> = match digits.chars().find(|char| is_group_end(*char)) {
        None => whole.into(),
        Some(separator) => {
            let mut groups = digits.split(separator);
            let is_first = groups.next().is_some_and(|group| (1..=3).contains(&group.len()));
            if !is_first || !groups.all(|group| group.len() == 3) {
                return None;
            }
            whole.replace(separator, "").into()
        }
    };
    Some(match fraction {
        Some(fraction) => format!("{whole}.{fraction}").into(),
        None => whole,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[track_caller]
    fn check(field: &str, decimal: Option<char>, expect: Option<&str>) {
        let found = Cell::number(field, decimal).map(|cell| serde_json::to_string(&cell).unwrap());
        assert_eq!(found.as_deref(), expect, "{field}");
    }

    #[test]
    fn numbers_keep_their_digits() {
        for (field, json) in [
            ("5", "5"),
            (" 4.50 ", "4.5"),
            ("5.0", "5.0"),
            ("+7", "7"),
            (".5", "0.5"),
            ("", "null"),
            ("0.1234567890123456789", "0.1234567890123456789"),
            ("653247040368672768123", "653247040368672768123"),
        ] {
            check(field, None, Some(json));
        }
        for field in ["x", "1,5", "1.234,50", "inf", "nan", "1 2"] {
            check(field, None, None);
        }
    }

    #[test]
    fn a_decimal_comma_has_points_between_groups() {
        for (field, json) in [
            ("1.234,50", "1234.5"),
            ("0,99", "0.99"),
            ("-1.234.567", "-1234567"),
            ("1 234,5", "1234.5"),
            ("1\u{202f}234,5", "1234.5"),
            ("12", "12"),
        ] {
            check(field, Some(','), Some(json));
        }
        for field in ["1.5", "1.2345", "1,2,3", "1.234 567", "1234.567", ".123", "Müller"] {
            check(field, Some(','), None);
        }
        check("1,234.50", Some('.'), Some("1234.5"));
    }
}
