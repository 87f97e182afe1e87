//! Writes records in the form of a case, each on one line: for differences, and for `--update`.

use std::fmt::Write as _;

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use millstream_runtime::pipeline::yaml_options;
use millstream_runtime::stage::dead_letter_headers::REASON;
use millstream_runtime::trial::TrialRecord;
use serde_json::Value;

use super::records::{Actual, Binary, Record};
use super::times::TIME_MS_MAX;
use super::values::is_same;

/// A number with more digits in a row may change when it is read.
const DIGITS_MAX: usize = 19;

/// Writes an actual record. It has its timestamp, topic and partition only if one of the `expected` records has that field.
pub(in crate::cli) fn actual(found: &Actual, expected: &[Record]) -> String {
    let TrialRecord { timestamp, key, value, headers } = &found.record;
    let mut fields = Vec::new();
    if key.is_some() || expected.iter().any(|record| record.key.is_some()) {
        fields.push(field("key", key.as_deref(), text));
    }
    fields.push(field("value", value.as_deref(), json_or_text));
    let mut own = std::collections::BTreeMap::new();
    own.extend(headers.iter().filter(|(key, _)| !found.is_of_host(key)).map(|(key, value)| (key, value)));
    // A case has no form for a header that is not text.
    let header = |(key, value): (&String, &Option<Vec<u8>>)| match value {
        Some(value) => Some(format!("{}: {}", text(key), text(str::from_utf8(value).ok()?))),
        None => Some(format!("{}: null", text(key))),
    };
    if let Some(own) = own.into_iter().map(header).collect::<Option<Vec<_>>>()
        && (!own.is_empty() || expected.iter().any(|record| record.headers.is_some()))
    {
        fields.push(format!("headers: {{{}}}", own.join(", ")));
    }
    if expected.iter().any(|record| record.timestamp.is_some()) {
        fields.push(format!("timestamp: {}", time(*timestamp)));
    }
    if expected.iter().any(|record| record.topic.is_some()) {
        fields.extend(found.topic.as_deref().map(|topic| format!("topic: {}", text(topic))));
    }
    if expected.iter().any(|record| record.partition.is_some()) {
        fields.extend(found.partition.map(|partition| format!("partition: {partition}")));
    }
    fields.extend(error_of(&found.record).map(|reason| format!("error: {}", text(&reason))));
    format!("{{{}}}", fields.join(", "))
}

/// Writes an expected record.
pub(in crate::cli) fn expected(record: &Record) -> String {
    let Record { key, value, key_base64, value_base64, headers, timestamp, partition, fields, error, .. } =
        record;
    let binary = |Binary(bytes): &Binary| BASE64_STANDARD.encode(bytes);
    let all = [
        ("key", key.as_ref().map(of_value)),
        ("key_base64", key_base64.as_ref().map(binary)),
        ("value", value.as_ref().map(of_value)),
        ("value_base64", value_base64.as_ref().map(binary)),
        ("fields", fields.clone().map(|fields| of_value(&fields.into()))),
        ("headers", headers.clone().map(|headers| of_value(&headers.into_iter().collect()))),
        ("timestamp", timestamp.map(|at| time(at.ms))),
        ("topic", record.topic.as_deref().map(text)),
        ("partition", partition.map(|partition| partition.to_string())),
        ("error", error.as_deref().map(text)),
    ];
    let given: Vec<_> =
        all.into_iter().filter_map(|(name, value)| Some(format!("{name}: {}", value?))).collect();
    format!("{{{}}}", given.join(", "))
}

/// Returns the reason of a dead letter.
pub(in crate::cli) fn error_of(record: &TrialRecord) -> Option<String> {
    let (_, reason) = record.headers.iter().rfind(|(key, _)| key == REASON)?;
    Some(String::from_utf8_lossy(reason.as_deref()?).into_owned())
}

pub(in crate::cli) fn of_value(value: &Value) -> String {
    flow(&value.to_string())
}

pub(in crate::cli) fn time(ms: i64) -> String {
    // A small number is hardly meant as a date.
    if !(100_000_000_000..=TIME_MS_MAX).contains(&ms) {
        return ms.to_string();
    }
    let seconds = millstream_api::timestamp::format(ms);
    match ms % 1000 {
        0 => seconds,
        fraction => seconds.replace('Z', &format!(".{fraction:03}Z")),
    }
}

pub(in crate::cli) fn field(name: &str, bytes: Option<&[u8]>, write: fn(&str) -> String) -> String {
    match bytes.map(|bytes| str::from_utf8(bytes).map_err(|_| BASE64_STANDARD.encode(bytes))) {
        None => format!("{name}: null"),
        Some(Ok(text)) => format!("{name}: {}", write(text)),
        Some(Err(base64)) => format!("{name}_base64: \"{base64}\""),
    }
}

/// Writes a value as YAML if it is JSON that is read back as the same, and else as text.
fn json_or_text(value: &str) -> String {
    let is_exact =
        value.split(|character: char| !character.is_ascii_digit()).all(|digits| digits.len() <= DIGITS_MAX);
    if is_exact && serde_json::from_str::<Value>(value).is_ok() {
        let yaml = flow(value);
        let read = serde_saphyr::from_str_with_options::<Value>(&yaml, yaml_options());
        if read.is_ok_and(|read| is_same(&read, Some(value.as_bytes()))) {
            return yaml;
        }
    }
    text(value)
}

/// Rewrites valid JSON with spaces, and without needless quotes. Numbers keep their digits, and fields their order.
pub(in crate::cli) fn flow(json: &str) -> String {
    let (mut yaml, mut rest) = (String::new(), json);
    while let Some(first) = rest.chars().next() {
        let mut strings = serde_json::Deserializer::from_str(rest).into_iter::<String>();
        if first == '"'
            && let Some(Ok(string)) = strings.next()
        {
            yaml += &text(&string);
            rest = &rest[strings.byte_offset()..];
            continue;
        }
        if !first.is_ascii_whitespace() {
            yaml.push(first);
        }
        if [':', ','].contains(&first) {
            yaml.push(' ');
        }
        rest = &rest[first.len_utf8()..];
    }
    yaml
}

/// Writes a text, in quotes unless it is a word that can't be taken for anything else.
pub(in crate::cli) fn text(text: &str) -> String {
    let is_word = text.starts_with(|first: char| first.is_ascii_alphabetic())
        && text.chars().all(|character| character.is_ascii_alphanumeric() || "_.-/".contains(character))
        && !["null", "true", "false", "nan", "inf", "infinity"]
            .iter()
            .any(|word| word.eq_ignore_ascii_case(text));
    if is_word {
        return text.to_owned();
    }
    let mut quoted = String::from('"');
    for character in text.chars() {
        match character {
            '"' | '\\' | '\n' | '\r' | '\t' => quoted.extend(character.escape_default()),
            // These are characters that can't be seen, or that YAML does not allow.
            _ if character != '\'' && character.escape_debug().len() > 1 => {
                let _ = match u32::from(character) {
                    code @ ..=0xffff => write!(quoted, "\\u{code:04x}"),
                    code => write!(quoted, "\\U{code:08x}"),
                };
            }
            _ => quoted.push(character),
        }
    }
    quoted + "\""
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_are_read_back_as_they_were() {
        for (value, written) in [
            (r#"{"b":1.50, "a":["x y",null,"true"]}"#, r#"{b: 1.50, a: ["x y", null, "true"]}"#),
            ("null", "\"null\""),
            ("\"a\"", r#""\"a\"""#),
            ("007", "\"007\""),
            ("123456789012345678901234567890", "\"123456789012345678901234567890\""),
            ("{\"a\":1,\"a\":2}", r#""{\"a\":1,\"a\":2}""#),
            ("a: #b\n\u{a0}\u{1b}é", r#""a: #b\n\u00a0\u001bé""#),
            ("0.30000000000000004", "0.30000000000000004"),
        ] {
            assert_eq!(json_or_text(value), written);
            let read: Value = serde_saphyr::from_str_with_options(written, yaml_options()).unwrap();
            assert!(is_same(&read, Some(value.as_bytes())), "{value}");
        }
    }
}
