//! One spelling for each JSON value.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::fmt::Write as _;

use millstream_sdk::{Decimal, Result};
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
        Some(b'"') => !json.contains('\\'),
        Some(b't' | b'f' | b'n') => true,
        _ => json.bytes().all(|byte| byte.is_ascii_digit()),
    }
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
        Some(b'{') => {
            text.push('{');
            let fields: BTreeMap<String, &RawValue> = serde_json::from_str(json)?;
            for (at, (name, value)) in fields.into_iter().enumerate() {
                write!(text, "{}{}:", if at == 0 { "" } else { "," }, serde_json::to_string(&name)?)?;
                put(value.get(), text)?;
            }
            text.push('}');
        }
        _ => match Decimal::parse(json) {
            Some(number) => write!(text, "{number}")?,
            None => text.push_str(json),
        },
    }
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
        ] {
            assert_eq!(canonical(json).unwrap(), expect);
        }
        assert!(canonical(&format!("[{}0]", "1e999,".repeat(5000))).is_err());
    }
}
