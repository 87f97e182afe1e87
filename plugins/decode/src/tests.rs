//! Decodes records with the schemas of a registry in memory.

use millstream_sdk::registry::Format;
use millstream_sdk::testing::{Harness, Input};

use super::*;

const ORDER: &str = r#"{"type": "record", "name": "Order", "fields": [{"name": "id", "type": "Id"}]}"#;
const ID: &str = r#"{"type": "record", "name": "Id", "fields": [{"name": "n", "type": "long"}]}"#;

/// Schema 1 is an order, and schema 2 a string.
fn harness(config: &str, key_subject: &str) -> Harness<Decode> {
    let mut harness = Harness::<Decode>::new(config).unwrap();
    harness.registry().register_with("input-value", Format::Avro, ORDER, &[("Id", ID)]);
    harness.registry().register(key_subject, Format::Avro, r#""string""#);
    harness
}

/// Returns `key value headers`, or the reason of the rejection.
fn decoded(harness: &mut Harness<Decode>, input: Input) -> String {
    let outcome = harness.run([input]).unwrap();
    let Some(output) = outcome.outputs.first() else { return outcome.rejected[0].reason.clone() };
    let text =
        |bytes: &Option<Vec<u8>>| bytes.as_deref().map_or("-".into(), String::from_utf8_lossy).into_owned();
    format!("{} {} {}", text(&output.key), text(&output.value), output.headers.len())
}

#[test]
fn each_record_is_read_with_the_schema_that_it_names() {
    let mut harness = harness("null", "other");
    harness.registry().register(
        "p",
        Format::Protobuf,
        "syntax = \"proto3\"; message A {} message B { int64 n = 1; }",
    );
    harness.registry().register("j", Format::Json, "{}");
    for (value, expected) in [
        (&b"\0\0\0\0\x01\x0e"[..], r#"- {"id":{"n":7}} 0"#),
        (b"\0\0\0\0\x02\x02a", r#"- "a" 0"#),
        (b"\0\0\0\0\x03\x02\x02\x08\x07", r#"- {"n":7} 0"#),
        (b"\0\0\0\0\x04[1.50]", "- [1.50] 0"),
        (b"{\"plain\": 1}", r#"- {"plain": 1} 0"#),
    ] {
        assert_eq!(decoded(&mut harness, Input::value(value)), expected);
    }
}

#[test]
fn a_header_names_the_schema_and_is_removed() {
    let mut harness = harness("null", "other");
    harness.registry().set_guid(2, [9; 16]);
    let header = [&[1][..], &[9; 16]].concat();
    let input = Input::value(b"\x02v").key(b"\x02k").header("trace", "1");
    let input = input.header("__value_schema_id", &header).header("__key_schema_id", &header);
    assert_eq!(decoded(&mut harness, input), r#""k" "v" 1"#);
}

#[test]
fn keys_are_decoded_if_they_have_a_subject_also_those_of_tombstones() {
    let key =
        |config, subject| decoded(&mut harness(config, subject), Input::null().key(b"\0\0\0\0\x02\x02k"));
    let (json, untouched) = (r#""k" - 0"#, "\0\0\0\0\x02\x02k - 0");
    assert_eq!([key("null", "input-key"), key(r#"{"key": true}"#, "other")], [json; 2]);
    assert_eq!([key("null", "other"), key(r#"{"key": false}"#, "input-key")], [untouched; 2]);
    assert_eq!(decoded(&mut harness("null", "input-key"), Input::null().key("text")), "text - 0");
}

#[test]
fn a_bad_record_is_rejected_and_the_others_pass() {
    let values = [&b"\0\0\0\0\x09\x0e"[..], b"\0\0\0\0\x01\x80", b"\0\0\0\0\x01\x0e", b"text"];
    let outcome = harness("null", "other").run(values.map(Input::value)).unwrap();
    assert_eq!(outcome.outputs.len(), 1);
    let starts =
        ["value: the registry has no schema with id 9", "value: field id.n: ", "value: it has no schema id"];
    assert_eq!(outcome.rejected.len(), starts.len());
    for (rejection, start) in outcome.rejected.iter().zip(starts) {
        assert!(rejection.reason.starts_with(start), "{}", rejection.reason);
    }
}

#[test]
fn a_registry_that_is_down_rejects_nothing() {
    let mut harness = harness("null", "other");
    harness.registry().set_down(true);
    assert!(matches!(harness.run([Input::value(b"\0\0\0\0\x02\x02a")]), Err(Error::Retry(_))));
    harness.registry().set_down(false);
    assert_eq!(decoded(&mut harness, Input::value(b"\0\0\0\0\x02\x02a")), r#"- "a" 0"#);
}
