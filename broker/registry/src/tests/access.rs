//! The permissions that requests need.

use serde_json::Value;

use super::{Client, list_of, record};

async fn filled() -> Client {
    let client = Client::new();
    client.register("shared", record(&[])).await.unwrap();
    client.register("mine", list_of("shared", 1)).await.unwrap();
    client.register("secret", record(&["a"])).await.unwrap();
    client
}

#[tokio::test]
async fn a_reader_sees_its_subjects_and_their_references() {
    let alice = filled().await.with(&["READ mine", "DESCRIBE mine"]);
    for target in ["/schemas/ids/1", "/schemas/ids/2", "/subjects/shared/versions/1", "/config"] {
        assert!(alice.send(&format!("GET {target}"), Value::Null).await.is_ok(), "{target}");
    }
    assert_eq!(alice.send("GET /schemas", Value::Null).await.unwrap().as_array().unwrap().len(), 1);
    let script = r#"
        GET /subjects -> ["mine"]
        GET /schemas/ids/1/subjects -> []
        GET /schemas/ids/3 -> !40301
        GET /schemas/ids/3/schema -> !40301
        GET /subjects/shared/versions/latest -> !40301
        GET /subjects/secret/versions -> !40301
        GET /subjects/missing/versions/1 -> !40301
        GET /subjects/secret/metadata -> !40301
        GET /config/secret -> !40301
        POST /subjects/secret {"schema":"\"int\""} -> !40301
        POST /compatibility/subjects/secret/versions {"schema":"\"int\""} -> !40301
        POST /subjects/mine/versions {"schema":"\"int\""} -> !40301
        DELETE /subjects/mine -> !40301
        DELETE /subjects/mine/versions/1 -> !40301
        PUT /config/mine {"compatibility":"NONE"} -> !40301
        DELETE /mode/mine -> !40301
    "#;
    alice.check(script).await;
}

#[tokio::test]
async fn the_owner_of_a_subject_reaches_neither_other_schemas_nor_the_ids() {
    let alice = filled().await.with(&["WRITE new", "ALTER_CONFIGS new"]);
    assert_eq!(alice.register("new", list_of("secret", 1)).await, Err(40301));
    let script = r#"
        PUT /mode/new {"mode":"IMPORT"} -> !40301
        PUT /config {"compatibility":"NONE"} -> !40301
        PUT /config/:.: {"compatibility":"NONE"} -> !40301
        PUT /mode/new {"mode":"READONLY"} -> {"mode":"READONLY"}
    "#;
    alice.check(script).await;
}
