//! Mistakes and accidents in operation: clients that disconnect, missing topics and files, wrong arguments.

use super::*;

fn copy_pipeline(name: &str, from: &str, to: &str) -> String {
    format!("pipeline: {name}\nstages:\n  copy: {{from: {from}, to: {to}}}\n")
}

fn topic(node: &Node, command: &str, names: &[&str]) {
    let ended = millstream(&[&["topic", command, "--bootstrap", &node.bootstrap()], names].concat());
    assert!(ended.status.success(), "{}", ended.stderr);
}

fn is_running(node: &Node, stage: &str) -> bool {
    stage_of(&status(node), stage)["state"] == "running"
}

/// Symptom: after Ctrl-C during `apply`, a stage stayed stopped. Cause: the admin listener dropped the request's
/// future, which had stopped the stage but not started it again. Fix: a change that has begun is completed without its
/// client.
#[test]
fn an_apply_is_completed_after_its_client_disconnects() {
    let node = Node::start();
    let text = |parallelism: usize| {
        format!(
            "pipeline: slow\ntopics: {{in: {{partitions: 1}}, out: {{partitions: 1}}}}\nplugins:\n  hostile:\n    \
             file: {HOSTILE}\n    limits: {{call_timeout_ms: 20000}}\nstages:\n  slow: {{from: in, plugin: hostile, \
             to: out, parallelism: {parallelism}}}\n"
        )
    };
    let (_dir, file) = pipeline_file(&text(1));
    succeed(&apply(&node, &file));
    assert!(until(|| is_running(&node, "slow")), "{:#}", status(&node));
    let producer = producer(&node.bootstrap());
    produce(&producer, "in", "log and loop");
    producer.flush(patience()).expect("everything is acknowledged");
    let is_looping = || admin(&node, &["plugin", "logs", "slow"]).stdout.contains("looping");
    assert!(until(is_looping), "{:#}\n{}", status(&node), node.stderr());
    // Stopping the stage takes as long as the plugin's call. The client disconnects earlier.
    let (_dir, file) = pipeline_file(&text(2).replace("topics: {", "topics: {begun: {partitions: 1}, "));
    let mut client = Command::new(env!("CARGO_BIN_EXE_millstream"))
        .args(["apply", &super::text(&file), "--admin", &node.admin().to_string()])
        .spawn()
        .expect("the binary runs");
    // A change begins with its topics.
    let topics = || millstream(&["topic", "list", "--bootstrap", &node.bootstrap()]).stdout;
    assert!(until(|| topics().contains("begun")), "{}", node.stderr());
    assert_eq!(client.try_wait().expect("a child can be asked"), None, "the stage is still stopping");
    client.kill().expect("it runs");
    client.wait().expect("a child can be waited for");
    let started = until(|| stage_of(&status(&node), "slow")["parallelism"] == 2);
    assert!(started, "{:#}\n{}", status(&node), node.stderr());
}

/// Symptom: after a restart, an applied pipeline was missing in the status, and never came back. Cause: if a pipeline
/// could not be resumed, the node only logged the reason, and a missing topic was enough for that. Fix: a stage waits
/// for its topic.
#[test]
fn a_stage_waits_for_its_topic_also_after_a_restart() {
    let node = Node::start();
    topic(&node, "create", &["in", "out", "--partitions", "1"]);
    let (_dir, file) = pipeline_file(&copy_pipeline("copying", "in", "out"));
    succeed(&apply(&node, &file));
    produce_one(&node, "in", "early");
    assert!(until_equal(|| stored(&node, "out"), 1), "{:#}", status(&node));
    topic(&node, "delete", &["in"]);
    let node = node.kill().start();
    let waits = until(|| stage_of(&status(&node), "copy")["state"] == "waiting");
    assert!(waits, "{:#}\n{}", status(&node), node.stderr());
    topic(&node, "create", &["in", "--partitions", "1"]);
    // The first records of the new topic may have offsets that the group has already committed for the old one.
    let done = until(|| {
        produce_one(&node, "in", "late");
        stored(&node, "out") > 1
    });
    assert!(done, "{:#}\n{}", status(&node), node.stderr());
}

/// Symptom: during a transaction, `group describe` took a minute, or showed a lag of 0 for a group that was held up.
/// Cause: like a consumer, it waited for the group's offsets to be settled, and saw no record behind the start of the
/// transaction. Fix: it reads what has been committed last, and counts all records.
#[test]
fn a_group_is_described_during_a_transaction() {
    let node = Node::start();
    topic(&node, "create", &["in", "--partitions", "1"]);
    let cli =
        |args: &[&str]| succeed(&millstream(&[args, &["--json", "--bootstrap", &node.bootstrap()]].concat()));
    cli(&["group", "reset", "reader", "--topic", "in", "--to", "beginning", "--execute"]);
    let transactional: ThreadedProducer<DefaultProducerContext> = ClientConfig::new()
        .set("bootstrap.servers", node.bootstrap())
        .set("transactional.id", "open")
        .set("transaction.timeout.ms", "600000")
        .create()
        .expect("valid settings");
    transactional.init_transactions(patience()).expect("the coordinator answers");
    transactional.begin_transaction().expect("the producer is initialized");
    produce(&transactional, "in", "open");
    transactional.flush(patience()).expect("everything is acknowledged");
    let mut offsets = TopicPartitionList::new();
    offsets.add_partition_offset("in", 0, Offset::Offset(1)).expect("a valid offset");
    let membership = consumer(&node).group_metadata().expect("the consumer has a group");
    transactional
        .send_offsets_to_transaction(&offsets, &membership, patience())
        .expect("the group has no members");
    let described = cli(&["group", "describe", "reader"]);
    let partition = &described["partitions"][0];
    assert_eq!((&partition["committed_offset"], &partition["log_end_offset"]), (&json!(0), &json!(1)));
    assert_eq!(described["lag"], 1, "{described:#}");
}

fn produce_one(node: &Node, topic: &str, value: &str) {
    let producer = producer(&node.bootstrap());
    produce(&producer, topic, value);
    producer.flush(patience()).expect("everything is acknowledged");
}

/// If the plugin of a pipeline is missing, the whole pipeline can't run. The status shows the pipeline with the reason,
/// and the pipeline starts as soon as the plugin is there.
#[test]
fn a_pipeline_that_cannot_resume_reports_the_reason_and_is_retried() {
    let node = Node::start();
    let (_dir, file) = pipeline_file(&FILTERING.replace("FILTER", FILTER));
    succeed(&apply(&node, &file));
    let stopped = node.kill();
    let plugins = stopped.data_dir().join("plugins");
    let plugin = only_file(&plugins);
    let aside = stopped.data_dir().join("aside.wasm");
    fs::rename(&plugin, &aside).expect("the node is stopped");
    let node = stopped.start();
    let mut not_running = Value::Null;
    until(|| {
        not_running = status(&node)["not_running"].clone();
        not_running[0]["pipeline"] == "filtering"
    });
    let message = not_running[0]["problems"][0]["message"].as_str().unwrap_or_default();
    assert!(message.contains("was not uploaded"), "{not_running:#}");
    let readable = admin(&node, &["status"]);
    let expected = "filtering: not running on broker 1, retrying: ";
    assert!(readable.stdout.contains(expected), "{}", readable.stdout);
    fs::rename(&aside, &plugin).expect("the directory is there");
    assert!(until(|| is_running(&node, "keep")), "{:#}\n{}", status(&node), node.stderr());
    assert_eq!(status(&node)["not_running"], json!([]));
}

fn only_file(dir: &Path) -> PathBuf {
    let mut files =
        fs::read_dir(dir).expect("it is a directory").map(|entry| entry.expect("an entry").path());
    let file = files.next().expect("there is one");
    assert_eq!(files.next(), None, "there is one only");
    file
}

/// Symptom: plugins and their compiled code filled the disk. Cause: nothing ever deleted them. Fix: when a node starts,
/// it deletes the plugins that no pipeline uses.
#[test]
fn unused_plugins_are_deleted_at_a_restart() {
    let node = Node::start_with(Settings::default().with_own_plugin_cache());
    let (_dir, file) = pipeline_file(&FILTERING.replace("FILTER", FILTER));
    succeed(&apply(&node, &file));
    let node = node.stop().start();
    let (plugins, compiled) = (node.data_dir().join("plugins"), node.data_dir().join("compiled"));
    only_file(&plugins);
    only_file(&compiled);
    assert!(admin(&node, &["pipeline", "delete", "filtering"]).status.success());
    let node = node.stop().start();
    assert_eq!(fs::read_dir(plugins).expect("it is a directory").count(), 0);
    assert_eq!(fs::read_dir(compiled).expect("it is a directory").count(), 0);
    assert!(node.stop().status.success());
}

/// Symptom: a plugin that was too large, or a directory, was reported as not uploaded. Cause: the client did not report
/// the reason, and the node only saw that the file was missing. Fix: the client reports it, together with the problems
/// that the node finds.
#[test]
fn a_plugin_that_cannot_be_read_is_reported_with_the_reason() {
    let node = Node::start();
    let text = FILTERING.replace("from: all", "from: al");
    let (dir, file) = pipeline_file(&text.replace("FILTER", "huge.wasm"));
    let huge = fs::File::create(dir.path().join("huge.wasm")).expect("a writable directory");
    huge.set_len(161 << 20).expect("a sparse file");
    for (name, reason) in [("huge.wasm", "more than 167772160 bytes"), (".", "Is a directory")] {
        fs::write(&file, text.replace("FILTER", name)).expect("a writable directory");
        for command in ["validate", "apply"] {
            let ended = admin(&node, &[command, &super::text(&file)]);
            assert_eq!(ended.status.code(), Some(1));
            let lines: Vec<_> = ended.stderr.lines().collect();
            let [plugin, topic] = lines[..] else { panic!("two problems:\n{}", ended.stderr) };
            let expected = format!(":6:11: error: cannot read {name:?} of plugin \"filter\": {reason}");
            assert!(plugin.contains(&expected), "{plugin}");
            assert!(topic.contains(":9:11: error: topic \"al\" does not exist"), "{topic}");
        }
    }
}

/// Symptom: `apply` reported that stages had started, and some of them failed for good a moment later. Cause: the node
/// did not count the instances that all stages need together. Fix: it refuses a pipeline that needs too many.
#[test]
fn a_pipeline_that_does_not_fit_beside_the_others_is_refused() {
    let node = Node::start();
    let stages = |name: &str, count: usize| {
        let mut text = format!(
            "pipeline: {name}\ntopics: {{in: {{partitions: 1}}, out: {{partitions: 1}}}}\n\
             plugins: {{filter: {FILTER}}}\nstages:\n"
        );
        for stage in 0..count {
            text += &format!(
                "  s{stage}: {{from: in, plugin: filter, config: {{field: a, gte: 1}}, to: out, parallelism: 64}}\n"
            );
        }
        pipeline_file(&text)
    };
    let (_dir, first) = stages("first", 1);
    succeed(&apply(&node, &first));
    let (_dir, second) = stages("second", 16);
    for command in ["validate", "apply"] {
        let refused = admin(&node, &[command, &text(&second)]);
        let expected =
            ":20:3: error: with stage \"s15\" the node's stages have 1088 tasks, and the limit is 1024; ";
        assert!(refused.stderr.contains(expected), "{}", refused.stderr);
    }
    // When a pipeline is applied again, its own old tasks do not count.
    assert!(apply(&node, &first).status.success());
}

/// Symptom: `--admin` was a usage error for this command only. Cause: the command uses no node. Fix: it accepts the
/// flag.
#[test]
fn inspect_accepts_the_address_of_a_node() {
    let inspected = millstream(&["plugin", "inspect", FILTER, "--admin", "127.0.0.1:1"]);
    assert!(inspected.status.success(), "{}", inspected.stderr);
}

/// Symptom: deleting a pipeline whose name has a slash failed with an error about a path that the user had not typed.
/// Cause: the name was put into the URL unescaped. Fix: it is escaped.
#[test]
fn a_name_that_no_pipeline_can_have_is_not_found() {
    let node = Node::start();
    for name in ["a/b", "a b", "a?b", "%66", "..", "\u{e9}"] {
        let ended = admin(&node, &["pipeline", "delete", name]);
        let expected = format!("refused: no pipeline is called {name:?}");
        assert!(ended.stderr.contains(&expected), "{name}: {}", ended.stderr);
    }
    assert_eq!(admin(&node, &["pipeline", "delete", ""]).status.code(), Some(2));
}
