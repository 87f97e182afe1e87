//! One form for the keys that mean the same row.

use millstream_sdk::{Decimal, Result, check_json_nesting, json_members};
use record_identity::{canonical, hex, ignores_quotes, key_of_value, key_part, sha256};
use serde::de::IgnoredAny;
use serde_json::Value;
use serde_json::value::RawValue;

/// Returns `7` for `"7"` and `{"id":7}`, and `["a",7]` for `{"shop":"a","id":7}`. Other keys stay as they are.
/// With `keeps_names`, an object with several fields stays one, in which their order does not matter.
pub fn plain_key(key: &[u8], keeps_names: bool) -> Result<Vec<u8>> {
    let Some(json) = json_of(key) else { return Ok(key.to_vec()) };
    let (names, values): (Vec<_>, Vec<_>) =
        if json.starts_with('{') { json_members(json)?.unzip() } else { (Vec::new(), vec![json.trim_end()]) };
    match values[..] {
        [_, payload] if names == ["schema", "payload"] => plain_key(payload.as_bytes(), keeps_names),
        [_, _, ..] if keeps_names => with_key_parts(&canonical(json)?).map(String::into_bytes),
        [text] if text.starts_with('"') => key_of_values(&values).map(String::into_bytes),
        _ => with_key_parts(&key_of_values(&values)?).map(String::into_bytes),
    }
}

/// Returns the key that all readings of a key lead to: `x` for `"\"x\""`, which is the JSON of the text `"x"`.
pub fn plainest_key(key: &[u8], keeps_names: bool) -> Vec<u8> {
    let mut key = key.to_vec();
    while let Some(plain) = plain_key(&key, keeps_names).ok().filter(|plain| *plain != key) {
        key = plain;
    }
    key
}

/// Returns the fields of a key that is an object, in the order in which it has them.
pub fn names_in_key(key: &[u8]) -> Result<Vec<String>> {
    let Some(json) = key.starts_with(b"{").then(|| json_of(key)).flatten() else { return Ok(Vec::new()) };
    let (names, values): (Vec<_>, Vec<_>) = json_members(json)?.unzip();
    match values[..] {
        [_, payload] if names == ["schema", "payload"] => names_in_key(payload.as_bytes()),
        _ => Ok(names.into_iter().map(String::from).collect()),
    }
}

/// True for a key like `{"shop":null}`.
pub fn has_only_null(key: &[u8]) -> bool {
    let members = str::from_utf8(key).ok().filter(|key| key.starts_with('{') && key.contains("null"));
    let members = members.and_then(|key| json_members(key).ok());
    members.is_some_and(|members| members.map(|(_, value)| value).eq(["null"]))
}

/// Returns a key that is a JSON object, array or string.
fn json_of(key: &[u8]) -> Option<&str> {
    let is_json = matches!(key, [b'{' | b'[' | b'"', ..])
        && check_json_nesting(key).is_ok()
        && serde_json::from_slice::<IgnoredAny>(key).is_ok();
    is_json.then(|| str::from_utf8(key).ok()).flatten()
}

/// Replaces each value of a canonical array or object by its [`key_part`].
pub fn with_key_parts(json: &str) -> Result<String> {
    Ok(match json.as_bytes().first().filter(|_| ignores_quotes()) {
        Some(b'[') => {
            let values: Vec<&RawValue> = serde_json::from_str(json)?;
            format!("[{}]", Vec::from_iter(values.iter().map(|value| key_part(value.get()))).join(","))
        }
        Some(b'{') => {
            let fields =
                json_members(json)?.map(|(name, value)| format!("{}:{}", Value::from(name), key_part(value)));
            format!("{{{}}}", Vec::from_iter(fields).join(","))
        }
        _ => json.to_owned(),
    })
}

/// Returns the plain key that has these JSON values.
pub fn key_of_values(values: &[&str]) -> Result<String> {
    match values {
        [only] => Ok(key_of_value(only)?.into_owned()),
        _ => Ok(canonical(&format!("[{}]", values.join(",")))?.into_owned()),
    }
}

/// Returns `1.5` for `1.50`, and `None` unless the key is a number with zeros at the end of its fraction.
pub fn unpadded(key: &[u8]) -> Option<&str> {
    let text = str::from_utf8(key).ok().filter(|text| text.ends_with('0') && text.contains('.'))?;
    Decimal::parse(text).map(|_| text.trim_end_matches('0').trim_end_matches('.'))
}

/// Returns the beginning for a key's entries in a store. That of no other key begins with it.
pub fn prefix_of(key: &[u8]) -> Vec<u8> {
    match key.len() {
        length @ ..64 => [format!("{length}:").as_bytes(), key].concat(),
        _ => format!("#{}", hex(&sha256([key])[..16])).into_bytes(),
    }
}

#[cfg(test)]
mod tests {
    use super::plain_key;

    #[test]
    fn keys_with_one_meaning_have_one_form() {
        let plain = |key: &str, names| String::from_utf8(plain_key(key.as_bytes(), names).unwrap()).unwrap();
        for key in ["7", r#""7""#, r#"{"id": 7.0}"#, r#"{"schema":{},"payload":{"id":"7"}}"#] {
            assert_eq!(plain(key, true), "7");
        }
        assert_eq!(plain(r#"{"y":1, "x":2}"#, true), r#"{"x":2,"y":1}"#);
        assert_eq!(plain(r#"{"y":1, "x":2}"#, false), "[1,2]");
        assert_eq!(plain("{no JSON", false), "{no JSON");
    }
}
