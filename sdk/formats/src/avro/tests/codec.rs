//! The JSON form of each type, the other spellings, and what is refused.

use super::{decoded, encoded, record, schema};

const DECIMAL: &str = "{'type': 'bytes', 'logicalType': 'decimal', 'precision': 4, 'scale': 2}";
const MILLIS: &str = "{'type': 'long', 'logicalType': 'timestamp-millis'}";
const LOCAL: &str = "{'type': 'long', 'logicalType': 'local-timestamp-micros'}";
const TIME: &str = "{'type': 'int', 'logicalType': 'time-millis'}";
const UUID: &str = "{'type': 'string', 'logicalType': 'uuid'}";
const DURATION: &str = "{'type': 'fixed', 'name': 'D', 'size': 12, 'logicalType': 'duration'}";
const DEBEZIUM: &str = "{'type': 'record', 'name': 'VariableScaleDecimal', 'namespace': 'io.debezium.data',
    'fields': [{'name': 'scale', 'type': 'int'}, {'name': 'value', 'type': 'bytes'}]}";

#[test]
fn each_type_has_one_json_form() {
    let fixed =
        "{'type': 'fixed', 'name': 'F', 'size': 3, 'logicalType': 'decimal', 'precision': 5, 'scale': 1}";
    let uuid = "{'type': 'fixed', 'name': 'U', 'size': 16, 'logicalType': 'uuid'}";
    let cases: &[(&str, &[u8], &str)] = &[
        ("'long'", b"\xff\xff\xff\xff\xff\xff\xff\xff\xff\x01", "-9223372036854775808"),
        ("'float'", b"\xcd\xcc\xcc\x3d", "0.1"),
        ("'double'", b"\0\0\0\0\0\0\0\x80", "-0.0"),
        ("'double'", b"\0\0\0\0\0\0\xf8\x7f", "'NaN'"),
        ("'bytes'", b"\x04\xff\0", "'/wA='"),
        ("'string'", b"\x08\0\n\xc3\xa9", r"'\u0000\né'"),
        (
            "{'type': 'map', 'values': {'type': 'array', 'items': 'null'}}",
            b"\x02\x02a\x04\0\0",
            "{'a':[null,null]}",
        ),
        ("{'type': 'enum', 'name': 'E', 'symbols': ['A', 'B']}", b"\x02", "'B'"),
        (DECIMAL, b"\x02\xfb", "-0.05"),
        (fixed, b"\xff\xff\xf6", "-1.0"),
        ("{'type': 'bytes', 'logicalType': 'big-decimal'}", b"\x08\x04\0\x96\x04", "1.50"),
        (DEBEZIUM, b"\x06\x02\x0a", "0.010"),
        ("{'type': 'bytes', 'logicalType': 'decimal', 'precision': 1, 'scale': 2}", b"\x02\x01", "'AQ=='"),
        ("{'type': 'int', 'logicalType': 'date'}", b"\x01", "'1969-12-31'"),
        (TIME, b"\x02", "'00:00:00.001'"),
        (TIME, b"\x01", "-1"),
        (MILLIS, b"\x01", "'1969-12-31T23:59:59.999Z'"),
        (MILLIS, b"\xfe\xff\xff\xff\xff\xff\xff\xff\xff\x01", "'+292278994-08-17T07:12:55.807Z'"),
        (LOCAL, b"\x02", "'1970-01-01T00:00:00.000001'"),
        ("{'type': 'long', 'logicalType': 'timestamp-nanos'}", b"\x02", "'1970-01-01T00:00:00.000000001Z'"),
        (uuid, b"0123456789:;<=>?", "'30313233-3435-3637-3839-3a3b3c3d3e3f'"),
        (DURATION, b"\x0e\0\0\0\x03\0\0\0\xe9\x03\0\0", "'P14M3DT1.001S'"),
        ("['null', 'long', 'double', 'string']", b"\x02\x02", "1"),
        ("['null', 'long', 'double', 'string']", b"\x04\0\0\0\0\0\0\xf0\x3f", "1.0"),
        ("['null', 'long', 'double', 'string']", b"\x04\0\0\0\0\0\0\xf8\x7f", "{'double':'NaN'}"),
        ("['null', 'long', 'double', 'string']", b"\x06\x06NaN", "'NaN'"),
        ("['null', 'int', 'long']", b"\x04\x02", "{'long':1}"),
        ("['null', 'int', 'long']", b"\0", "null"),
        ("['string', {'type': 'map', 'values': 'string'}]", b"\x02\x02\x0cstring\0\0", "{'string':''}"),
        (&record(&["next: ['null', 'R']"]), b"\x02\0", "{'next':{'next':null}}"),
        (&record(&[]), b"", "{}"),
    ];
    for (text, payload, json) in cases {
        let (schema, json) = (schema(text), json.replace('\'', "\""));
        assert_eq!(decoded(&schema, payload).as_ref(), Ok(&json), "{text}");
        assert_eq!(encoded(&schema, &json).as_deref(), Ok(*payload), "{text}");
    }
}

#[test]
fn the_times_of_debezium_are_texts() {
    for (ty, name, number, text) in [
        ("int", "Date", 19_753, "2024-01-31"),
        ("int", "Date", 2_146_033_979, "infinity"),
        ("int", "Time", 1500, "00:00:01.500"),
        ("long", "MicroTime", 86_400_000_000, "24:00:00.000000"),
        ("long", "NanoTime", 1, "00:00:00.000000001"),
        ("long", "Timestamp", -1, "1969-12-31T23:59:59.999"),
        ("long", "Timestamp", 9_223_372_036_825_200_000, "infinity"),
        ("long", "MicroTimestamp", i64::MIN, "-infinity"),
        ("long", "NanoTimestamp", 1, "1970-01-01T00:00:00.000000001"),
        ("long", "MicroDuration", -500_000, "PT-0.500000S"),
    ] {
        let schema = schema(&format!("{{'type': '{ty}', 'connect.name': 'io.debezium.time.{name}'}}"));
        let (payload, json) = (encoded(&schema, &number.to_string()).unwrap(), format!("\"{text}\""));
        assert_eq!(decoded(&schema, &payload).as_ref(), Ok(&json));
        assert_eq!(encoded(&schema, &json), Ok(payload));
    }
}

#[test]
fn other_spellings_are_encoded_too() {
    let order = record(&[
        "order_id: 'long', 'aliases': ['no']",
        "note: ['string', 'null']",
        &format!(r"price: {DECIMAL}, 'default': '\u00ff'"),
        &format!("at: ['null', {MILLIS}], 'default': 5"),
    ]);
    let defaults = "{'order_id':1,'note':null,'price':-0.01,'at':'1970-01-01T00:00:00.005Z'}";
    for (text, json, expected) in [
        ("'long'", "'9007199254740993'", "9007199254740993"),
        ("'int'", "\u{feff} 1.0e2\r\n", "100"),
        ("'bytes'", "'_wA'", "'/wA='"),
        (DECIMAL, "'1.5'", "1.50"),
        (DEBEZIUM, "{'value': 'Cg==', 'scale': 1}", "1.0"),
        (MILLIS, "1000", "'1970-01-01T00:00:01.000Z'"),
        (MILLIS, "'1970-01-01 02:00:00+01:00'", "'1970-01-01T01:00:00.000Z'"),
        (DURATION, "'P1Y1WT1M'", "'P12M7DT60.000S'"),
        ("['null', 'string']", "{'string': 'a'}", "'a'"),
        ("['null', 'double']", "3", "3.0"),
        ("['int', 'long']", "5000000000", "{'long':5000000000}"),
        ("['float', 'double']", "0.1234567890123", "{'double':0.1234567890123}"),
        ("['bytes', 'string']", "'word'", "{'string':'word'}"),
        (&order, "{'orderId': 1}", defaults),
        (&order, "{'note': null, 'no': 1}", defaults),
    ] {
        let schema = schema(text);
        let payload = encoded(&schema, &json.replace('\'', "\"")).unwrap();
        assert_eq!(decoded(&schema, &payload).unwrap(), expected.replace('\'', "\""));
    }
}

#[test]
fn a_value_that_does_not_fit_is_refused_with_its_path() {
    let list = record(&["id: 'int'", "parts: ['null', {'type': 'array', 'items': 'R'}]"]);
    for (text, json, expected) in [
        (
            &*list,
            "{'id': 1, 'parts': [{'id': 2}, {'id': true}]}",
            "field parts[1].id: expected an int, found true",
        ),
        (
            &list,
            "{'id': 1, 'parts': {'array': [{}]}}",
            "field parts[0].id: it is missing, and has no default",
        ),
        (&list, "{'id': 1, 'parts': 2}", "field parts: expected an array, found 2"),
        (&list, "{'id': 1, 'di': 2}", "field di: the schema has no such field"),
        (&list, "{'id': 1, 'id': 2}", "field id: the object has it twice"),
        (&list, "{'id': 2147483648}", "field id: 2147483648 is out of the range of an int"),
        ("['int', 'string']", "null", "expected one of the types int, string, found null"),
        (
            "{'type': 'enum', 'name': 'E', 'symbols': ['A'], 'default': 'A'}",
            "'B'",
            "expected one of A, found",
        ),
        ("{'type': 'fixed', 'name': 'F', 'size': 2}", "'AA=='", "expected 2 bytes, found 1"),
        (DECIMAL, "0.001", "the number has more digits after the point"),
        (DECIMAL, "100", "the number is too large"),
        (MILLIS, "'2024-01-01T00:00:00.0001Z'", "the type keeps only 3 digits"),
        (LOCAL, "'2024-01-01T00:00:00+02:00'", "a local timestamp can't keep an offset"),
        (UUID, "'123'", "expected a UUID"),
    ] {
        let error = encoded(&schema(text), &json.replace('\'', "\"")).unwrap_err();
        assert!(error.starts_with(expected), "{json}: {error}");
    }
}

#[test]
fn arrays_may_have_several_blocks_with_sizes() {
    assert_eq!(
        decoded(&schema("{'type': 'array', 'items': 'int'}"), b"\x03\x04\x02\x04\x02\x06\0").unwrap(),
        "[1,2,3]"
    );
}

#[test]
fn a_payload_gets_no_more_than_it_brings() {
    let nulls = "{'type': 'array', 'items': 'null'}";
    let huge = b"\xfe\xff\xff\xff\xff\xff\xff\xff\x7f";
    let cases: &[(&str, &[u8], &str)] = &[
        ("'bytes'", huge, "declares 4611686018427387903 bytes"),
        ("'string'", b"\x01", "declares -1 bytes"),
        ("'string'", b"\x02\xff", "not UTF-8"),
        (nulls, huge, "declares 4611686018427387903 items"),
        (nulls, b"\x80\x80\x7f\0", "too large as JSON"),
        ("{'type': 'fixed', 'name': 'F', 'size': 4000000000}", b"a", "ends too early"),
        ("'int'", b"\x80\x80\x80\x80\x10", "out of the range of an int"),
        ("'long'", b"\xff\xff\xff\xff\xff\xff\xff\xff\xff\x02", "more than 64 bits"),
        ("'int'", b"\0\0\0", "2 bytes are left"),
        ("['null']", b"\x02", "no branch of the union has the index 1"),
        (&record(&["next: ['null', 'R']"]), &[2; 100_000], "128 levels"),
        (&record(&["again: 'R'"]), b"", "128 levels"),
    ];
    for (text, payload, expected) in cases {
        let error = decoded(&schema(text), payload).unwrap_err();
        assert!(error.contains(expected), "{text}: {error}");
    }
}

#[test]
fn validation_also_checks_logical_types() {
    for (text, payload) in [(DECIMAL, b"\x04\x27\x10"), (UUID, b"\x04ab")] {
        assert!(decoded(&schema(text), payload).is_ok() && schema(text).validate(&[], payload).is_err());
    }
}

#[test]
fn ambiguous_unions_do_not_take_exponential_time() {
    let twin = "{'type': 'record', 'name': 'S', 'fields': [{'name': 'a', 'type': ['R', 'S']}]}";
    let json = format!("{}1{}", r#"{"a":"#.repeat(100), "}".repeat(100));
    let error = encoded(&schema(&record(&[&format!("a: ['R', {twin}]")])), &json).unwrap_err();
    assert!(error.contains("too ambiguous"), "{error}");
}
