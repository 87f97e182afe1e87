//! Records of a writer's schema in the shape of a reader's.

use super::{encoded, record, schema};
use crate::{Counting, Decoder, Format, Mismatch, Resolution};

fn resolution(reader: &str, writer: &str, mismatch: Mismatch) -> Resolution {
    let parse = |text: &str| Decoder::parse(Format::Avro, &text.replace('\'', "\""), &[]).unwrap();
    parse(reader).resolve(&parse(writer), mismatch).unwrap()
}

/// Returns the JSON that the reader makes of the writer's JSON, or the error.
fn read(reader: &str, writer: &str, json: &str, mismatch: Mismatch) -> String {
    let (payload, mut out) = (encoded(&schema(writer), &json.replace('\'', "\"")).unwrap(), Vec::new());
    match resolution(reader, writer, mismatch).decode(&[], Counting::Unknown, &payload, &mut out) {
        Ok(()) => String::from_utf8(out).unwrap().replace('"', "'"),
        Err(error) => error.to_string(),
    }
}

fn enumeration(rest: &str) -> String {
    format!("{{'type': 'enum', 'name': 'E', 'symbols': {rest}}}")
}

#[test]
fn the_reader_gives_names_order_defaults_and_types() {
    let (old, new) = (record(&["mail: 'string'"]), record(&["email: 'string', 'aliases': ['mail']"]));
    let abc = record(&["a: 'int'", "b: {'type': 'array', 'items': 'string'}", "c: 'int'"]);
    let time = |unit: &str| format!("{{'type': 'long', 'logicalType': 'timestamp-{unit}'}}");
    let list = |rest: &[&str]| record(&[&["next: ['null', 'R']"], rest].concat());
    let cases: &[(&str, &str, &str, &str)] = &[
        (&new, &old, "{'mail': 'a'}", "{'email':'a'}"),
        (&old, &new, "{'email': 'a'}", "{'mail':'a'}"),
        (&record(&["c: 'long'"]), &abc, "{'a': 1, 'b': ['x'], 'c': 3}", "{'c':3}"),
        (&record(&[]), &abc, "{'a': 1, 'b': [], 'c': 3}", "{}"),
        (
            &record(&["c: 'int'", &format!("t: {}, 'default': 1", time("millis")), "a: 'double'"]),
            &abc,
            "{'a': 1, 'b': ['x'], 'c': 3}",
            "{'c':3,'t':'1970-01-01T00:00:00.001Z','a':1.0}",
        ),
        (
            &list(&["n: 'int', 'default': 7"]),
            &list(&[]),
            "{'next': {}}",
            "{'next':{'next':null,'n':7},'n':7}",
        ),
        ("'double'", "'long'", "9007199254740993", "9007199254740993.0"),
        ("'double'", "'float'", "0.1", "0.10000000149011612"),
        ("'string'", "'bytes'", "'YQ=='", "'a'"),
        (&time("micros"), &time("millis"), "1", "'1970-01-01T00:00:00.001Z'"),
        ("['null', 'double', 'long']", "'long'", "1", "1"),
        ("['int', 'long']", "['null', 'long']", "1", "{'long':1}"),
        ("'long'", "['int', 'long']", "{'int': 1}", "1"),
        (&enumeration("['C', 'B'], 'default': 'C'"), &enumeration("['A', 'B']"), "'A'", "'C'"),
    ];
    for (reader, writer, json, expected) in cases {
        assert_eq!(
            [Mismatch::Refuse, Mismatch::AsWritten].map(|way| read(reader, writer, json, way)),
            [*expected; 2]
        );
    }
    assert_eq!(resolution(&new, &old, Mismatch::Refuse).renamed(), Some(("mail", "email")));
    assert_eq!(resolution(&new, &new, Mismatch::Refuse).renamed(), None);
}

#[test]
fn a_value_that_the_reader_can_not_read_is_refused_or_stays_as_written() {
    let cases: &[(&str, &str, &str, &str, &str)] = &[
        (&record(&["a: 'int'"]), &record(&[]), "{}", "field a: the writer lacks it", "{'a':null}"),
        ("'int'", "['null', 'int']", "null", "the reader's int can't read the writer's null", "null"),
        ("'int'", "'string'", "'a'", "the reader's int can't read the writer's string", "'a'"),
        (&enumeration("['B']"), &enumeration("['A', 'B']"), "'A'", "the reader's enum lacks A", "'A'"),
        (&record(&[]).replace("'R'", "'S'"), &record(&["a: 'int'"]), "{'a': 1}", "the reader's S", "{'a':1}"),
    ];
    for (reader, writer, json, refusal, as_written) in cases {
        assert!(read(reader, writer, json, Mismatch::Refuse).starts_with(refusal), "{refusal}");
        assert_eq!(read(reader, writer, json, Mismatch::AsWritten), *as_written);
    }
}

#[test]
fn skipped_values_count_towards_the_limit() {
    let list = |fields: &[&str]| format!("{{'type': 'array', 'items': {}}}", record(fields));
    let resolution =
        resolution(&list(&[]), &list(&["a: {'type': 'array', 'items': 'null'}"]), Mismatch::Refuse);
    // Each of 63 items has 131,072 nulls.
    let payload = [&b"\x7e"[..], &b"\x80\x80\x10\0".repeat(63), b"\0"].concat();
    let error = resolution.decode(&[], Counting::Unknown, &payload, &mut Vec::new()).unwrap_err();
    assert!(error.reason().contains("too large as JSON"), "{error}");
}
