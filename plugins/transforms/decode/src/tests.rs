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
    assert_eq!(decoded(&mut harness, input), r#"k "v" 1"#);
}

#[test]
fn keys_are_decoded_if_they_have_a_subject_also_those_of_tombstones() {
    let key =
        |config, subject| decoded(&mut harness(config, subject), Input::null().key(b"\0\0\0\0\x02\x02k"));
    let (json, untouched) = ("k - 0", "\0\0\0\0\x02\x02k - 0");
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

#[test]
fn a_string_key_has_no_quotes_unless_it_would_lose_its_own() {
    for (text, expected) in
        [("é\n\\", "é\n\\"), ("{\"a\":1}", "{\"a\":1}"), ("", ""), ("\"a\"", r#""\"a\"""#)]
    {
        let key = [b"\0\0\0\0\x02", &[2 * text.len() as u8][..], text.as_bytes()].concat();
        let found = decoded(&mut harness("null", "input-key"), Input::null().key(key));
        assert_eq!(found, format!("{expected} - 0"));
    }
}

const MAIL: &str = r#"{"name": "mail", "type": "string"}"#;
const EMAIL: &str = r#"{"name": "email", "type": "string", "aliases": ["mail"]}"#;
const LEVEL: &str = r#"{"name": "level", "type": "int", "default": 5}"#;

/// Registers versions of a record with these fields. The first one is schema 1.
fn evolved(config: &str, versions: &[&[&str]]) -> Harness<Decode> {
    let mut harness = Harness::<Decode>::new(config).unwrap();
    for fields in versions {
        let text = format!(r#"{{"type": "record", "name": "User", "fields": [{}]}}"#, fields.join(","));
        harness.registry().register("input-value", Format::Avro, &text);
    }
    harness
}

#[test]
fn all_records_get_the_shape_of_one_version() {
    let (first, second) = (&b"\0\0\0\0\x01\x02a"[..], &b"\0\0\0\0\x02\x02b\x02"[..]);
    for (version, name, expected) in [
        ("null", MAIL, [r#"{"mail":"a","level":5}"#, r#"{"mail":"b","level":1}"#]),
        ("2", EMAIL, [r#"{"email":"a","level":5}"#, r#"{"email":"b","level":1}"#]),
        (r#""latest""#, EMAIL, [r#"{"email":"a","level":5}"#, r#"{"email":"b","level":1}"#]),
        ("1", EMAIL, [r#"{"mail":"a"}"#, r#"{"mail":"b"}"#]),
        (r#""writer""#, EMAIL, [r#"{"mail":"a"}"#, r#"{"email":"b","level":1}"#]),
    ] {
        let mut harness = evolved(&format!(r#"{{"version": {version}}}"#), &[&[MAIL], &[name, LEVEL]]);
        let outputs = harness.run([first, second].map(Input::value)).unwrap().outputs;
        assert_eq!(Vec::from_iter(outputs.iter().map(|output| output.text())), expected);
    }
}

#[test]
fn a_renamed_field_stops_the_plugin_until_a_version_is_chosen() {
    let versions: [&[&str]; 3] = [&[MAIL], &[EMAIL], &[r#"{"name": "email", "type": "string"}"#]];
    // That holds also for a record that has the new name, and after the alias is gone.
    for value in [b"\0\0\0\0\x01\x02a", b"\0\0\0\0\x03\x02a"] {
        let Err(Error::Stop(reason)) = evolved("null", &versions).run([Input::value(value)]) else {
            panic!()
        };
        assert!(
            reason.starts_with("version 2 of subject input-value renames field mail to email"),
            "{reason}"
        );
    }
    for config in [r#"{"version": 4}"#, r#"{"subject": "none"}"#] {
        let outcome = evolved(config, &versions).run([Input::value(b"\0\0\0\0\x01\x02a")]);
        assert!(matches!(outcome, Err(Error::Stop(_))), "{config}");
    }
    for config in [r#"{"version": 0}"#, r#"{"version": "new"}"#, r#"{"key": false, "key_version": 1}"#] {
        assert!(Harness::<Decode>::new(config).is_err(), "{config}");
    }
}

#[test]
fn only_a_chosen_version_rejects_a_record_that_it_can_not_read() {
    let versions: [&[&str]; 2] = [&[MAIL], &[MAIL, r#"{"name": "age", "type": "int"}"#]];
    let read = |config| decoded(&mut evolved(config, &versions), Input::value(b"\0\0\0\0\x01\x02a"));
    assert_eq!(read("null"), r#"- {"mail":"a","age":null} 0"#);
    assert!(read(r#"{"version": 2}"#).starts_with("value: field age: the writer lacks it"));
}

#[test]
fn protobuf_fields_get_the_readers_names_by_their_numbers() {
    let read = |config: &str, new_fields: &str| {
        let mut harness = Harness::<Decode>::new(config).unwrap();
        let old = "message U { string mail = 1; string secret = 2; map<string, N> tags = 3; } message N { int32 n = 1; }";
        for messages in [old, new_fields] {
            harness.registry().register(
                "input-value",
                Format::Protobuf,
                &format!("syntax = \"proto3\"; {messages}"),
            );
        }
        let outcome =
            harness.run([Input::value(b"\0\0\0\0\x01\0\x0a\x01a\x12\x01s\x1a\x07\x0a\x01k\x12\x02\x08\x07")]);
        outcome.map(|outcome| match outcome.outputs.first() {
            Some(output) => output.text().to_owned(),
            None => outcome.rejected[0].reason.clone(),
        })
    };
    let renamed =
        "message N { int64 m = 1; } message U { string email = 1; map<string, N> labels = 3; bool ok = 4; }";
    assert_eq!(
        read(r#"{"version": 2}"#, renamed).unwrap(),
        r#"{"email":"a","labels":{"k":{"m":7}},"ok":false}"#
    );
    assert!(matches!(read("null", renamed), Err(Error::Stop(_))));

    for other in ["sint32", "uint32", "bool"] {
        let retyped = format!("message U {{ map<string, N> tags = 3; }} message N {{ {other} n = 1; }}");
        assert!(read(r#"{"version": 2}"#, &retyped).unwrap().contains("field N.n can't read"));
        assert_eq!(read("null", &retyped).unwrap(), r#"{"mail":"a","secret":"s","tags":{"k":{"n":7}}}"#);
    }
}

#[test]
fn the_branches_of_a_union_give_different_keys() {
    for (format, schema, payload, expected) in [
        (Format::Avro, r#"["long", "string"]"#, "\0\x18", "12"),
        (Format::Avro, r#"["long", "string"]"#, "\x02\x0412", "\"12\""),
        (Format::Avro, r#"["long", "string"]"#, "\x02\x04ab", "ab"),
        (Format::Avro, r#"["null", "string"]"#, "\x02\x0412", "12"),
        (Format::Avro, r#"["null", "string"]"#, "\x02\x08null", "\"null\""),
        (Format::Json, r#"{"type": ["boolean", "string"]}"#, "\"true\"", "\"true\""),
        (Format::Json, r#"{"type": "string"}"#, "\"12\"", "12"),
    ] {
        let mut harness = Harness::<Decode>::new("null").unwrap();
        harness.registry().register("input-key", format, schema);
        let input = Input::null().key(format!("\0\0\0\0\x01{payload}"));
        assert_eq!(decoded(&mut harness, input), format!("{expected} - 0"), "{schema}");
    }
}
