//! Stages and sources are paused, reset and resumed with the command line.

use super::runners::FILE_LINES;
use super::*;

const COPY: &str = "pipeline: p\ntopics: {in: {partitions: 1}, out: {partitions: 1}}\nstages:\n  \
                    copy: {from: in, to: out}\n";

fn state(node: &Node, stage: &str) -> Value {
    stage_of(&status(node), stage)["state"].clone()
}

/// Runs `millstream pipeline …` and returns its JSON output.
fn pipeline(node: &Node, args: &[&str]) -> Value {
    succeed(&admin(node, &[&["pipeline"], args, &["--json"]].concat()))
}

fn refused(node: &Node, args: &[&str], expected: &str) {
    let ended = admin(node, &[&["pipeline"], args].concat());
    assert_eq!(ended.status.code(), Some(1), "{args:?}: {}", ended.stdout);
    assert!(ended.stderr.contains(expected), "{args:?}: {}", ended.stderr);
}

fn produce_one(node: &Node, value: &str) {
    let producer = producer(&node.bootstrap());
    produce(&producer, "in", value);
    producer.flush(patience()).expect("everything is acknowledged");
}

#[test]
fn a_paused_stage_continues_at_its_offsets_when_it_is_resumed() {
    let node = Node::start();
    let (_dir, file) = pipeline_file(COPY);
    succeed(&apply(&node, &file));
    produce_one(&node, "a");
    assert!(until_equal(|| stored(&node, "out"), 1), "{:#}", status(&node));
    refused(
        &node,
        &["reset", "p/copy", "--to", "beginning"],
        "stage p/copy is not paused: pause it first: `millstream pipeline pause p/copy`",
    );
    refused(&node, &["pause", "p/cpy"], "no stage, source or sink \"cpy\"; it has copy");
    refused(&node, &["pause", "q"], "no pipeline is called \"q\"");

    let paused = pipeline(&node, &["pause", "p/copy"]);
    assert_eq!((&paused["paused"], &paused["warnings"]), (&json!(["copy"]), &json!([])), "{paused}");
    assert_eq!(state(&node, "copy"), "paused");
    produce_one(&node, "b");

    // The stage stays paused after a restart, and when another file is applied.
    let node = node.kill().start();
    assert!(until(|| state(&node, "copy") == "paused"), "{:#}\n{}", status(&node), node.stderr());
    let (_dir, file) = pipeline_file(&COPY.replace("to: out}\n", "to: out, on_error: skip}\n"));
    let applied = succeed(&apply(&node, &file));
    assert_eq!(applied["paused"], json!(["copy"]), "{applied}");
    let lag = || stage_of(&status(&node), "copy")["lag"].as_i64();
    assert!(until(|| lag() == Some(1)), "its lag is still reported: {:#}", status(&node));
    assert_eq!((state(&node, "copy"), stored(&node, "out")), (json!("paused"), 1));

    let resumed = pipeline(&node, &["resume", "p"]);
    assert_eq!(resumed["not_paused"], json!(["copy"]), "{resumed}");
    assert!(until_equal(|| stored(&node, "out"), 2), "{:#}\n{}", status(&node), node.stderr());
    assert_eq!(read(&node, "out"), ["a", "b"]);

    // The offset of "b" may not be committed yet. Pausing waits for the commit.
    pipeline(&node, &["pause", "p"]);
    refused(&node, &["reset", "p", "--to", "1"], "`millstream pipeline reset p/STAGE --to POSITION`");
    let reset = pipeline(&node, &["reset", "p/copy", "--to", "1"]);
    let offset = json!({"topic": "in", "partition": 0, "from": 2, "to": 1});
    let stage = json!({"stage": "copy", "group": "p.copy", "partitions": [offset]});
    assert_eq!(reset, json!({"pipeline": "p", "stages": [stage]}));
    pipeline(&node, &["resume", "p/copy"]);
    assert!(until_equal(|| stored(&node, "out"), 3), "{:#}\n{}", status(&node), node.stderr());
    assert_eq!(read(&node, "out"), ["a", "b", "b"]);
    assert!(node.stop().status.success());
}

#[test]
fn a_source_can_be_reset_and_an_ingest_cannot_be_paused() {
    let files = TempDir::new().expect("a temporary directory");
    fs::write(files.path().join("x.csv"), "1\n2\n3\n").expect("the directory is writable");
    let node = Node::start_with(Settings::default().with("plugin.files.dirs", &text(files.path())));
    let (_dir, file) = pipeline_file(&format!(
        "pipeline: p\ntopics: {{raw: {{partitions: 1}}}}\nplugins:\n  lines: {{file: {FILE_LINES}, config: {{file: x}}, \
         grants: {{files: {{x: x.csv}}}}}}\n  same: {}\nsources:\n  lines: {{plugin: lines, to: raw}}\ningests:\n  \
         check: {{topic: raw, plugin: same}}\n",
        test_plugins::IDENTITY
    ));
    succeed(&apply(&node, &file));
    assert!(until(|| state(&node, "lines") == "finished"), "{:#}\n{}", status(&node), node.stderr());
    refused(
        &node,
        &["pause", "p/check"],
        "ingest \"check\" can't be paused or reset: it is in the path of produce",
    );

    let paused = pipeline(&node, &["pause", "p"]);
    assert_eq!(
        (&paused["paused"], &paused["not_paused"]),
        (&json!(["lines"]), &json!(["check"])),
        "{paused}"
    );
    refused(&node, &["reset", "p/lines", "--to", "end"], "reset it with `--to beginning`");
    let reset = pipeline(&node, &["reset", "p", "--to", "beginning"]);
    assert_eq!(reset["stages"], json!([{"stage": "lines", "group": null, "partitions": []}]));
    pipeline(&node, &["resume", "p"]);
    assert!(until_equal(|| stored(&node, "raw"), 6), "{:#}\n{}", status(&node), node.stderr());
    assert_eq!(read(&node, "raw"), ["1", "2", "3", "1", "2", "3"]);
    assert!(node.stop().status.success());
}
