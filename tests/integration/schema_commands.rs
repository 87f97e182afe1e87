//! `millstream schema`, and the commands and routes that decode and encode records.

use std::process::Command;

use serde_json::{Value, json};
use tempfile::TempDir;

use crate::admin_topics::{Http, column};
use crate::node::{Ended, Node, Settings, run_to_end, until};

const ORDER: &str = r#"{"type": "record", "name": "Order", "fields": [
    {"name": "id", "type": "long"}, {"name": "city", "type": "string"}]}"#;
const BASKET: &str =
    r#"{"type": "record", "name": "Basket", "fields": [{"name": "order", "type": "Order"}]}"#;

/// The command line in a directory of its own. It knows no address but those of its node.
struct Shell {
    node: Node,
    dir: TempDir,
}

impl Shell {
    fn start() -> Self {
        Self::with(Node::start())
    }

    fn with(node: Node) -> Self {
        let shell = Self { node, dir: TempDir::new().expect("a directory") };
        shell.write("order.avsc", &format!("\u{feff}{ORDER}\r\n"));
        shell.write("basket.json", BASKET);
        shell
    }

    fn write(&self, name: &str, text: &str) {
        std::fs::write(self.dir.path().join(name), text).expect("the directory is writable");
    }

    fn run(&self, line: &str) -> Ended {
        let mut command = Command::new(env!("CARGO_BIN_EXE_millstream"));
        command.args(line.split(' ')).current_dir(self.dir.path()).env("XDG_CONFIG_HOME", self.dir.path());
        match ["schema", "acl", "apply", "status"].iter().any(|name| line.starts_with(name)) {
            true => command.args(["--admin", &self.node.admin().to_string()]),
            false => command.args(["--bootstrap", &self.node.bootstrap()]).env_remove("MILLSTREAM_ADMIN"),
        };
        run_to_end(&mut command)
    }

    #[track_caller]
    fn succeeds(&self, line: &str) -> String {
        let ended = self.run(line);
        assert!(ended.status.success(), "{line}: {}", ended.stderr);
        ended.stdout
    }

    #[track_caller]
    fn json(&self, line: &str) -> Value {
        serde_json::from_str(&self.succeeds(&format!("{line} --json"))).expect("it prints JSON")
    }

    #[track_caller]
    fn fails(&self, line: &str, words: &str) -> String {
        let Ended { status, stdout, stderr } = self.run(line);
        let said = stdout + &stderr;
        assert!(status.code() == Some(1) && said.contains(words), "{line}: {status}: {said}");
        said
    }

    fn http(&self) -> Http<'_> {
        Http { node: &self.node, user: "" }
    }
}

#[test]
fn records_are_encoded_and_decoded_with_the_schema_of_their_topic() {
    let shell = Shell::start();
    shell.succeeds("topic create orders --partitions 1");
    shell.write("raw", "\0\0\0\0\x01 only looks framed\n");
    shell.succeeds("produce -t orders -f raw");
    assert_eq!(shell.json("schema register orders-value order.avsc")["id"], 1);

    shell.write(
        "lines",
        "{\"id\": 1, \"city\": \"Oslo\"}\r\n\r\n{\"id\": 2, \"city\": 7}\n{\"id\": 3, \"city\": \"\"}",
    );
    let error = shell.fails("produce -t orders -f lines", "line 3");
    assert!(error.contains("field city"), "{error}");
    let consume = "consume -t orders --from beginning --until-end";
    assert_eq!(
        shell.succeeds(&format!("{consume} --raw")),
        "\0\0\0\0\x01 only looks framed\n\0\0\0\0\x01\x02\x08Oslo\n"
    );

    let big = json!({"id": 9_007_199_254_740_993_u64, "city": "Quito"});
    shell.http().call("POST /v1/topics/orders/records", &big);
    shell.http().refuses("POST /v1/topics/orders/records", &json!({"id": 1}), 422, "city");
    let expected = "\0\0\0\0\x01 only looks framed\n{\"id\":1,\"city\":\"Oslo\"}\n{\"id\":9007199254740993,\"city\":\"Quito\"}\n";
    assert_eq!(shell.succeeds(consume), expected);
    let registry = format!("--registry http://{}/registry", shell.node.admin());
    assert_eq!(shell.succeeds(&format!("{consume} {registry}")), expected);
    shell.fails(&format!("produce -t orders -f lines {registry}/elsewhere"), "nothing was sent");

    let (_, found) = shell.http().send_text("GET /v1/topics/orders/search?text=740993", None);
    let found: Value =
        serde_json::from_str(found.lines().find(|line| line.contains("\"record\"")).unwrap()).unwrap();
    assert_eq!(found["record"]["value_decoded"]["json"].as_str(), expected.lines().last());
}

#[test]
fn an_import_keeps_ids_and_refuses_a_clash() {
    let (old, new) = (Shell::start(), Shell::start());
    old.write("text.avsc", "\"string\"");
    old.succeeds("schema register parts order.avsc --compatibility full");
    old.fails("schema check parts text.avsc", "not compatible");
    old.succeeds("schema check parts order.avsc");
    old.succeeds("schema register baskets basket.json --reference Order=parts");
    old.succeeds("schema register names text.avsc");
    old.succeeds("schema delete names");

    let import = format!("schema import --from http://me:secret@{}/registry", old.node.admin());
    assert_eq!(new.json(&import)["imported"], 3);
    let listed = new.json("schema list --deleted");
    assert_eq!(listed, old.json("schema list --deleted"));
    assert_eq!(column(&listed, "id"), json!([2, 3, 1]));
    assert_eq!(column(&listed, "deleted"), json!([false, true, false]));
    assert_eq!(column(&listed, "compatibility"), json!(["BACKWARD", "BACKWARD", "FULL"]));
    assert_eq!(new.json("schema get baskets"), old.json("schema get baskets 1"));
    assert!(!new.succeeds(&import).contains("secret"));

    old.write("a.avsc", "\"int\"");
    old.succeeds("schema register a a.avsc");
    old.succeeds("schema register b order.avsc");
    new.write("c.avsc", "\"long\"");
    assert_eq!(new.json("schema register c c.avsc")["id"], 4, "the mode is restored");
    new.fails(&import, "id 4");
    assert_eq!(column(&new.json("schema list"), "subject"), json!(["baskets", "c", "parts"]));
}

#[test]
fn a_mistaken_registration_changes_nothing() {
    let shell = Shell::start();
    shell.write("text.avsc", "\"string\"");
    shell.succeeds("schema register orders-value order.avsc");
    let level = || column(&shell.json("schema list"), "compatibility");
    shell.fails("schema register orders-value text.avsc --compatibility full", "refused");
    assert_eq!(level(), json!(["BACKWARD"]));
    shell.succeeds("schema register orders-value order.avsc --compatibility forward");
    shell.fails("schema register orders-value basket.json --compatibility none", "Order");
    assert_eq!(level(), json!(["FORWARD"]));

    shell.fails("schema check orders text.avsc", "did you mean orders-value?");
    shell.fails("schema register orders text.avsc", "did you mean orders-value?");
    shell.succeeds("schema register orders text.avsc --new-subject");
}

#[test]
fn a_user_needs_only_the_permissions_of_the_topic() {
    let settings = Settings::default()
        .with("authorizer.class.name", "org.apache.kafka.metadata.authorizer.StandardAuthorizer")
        .with("allow.everyone.if.no.acl.found", "true");
    let shell = Shell::with(Node::start_with(settings));
    // The answer for this schema has several parts.
    shell.write("long.avsc", &ORDER.replacen('{', &format!("{{\"doc\": \"{}\", ", "é".repeat(40_000)), 1));
    shell.succeeds("schema register orders-value long.avsc");
    shell.succeeds("topic create orders --partitions 1");
    shell.succeeds("acl add --deny-principal User:ANONYMOUS --operation all --topic _schemas");
    shell.write("lines", "{\"id\": 1, \"city\": \"Oslo\"}");
    assert_eq!(shell.json("produce -t orders -f lines")["value_schema_id"], 1);
    let consume = "consume -t orders --from beginning --until-end";
    assert_eq!(shell.succeeds(&format!("{consume} --raw")), "\0\0\0\0\x01\x02\x08Oslo\n");
    assert_eq!(shell.succeeds(consume), "{\"id\":1,\"city\":\"Oslo\"}\n");
}

#[test]
fn only_topics_with_a_schema_need_the_registry() {
    let shell = Shell::start();
    shell.succeeds("schema register orders-value order.avsc");
    shell.succeeds("topic create orders");
    shell.succeeds("topic create plain");
    // No broker reads a registry with two partitions, and after a restart none remembers its subjects.
    shell.succeeds("topic delete _schemas");
    shell.succeeds("topic create _schemas --partitions 2");
    let shell = Shell::with(shell.node.stop().start());
    let order = json!({"id": 1, "city": "Oslo"});
    shell.write("lines", &order.to_string());
    assert_eq!(shell.json("produce -t plain -f lines")["records"], 1);
    shell.http().call("POST /v1/topics/plain/records", &order);
    shell.http().refuses("POST /v1/topics/orders/records", &order, 503, "nothing was written");
}

const INGESTS: &str = "pipeline: p
topics: {orders: {partitions: 1}, picked: {partitions: 1}, loose: {partitions: 1}, out: {partitions: 1}}
ingests:
  check: {topic: orders, plugin: builtin:filter, config: {field: id, exists: true}, budget_ms: 9000}
  pick: {topic: picked, plugin: builtin:filter, config: {field: id, exists: true}, on_error: skip, budget_ms: 9000}
stages: {s: {from: loose, to: out, plugin: builtin:filter, config: {field: id, exists: true}, on_error: skip}}
";

#[test]
fn a_sender_learns_why_records_were_not_stored() {
    let shell = Shell::start();
    shell.succeeds("schema register loose-value order.avsc");
    shell.write("p.yaml", INGESTS);
    let applied = shell.run("apply p.yaml");
    assert!(applied.status.success() && applied.stderr.contains("builtin:decode"), "{}", applied.stderr);

    shell.write("lines", "{\"id\": 1}\nbroken\n{\"id\": 3}\n");
    shell.fails("produce -t orders -f lines", "line 2: ingest \"check\"");

    let mut answer = String::new();
    // The plugin may not have started yet.
    assert!(until(|| {
        let body = r#"{"a": 1} {"id": 2} {"b": 3}"#;
        let (status, text) = shell.http().send_text("POST /v1/topics/picked/records", Some(body));
        answer = text;
        status == 200
    }));
    let sent: Value = serde_json::from_str(&answer).unwrap();
    assert_eq!((&sent["written"], &sent["dropped"]), (&json!(3), &json!(2)));
    assert_eq!(column(&sent["records"], "dropped"), json!([true, null, true]));

    shell.http().call("POST /v1/topics/loose/records", &json!({"id": 1, "city": "Oslo"}));
    assert!(until(|| shell.succeeds("status").contains("begins with schema id 1: put builtin:decode")));
}
