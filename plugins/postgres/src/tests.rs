//! Tests the way from records to SQL. `tests/connectors/postgres_sink.py` runs the sink against a server.

use std::rc::Rc;

use millstream_sdk::testing::RunTest;
use postgres_client::Form;
use serde_json::{Value, json};

use super::*;
use crate::statements::Requests;
use crate::table::{Class, Column, Table};

fn parse(more: Value) -> serde_json::Result<Config> {
    let mut config = json!({"connection": {"host": "localhost", "database": "d", "user": "u"}, "table": "t"});
    config.as_object_mut().unwrap().extend(more.as_object().unwrap().clone());
    serde_json::from_value(config)
}

fn column(name: &str, form: Form, class: Class) -> Column {
    let (name, quoted) = (name.to_owned(), name.to_owned());
    Column { name, quoted, form, class, has_default: false, is_required: false, is_generated: false }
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
    let requests = Requests { steps: &batch.steps, lines: &batch.lines };
    let sql: String = requests.map(|request| request.sql + request.copied.unwrap_or_default()).collect();
    (sql.replace(" OVERRIDING SYSTEM VALUE", ""), batch.refused.into_values().collect())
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
fn values_get_the_text_of_their_column() {
    let list = Form::Array { element: Box::new(Form::Text), delimiter: b',' };
    for (form, class, json, is_captured, expected) in [
        (Form::Bytes, Class::Other, r#""AP8=""#, false, Some(r"\\x00ff")),
        (Form::Bytes, Class::Other, r#""?""#, false, None),
        (Form::Json, Class::Other, r#""5""#, false, Some(r#""5""#)),
        (Form::Json, Class::Other, r#""5""#, true, Some("5")),
        (Form::Json, Class::Other, r#""a\n""#, true, Some(r#""a\\n""#)),
        (list, Class::Other, r#"[["a\"",null],["NULL",1]]"#, false, Some(r#"{{"a\\"",NULL},{"NULL","1"}}"#)),
        (Form::Timestamp, Class::TimestampWithZone, "1500", false, Some("1970-01-01T00:00:01.5Z")),
        (Form::Timestamp, Class::TimestampWithZone, "1500", true, None),
        (
            Form::Timestamp,
            Class::LocalTimestamp,
            r#""2026-01-01T02:00:00+02:00""#,
            false,
            Some("2026-01-01T00:00:00Z"),
        ),
    ] {
        let mut line = String::new();
        let pushed = value::push(&mut line, &column("c", form, class), json, is_captured);
        assert_eq!(pushed.ok().map(|()| line.as_str()), expected, "{json}");
    }
}

#[test]
fn names_are_quoted_and_never_cut() {
    let config = parse(json!({"table": "a\"b.c.d"})).unwrap();
    assert_eq!(config.qualified(config.table_name()), r#""a""b"."c.d""#);
    assert_eq!(config.offsets_table(), r#""a""b"."millstream_offsets""#);
    assert!(parse(json!({"table": "x".repeat(64)})).is_err() && parse(json!({"table": "{key}"})).is_err());
}
