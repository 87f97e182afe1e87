//! Encodes records with the schemas of a registry in memory.

use millstream_sdk::registry::Format;
use millstream_sdk::testing::{Harness, Input};

use super::*;

const FIRST: &str = r#"{"type": "record", "name": "Order", "fields": [{"name": "id", "type": "long"}]}"#;
const SECOND: &str = r#"{"type": "record", "name": "Order", "fields": [
    {"name": "id", "type": "long"}, {"name": "state", "type": "string", "default": "new"}]}"#;

fn harness(config: &str) -> Harness<Encode> {
    let mut harness = Harness::<Encode>::new(config).unwrap();
    harness.output_topic("orders").registry().register("orders-value", Format::Avro, FIRST);
    harness
}

fn value(harness: &mut Harness<Encode>, input: impl AsRef<[u8]>) -> Result<Vec<u8>, String> {
    let mut outcome = harness.run([Input::value(input)]).unwrap();
    outcome.outputs.pop().and_then(|output| output.value).ok_or_else(|| outcome.rejected[0].reason.clone())
}

#[test]
fn values_get_the_latest_schema_unless_a_version_is_named() {
    for (config, expected) in
        [("null", &b"\0\0\0\0\x02\x0e\x06new"[..]), (r#"{"version": 1}"#, b"\0\0\0\0\x01\x0e")]
    {
        let mut harness = harness(config);
        assert_eq!(value(&mut harness, r#"{"id": 7}"#).unwrap(), b"\0\0\0\0\x01\x0e");
        harness.registry().register("orders-value", Format::Avro, SECOND);
        assert_eq!(value(&mut harness, r#"{"id": 7}"#).unwrap(), expected);
    }
}

#[test]
fn a_protobuf_message_is_chosen_by_its_name() {
    let mut harness = harness(r#"{"subject": "p", "message": "B"}"#);
    harness.registry().register(
        "p",
        Format::Protobuf,
        "syntax = \"proto3\"; message A {} message B { int64 n = 1; }",
    );
    assert_eq!(value(&mut harness, r#"{"n": 7}"#).unwrap(), b"\0\0\0\0\x02\x02\x02\x08\x07");
}

#[test]
fn keys_are_encoded_once_they_have_a_subject_also_those_of_tombstones() {
    let mut harness = harness("null");
    let run = |harness: &mut Harness<Encode>, key: &str| {
        let output = harness.run([Input::null().key(key)]).unwrap().outputs.remove(0);
        assert_eq!(output.value, None);
        output.key.unwrap()
    };
    assert_eq!(run(&mut harness, "12"), b"12");
    harness.registry().register("orders-key", Format::Avro, r#""string""#);
    assert_eq!([run(&mut harness, "12"), run(&mut harness, r#""12""#)], [b"\0\0\0\0\x02\x0412"; 2]);
    assert_eq!(run(&mut harness, "{}"), b"\0\0\0\0\x02\x04{}");
}

#[test]
fn the_header_of_the_old_schema_is_removed() {
    let input = Input::value(r#"{"id": 7}"#).header("__value_schema_id", [1; 17]).header("trace", "1");
    assert_eq!(harness("null").run([input]).unwrap().outputs[0].headers.len(), 1);
}

#[test]
fn only_records_that_fit_pass() {
    let mut harness = harness("null");
    harness.registry().register("other", Format::Avro, r#""long""#);
    assert_eq!(
        value(&mut harness, r#"{"id": 1.5}"#).unwrap_err(),
        "value: field id: expected a long, found 1.5 (schema 1 of subject orders-value)"
    );
    assert_eq!(value(&mut harness, b"\0\0\0\0\x01\x0e").unwrap(), b"\0\0\0\0\x01\x0e");
    assert!(value(&mut harness, b"\0\0\0\0\x01\x80").unwrap_err().contains("field id"));
    assert!(value(&mut harness, b"\0\0\0\0\x02\x0e").unwrap_err().contains("builtin:decode"));
}

#[test]
fn faults_of_the_registry_or_the_configuration_reject_nothing() {
    for config in [r#"{"subject": "none"}"#, r#"{"version": 2}"#, r#"{"message": "A"}"#, r#"{"key": true}"#] {
        let outcome = harness(config).run([Input::value(r#"{"id": 7}"#).key("k")]);
        assert!(matches!(outcome, Err(Error::Stop(_))), "{config}");
    }
    assert!(Harness::<Encode>::new(r#"{"key": false, "key_subject": "k"}"#).is_err());
    let mut harness = harness("null");
    harness.registry().set_down(true);
    assert!(matches!(harness.run([r#"{"id": 7}"#]), Err(Error::Retry(_))));
}
