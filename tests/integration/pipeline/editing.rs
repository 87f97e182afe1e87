//! The routes that an editor uses: the applied file, its version, uploads without a hash, and trials of a stage.

use super::*;
use crate::http_client;
use crate::startup::admin_access::{User, secured};

/// A client of the admin listener. Its user has the password that `secured` gives.
struct Client<'a> {
    node: &'a Node,
    user: &'a str,
}

impl Client<'_> {
    /// Sends a POST if there is a body. Returns the status and the answer.
    fn call(&self, path: &str, body: Option<Vec<u8>>) -> (u16, Value) {
        let method = if body.is_some() { "POST" } else { "GET" };
        let url = format!("http://{}/v1/{path}", self.node.admin());
        let request =
            http_client::request_as(self.user, method, url).header("content-type", "application/json");
        let (status, text) = http_client::send(request, body.unwrap_or_default());
        (status, serde_json::from_str(&text).unwrap())
    }

    fn get(&self, path: &str) -> (u16, Value) {
        self.call(path, None)
    }

    fn post(&self, path: &str, body: &Value) -> (u16, Value) {
        self.call(path, Some(body.to_string().into_bytes()))
    }
}

fn file(text: &str) -> Value {
    json!({"file": "p.yaml", "text": text, "plugins": {}})
}

fn trial(text: &str, stage: &str, records: Value) -> Value {
    json!({"file": "p.yaml", "text": text, "stage": stage, "records": records})
}

#[test]
fn an_edit_keeps_a_deployed_component_and_replaces_no_change_unseen() {
    let node = Node::start();
    let client = Client { node: &node, user: "anyone" };
    let upload = |path: &str| client.call("plugins", Some(fs::read(path).unwrap())).1["sha256"].clone();
    let (filter, mask) = (upload(FILTER), upload(test_plugins::MASK));
    let inspected = client.get(&format!("plugins/{}", filter.as_str().unwrap())).1;
    let mut printed = succeed(&millstream(&["plugin", "inspect", FILTER, "--json"]));
    printed.as_object_mut().unwrap().remove("file");
    assert_eq!(inspected, printed);
    assert_eq!(client.get(&format!("plugins/{}", "0".repeat(64))).0, 404);
    assert_eq!(client.call("plugins", Some(b"text".to_vec())).0, 422);
    assert_eq!(client.get("pipeline-schema").1, succeed(&millstream(&["pipeline", "schema"])));

    let text = "# Mine\r\npipeline: p\r\ntopics: {in: , out: }\r\nstages: {s: {from: in, plugin: f, to: out}}\r\n\
                plugins: {f: {file: f.wasm, config: {field: a, exists: true}}}";
    let request = json!({"file": "p.yaml", "text": text, "plugins": {"f.wasm": filter}});
    assert_eq!(client.post("pipelines?if_version=0", &request).0, 200);
    assert_eq!(client.post("pipelines?if_version=0", &request).0, 409);
    let read = client.get("pipelines/p/file").1;
    assert_eq!(
        [&read["text"], &read["plugins"], &read["deployed"]],
        [&json!(text), &request["plugins"], &json!({})]
    );

    let deploy = json!({"sha256": mask, "config": {"hide": ["a"]}});
    assert_eq!(client.post("pipelines/p/plugins/f/deploy", &deploy).0, 200);
    for route in ["plans", "pipelines"] {
        let (status, answer) =
            client.post(&format!("{route}?if_version={}", read["pipeline_version"]), &request);
        assert!(status == 409 && answer.to_string().contains("was changed since"), "{answer}");
    }
    let read = client.get("pipelines/p/file").1;
    assert_eq!(read["deployed"], json!({"f.wasm": mask}));
    let path = format!("pipelines?if_version={}", read["pipeline_version"]);
    assert_eq!(client.post(&path, &request).1["swapped"], json!(["s"]));
    succeed(&admin(&node, &["pipeline", "delete", "p", "--json"]));
    assert_eq!([client.post(&path, &request).0, client.get("pipelines/p/file").0], [409, 404]);
}

const CHAIN: &str = r#"
pipeline: p
topics: {in: {partitions: 1}, out: {partitions: 1}, totals: {partitions: 1}}
stages:
  s:
    from: in
    time: at
    by: shop
    plugins:
      - {plugin: builtin:filter, config: {field: n, gte: 2}}
      - plugin: builtin:jq
        config: {program: '.id as $id | range(.n) | "\($id) \($key) \(. * $by) \($time)"', args: {by: 10}, raw_output: true}
    on_error: skip
    to: out
  count:
    from: in
    plugins:
      - {plugin: builtin:jq, config: {program: '{shop}'}}
      - {plugin: builtin:aggregate, config: {by: shop, values: {n: count}}}
      - {plugin: builtin:jq, config: {program: '.n + 1'}}
    on_error: skip
    to: totals
"#;

#[test]
fn a_trial_gives_the_results_of_the_stage() {
    let node = Node::start();
    let client = Client { node: &node, user: "anyone" };
    let values = [
        r#"{"id": 9007199254740993, "shop": "a", "n": 2, "at": "2026-01-01T00:00:00Z"}"#,
        r#"{"id": 2, "shop": "b", "n": 1, "at": "2026-01-01T00:00:01Z"}"#,
        "not JSON",
        r#"{"id": 4, "shop": "b", "n": 2, "at": "2026-01-01T00:00:02Z"}"#,
    ];
    let records: Value = values.iter().map(|value| json!({"value": value})).collect();
    let (status, tried) = client.post("trials", &trial(CHAIN, "s", records.clone()));
    assert_eq!(status, 200, "{tried}");
    assert_eq!(client.get("pipelines").1, json!([]));
    let results = tried["results"].as_array().unwrap();
    assert_eq!(results[0]["outputs"][1]["value"], "9007199254740993 a 10 1767225600000", "{tried}");
    assert_eq!(results[1], json!({"outputs": []}));
    assert!(results[2]["rejected"].is_string(), "{tried}");

    assert_eq!(client.post("pipelines", &file(CHAIN)).0, 200);
    let producer = producer(&node.bootstrap());
    values.iter().for_each(|value| produce(&producer, "in", value));
    producer.flush(patience()).expect("everything is acknowledged");
    assert!(until_equal(|| stored(&node, "out"), 4), "{}", node.stderr());
    let outputs = results.iter().flat_map(|result| result["outputs"].as_array().unwrap());
    assert_eq!(read(&node, "out"), Vec::from_iter(outputs.map(|output| output["value"].as_str().unwrap())));

    let counted = client.post("trials", &trial(CHAIN, "count", records)).1;
    assert_eq!(counted["not_run"], json!(["aggregate", "jq"]));
    let output = &counted["results"][0]["outputs"][0];
    assert_eq!([&output["value"], &output["topic"]], [&json!(r#"{"shop":"a"}"#), &Value::Null]);
    let mut behind = trial(CHAIN, "count", json!([{"value": r#"{"n": 6}"#}]));
    behind["skip_plugins"] = 2.into();
    assert_eq!(client.post("trials", &behind).1["results"][0]["outputs"][0]["value"], "7");

    behind["skip_plugins"] = 9.into();
    for (request, words) in [
        (behind, "fewer than 9 plugins"),
        (trial(CHAIN, "none", json!([])), "has no stage"),
        (trial(CHAIN, "s", json!([{"offset": i64::MAX}])), "not a place in a topic"),
        (trial(CHAIN, "s", json!([{"key_base64": "?"}])), "not base64"),
        (trial(CHAIN, "s", vec![json!({}); 101].into()), "at most 100"),
        (trial(&CHAIN.replace(".n + 1", ".n +"), "s", json!([])), "problems"),
    ] {
        let (status, answer) = client.post("trials", &request);
        assert!(status == 422 && answer.to_string().contains(words), "{words}: {answer}");
    }
}

#[test]
fn a_file_is_read_and_tried_only_with_permission() {
    let node = secured("SASL_PLAINTEXT", &[]);
    let [admin, alice] = ["admin", "alice"].map(|user| Client { node: &node, user });
    let operator = User::at(node.admin().to_string());
    operator.log_in("admin", "password-of-admin");
    let allow = |options: &str| operator.succeeds(&format!("acl add --allow-principal User:alice {options}"));
    let text = "pipeline: p\ntopics: {in: , out: }\nstages: {s: {from: in, to: out}}";
    assert_eq!(admin.post("pipelines", &file(text)).0, 200);
    let component = format!("plugins/{}", "0".repeat(64));
    let statuses = || {
        let tried = alice.post("trials", &trial(text, "s", json!([{"value": "x"}])));
        let uploaded = alice.call("plugins", Some(Vec::new()));
        [alice.get("pipelines/p/file").0, tried.0, alice.get(&component).0, uploaded.0]
    };
    allow("--operation describe --pipeline p");
    assert_eq!(statuses(), [403; 4]);
    assert_eq!([alice.get("pipelines/none/file").0, alice.get("pipeline-schema").0], [403, 200]);
    allow("--operation read --pipeline p");
    assert_eq!(statuses(), [200, 403, 403, 403]);
    allow("--operation alter --pipeline p");
    assert_eq!(statuses(), [200, 403, 404, 422]);
    allow("--topic in --topic out --group p.s");
    assert_eq!(statuses(), [200, 200, 404, 422]);
}
