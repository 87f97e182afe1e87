//! A node starts on a data directory of release 0.4, or restores its backup, and continues its pipelines.
//! `tests/data-0.4/write.py` shows the records that the archive has.

use std::collections::BTreeMap;

use super::*;
use crate::admin_topics::Http;

fn fixture(name: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/data-0.4").join(name)
}

fn bucket() -> TempDir {
    unpack(&fixture("data.tar.xz"), "bucket")
}

fn start(bucket: &TempDir) -> Node {
    Node::start_from(&fixture("data.tar.xz"), settings().with("remote.log.storage.url", &text(bucket.path())))
}

/// A null value is a tombstone.
fn write(node: &Node, topic: &str, records: &[(&str, Value)]) {
    let records =
        records.iter().map(|(key, value)| json!({"key": key, "value": value, "timestamp": START_MS + 1}));
    Http { node, user: "admin" }
        .call(&format!("POST /v1/topics/{topic}/records?format=records"), &records.collect());
}

/// Resumes a pipeline, and waits until it has written all results.
fn catch_up(node: &Node, name: &str) {
    // A restored pipeline appears when its plugins are compiled, which can take minutes on a busy machine.
    let has_stages =
        || status(node)["stages"].as_array().into_iter().flatten().any(|of| of["pipeline"] == name);
    assert!((0..5).any(|_| until(has_stages)), "{}", node.stderr());
    pipeline(node, "resume", name);
    pipeline(node, "flush", name);
}

/// Returns the present rows of a table, in the form of [`line`].
fn rows(node: &Node, topic: &str, fields: &[&str]) -> Vec<String> {
    let latest = BTreeMap::from_iter(read_pairs(node, topic));
    latest.into_iter().filter(|(_, value)| !value.is_empty()).map(|row| line(row, fields)).collect()
}

/// Changes both tables, so that each result needs rows that release 0.4 has stored.
fn joins_continue(node: &Node) {
    let customer = |id: i64, country: &str| json!({"id": id, "country": country});
    write(node, "customers", &[("2", customer(2, "FR")), ("3", Value::Null), ("4", customer(4, "FR"))]);
    write(node, "orders", &[("2", Value::Null), ("8", json!({"id": 8, "customer": 1, "total": 0.5}))]);
    catch_up(node, "shop");

    let revenue = [r#"{"country":"FR"} 2 6.5 5.0"#, r#"{"country":"JP"} 3 13.75 10.25"#];
    assert_eq!(rows(node, "revenue", &["n", "sum", "most"]), revenue);
    let joined =
        [r#"1 10.25 "JP""#, r#"3 5 "FR""#, "4 7 null", r#"5 1.5 "FR""#, r#"7 3 "JP""#, r#"8 0.5 "JP""#];
    assert_eq!(rows(node, "joined", &["order/total", "customer/country"]), joined);
}

/// Checks the tiered topic, and the totals and windows of the plugin in TypeScript.
fn clicks_continue(node: &Node) {
    write(node, "clicks", &[("ada", json!(4))]);
    assert_eq!(read(node, "clicks"), ["0", "1", "2", "3", "4"]);
    catch_up(node, "web");
    let visits =
        ["ada 1 null", "ada 2 null", "ada 3 null", "ada null 3", "bob 1 null", "bob 2 null", "bob null 2"];
    expect(node, "visits", &["total", "minute/value"], &visits);
}

#[test]
fn stored_plugins_continue_with_their_state_and_tiered_records() {
    let bucket = bucket();
    let node = start(&bucket);
    assert_eq!(level(&node), 5);
    joins_continue(&node);
    clicks_continue(&node);
    assert!(node.stop().status.success());
}

#[test]
fn the_joins_of_this_release_continue_with_the_stored_state() {
    let bucket = bucket();
    let node = start(&bucket);
    succeed(&apply(&node, &fixture("shop.yaml")));
    joins_continue(&node);
    assert!(node.stop().status.success());
}

#[test]
fn plan_offers_the_rebuild_that_moves_a_stored_pipeline_to_the_current_rules() {
    let bucket = bucket();
    let node = start(&bucket);
    let file = text(&fixture("shop.yaml"));
    let is_offered = || {
        let plan = succeed(&admin(&node, &["plan", &file, "--json"]));
        plan.to_string().contains("apply the unchanged file with --rebuild")
    };
    succeed(&apply(&node, &fixture("shop.yaml")));
    assert!(is_offered());
    succeed(&admin(&node, &["apply", &file, "--rebuild", "--json"]));
    assert!(!is_offered());
    joins_continue(&node);
    assert!(node.stop().status.success());
}

#[test]
fn a_stored_pipeline_gets_a_checkpoint_from_which_a_build_has_the_same_results() {
    let bucket = bucket();
    let node = start(&bucket);
    catch_up(&node, "shop");
    let id = succeed(&admin(&node, &["pipeline", "checkpoint", "take", "shop", "--json"]))["id"].to_string();
    joins_continue(&node);
    let results = ["revenue", "joined"].map(|topic| read_pairs(&node, topic).len());
    let build = succeed(&admin(&node, &["pipeline", "rebuild", "shop", "--checkpoint", &id, "--json"]));
    assert_eq!(build["tables"].as_array().map(Vec::len), Some(2), "{build:#}");
    catch_up(&node, "shop");
    assert_eq!(["revenue", "joined"].map(|topic| read_pairs(&node, topic).len()), results, "{build:#}");
    assert!(node.stop().status.success());
}

#[test]
fn the_backup_is_restored_and_its_pipelines_continue() {
    let bucket = bucket();
    let node = Node::start_with(settings());
    for command in ["verify", "restore"] {
        succeed(&admin(&node, &["backup", command, "--from", &text(bucket.path()), "--json"]));
    }
    joins_continue(&node);
    clicks_continue(&node);
    assert!(node.stop().status.success());
}
