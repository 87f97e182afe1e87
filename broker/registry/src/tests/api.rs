//! The routes, rules and error codes of the API.

use serde_json::{Value, json};

use super::{Client, list_of, record};

#[tokio::test]
async fn an_empty_registry_answers_with_confluents_codes() {
    let script = r#"
        GET / -> {}
        GET /subjects/ -> []
        GET /contexts -> ["."]
        GET /schemas/types -> ["JSON","PROTOBUF","AVRO"]
        GET /config -> {"compatibilityLevel":"BACKWARD"}
        GET /mode -> {"mode":"READWRITE"}
        GET /config/a -> !40408
        GET /mode/a -> !40409
        GET /config/a?defaultToGlobal=True -> {"compatibilityLevel":"BACKWARD"}
        GET /subjects/a/versions -> !40401
        GET /subjects/a/versions/latest -> !40401
        GET /subjects/a/versions/0 -> !42202
        GET /schemas/ids/1 -> !40403
        GET /schemas/guids/x -> !40403
        GET /subjects/%zz/versions -> !400
        GET /subjects?limit=x -> !400
        PUT /subjects {} -> !405
        DELETE /subjects/a -> !40401
        POST /subjects/a {"schema":"\"int\""} -> !40401
        POST /subjects/a/versions {"schema":"{"} -> !42201
        POST /subjects/a/versions {"schema":{"type":"int"}} -> !42201
        POST /subjects/a/versions {"schema":"\"int\"","schemaType":"XML"} -> !42201
        POST /subjects/a%00/versions {"schema":"\"int\""} -> !42208
        POST /subjects/:.other:a/versions {"schema":"\"int\""} -> !42208
        POST /compatibility/subjects/a/versions/latest {"schema":"\"int\""} -> {"is_compatible":true}
        POST /compatibility/subjects/a/versions/1 {"schema":"\"int\""} -> !40402
        PUT /config {"compatibility":"SOME"} -> !42203
        PUT /mode {"mode":"SOME"} -> !42204
    "#;
    let client = Client::new();
    client.check(script).await;
    assert_eq!(client.register("a", json!({ "schema": " ".repeat(1 << 20) })).await, Err(42209));
}

#[tokio::test]
async fn an_id_stands_for_all_spellings_of_a_schema_in_all_subjects() {
    let client = Client::new();
    let nulls =
        json!({ "schema": "\"string\"", "schemaType": null, "references": null, "id": -1, "more": 1 });
    assert_eq!(client.register("a%2Fb", json!({ "schema": r#"{ "type": "string" }"# })).await, Ok((1, 1)));
    assert_eq!(client.register("a%2Fb", nulls.clone()).await, Ok((1, 1)));
    assert_eq!(client.register("c", nulls).await, Ok((1, 1)));
    assert_eq!(client.register("d", record(&[])).await, Ok((2, 1)));
    // The GUID is `printf '"string"' | md5sum`.
    let script = r#"
        GET /subjects -> ["a/b","c","d"]
        GET /subjects?subjectPrefix=:*:&offset=1&limit=1 -> ["c"]
        GET /schemas/ids/1 -> {"schema":"\"string\"","schemaType":"AVRO","guid":"GUID"}
        GET /schemas/guids/GUID/ids -> [{"context":".","id":1}]
        GET /schemas/ids/1/subjects -> ["a/b","c"]
        GET /schemas/ids/1/versions?limit=1 -> [{"subject":"a/b","version":1}]
        GET /subjects/:.:c/versions/-1/schema -> "string"
        GET /subjects/c/versions/2 -> !40402
        POST /subjects/c {"schema":"\"int\""} -> !40403
        DELETE /subjects/c -> [1]
        GET /subjects?deletedOnly=true -> ["c"]
        GET /subjects?deleted_only=True -> ["c"]
        GET /subjects/c/versions?deleted=true -> [1]
        POST /subjects/c {"schema":"\"string\""} -> !40401
    "#;
    client.check(&script.replace("GUID", "095d71cf-1255-6b9d-5e33-0ad575b3df5d")).await;
}

#[tokio::test]
async fn each_level_accepts_its_changes() {
    // Each change follows the versions `first` and `a?`.
    let changes: [&[&str]; 4] = [&["a?", "b?"], &["a?", "b"], &[], &["a"]];
    for (level, first, expected) in [
        ("NONE", "a", [true, true, true, true]),
        ("BACKWARD", "a", [true, false, true, true]),
        ("FORWARD", "a", [true, true, true, true]),
        ("FORWARD_TRANSITIVE", "a", [true, true, false, true]),
        ("FULL", "a", [true, false, true, true]),
        ("FULL_TRANSITIVE", "a", [true, false, false, true]),
        ("BACKWARD", "z", [true, false, true, true]),
        ("BACKWARD_TRANSITIVE", "z", [true, false, true, false]),
    ] {
        for (fields, expected) in changes.into_iter().zip(expected) {
            let client = Client::new();
            client.register("s", record(&[first])).await.unwrap();
            client.register("s", record(&["a?"])).await.unwrap();
            client.send("PUT /config/s", json!({ "compatibility": level })).await.unwrap();
            let checked = client.send("POST /compatibility/subjects/s/versions?verbose=true", record(fields));
            let checked = checked.await.unwrap();
            assert_eq!(checked["is_compatible"], expected, "{level} {fields:?}");
            assert_eq!(checked["messages"] == json!([]), expected);
            assert_eq!(client.register("s", record(fields)).await.err(), (!expected).then_some(409));
        }
    }
}

#[tokio::test]
async fn a_referenced_version_stays_as_long_as_an_id_needs_it() {
    let client = Client::new();
    assert_eq!(client.register("list", list_of("r", 1)).await, Err(42201));
    client.register("r", record(&[])).await.unwrap();
    assert_eq!(client.register("list", list_of("r", -1)).await, Ok((2, 1)));
    let found = client.send("GET /schemas/ids/2", Value::Null).await.unwrap();
    assert_eq!(found["references"], list_of("r", 1)["references"]);
    let script = "
        GET /subjects/r/versions/1/referencedby -> [2]
        DELETE /subjects/r -> !42206
        DELETE /subjects/r/versions/latest -> !42206
        DELETE /subjects/list -> [1]
        DELETE /subjects/r -> [1]
        DELETE /subjects/r?permanent=true -> !42206
    ";
    client.check(script).await;
    assert_eq!(client.register("other", list_of("r", 1)).await, Err(42201));
    client
        .check("DELETE /subjects/list?permanent=true -> [1]\nDELETE /subjects/r?permanent=true -> [1]")
        .await;
}

#[tokio::test]
async fn an_import_keeps_ids_versions_and_texts() {
    let client = Client::new();
    let text = r#"{ "type": "int" }"#;
    let import = |id, version, text| json!({ "id": id, "version": version, "schema": text });
    client.register("old", record(&[])).await.unwrap();
    assert_eq!(client.register("s", import(70, 3, text)).await, Err(42205));
    client.check(r#"PUT /mode {"mode":"IMPORT"} -> !42205"#).await;
    client.check(r#"PUT /mode/s {"mode":"IMPORT"} -> {"mode":"IMPORT"}"#).await;
    for _ in 0..2 {
        assert_eq!(client.register("s", import(70, 3, text)).await, Ok((70, 3)));
    }
    assert_eq!(client.register("s", import(60, 1, "\"string\"")).await, Ok((60, 1)));
    for taken in [import(1, 4, text), import(71, 3, "\"long\""), json!({ "schema": "\"long\"" })] {
        assert_eq!(client.register("s", taken).await, Err(42205));
    }
    client.check(r#"DELETE /mode/s -> {"mode":"IMPORT"}"#).await;
    assert_eq!(
        client.send("POST /subjects/s", json!({ "schema": "\"int\"" })).await.unwrap()["schema"],
        text
    );
    assert_eq!(client.register("s", json!({ "schema": "\"long\"" })).await, Ok((71, 4)));
}

#[tokio::test]
async fn settings_are_merged_and_read_only_refuses_changes() {
    let client = Client::new();
    client.register("s", record(&[])).await.unwrap();
    let script = r#"
        PUT /config {"compatibility":"full"} -> {"compatibility":"FULL"}
        PUT /config/s {"normalize":true,"alias":null} -> {"normalize":true}
        GET /config/s -> {"compatibilityLevel":"FULL","normalize":true}
        PUT /config/s {"compatibility":"NONE"} -> {"compatibility":"NONE"}
        DELETE /config/s -> {"compatibilityLevel":"NONE","normalize":true}
        DELETE /config/s -> !40401
        PUT /mode {"mode":"READONLY"} -> {"mode":"READONLY"}
        GET /mode/s?defaultToGlobal=true -> {"mode":"READONLY"}
        DELETE /subjects/s -> !42205
        PUT /config/s {"compatibility":"NONE"} -> !42205
    "#;
    client.check(script).await;
    assert_eq!(client.register("s", record(&[])).await, Ok((1, 1)));
    assert_eq!(client.register("s", record(&["a?"])).await, Err(42205));
}

#[tokio::test]
async fn a_new_version_inherits_metadata_and_rules() {
    let (client, mut first) = (Client::new(), record(&[]));
    first["metadata"] = json!({ "properties": { "owner": "shop" } });
    first["ruleSet"] = json!({ "domainRules": [{ "name": "encrypt" }] });
    client.register("s", first.clone()).await.unwrap();
    assert_eq!(client.register("s", record(&[])).await, Ok((1, 1)));
    assert_eq!(client.register("t", record(&[])).await, Ok((2, 1)));
    client.register("s", record(&["a?"])).await.unwrap();
    let found = client.send("GET /subjects/s/metadata?key=owner&value=shop", Value::Null).await.unwrap();
    assert_eq!((&found["version"], &found["ruleSet"]), (&json!(2), &first["ruleSet"]));
}

#[tokio::test]
async fn a_feature_that_would_have_no_effect_is_refused() {
    let client = Client::new();
    client.register("r", record(&[])).await.unwrap();
    client.register("list", list_of("r", 1)).await.unwrap();
    let script = r#"
        GET /schemas/ids/1?subject=:.other:r -> !42208
        GET /schemas/ids/1/subjects?subject=:.:r -> ["r"]
        GET /contexts/.other/subjects -> !42208
        POST /compatibility/subjects/:.other:r/versions {"schema":"\"int\""} -> !42208
        GET /schemas/ids/2?format=resolved -> !42205
        GET /schemas?ruleType=CEL -> !42205
        PUT /config {"compatibility":"NONE","compatibilityPolicy":"LENIENT"} -> !42205
        PUT /config {"compatibilityGroup":"major"} -> !42205
        PUT /config/s {"alias":"r"} -> !42205
        PUT /config {"overrideMetadata":{"tags":{"mail":["PII"]}}} -> !42205
        PUT /config {"compatible":"NONE"} -> !42205
        PUT /config {"normalize":"yes"} -> !400
        GET /config -> {"compatibilityLevel":"BACKWARD"}
        PUT /config {"validateFields":false} -> {"validateFields":false}
        POST /subjects/s/versions {"schema":"\"int\"","schemaTagsToAdd":[{}]} -> !42205
        POST /subjects/s/versions {"schema":"\"int\"","ruleSet":{"domainRules":[{"kind":"TRANSFORM"}]}} -> !42205
    "#;
    client.check(script).await;
    let rules =
        json!({ "domainRules": [{ "kind": "CONDITION" }, { "kind": "TRANSFORM", "disabled": true }] });
    let harmless = json!({ "schema": "\"int\"", "schemaTagsToAdd": [], "ruleSet": rules });
    assert_eq!(client.register("s", harmless).await, Ok((3, 1)));
}

#[tokio::test]
async fn a_name_of_a_reference_stands_for_one_subject() {
    let client = Client::new();
    let of = |text: Value, references: &[(&str, &str)]| {
        let to = |(name, subject): &(&str, &str)| json!({ "name": name, "subject": subject, "version": 1 });
        let references: Vec<_> = references.iter().map(to).collect();
        json!({ "schemaType": "JSON", "schema": text.to_string(), "references": references })
    };
    client.register("text", of(json!({ "type": "string" }), &[])).await.unwrap();
    client.register("flag", of(json!({ "type": "boolean" }), &[])).await.unwrap();
    client.register("list", of(json!({ "items": { "$ref": "item" } }), &[("item", "text")])).await.unwrap();
    let both = |item| {
        of(json!({ "anyOf": [{ "$ref": "list" }, { "$ref": "item" }] }), &[("list", "list"), ("item", item)])
    };
    assert_eq!(client.register("s", both("flag")).await, Err(42201));
    assert_eq!(client.register("s", both("text")).await, Ok((4, 1)));
}

#[tokio::test]
async fn an_import_stores_schemas_that_would_be_refused_as_new_ones() {
    let client = Client::new();
    client.check(r#"PUT /mode/s {"mode":"IMPORT"} -> {"mode":"IMPORT"}"#).await;
    let schemas = [
        ("PROTOBUF", "edition = \"2023\"; message M { int32 n = 1; }"),
        ("PROTOBUF", "message M { optional int32 n = 1 [(acme.secret) = true]; }"),
        ("PROTOBUF", "message M { optional int32 n = 1 [(acme.secret) = false]; }"),
        ("AVRO", "/* Java allows comments. */ \"int\""),
        ("JSON", r#"{"$ref": "https://example.com/order.json"}"#),
    ];
    for (id, (format, text)) in (1..).zip(schemas) {
        let body = json!({ "schemaType": format, "schema": text, "metadata": { "tags": { "n": ["PII"] } } });
        assert_eq!(client.register("new", body.clone()).await, Err(42201));
        let mut imported = body.clone();
        imported["id"] = json!(id);
        for _ in 0..2 {
            assert_eq!(client.register("s", imported.clone()).await, Ok((id, id)));
        }
        let found = client.send("POST /subjects/s", body).await.unwrap();
        assert!(imported.as_object().unwrap().iter().all(|(name, value)| found[name] == *value), "{found}");
    }
}

#[tokio::test]
async fn imported_settings_reach_new_versions_and_their_rules_are_found() {
    let client = Client::new();
    let hide = json!({ "name": "hide", "kind": "TRANSFORM", "type": "ENCRYPT", "mode": "WRITEREAD" });
    let settings = json!({ "defaultRuleSet": { "domainRules": [hide] }, "overrideMetadata": { "properties": { "a": "2" } } });
    client.check(r#"PUT /mode/s {"mode":"IMPORT"} -> {"mode":"IMPORT"}"#).await;
    client.send("PUT /config/s", settings).await.unwrap();
    client.check(r#"DELETE /mode/s -> {"mode":"IMPORT"}"#).await;
    let mut new = record(&[]);
    new["metadata"] = json!({ "properties": { "a": "1", "b": "1" } });
    for _ in 0..2 {
        assert_eq!(client.register("s", new.clone()).await, Ok((1, 1)));
    }
    client.register("list", list_of("s", 1)).await.unwrap();
    let mut harmless = record(&[]);
    harmless["ruleSet"] = json!({
        "domainRules": [{ "mode": "READ" }, { "disabled": true }, { "kind": "CONDITION", "onFailure": "NONE" }],
        "migrationRules": [{ "kind": "TRANSFORM", "mode": "UPGRADE" }],
    });
    client.register("harmless", harmless).await.unwrap();

    let state = client.registry.current().await.unwrap();
    let schema = |subject| &state.latest(subject).unwrap().stored.schema;
    assert_eq!(schema("s").metadata, Some(json!({ "properties": { "a": "2", "b": "1" } })));
    let rules =
        ["s", "list", "harmless"].map(|subject| state.write_rule(schema(subject)).unwrap_or_default());
    assert_eq!(rules, ["the ENCRYPT rule \"hide\"", "the ENCRYPT rule \"hide\"", ""]);
    assert_eq!(["s", "list"].map(|subject| state.subject_rule(subject).is_some()), [true, false]);
}
