//! Checks records against the schemas of a registry in memory.

use millstream_sdk::registry::Format;
use millstream_sdk::testing::{Harness, Input};

use super::*;

const ORDER: &str = r#"{"type": "record", "name": "Order", "fields": [{"name": "paid", "type": "boolean"}]}"#;

/// Returns the reason of the rejection, or "passes".
fn verdict(harness: &mut Harness<Validate>, input: Input) -> String {
    let outcome = harness.run([input]).unwrap();
    assert_eq!(outcome.outputs.len() + outcome.rejected.len(), 1);
    outcome.rejected.first().map_or("passes", |rejection| &rejection.reason).to_owned()
}

#[test]
fn a_record_must_name_a_version_of_the_subject_and_match_it() {
    let mut harness = Harness::<Validate>::new("null").unwrap();
    harness.registry().register("input-value", Format::Avro, ORDER);
    harness.registry().register("input-value", Format::Avro, r#""int""#);
    harness.registry().register("other-value", Format::Avro, r#""long""#);
    for (value, expected) in [
        (&b"\0\0\0\0\x01\x01"[..], "passes"),
        (b"\0\0\0\0\x02\x07", "passes"),
        (
            b"\0\0\0\0\x01\x07",
            "value: field paid: expected a boolean, found the byte 7 (schema 1 of subject input-value)",
        ),
        (b"\0\0\0\0\x03\x07", "value: schema 3 is not a version of subject input-value"),
        (b"\0\0\0\0\x04\x07", "value: the registry has no schema with id 4"),
        (
            b"7",
            "value: it has no schema id, but subject input-value is Avro: produce with a serializer for Avro",
        ),
    ] {
        assert_eq!(verdict(&mut harness, Input::value(value).key("any")), expected);
    }
    assert_eq!(verdict(&mut harness, Input::null()), "passes");
}

#[test]
fn plain_json_is_checked_against_a_json_schema() {
    let mut harness = Harness::<Validate>::new(r#"{"subject": "s"}"#).unwrap();
    harness.registry().register("s", Format::Json, r#"{"properties": {"total": {"type": "number"}}}"#);
    assert_eq!(verdict(&mut harness, Input::value(r#"{"total": 1}"#)), "passes");
    for value in [&br#"{"total": "1"}"#[..], b"\0\0\0\0\x01{\"total\": \"1\"}"] {
        assert!(verdict(&mut harness, Input::value(value)).starts_with("value: field total: "));
    }
}

#[test]
fn keys_are_checked_once_they_have_a_subject() {
    let mut harness = Harness::<Validate>::new("null").unwrap();
    assert_eq!(verdict(&mut harness, Input::null().key("k")), "passes");
    harness.registry().register("input-key", Format::Avro, r#""string""#);
    assert!(verdict(&mut harness, Input::null().key("k")).starts_with("key: it has no schema id"));
    assert_eq!(verdict(&mut harness, Input::null().key(b"\0\0\0\0\x01\x02k")), "passes");
}

#[test]
fn a_missing_subject_stops_a_stage_and_a_registry_that_is_down_delays_it() {
    let mut harness = Harness::<Validate>::new("null").unwrap();
    assert!(matches!(harness.run(["1"]), Err(Error::Stop(reason)) if reason.contains("input-value")));
    harness.registry().set_down(true);
    assert!(matches!(harness.run(["1"]), Err(Error::Retry(_))));
}
