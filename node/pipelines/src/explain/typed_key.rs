//! Compares a key as people type it with the bytes that a topic has.

use millstream_record::varint::put_varlong;
use serde_json::Value;

/// A zero, and the id of a schema.
const SCHEMA_PREFIX_BYTES: usize = 5;

pub(super) struct TypedKey<'a> {
    text: &'a str,
    plain: Value,
    /// Its encodings as a string and as a number of Avro.
    avro: Vec<Vec<u8>>,
}

/// The better fit is the greater one.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Fit {
    /// The same JSON or Avro, or the value of the key's only column.
    Meaning,
    Bytes,
}

impl<'a> TypedKey<'a> {
    pub(super) fn new(text: &'a str) -> Self {
        let plain = plain(text.as_bytes());
        let encode = |number: i64, rest: &str| {
            let mut bytes = Vec::new();
            put_varlong(&mut bytes, number);
            [&bytes, rest.as_bytes()].concat()
        };
        let inner = plain.as_str().unwrap_or(text);
        let mut avro = vec![encode(inner.len() as i64, inner)];
        avro.extend(inner.parse().ok().map(|number| encode(number, "")));
        Self { text, plain, avro }
    }

    pub(super) fn fit(&self, stored: &[u8]) -> Option<Fit> {
        if stored == self.text.as_bytes() {
            return Some(Fit::Bytes);
        }
        let content = stored.get(SCHEMA_PREFIX_BYTES..).filter(|_| stored[0] == 0);
        let is_avro = content.is_some_and(|content| self.avro.iter().any(|avro| avro == content));
        (is_avro || plain(content.unwrap_or(stored)) == self.plain).then_some(Fit::Meaning)
    }
}

/// Returns the JSON of several columns, or else the only value as text.
fn plain(bytes: &[u8]) -> Value {
    let only = match serde_json::from_slice(bytes) {
        Ok(Value::Object(fields)) if fields.len() == 1 => fields.into_iter().map(|(_, value)| value).next(),
        Ok(Value::Array(mut values)) if values.len() == 1 => values.pop(),
        other => other.ok(),
    };
    match only {
        Some(several @ (Value::Object(_) | Value::Array(_) | Value::String(_))) => several,
        Some(scalar) => scalar.to_string().into(),
        None => String::from_utf8_lossy(bytes).into(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_key_is_found_however_it_is_typed() {
        for (typed, stored, fit) in [
            ("nara", &b"nara"[..], Some(Fit::Bytes)),
            ("nara", br#"{"shop":"nara"}"#, Some(Fit::Meaning)),
            (r#""nara""#, b"nara", Some(Fit::Meaning)),
            ("2", br#"{"id":2}"#, Some(Fit::Meaning)),
            (r#"{"b": 2, "a": 1}"#, br#"{"a":1,"b":2}"#, Some(Fit::Meaning)),
            ("nara", b"\0\0\0\0\x07\x08nara", Some(Fit::Meaning)),
            ("3", b"\0\0\0\0\x07\x06", Some(Fit::Meaning)),
            ("1", br#"{"a":1,"b":2}"#, None),
            ("nar", b"nara", None),
            ("a", b"", None),
        ] {
            assert_eq!(TypedKey::new(typed).fit(stored), fit, "{typed}");
        }
    }
}
