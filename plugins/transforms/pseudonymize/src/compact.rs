//! Writes a value as canonical JSON: equal values have the same text, however they are written in the record.

use std::collections::BTreeMap;

use millstream_sdk::prelude::*;
use millstream_sdk::{Decimal, check_json_nesting};
use serde_json::value::RawValue;

/// Returns compact JSON, with sorted names in objects, and with all digits of numbers.
pub(crate) fn json(json: &str) -> Result<String> {
    check_json_nesting(json.as_bytes())?;
    let mut compact = String::new();
    write(json, &mut compact)?;
    Ok(compact)
}

fn write(json: &str, out: &mut String) -> Result<()> {
    match json.as_bytes().first() {
        Some(b'{') => {
            out.push('{');
            let fields: BTreeMap<String, &RawValue> = serde_json::from_str(json)?;
            for (at, (name, value)) in fields.into_iter().enumerate() {
                out.extend([if at == 0 { "" } else { "," }, &serde_json::to_string(&name)?, ":"]);
                write(value.get(), out)?;
            }
            out.push('}');
        }
        Some(b'[') => {
            out.push('[');
            for (at, element) in serde_json::from_str::<Vec<&RawValue>>(json)?.into_iter().enumerate() {
                out.push_str(if at == 0 { "" } else { "," });
                write(element.get(), out)?;
            }
            out.push(']');
        }
        Some(b'"') => out.push_str(&serde_json::to_string(&serde_json::from_str::<String>(json)?)?),
        Some(b'-' | b'0'..=b'9') => out.push_str(&number(json)),
        _ => out.push_str(json),
    }
    Ok(())
}

/// Returns the number as serde_json writes it, because existing pseudonyms were made from that. If this would change
/// its value, returns all its digits.
fn number(json: &str) -> String {
    let exact = Decimal::parse(json);
    let short = serde_json::from_str::<serde_json::Number>(json).map(|number| number.to_string());
    match (short, exact) {
        (Ok(short), Some(exact)) if Decimal::parse(&short).as_ref() == Some(&exact) => short,
        (_, Some(exact)) => exact.to_string(),
        (_, None) => json.to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::Value;

    /// A change of this text would change existing pseudonyms.
    #[test]
    fn the_text_is_that_of_serde_json_unless_it_changes_the_value() {
        for text in [
            "7",
            "-0",
            "1.50",
            "12e2",
            "true",
            r#""\u0065ve \/ é""#,
            r#"{"b": [1, 2.0, {}], "a": null, "a": "\n", "": []}"#,
            "18446744073709551615",
        ] {
            let value: Value = serde_json::from_str(text).unwrap();
            assert_eq!(super::json(text), Ok(value.to_string()), "{text}");
        }
        assert_eq!(super::json("[653247040368672768123]"), Ok("[653247040368672768123]".to_owned()));
        assert!(super::json(&"[".repeat(200)).is_err());
        let deep = format!("{}{}", "[".repeat(200), "]".repeat(200));
        assert!(super::json(&deep).is_err());
    }
}
