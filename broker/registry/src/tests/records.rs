//! The records of `_schemas`: those that the registry writes, and those of other registries.

use serde_json::{Value, json};

use super::{Client, MemoryLog, record};
use crate::Record;

fn log_of(records: &[(&str, Option<&str>)]) -> MemoryLog {
    let log = MemoryLog::default();
    for (key, value) in records {
        log.contents().push(Record { key: (*key).into(), value: value.map(Into::into) });
    }
    log
}

#[tokio::test]
async fn keys_have_confluents_bytes() {
    let log = MemoryLog::default();
    let client = Client::of(&log);
    client.register("s", record(&[])).await.unwrap();
    client.send("PUT /config", json!({ "compatibility": "FULL" })).await.unwrap();
    client.check("DELETE /subjects/s -> [1]\nDELETE /subjects/s?permanent=true -> [1]").await;
    let records = log.contents().records.clone();
    let keys: Vec<_> = records.values().map(|record| String::from_utf8_lossy(&record.key)).collect();
    let schema = r#"{"keytype":"SCHEMA","subject":"s","version":1,"magic":1}"#;
    let expected = [
        schema,
        r#"{"keytype":"CONFIG","subject":null,"magic":0}"#,
        r#"{"keytype":"DELETE_SUBJECT","subject":"s","magic":0}"#,
        r#"{"keytype":"NOOP","subject":"__millstream_last_id","magic":0}"#,
        schema,
    ];
    assert_eq!(keys, expected);
}

#[tokio::test]
async fn a_topic_of_another_registry_is_read_and_changed() {
    let log = log_of(&[
        (r#"{"keytype":"NOOP","magic":0}"#, None),
        ("not JSON", Some("")),
        (r#"{"keytype":"ASSOC","resourceId":"x","magic":0}"#, Some("{}")),
        (r#"{"keytype":"CONFIG","magic":0}"#, Some(r#"{"compatibilityLevel":"NONE"}"#)),
        (
            r#"{"subject": "s", "version": 1, "magic": 1, "keytype": "SCHEMA"}"#,
            Some(r#"{"subject":"s","version":1,"id":7,"schema":"{ \"type\": \"int\" }","deleted":false}"#),
        ),
        (
            r#"{"keytype":"SCHEMA","subject":":.other:a","version":1,"magic":1}"#,
            Some(r#"{"subject":":.other:a","version":1,"id":7,"schema":"\"string\""}"#),
        ),
    ]);
    let client = Client::of(&log);
    assert_eq!(client.register("s", json!({ "schema": "\"int\"" })).await, Ok((7, 1)));
    let script = r#"
        GET /config -> {"compatibilityLevel":"NONE"}
        GET /schemas/ids/7/schema -> {"type":"int"}
        DELETE /subjects/s -> [1]
        DELETE /subjects/s?permanent=true -> [1]
    "#;
    client.check(script).await;
    log.compact();
    let restarted = Client::of(&log);
    assert_eq!(restarted.send("GET /subjects?deleted=true", Value::Null).await, Ok(json!([])));
    assert_eq!(restarted.register("s", record(&[])).await, Ok((8, 1)));
}

#[tokio::test]
async fn a_topic_that_was_created_again_is_read_from_its_start() {
    let log = MemoryLog::default();
    let client = Client::of(&log);
    client.register("old", record(&[])).await.unwrap();
    *log.contents() = Default::default();
    log.contents().end.log_id = 2;
    Client::of(&log).register("new", record(&[])).await.unwrap();
    client.check(r#"GET /subjects -> ["new"]"#).await;
}
