//! Finds the form of a table's keys. Change data capture writes the key 7 as `{"id":7}`.

use millstream_sdk::{Decimal, json_members};

#[derive(Debug)]
pub(crate) enum KeyForm {
    Plain,
    /// JSON with one value. The texts are those before and behind it, like `{"id": ` and `}`.
    OneValue(String, String),
    SeveralFields,
}

impl KeyForm {
    /// Returns the form of the table whose first key this is.
    pub(crate) fn of(key: &[u8]) -> Self {
        let key = str::from_utf8(key).unwrap_or_default();
        let mut value = key;
        while let Ok(members) = json_members(value) {
            value = match &Vec::from_iter(members)[..] {
                [] => return Self::Plain,
                [(_, only)] => only,
                [(first, _), (second, payload)] if first == "schema" && second == "payload" => payload,
                _ => return Self::SeveralFields,
            };
        }
        match key.rsplit_once(value).filter(|_| value != key || key.starts_with('"')) {
            Some((before, behind)) => Self::OneValue(before.to_owned(), behind.to_owned()),
            None => Self::Plain,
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
    /// Returns the ways to write it in JSON. As in plain keys, 7 and "7" are the same.
    pub(crate) fn spellings(&self) -> Vec<String> {
        let quoted = serde_json::Value::from(self.plain.as_str()).to_string();
        let escape = |unit| match u8::try_from(unit) {
            Ok(byte @ ..128) => char::from(byte).to_string(),
            _ => format!("\\u{unit:04x}"),
        };
        let escaped = (!quoted.is_ascii()).then(|| quoted.encode_utf16().map(escape).collect());
        let mut values = vec![self.json.clone(), quoted];
        values.extend(escaped.or_else(|| Decimal::parse(&self.plain).map(|_| self.plain.clone())));
        values.sort_by_key(|value| *value != self.json);
        values.dedup();
        values
    }
}
