//! A version that needs more than its plugin is granted waits for approval. Limits change while a plugin runs.

use super::*;

const RUNNER: &str = test_plugins::RUNNER;
/// Writes the secret "token" in front of each value that it reads.
const SECRETIVE: &str = test_plugins::SECRETIVE;

const MASK: &str = test_plugins::MASK;
const PSEUDONYMIZE: &str = test_plugins::PSEUDONYMIZE;

const SINK: &str = "pipeline: p\ntopics: {in: {partitions: 1}, out: {partitions: 1}}\nplugins:\n  f: {file: RUNNER, \
                    config: {mode: copy}GRANTS}\nsinks:\n  s: {from: in, to: out, plugin: f, group: g}\n";

/// Exit codes of the command line.
const REFUSED: Option<i32> = Some(1);
const WAITS: Option<i32> = Some(3);

fn plugin(node: &Node, args: &[&str]) -> Ended {
    admin(node, &[&["plugin"], args].concat())
}

fn versions(node: &Node) -> Value {
    succeed(&plugin(node, &["versions", "p/f", "--json"]))
}

/// Starts a node with the secret "token", whose value is "s3cret".
fn node_with_secret(settings: Settings) -> (Node, TempDir) {
    let secrets = TempDir::new().expect("a temporary directory");
    fs::write(secrets.path().join("token"), "s3cret").expect("it can be written");
    let settings = settings.with("plugin.secrets.dir", &super::text(secrets.path()));
    (Node::start_with(settings), secrets)
}

/// Returns the pipeline's file with these grants.
fn file(grants: &str) -> (TempDir, PathBuf) {
    pipeline_file(&SINK.replace("RUNNER", RUNNER).replace("GRANTS", grants))
}

/// Sends a record, and checks the output record.
fn passes(node: &Node, value: &str, becomes: &str) {
    let producer = producer(&node.bootstrap());
    produce(&producer, "in", value);
    producer.flush(patience()).expect("everything is acknowledged");
    // After a kill, the sink may first repeat the record before.
    let last = || read(node, "out").pop().unwrap_or_default();
    until(|| last().ends_with(value));
    assert_eq!(last(), becomes, "{:#}\n{}", status(node), node.stderr());
}

fn refused(ended: &Ended, code: Option<i32>, expect: &str) {
    assert!(ended.stderr.contains(expect), "{}\n{}", ended.stdout, ended.stderr);
    assert_eq!(ended.status.code(), code, "{}", ended.stderr);
}

#[test]
fn a_version_that_needs_a_grant_waits_until_it_is_approved() {
    let (node, _secrets) = node_with_secret(Settings::default());
    let (_dir, file) = file("");
    succeed(&apply(&node, &file));
    passes(&node, "one", "one");
    let inspected = millstream(&["plugin", "inspect", SECRETIVE]);
    assert!(
        inspected.stdout.contains("pipeline must allow: consumer, producer, secrets"),
        "{}",
        inspected.stdout
    );
    let deployed = plugin(&node, &["deploy", "p/f", SECRETIVE, "--json"]);
    refused(&deployed, WAITS, "`millstream plugin approve p/f --version 2 --secret NAME`");
    let outcome: Value = serde_json::from_str(&deployed.stdout).expect("an answer, for scripts");
    assert_eq!((&outcome["version"], &outcome["waiting"]["needs"]), (&json!(2), &json!("secrets")));
    let waiting = |node: &Node| status(node)["waiting"].clone();
    assert_eq!((&waiting(&node)[0]["plugin"], &waiting(&node)[0]["version"]), (&json!("f"), &json!(2)));
    let shown = admin(&node, &["status"]).stdout;
    assert!(shown.contains("p/f: version 2 waits for approval: it imports secrets"), "{shown}");
    passes(&node, "two", "two");

    // After a restart, the version still waits, and the active version still runs.
    let node = node.kill().start();
    passes(&node, "three", "three");
    assert_eq!((&versions(&node)["active"], &versions(&node)["waiting"]["number"]), (&json!(1), &json!(2)));
    let table = plugin(&node, &["versions", "p/f"]).stdout;
    assert!(table.contains("waits for approval: it needs secrets"), "{table}");
    refused(&plugin(&node, &["rollback", "p/f", "--to", "2"]), REFUSED, "version 2 waits for approval");
    refused(
        &plugin(&node, &["approve", "p/f", "--version", "9"]),
        REFUSED,
        "version 2 does: review that version",
    );
    refused(&plugin(&node, &["approve", "p/f"]), REFUSED, "imports secrets, which is not granted");
    let absent = plugin(&node, &["approve", "p/f", "--secret", "absent"]);
    refused(&absent, REFUSED, "secret \"absent\": can't read it");
    assert_eq!(waiting(&node)[0]["version"], 2, "it still waits");

    let approved = plugin(&node, &["approve", "p/f", "--version", "2", "--secret", "token", "--json"]);
    assert_eq!(succeed(&approved)["swapped"], json!(["s"]), "{}", approved.stdout);
    assert_eq!(waiting(&node), json!([]));
    passes(&node, "four", "s3cret four");
    let granted = json!({"secrets": ["token"]});
    assert_eq!(
        (&versions(&node)["versions"][1]["grants"], &versions(&node)["active"]),
        (&granted, &json!(2))
    );
    refused(&plugin(&node, &["approve", "p/f"]), REFUSED, "no version waits");

    // Each version has its own grants.
    succeed(&plugin(&node, &["rollback", "p/f", "--json"]));
    passes(&node, "five", "five");
    succeed(&plugin(&node, &["rollback", "p/f", "--json"]));
    let node = node.stop().start();
    passes(&node, "six", "s3cret six");

    // The file grants nothing. Versions with grants that it withdraws do not come back, not even after crashes of the
    // active version.
    succeed(&plugin(&node, &["rollback", "p/f", "--json"]));
    assert_eq!(succeed(&apply(&node, &file))["swapped"], json!(["s"]));
    assert_eq!((&versions(&node)["active"], &versions(&node)["previous"]), (&json!(1), &Value::Null));
    passes(&node, "seven", "seven");
    refused(&plugin(&node, &["rollback", "p/f", "--to", "2"]), REFUSED, "was granted secret token");
    refused(&plugin(&node, &["rollback", "p/f"]), REFUSED, "there is no previous version");
    // A new deployment of the same component needs approval again.
    refused(&plugin(&node, &["deploy", "p/f", SECRETIVE]), WAITS, "version 3 waits for approval");
    succeed(&plugin(&node, &["reject", "p/f", "--json"]));
    assert_eq!((waiting(&node), &versions(&node)["active"]), (json!([]), &json!(1)));
}

/// Transforms can be granted secrets and have counters, like sources and sinks.
#[test]
fn a_view_whose_new_version_needs_a_secret_waits_too() {
    let secrets = TempDir::new().expect("a temporary directory");
    fs::write(secrets.path().join("pseudonyms"), "0123456789abcdef\n").expect("it can be written");
    let node = Node::start_with(Settings::default().with("plugin.secrets.dir", &super::text(secrets.path())));
    let pipeline = "pipeline: p\ntopics: {in: {partitions: 1}}\nplugins: {f: MASK}\nviews:\n  masked: {from: in, \
                    plugin: f, config: {hide: [user]}}\n";
    let (_dir, file) = pipeline_file(&pipeline.replace("MASK", MASK));
    succeed(&apply(&node, &file));
    let producer = producer(&node.bootstrap());
    produce(&producer, "in", r#"{"user":"eve"}"#);
    producer.flush(patience()).expect("everything is acknowledged");
    assert_eq!(read(&node, "masked"), [r#"{"user":"***"}"#]);
    let unfit = plugin(&node, &["deploy", "p/f", PSEUDONYMIZE]);
    refused(&unfit, WAITS, "`millstream plugin approve p/f --version 2 --secret NAME`");
    // The configuration is part of the file, and an approved version must accept it.
    let approved = plugin(&node, &["approve", "p/f", "--secret", "pseudonyms"]);
    refused(&approved, REFUSED, "unknown field `hide`");
    assert_eq!(read(&node, "masked"), [r#"{"user":"***"}"#]);

    let granted = pipeline
        .replace("f: MASK", &format!("f: {{file: {PSEUDONYMIZE}, grants: {{secrets: [pseudonyms]}}}}"))
        .replace("hide", "fields");
    let (_other_dir, file) = pipeline_file(&granted);
    assert_eq!(succeed(&apply(&node, &file))["swapped"], json!(["masked"]));
    let pseudonym = read(&node, "masked").pop().expect("it is read again");
    let pseudonym: Value = serde_json::from_str(&pseudonym).expect("an object");
    assert_eq!(pseudonym["user"].as_str().map(str::len), Some(32), "{pseudonym}");
    let counted = "millstream_plugin_counter_total{pipeline=\"p\",plugin=\"f\",name=\"pseudonyms\"}";
    let metrics = runners::http_text(&node, "/metrics");
    assert!(metrics.contains(counted), "{metrics}");
    let without = granted.replace(", grants: {secrets: [pseudonyms]}", "");
    let (_dir, file) = pipeline_file(&without);
    let ended = apply(&node, &file);
    assert!(
        ended.stderr.contains("imports secrets, which is not granted in view \"masked\""),
        "{}",
        ended.stderr
    );
}

#[test]
fn a_waiting_component_is_kept_and_a_rejected_one_is_deleted() {
    let watched = TempDir::new().expect("a temporary directory");
    let settings = Settings::default().with("plugin.watch.dir", &super::text(watched.path()));
    let (node, _secrets) = node_with_secret(settings);
    let (_dir, file) = file("");
    succeed(&apply(&node, &file));
    let components = |node: &Node| {
        let files = fs::read_dir(node.data_dir().join("plugins")).expect("it is there");
        files.count()
    };
    fs::create_dir(watched.path().join("p")).expect("it can be made");
    fs::copy(SECRETIVE, watched.path().join("p/f.wasm")).expect("it can be copied");
    let waits = |node: &Node| status(node)["waiting"][0]["version"] == 2;
    assert!(until(|| waits(&node)), "{:#}\n{}", status(&node), node.stderr());
    assert_eq!(status(&node)["not_deployed"], json!([]));
    // When a node starts, it deletes components that no version uses.
    let node = node.stop().start();
    assert_eq!((waits(&node), components(&node)), (true, 2));
    succeed(&plugin(&node, &["reject", "p/f", "--version", "2", "--json"]));
    // The rejected file is still in the watched directory, but does not wait for approval again.
    let node = node.stop().start();
    let reported = until(|| status(&node)["not_deployed"][0]["error"].is_string());
    assert!(reported, "{:#}\n{}", status(&node), node.stderr());
    let error = status(&node)["not_deployed"][0]["error"].to_string();
    assert!(error.contains("it was rejected"), "{error}");
    assert_eq!(status(&node)["waiting"], json!([]));
    fs::remove_dir_all(watched.path().join("p")).expect("it can be removed");
    let node = node.stop().start();
    assert_eq!(components(&node), 1, "the rejected component is gone");
}

/// Symptom: after a restart, an unapproved component in the watched directory ran instead of the approved one, with its
/// grants.
#[test]
fn a_watched_file_does_not_replace_an_approved_version() {
    let watched = TempDir::new().expect("a temporary directory");
    let settings = Settings::default().with("plugin.watch.dir", &super::text(watched.path()));
    let (node, _secrets) = node_with_secret(settings);
    let (_dir, file) = file("");
    succeed(&apply(&node, &file));
    // This component does the same, but a custom section gives it another hash.
    let mut other = fs::read(SECRETIVE).expect("the guest is there");
    other.extend([0, 3, 1, b'n', 7]);
    fs::create_dir(watched.path().join("p")).expect("it can be made");
    fs::write(watched.path().join("p/f.wasm"), other).expect("it can be written");
    let waits = || status(&node)["waiting"][0]["version"] == 2;
    assert!(until(waits), "{:#}\n{}", status(&node), node.stderr());
    refused(&plugin(&node, &["deploy", "p/f", SECRETIVE]), WAITS, "version 3 waits for approval");
    succeed(&plugin(&node, &["approve", "p/f", "--version", "3", "--secret", "token", "--json"]));
    let node = node.stop().start();
    let reported = until(|| status(&node)["not_deployed"][0]["error"].is_string());
    assert!(reported, "{:#}\n{}", status(&node), node.stderr());
    let error = status(&node)["not_deployed"][0]["error"].to_string();
    assert!(error.contains("a later version has replaced this file"), "{error}");
    assert_eq!(versions(&node)["active"], 3);
    passes(&node, "one", "s3cret one");
}

#[test]
fn a_file_that_differs_in_its_grants_is_another_version() {
    let (node, _secrets) = node_with_secret(Settings::default());
    let (_dir, without) = file("");
    let (_other_dir, with) = file(", grants: {secrets: [token]}");
    succeed(&apply(&node, &without));
    passes(&node, "one", "one");
    let applied = succeed(&apply(&node, &with));
    assert_eq!(applied["swapped"], json!(["s"]), "{applied}");
    assert_eq!(versions(&node)["active"], 2);
    // A version that needs only existing grants needs no approval.
    succeed(&plugin(&node, &["deploy", "p/f", SECRETIVE, "--json"]));
    passes(&node, "two", "s3cret two");
    let applied = succeed(&apply(&node, &without));
    assert_eq!((&applied["swapped"], &versions(&node)["active"]), (&json!(["s"]), &json!(1)));
    passes(&node, "three", "three");
}

#[test]
fn limits_change_while_a_plugin_runs() {
    let node = Node::start();
    let (_dir, file) = file("");
    succeed(&apply(&node, &file));
    passes(&node, "one", "one");
    let members = || stage_of(&status(&node), "s")["records_in"].clone();
    let set = ["limits", "p/f", "--set", "memory_bytes_max=32MiB", "--set", "call_timeout_ms=700", "--json"];
    let changed = succeed(&plugin(&node, &set));
    assert_eq!((&changed["version"], &changed["swapped"]), (&json!(2), &json!(["s"])), "{changed}");
    let limits = succeed(&plugin(&node, &["limits", "p/f", "--json"]));
    assert_eq!(
        (&limits["memory_bytes_max"], &limits["call_timeout_ms"], &limits["init_timeout_ms"]),
        (&json!(33_554_432), &json!(700), &json!(5000))
    );
    passes(&node, "two", "two");
    assert!(until(|| members() == 2), "the sink has not gone on in its place: {}", members());
    let table = plugin(&node, &["limits", "p/f"]).stdout;
    assert!(table.contains("call_timeout_ms") && table.contains("700"), "{table}");
    let unknown = plugin(&node, &["limits", "p/f", "--set", "memory=1"]);
    refused(&unknown, REFUSED, "unknown field `memory`, expected one of `memory_bytes_max`");
    let large = plugin(&node, &["limits", "p/f", "--set", "memory_bytes_max=2GiB"]);
    refused(&large, REFUSED, "memory_bytes_max is 2147483648, but must be between");
    let small = plugin(&node, &["limits", "p/f", "--set", "memory_bytes_max=64KiB"]);
    refused(&small, REFUSED, "memory");
    assert_eq!(versions(&node)["active"], 2);
    // Limits belong to a version, so a rollback restores them. Applying the file sets those of the file.
    succeed(&plugin(&node, &["rollback", "p/f", "--json"]));
    assert_eq!(succeed(&plugin(&node, &["limits", "p/f", "--json"]))["call_timeout_ms"], 1000);
    succeed(&plugin(&node, &["rollback", "p/f", "--json"]));
    succeed(&apply(&node, &file));
    assert_eq!(versions(&node)["active"], 1);
}

#[test]
fn a_configuration_may_come_from_a_file_and_a_plugin_has_a_principal() {
    let node = Node::start();
    let (dir, file) = file("");
    succeed(&apply(&node, &file));
    let config = dir.path().join("config.yaml");
    fs::write(&config, "mode: copy\nmax: 7\n").expect("it can be written");
    let from_file = format!("@{}", super::text(&config));
    succeed(&plugin(&node, &["deploy", "p/f", RUNNER, "--config", &from_file, "--json"]));
    assert_eq!(versions(&node)["versions"][1]["config"], json!({"mode": "copy", "max": 7}));
    let absent = plugin(&node, &["deploy", "p/f", RUNNER, "--config", "@/absent"]);
    refused(&absent, Some(2), "read /absent");
    let principal = json!("User:plugin/p/f");
    assert_eq!(stage_of(&status(&node), "s")["plugins"][0]["principal"], principal);
    let listed = succeed(&plugin(&node, &["list", "--json"]));
    assert_eq!(listed["p"]["f"]["principal"], principal, "{listed}");
}
