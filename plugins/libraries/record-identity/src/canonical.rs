//! One spelling for each JSON value.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::fmt::Write as _;

use millstream_sdk::{Decimal, Result, find_byte, json_members};
use serde_json::value::RawValue;

/// Most bytes of a result. It can be much longer than its input, because `1e999` is written out.
const BYTES_MAX: usize = 4 << 20;

/// Returns valid JSON so that equal values have the same text: without blanks and needless escapes, with numbers in
/// their shortest form, and with the fields of objects sorted by name. The caller has limited the nesting.
pub fn canonical(json: &str) -> Result<Cow<'_, str>> {
    if is_canonical(json) {
        return Ok(json.into());
    }
    let mut text = String::with_capacity(json.len());
    put(json, &mut text)?;
    Ok(text.into())
}

/// True for the usual values that have only one spelling.
fn is_canonical(json: &str) -> bool {
    match json.as_bytes().first() {
        Some(b'"') => !has_escapes(json),
        Some(b't' | b'f' | b'n') => true,
        _ => json.bytes().all(|byte| byte.is_ascii_digit()),
    }
}

fn has_escapes(json: &str) -> bool {
    find_byte(json.as_bytes(), *b"\\").is_some()
}

fn put(json: &str, text: &mut String) -> Result<()> {
    if text.len() > BYTES_MAX {
        return Err("a value has more than 4 MiB when its numbers are written out: use smaller fields".into());
    }
    match json.as_bytes().first() {
        _ if is_canonical(json) => text.push_str(json),
        Some(b'"') => match serde_json::from_str::<String>(json) {
            Ok(unescaped) => text.push_str(&serde_json::to_string(&unescaped)?),
            // Half of a surrogate pair can only be written as an escape.
            Err(_) => text.push_str(json),
        },
        Some(b'[') => {
            text.push('[');
            for (at, element) in serde_json::from_str::<Vec<&RawValue>>(json)?.into_iter().enumerate() {
                text.push_str(if at == 0 { "" } else { "," });
                put(element.get(), text)?;
            }
            text.push(']');
        }
        Some(b'{') => put_object(json, text)?,
        _ => match Decimal::parse(json) {
            Some(number) => write!(text, "{number}")?,
            None => text.push_str(json),
        },
    }
    Ok(())
}

fn put_object(json: &str, text: &mut String) -> Result<()> {
    let mut fields = Vec::from_iter(json_members(json)?);
    // Half of a surrogate pair stays an escape in a name. This refuses it.
    if fields.iter().any(|(name, _)| has_escapes(name)) {
        serde_json::from_str::<BTreeMap<String, &RawValue>>(json)?;
    }
    // The last of several fields with one name counts.
    fields.reverse();
    fields.sort_by(|one, other| one.0.cmp(&other.0));
    fields.dedup_by(|one, other| one.0 == other.0);
    text.push('{');
    for (at, (name, value)) in fields.into_iter().enumerate() {
        if at > 0 {
            text.push(',');
        }
        match name {
            Cow::Borrowed(plain) => text.extend(["\"", plain, "\":"]),
            Cow::Owned(name) => write!(text, "{}:", serde_json::to_string(&name)?)?,
        }
        put(value, text)?;
    }
    text.push('}');
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn equal_values_have_one_spelling() {
        for (json, expect) in [
            ("1.50", "1.5"),
            ("-0", "0"),
            ("1e2", "100"),
            ("653247040368672768123", "653247040368672768123"),
            (r#""\u00e9\/\n""#, r#""é/\n""#),
            (r#""\ud800""#, r#""\ud800""#),
            (r#"{ "b": [1.0, {} , null], "\u0061": true }"#, r#"{"a":true,"b":[1,{},null]}"#),
            (r#"{"b":1,"\n":2,"a":3,"\u0062":4,"a":5}"#, r#"{"\n":2,"a":5,"b":4}"#),
        ] {
            assert_eq!(canonical(json).unwrap(), expect);
        }
        for invalid in [r#"{"\ud800":1}"#, r#"{"a":1}}"#, r#"{"a":01}"#] {
            assert!(canonical(invalid).is_err(), "{invalid}");
        }
        assert!(canonical(&format!("[{}0]", "1e999,".repeat(5000))).is_err());
    }
}
