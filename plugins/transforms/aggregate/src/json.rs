//! The values of fields that results show as they are, and their order.

use std::cmp::Ordering;
use std::rc::Rc;

use serde::{Deserialize, Deserializer, Serialize, Serializer, ser};
use serde_json::value::RawValue;

use crate::number::Number;

/// A JSON value in the spelling that all equal values have.
///
/// Numbers come first, by their size. Texts follow, by their bytes in UTF-8, and then all other values by their JSON.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Json(pub(crate) Rc<str>);

impl Json {
    /// Returns bytes that sort as the values do, and differ for different ones.
    pub(crate) fn order(&self) -> Vec<u8> {
        match (Number::parse(&self.0), self.text()) {
            (Some(number), _) => [&number.order(), self.0.as_bytes()].concat(),
            (None, Some(text)) => [b"t", text.as_bytes()].concat(),
            (None, None) => [b"z", self.0.as_bytes()].concat(),
        }
    }

    fn text(&self) -> Option<std::borrow::Cow<'_, str>> {
        let inner = self.0.strip_prefix('"')?.strip_suffix('"')?;
        let unescaped = inner.contains('\\').then(|| serde_json::from_str::<String>(&self.0).ok());
        Some(unescaped.flatten().map_or(inner.into(), Into::into))
    }

    pub(crate) fn compare(&self, other: &Self) -> Ordering {
        /// Puts `None` last.
        fn by<T: Ord>(one: Option<T>, other: Option<T>) -> Ordering {
            (one.is_none(), one).cmp(&(other.is_none(), other))
        }
        let numbers = by(Number::parse(&self.0), Number::parse(&other.0));
        numbers.then_with(|| by(self.text(), other.text())).then_with(|| self.0.cmp(&other.0))
    }
}

impl Serialize for Json {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serde_json::from_str::<&RawValue>(&self.0).map_err(ser::Error::custom)?.serialize(serializer)
    }
}

impl<'de> Deserialize<'de> for Json {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        <&RawValue>::deserialize(deserializer).map(|json| Self(json.get().into()))
    }
}
