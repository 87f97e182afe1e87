//! Finds the form of a table's keys. Change data capture writes the key 7 as `{"id":7}`.

use std::collections::BTreeMap;

use millstream_sdk::Decimal;
use serde::de::IgnoredAny;

#[derive(Debug)]
pub(crate) enum KeyForm {
    Plain,
    /// JSON objects with one field. The text is their beginning, like `{"id":`.
    OneField(String),
    SeveralFields,
}

impl KeyForm {
    /// Returns the form of the table whose first key this is.
    pub(crate) fn of(key: &[u8]) -> Self {
        let fields = serde_json::from_slice::<BTreeMap<String, IgnoredAny>>(key).unwrap_or_default();
        let mut names = fields.into_keys();
        match (names.next(), names.next()) {
            (None, _) => Self::Plain,
            (Some(name), None) => Self::OneField(format!("{{{}:", serde_json::Value::from(name))),
            (Some(_), Some(_)) => Self::SeveralFields,
        }
    }
}

/// The value of the field `by`.
#[derive(Debug)]
pub(crate) struct FieldKey {
    /// Text as it is, and a number in its shortest form, as builtin:rekey writes it.
    pub(crate) plain: String,
    pub(crate) json: String,
}

impl FieldKey {
    /// Returns the objects with this beginning that mean the key. As in plain keys, 7 and "7" are the same.
    pub(crate) fn in_objects(&self, beginning: &str) -> Vec<String> {
        let mut values = vec![self.json.clone(), serde_json::Value::from(self.plain.as_str()).to_string()];
        if Decimal::parse(&self.plain).is_some() {
            values.push(self.plain.clone());
        }
        values.sort_by_key(|value| *value != self.json);
        values.dedup();
        values.iter().map(|value| format!("{beginning}{value}}}")).collect()
    }
}
