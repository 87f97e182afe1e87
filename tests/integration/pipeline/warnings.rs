//! Warnings about configurations that would give an empty result without a sign.

use super::*;

const MISSPELT: &str = "\
pipeline: p
topics: {in: {partitions: 2}, out: {partitions: 1}}
stages:
  large:
    from: in
    parallelism: 2
    plugin: builtin:filter
    config: {field: amout, gte: 1000}
    to: out
views:
  public: {from: in, plugin: builtin:mask, config: {hide: [card]}, budget_ms: 5000}
";

#[test]
fn the_status_names_a_field_until_a_record_has_had_it() {
    let node = Node::start();
    let apply = |pipeline: &str| succeed(&apply(&node, &pipeline_file(pipeline).1));
    let warnings = |stage: &str| stage_of(&status(&node), stage)["warnings"].to_string();
    apply(MISSPELT);
    assert_eq!(warnings("large"), "[]");
    let producer = producer(&node.bootstrap());
    produce(&producer, "in", r#"{"amount": "1250.00"}"#);
    assert!(until(|| warnings("large").contains("amout")), "{:#}", status(&node));
    let shown = admin(&node, &["status"]).stdout;
    assert!(
        shown.contains("p/large: warning: plugin filter: no record has had the field \"amout\""),
        "{shown}"
    );
    assert_eq!(read(&node, "public").len(), 1);
    assert!(warnings("public").contains("card"), "{:#}", status(&node));

    apply(&MISSPELT.replace("amout", "total"));
    produce(&producer, "in", "{}");
    assert!(until(|| warnings("large").contains("total")), "{:#}", status(&node));
    assert!(!warnings("large").contains("amout"), "{:#}", status(&node));
    produce(&producer, "in", r#"{"total": "1250.00"}"#);
    assert!(until_equal(|| stored(&node, "out"), 1), "{:#}", status(&node));
    assert!(until(|| warnings("large") == "[]"), "{:#}", status(&node));
    assert!(node.stop().status.success());
}

#[test]
fn a_pattern_in_matches_is_a_warning_and_an_invalid_regex_is_an_error() {
    let node = Node::start();
    let pipeline = "\
pipeline: p
topics: {in: {partitions: 1}, out: {partitions: 1}}
plugins:
  api: {file: builtin:filter, config: {field: path, matches: '^/api/.*'}}
ingests:
  check: {topic: in, plugin: builtin:filter, config: {field: path, matches: '/api/*'}}
stages:
  declared: {from: in, plugin: api, to: out}
  prefix: {from: in, plugin: api, config: {field: path, matches: /api/}, to: out}
views:
  reads: {from: in, plugins: [{plugin: builtin:filter, config: {field: method, matches: GET|HEAD}}]}
";
    for command in ["validate", "apply"] {
        let ended = admin(&node, &[command, &text(&pipeline_file(pipeline).1)]);
        assert!(ended.status.success(), "{command}: {}", ended.stderr);
        let warns =
            |part: &str| ended.stderr.contains(&format!("{part:?}: \"matches\" looks like a pattern"));
        assert_eq!(
            ["check", "declared", "reads", "prefix"].map(warns),
            [true, true, true, false],
            "{}",
            ended.stderr
        );
    }
    let ended = apply(&node, &pipeline_file(&pipeline.replace("matches: /api/", "regex: (api")).1);
    assert!(
        !ended.status.success() && ended.stderr.contains("not a valid regular expression"),
        "{}",
        ended.stderr
    );
    assert!(node.stop().status.success());
}

#[test]
fn removing_a_topic_of_a_join_with_waiting_records_is_a_warning() {
    let node = Node::start();
    let pipeline = "\
pipeline: p
topics: {a: {partitions: 1}, b: {partitions: 1}, c: {partitions: 1}, out: {partitions: 1}}
stages:
  join: {from: [a, b], plugin: builtin:join, config: {topics: [a, b], within: 1h}, to: out}
";
    succeed(&apply(&node, &pipeline_file(pipeline).1));
    let producer = producer(&node.bootstrap());
    let record = BaseRecord::to("b").key("k").payload("1");
    producer.send(record).map_err(|(error, _)| error).expect("the queue has room");
    assert!(until_equal(|| stage_of(&status(&node), "join")["records_in"].clone(), 1), "{:#}", status(&node));
    let validate = |pipeline: &str| admin(&node, &["validate", &text(&pipeline_file(pipeline).1)]).stderr;
    let warnings = validate(&pipeline.replace("[a, b]", "[a, c]"));
    assert!(warnings.contains("no longer reads a topic of its join while it"), "{warnings}");
    assert!(!validate(&pipeline.replace("1h", "2h")).contains("will be lost"));
    assert!(node.stop().status.success());
}
