//! Reads the records in the body of a request: JSON documents with any white space between them, such as JSON lines.
//! Values are never parsed into numbers, so they keep their bytes.

use std::borrow::Cow;
use std::collections::BTreeMap;

use axum::http::StatusCode;
use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use millstream_api::records::{NewRecord, SendFormat, SendParameters};
use millstream_topic_records::send::{Encoding, RecordBytes};
use serde::de::IgnoredAny;
use serde_json::value::RawValue;

use crate::admin::{Refused, bad_request, refused};

/// The limit for the records of one request.
const RECORDS_MAX: usize = 100_000;
/// The limit for the bytes that the parameter `key` adds to all records together.
const KEYS_BYTES_MAX: usize = 32 << 20;

/// Returns all records, or an error if any of them is invalid.
pub(super) fn parse(body: &[u8], parameters: &SendParameters) -> Result<Vec<RecordBytes>, Refused> {
    let invalid = |why: String| bad_request(format!("{why}; nothing was written"));
    let text = text(body).map_err(invalid)?;
    let records_max =
        RECORDS_MAX.min(KEYS_BYTES_MAX / parameters.key.as_ref().map_or(1, |key| key.len() + 1));
    let mut documents = Vec::new();
    for document in serde_json::Deserializer::from_str(&text).into_iter::<&RawValue>() {
        let document = document.map_err(|error| invalid(format!("the body is not JSON: {error}")))?;
        let json = document.get();
        let is_list = json.starts_with('[') && (parameters.split || parameters.format == SendFormat::Records);
        // Elements are counted before they are kept. `IgnoredAny` has no size, so this takes no memory.
        let count = match is_list {
            true => serde_json::from_str::<Vec<IgnoredAny>>(json).map_or(0, |elements| elements.len()),
            false => 1,
        };
        if documents.len() + count > records_max {
            let why = format!("the body has more than {records_max} records: send them in several requests");
            return Err(refused(StatusCode::PAYLOAD_TOO_LARGE, why));
        }
        match is_list {
            true => documents.extend(serde_json::from_str::<Vec<&RawValue>>(json).unwrap_or_default()),
            false => documents.push(document),
        }
    }
    if documents.is_empty() {
        return Err(invalid("the body has no record: send JSON, or JSON lines".to_owned()));
    }
    let mut records = Vec::with_capacity(documents.len());
    for (number, document) in (1..).zip(documents) {
        records.push(record(document, parameters).map_err(|why| invalid(format!("record {number}: {why}")))?);
    }
    Ok(records)
}

/// Decodes UTF-8, or UTF-16 with a byte order mark, which PowerShell writes.
fn text(body: &[u8]) -> Result<Cow<'_, str>, String> {
    let (units, is_little_endian) = match body {
        [0xff, 0xfe, units @ ..] => (units, true),
        [0xfe, 0xff, units @ ..] => (units, false),
        [0xef, 0xbb, 0xbf, bytes @ ..] | bytes => {
            return std::str::from_utf8(bytes).map(Cow::Borrowed).map_err(|error| {
                let line = 1 + memchr::memchr_iter(b'\n', &bytes[..error.valid_up_to()]).count();
                format!("line {line} is not UTF-8: send other bytes as value_base64, with format=records")
            });
        }
    };
    let unit = if is_little_endian { u16::from_le_bytes } else { u16::from_be_bytes };
    let (units, rest) = units.as_chunks::<2>();
    let text = char::decode_utf16(units.iter().copied().map(unit)).collect::<Result<String, _>>();
    let text = text.ok().filter(|_| rest.is_empty()).map(Cow::Owned);
    text.ok_or_else(|| "the body begins like UTF-16, but is not valid UTF-16".to_owned())
}

fn record(document: &RawValue, parameters: &SendParameters) -> Result<RecordBytes, String> {
    let described = (parameters.format == SendFormat::Records).then(|| object(document.get())).transpose()?;
    let mut record = match &described {
        Some(described) => record_bytes(described)?,
        None => RecordBytes { value: Some(document.get().into()), ..RecordBytes::default() },
    };
    if described.as_ref().is_none_or(|of| of.key.is_none() && of.key_base64.is_none()) {
        record.key = parameters.key.clone().map(String::into_bytes);
    }
    // Strings and base64 stand for bytes, so an export is sent as it was stored.
    let is_json =
        |of: &Option<Box<RawValue>>| of.as_ref().is_some_and(|of| !of.get().starts_with(['"', 'n']));
    let value_is_json = described.as_ref().is_none_or(|of| is_json(&of.value));
    let key_is_json =
        described.as_ref().is_none_or(|of| is_json(&of.key) || (value_is_json && of.key_base64.is_none()));
    for (encoding, is_json) in
        [(&mut record.key_encoding, key_is_json), (&mut record.value_encoding, value_is_json)]
    {
        if is_json && !parameters.raw && *encoding == Encoding::Raw {
            *encoding = Encoding::OfTopic;
        }
    }
    record.partition = parameters.partition.or(record.partition);
    Ok(record)
}

fn object(json: &str) -> Result<NewRecord, String> {
    if !json.starts_with('{') {
        return Err(r#"it is not an object like {"key": "k", "value": "v"}"#.to_owned());
    }
    serde_json::from_str(json).map_err(|error| error.to_string())
}

pub(in crate::admin) fn record_bytes(record: &NewRecord) -> Result<RecordBytes, String> {
    if record.value.is_none() && record.value_base64.is_none() {
        return Err("it needs value or value_base64: null is a tombstone".to_owned());
    }
    if record.timestamp.is_some_and(|timestamp| timestamp < 0) {
        return Err("its timestamp is negative".to_owned());
    }
    let (key, value) = key_and_value(record)?;
    let headers = record.headers.as_deref().map_or_else(|| Ok(Vec::new()), |of| headers(of.get()))?;
    let encoding = |id: Option<u32>, message: &Option<String>| match id {
        None => Encoding::Raw,
        Some(0) => Encoding::OfTopic,
        Some(id) => Encoding::Schema { id, message: message.clone() },
    };
    Ok(RecordBytes {
        partition: record.partition,
        timestamp: record.timestamp,
        key,
        value,
        headers,
        key_encoding: encoding(record.key_schema_id, &record.key_message),
        value_encoding: encoding(record.value_schema_id, &record.value_message),
    })
}

type Field = Option<Vec<u8>>;

fn key_and_value(record: &NewRecord) -> Result<(Field, Field), String> {
    let key = field("key", record.key.as_deref(), record.key_base64.as_deref())?;
    Ok((key, field("value", record.value.as_deref(), record.value_base64.as_deref())?))
}

fn field(name: &str, json: Option<&RawValue>, base64: Option<&str>) -> Result<Field, String> {
    match (json.map(RawValue::get), base64) {
        (Some(_), Some(_)) => Err(format!("it has both {name} and {name}_base64")),
        (None, Some(base64)) => BASE64_STANDARD
            .decode(base64)
            .map(Some)
            .map_err(|error| format!("{name}_base64 is not base64: {error}")),
        (None | Some("null"), None) => Ok(None),
        (Some(json), None) if json.starts_with('"') => match serde_json::from_str::<String>(json) {
            Ok(text) => Ok(Some(text.into_bytes())),
            Err(error) => Err(format!("{name} is not valid text: {error}")),
        },
        (Some(json), None) => Ok(Some(json.into())),
    }
}

fn headers(json: &str) -> Result<Vec<(Vec<u8>, Field)>, String> {
    if let Ok(by_name) = serde_json::from_str::<BTreeMap<String, &RawValue>>(json) {
        let header =
            |(key, value): (String, &RawValue)| Ok((key.into_bytes(), field("value", Some(value), None)?));
        return by_name.into_iter().map(header).collect();
    }
    let list = serde_json::from_str::<Vec<&RawValue>>(json);
    let header = |json: &RawValue| match key_and_value(&object(json.get())?)? {
        (Some(key), value) => Ok((key, value)),
        (None, _) => Err("it has no key".to_owned()),
    };
    let headers = list.map_err(|_| "headers is neither a list nor an object")?.into_iter().map(header);
    headers.collect::<Result<_, String>>().map_err(|why| format!("a header: {why}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn values(body: &[u8], split: bool) -> Result<Vec<String>, String> {
        let records =
            parse(body, &SendParameters { split, ..SendParameters::default() }).map_err(|error| error.1)?;
        Ok(records.into_iter().map(|record| String::from_utf8(record.value.unwrap()).unwrap()).collect())
    }

    fn described(body: &str) -> Result<Vec<RecordBytes>, String> {
        let parameters =
            SendParameters { format: SendFormat::Records, raw: true, ..SendParameters::default() };
        parse(body.as_bytes(), &parameters).map_err(|error| error.1)
    }

    #[test]
    fn documents_keep_their_bytes_however_they_are_saved() {
        let documents =
            ["{\"id\": 9007199254740993, \"a\":1.10}", "\"\\u00e9 é\"", "[1,\n 2]", "null", "1e400"];
        let lines = documents.join("\r\n\r\n");
        let utf16: Vec<u8> = format!("\u{feff}{lines}").encode_utf16().flat_map(u16::to_le_bytes).collect();
        for body in [lines.clone().into_bytes(), format!("\u{feff}{lines}\n").into_bytes(), utf16] {
            assert_eq!(values(&body, false).unwrap(), documents);
        }
        // `curl -d @file` removes line breaks.
        assert_eq!(values(b"{\"a\":1}{\"a\":2}", false).unwrap(), ["{\"a\":1}", "{\"a\":2}"]);
        assert_eq!(values(b"[1.0, [2]] 3", true).unwrap(), ["1.0", "[2]", "3"]);
    }

    #[test]
    fn an_invalid_body_is_refused_with_its_place() {
        let check = |body: &[u8], expected: &str| {
            let error = values(body, false).unwrap_err();
            assert!(error.contains(expected), "{error}");
        };
        check(b"{}\n{\"a\":}\n", "line 2");
        check(b"{}\n\"\xff\"", "line 2 is not UTF-8");
        check(b" \n", "no record");
        check(b"\xff\xfe1\x00\x00", "UTF-16");
        check("1 ".repeat(RECORDS_MAX + 1).as_bytes(), "more than 100000 records");
        let list = format!("[{}1]", "1,".repeat(RECORDS_MAX));
        assert!(values(list.as_bytes(), true).unwrap_err().contains("more than 100000 records"));
    }

    #[test]
    fn a_described_record_tells_null_from_empty_and_text_from_json() {
        let body = r#"[{"key":"","value":null,"headers":{"h":"1","n":null},"partition":2,"timestamp":7}]
                      {"key":12,"value":{"a": 1.0},"headers":[{"key":"h","value_base64":"/w=="}],"topic":"t"}
                      {"key_base64":"AA==","value":"\"x\"\n"}"#;
        let some = |bytes: &[u8]| Some(bytes.to_vec());
        let record = |key, value, headers| RecordBytes { key, value, headers, ..RecordBytes::default() };
        let first = record(some(b""), None, vec![(b"h".to_vec(), some(b"1")), (b"n".to_vec(), None)]);
        let expected = [
            RecordBytes { partition: Some(2), timestamp: Some(7), ..first },
            record(some(b"12"), some(b"{\"a\": 1.0}"), vec![(b"h".to_vec(), some(b"\xff"))]),
            record(some(b"\0"), some(b"\"x\"\n"), Vec::new()),
        ];
        assert_eq!(described(body).unwrap(), expected);
        for (body, expected) in [
            (r#"{"value":1} {"key":"k"}"#, "record 2: it needs value"),
            (r#"{"value":1,"value_base64":""}"#, "both"),
            (r#"{"value":"a","cut":{}}"#, "unknown field `cut`"),
            (r#"{"value":1,"headers":[{"value":1}]}"#, "a header: it has no key"),
            ("7", "not an object"),
        ] {
            assert!(described(body).unwrap_err().contains(expected), "{body}");
        }
    }
}
