//! Tests the way from records to SQL. `tests/connectors/postgres_sink.py` runs the sink against a server.

use std::rc::Rc;

use millstream_sdk::testing::RunTest;
use postgres_client::Form;
use serde_json::{Value, json};

use super::*;
use crate::change::Origin;
use crate::config::Unit;
use crate::connect_schema::Meaning;
use crate::statements::Requests;
use crate::table::{Class, Column};
use crate::value::Converter;

fn parse(more: Value) -> serde_json::Result<Config> {
    let mut config = json!({"connection": {"host": "localhost", "database": "d", "user": "u"}, "table": "t"});
    config.as_object_mut().unwrap().extend(more.as_object().unwrap().clone());
    serde_json::from_value(config)
}

fn column(name: &str, form: Form, class: Class) -> Column {
    let (name, quoted) = (name.to_owned(), name.to_owned());
    Column {
        name,
        quoted,
        form,
        class,
        has_default: false,
        is_required: false,
        is_generated: false,
        is_fixed: false,
    }
}

/// Returns the SQL and the data of COPY for these records, and the reasons for the rejected ones.
fn sql(config: Value, values: &[&str]) -> (String, Vec<String>) {
    let columns = vec![column("id", Form::Number, Class::Integer), column("v", Form::Text, Class::Other)];
    let table =
        Table { key: vec![0], has_key_index: true, takes_copy: true, ..Table::new("t".to_owned(), columns) };
    let (config, tables) = (parse(config).unwrap(), Tables::from([("t".to_owned(), Some(Rc::new(table)))]));
    let mut messages = Vec::new();
    let test =
        (0..).zip(values).fold(RunTest::new(), |test, (offset, value)| test.message("in", 0, offset, *value));
    test.sink(|sink| sink.poll(1000, Duration::ZERO).map(|polled| messages = polled));
    let batch = Encoder::new(&config, &tables, &BTreeSet::new()).encode(&messages).unwrap();
    let requests = Requests { steps: &batch.steps, lines: &batch.lines, may_attempt: true };
    let sql: String = requests.map(|request| request.sql + request.copied.unwrap_or_default()).collect();
    (
        sql.replace(" OVERRIDING SYSTEM VALUE", ""),
        batch.refused.values().map(|reason| reason.text().to_owned()).collect(),
    )
}

#[test]
fn many_inserts_are_one_copy_and_few_are_constants() {
    let values = [[r#"{"V":"a\t'\\\u0000","id":1.0}"#, r#"{"id":2}"#]; 16].concat();
    let lines = "1\ta\\t'\\\\\\000\n2\t\\N\n".repeat(16);
    assert_eq!(sql(json!({}), &values).0, format!("COPY t (id, v) FROM STDIN;{lines}"));
    assert_eq!(
        sql(json!({}), &values[..2]).0,
        r"INSERT INTO t (id, v) VALUES (E'1',E'a\t''\\\000'),(E'2',NULL);"
    );
}

#[test]
fn a_repeated_key_begins_a_new_statement() {
    let statement = |rows| format!("INSERT INTO t (id) VALUES {rows} ON CONFLICT (id) DO NOTHING;");
    let (found, _) = sql(json!({"mode": "upsert"}), &[r#"{"id":1}"#, r#"{"id":2}"#, r#"{"id":1}"#]);
    assert_eq!(found, statement("(E'1'),(E'2')") + &statement("(E'1')"));
}

#[test]
fn changes_keep_their_order_and_unchanged_columns_stay() {
    let (found, refused) = sql(
        json!({}),
        &[
            r#"{"op":"u","source":{},"before":{"id":1},"after":{"id":2,"v":"__debezium_unavailable_value"}}"#,
            r#"{"schema":{"type":"struct"},"payload":{"op":"d","source":{},"before":{"id":2},"after":null}}"#,
            r#"{"op":"t","source":{}}"#,
        ],
    );
    let expected = "UPDATE t SET id = E'2' WHERE id = E'1';SELECT 0 WHERE NOT EXISTS (SELECT FROM t WHERE id = E'2');\
                    DELETE FROM t WHERE (id) IN ((E'2'));TRUNCATE t;";
    assert_eq!((found.as_str(), refused.len()), (expected, 0));
}

#[test]
fn no_field_is_lost_without_a_reason() {
    let values =
        [r#"{"id":1,"new":null}"#, r#"{"id":1,"v":1,"V":2}"#, r#"{"v":1}"#, "[]", r#"{"id":1,"v":"\ud800"}"#];
    let (found, refused) = sql(json!({"key": "id"}), &values);
    assert_eq!((found.as_str(), refused.len()), ("", values.len()));
    for (reason, expected) in
        refused.iter().zip(["no column", "twice", "its key", "not a JSON object", "surrogate"])
    {
        assert!(reason.contains(expected), "{reason}");
    }
}

#[test]
fn an_empty_string_is_null_on_request() {
    let values = [r#"{"id":"","v":""}"#];
    assert!(sql(json!({}), &values).1[0].contains("empty_as_null"));
    assert_eq!(sql(json!({"empty_as_null": true}), &values).0, "INSERT INTO t (id, v) VALUES (NULL,NULL);");
}

#[test]
fn many_upserts_are_attempted_as_a_copy_unless_they_are_updates() {
    for (op, start) in [("r", "COPY"), ("u", "INSERT")] {
        let change = |id| json!({"op": op, "source": {}, "after": {"id": id}}).to_string();
        let values: Vec<String> = (0..500).map(change).collect();
        assert!(sql(json!({}), &values.iter().map(String::as_str).collect::<Vec<_>>()).0.starts_with(start));
    }
}

/// Returns the text of a value for a column, or `None` if the value is refused.
fn convert(config: Value, origin: Origin, column: &Column, meaning: Meaning, json: &str) -> Option<String> {
    let (config, mut line) = (parse(config).unwrap(), String::new());
    let pushed =
        Converter { config: &config, origin, has_rounded: false }.push(&mut line, column, meaning, json);
    pushed.ok().map(|()| line)
}

/// Returns a column with the OID and the modifier of a type.
fn typed(name: &str) -> Column {
    let (oid, modifier) = match name {
        "integer" => (23, -1),
        "numeric" => (1700, -1),
        "numeric(10,2)" => (1700, 655_366),
        "numeric(3,-2)" => (1700, 198_658),
        "real" => (700, -1),
        "float8" => (701, -1),
        "date" => (1082, -1),
        "time" => (1083, -1),
        "timestamp" => (1114, -1),
        "timestamp(0)" => (1114, 0),
        "timestamptz" => (1184, -1),
        "interval" => (1186, -1),
        "varchar(2)" => (1043, 6),
        "bit" => (1560, 10),
        _ => (25, -1),
    };
    column("c", Form::Text, Class::of(oid, modifier))
}

#[test]
fn values_get_the_text_of_their_column() {
    let list = Form::Array { element: Box::new(Form::Text), delimiter: b',' };
    for (form, json, origin, expected) in [
        (Form::Bytes, r#""AP8=""#, Origin::Other, Some(r"\\x00ff")),
        (Form::Bytes, r#""?""#, Origin::Other, None),
        (Form::Json, r#""5""#, Origin::Other, Some(r#""5""#)),
        (Form::Json, r#""5""#, Origin::Capture, Some("5")),
        (Form::Json, r#""a\n""#, Origin::Capture, Some(r#""a\\n""#)),
        (list, r#"[["a\"",null],["NULL",1]]"#, Origin::Other, Some(r#"{{"a\\"",NULL},{"NULL","1"}}"#)),
    ] {
        let found = convert(json!({}), origin, &column("c", form, Class::Other), Meaning::Unknown, json);
        assert_eq!(found.as_deref(), expected, "{json}");
    }
}

#[test]
fn a_value_is_rounded_only_on_request() {
    for (name, exact, rounded) in [
        ("numeric(10,2)", "1.2300", "1.234"),
        ("numeric(10,2)", "1230e-3", r#""1e-3""#),
        ("numeric(3,-2)", "-1200.0", "1210"),
        ("real", "16777216", "16777217"),
        ("float8", "12345678901234567000", "9007199254740993"),
        ("date", r#""2024-01-02T00:00:00Z""#, r#""2024-01-02 00:00:01""#),
        ("timestamp(0)", r#""2024-01-02T03:04:05.000""#, r#""2024-01-02T03:04:05.5+01:00""#),
        ("timestamptz", r#""2024-01-02T03:04:05.123456000Z""#, r#""2024-01-02T03:04:05.1234567Z""#),
        ("time", r#""03:04:05.000001""#, r#""03:04:05.0000001""#),
        ("interval", r#""PT4.500S""#, r#""0.000000001s""#),
        ("varchar(2)", r#""é ""#, r#""ab ""#),
    ] {
        let fits = |round: bool, json| {
            convert(json!({"round": round}), Origin::Other, &typed(name), Meaning::Unknown, json).is_some()
        };
        assert_eq!(
            [fits(false, exact), fits(false, rounded), fits(true, rounded)],
            [true, false, true],
            "{name}"
        );
    }
}

#[test]
fn a_time_is_never_guessed() {
    for (name, json, expected) in [
        ("timestamp", r#""2026-01-01 02:00:00 +02:00""#, Some("2026-01-01T00:00:00Z")),
        ("timestamp", r#""2026-01-01 02:00:00 PST""#, None),
        ("timestamptz", r#""-000043-03-15T00:00:00Z""#, Some("0044-03-15T00:00:00Z BC")),
        ("timestamptz", r#""now""#, None),
        ("timestamptz", "1700000000", None),
        ("date", r#""+012345-01-02""#, Some("12345-01-02")),
        ("date", r#""01/02/03""#, None),
        ("date", "19000", None),
        ("time", r#""03:04:05+02""#, None),
        ("time", r#""2024-01-02 03:04:05""#, None),
    ] {
        let found = convert(json!({}), Origin::Other, &typed(name), Meaning::Unknown, json);
        assert_eq!(found.as_deref(), expected, "{json}");
    }
}

#[test]
fn a_schema_or_a_setting_explains_the_values_of_debezium() {
    let (none, unknown) = (Value::Null, Meaning::Unknown);
    for (config, name, meaning, json, expected) in [
        (&none, "timestamp", Meaning::Timestamp(Unit::Us), "-1", Some("1969-12-31T23:59:59.999999")),
        (&none, "timestamp", Meaning::Timestamp(Unit::Us), "9223372036825200000", Some("infinity")),
        (&none, "timestamp", Meaning::Timestamp(Unit::Ms), "1700000000000000", None),
        (&none, "integer", Meaning::Timestamp(Unit::Days), "19000", Some("19000")),
        (&none, "time", Meaning::Time(Unit::Ms), "86400000", Some("24:00:00")),
        (&none, "interval", Meaning::Duration(Unit::Us), "-90000000001", Some("-25:00:00.000001")),
        (&none, "numeric", Meaning::Decimal(3), r#""/w==""#, Some("-0.001")),
        (&none, "text", Meaning::Decimal(0), r#""/wAAAAAAAAAA""#, Some("-18446744073709551616")),
        (&none, "bit", Meaning::Bits(10), r#""BQI=""#, Some("1000000101")),
        (&none, "numeric", unknown, r#"{"scale":2,"value":"B8Y="}"#, Some("19.90")),
        (&none, "date", unknown, "19000", Some("2022-01-08")),
        (&none, "timestamp", unknown, "1700000000000000", None),
        (&none, "numeric(10,2)", unknown, r#""1234""#, None),
        (&none, "numeric(10,2)", unknown, r#""12.3""#, Some("12.3")),
        (&json!({"decimals": "text"}), "numeric(10,2)", unknown, r#""1234""#, Some("1234")),
        (&json!({"decimals": "base64"}), "numeric(10,2)", unknown, r#""1234""#, Some("-26588.24")),
        (&json!({"decimals": "base64"}), "numeric", unknown, r#""1234""#, None),
        (&json!({"decimals": "base64"}), "integer", unknown, r#""1234""#, None),
        (&none, "bit", unknown, r#""B101""#, None),
        (&json!({"time_unit": "s"}), "timestamp", unknown, "1.5", Some("1970-01-01T00:00:01.5")),
        (&json!({"time_unit": "us"}), "date", unknown, "1", Some("1970-01-02")),
        (&json!({"time_unit": {"c": "ms"}}), "date", unknown, "86400000", Some("1970-01-02T00:00:00")),
    ] {
        let config = if config.is_null() { json!({}) } else { config.clone() };
        assert_eq!(
            convert(config, Origin::Debezium, &typed(name), meaning, json).as_deref(),
            expected,
            "{json}"
        );
    }
}

#[test]
fn names_differ_by_any_byte() {
    for length in 0..40 {
        let name = "a".repeat(length);
        assert!(table::is_equal(&name, &name) && !table::is_equal(&name, &format!("{name}a")));
        for at in 0..length {
            assert!(
                !table::is_equal(&name, &format!("{}b{}", &name[..at], &name[at + 1..])),
                "{at} of {length}"
            );
        }
    }
}

#[test]
fn names_are_quoted_and_never_cut() {
    let config = parse(json!({"table": "a\"b.c.d"})).unwrap();
    assert_eq!(config.qualified(config.table_name()), r#""a""b"."c.d""#);
    assert_eq!(config.offsets_table(), r#""a""b"."millstream_offsets""#);
    assert!(parse(json!({"table": "x".repeat(64)})).is_err() && parse(json!({"table": "{key}"})).is_err());
}

#[test]
fn words_and_codes_are_not_taken_for_decimals() {
    assert!(["B8Y=", "ZA==", "AJiWgA=="].into_iter().all(number::looks_like_base64));
    assert!(
        !["paid", "Anna", "OPEN", "1234", "iPad", "km/h", "McDonald", "a=", ""]
            .into_iter()
            .any(number::looks_like_base64)
    );
}
