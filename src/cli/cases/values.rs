//! A key, a value or a header of a case: text, null or JSON.

use serde::Deserialize;
use serde_json::Value;

/// Bytes of a key, value or header that a problem shows.
pub(in crate::cli) const SHOWN_BYTES_MAX: usize = 4096;

/// Deserializes a field that is present, so that null is an expected value, too.
pub(in crate::cli) fn present<'de, D: serde::Deserializer<'de>>(
    deserializer: D,
) -> Result<Option<Value>, D::Error> {
    Value::deserialize(deserializer).map(Some)
}

/// Returns the bytes of a field: text as it is, none for null, and any other value as JSON.
pub(in crate::cli) fn bytes(value: &Value) -> Option<Vec<u8>> {
    match value {
        Value::Null => None,
        Value::String(text) => Some(text.clone().into_bytes()),
        value => Some(value.to_string().into_bytes()),
    }
}

/// Compares a field with its expected value. JSON is compared as JSON, so the order of keys does not matter.
pub(in crate::cli) fn is_same(expected: &Value, found: Option<&[u8]>) -> bool {
    match (expected, found) {
        (Value::Null, found) => found.is_none(),
        (_, None) => false,
        (Value::String(text), Some(found)) => text.as_bytes() == found,
        (expected, Some(found)) => comparable(found).is_some_and(|found| found == as_comparable(expected)),
    }
}

/// Parses JSON for a comparison, in which `2.0` equals `2`.
pub(in crate::cli) fn comparable(json: &[u8]) -> Option<Value> {
    fn make_whole(value: &mut Value) {
        match value {
            Value::Number(number) => {
                if let Some(whole) = number
                    .as_f64()
                    .filter(|_| number.is_f64())
                    .and_then(|float| float.to_string().parse::<i64>().ok())
                {
                    *value = whole.into();
                }
            }
            Value::Array(items) => items.iter_mut().for_each(make_whole),
            Value::Object(fields) => fields.values_mut().for_each(make_whole),
            Value::Null | Value::Bool(_) | Value::String(_) => {}
        }
    }
    let mut value = serde_json::from_slice(json).ok()?;
    make_whole(&mut value);
    Some(value)
}

/// Prepares an expected value for a comparison. It passes the JSON parser as a record does, because that parser rounds the
/// last digit of a long number in another way than the YAML parser.
pub(in crate::cli) fn as_comparable(expected: &Value) -> Value {
    comparable(expected.to_string().as_bytes()).unwrap_or_else(|| expected.clone())
}

/// Describes two values that differ. Long ones are shown from their first difference on.
pub(super) fn difference(found: Option<&[u8]>, expected: Option<&[u8]>) -> String {
    if let (Some(found), Some(expected)) = (found, expected)
        && found.len().max(expected.len()) > SHOWN_BYTES_MAX
    {
        let same = found.iter().zip(expected).take_while(|(found, expected)| found == expected).count();
        let (found, expected) = (text(Some(&found[same..])), text(Some(&expected[same..])));
        return format!("{found} from byte {same} on, not {expected}");
    }
    format!("{}, not {}", text(found), text(expected))
}

/// Returns a field as it is shown: null, or the beginning of its text in quotes.
pub(in crate::cli) fn text(bytes: Option<&[u8]>) -> String {
    let Some(bytes) = bytes else { return "null".to_owned() };
    let (shown, rest) = bytes.split_at(bytes.len().min(SHOWN_BYTES_MAX));
    let shown = format!("{:?}", String::from_utf8_lossy(shown));
    if rest.is_empty() { shown } else { format!("{shown} and {} more bytes", rest.len()) }
}
