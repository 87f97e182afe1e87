//! Tests of stages with `by`.

use super::*;

const BY: &str = "\
pipeline: p
stages:
  count:
    from: [raw, other]
    by: customer.id
    to: sink
    on_error: skip
    parallelism: 2
";

#[test]
fn a_stage_with_by_becomes_two() {
    let Validated { problems, pipeline, .. } = validated(BY);
    assert_eq!(problems, []);
    let stages = pipeline.unwrap().stages;
    let [writer, reader] = &stages[..] else { panic!("two stages") };
    let topics = |topics: &[std::sync::Arc<str>]| topics.join(" ");
    assert_eq!((writer.name.as_str(), reader.name.as_str()), ("count.by", "count"));
    assert_eq!((topics(&writer.from), topics(&writer.to)), ("raw other".into(), "__by.p.count".into()));
    assert_eq!((topics(&reader.from), topics(&reader.to)), ("__by.p.count".into(), "sink".into()));
    // The group of the file reads the topics of the file.
    assert_eq!((writer.group.as_str(), reader.group.as_str()), ("p.count", "p.count.by"));
    assert_eq!(writer.plugins[0].config, r#"{"by":["customer.id"],"source_header":"__by.source"}"#);
    assert!(reader.plugins.is_empty());
    for stage in [writer, reader] {
        assert_eq!((&stage.on_error, stage.parallelism), (&OnError::Skip, 2));
    }
    let several = parse_level_1("p.yaml", &BY.replacen("customer.id", "[customer, 0]", 1)).unwrap();
    let config = several.stages[0].plugins[0].config.as_ref().unwrap();
    assert_eq!(config.to_string(), r#"{"by":["customer","0"]}"#);
}

#[test]
fn mistakes_are_reported_as_those_of_the_stage_in_the_file() {
    check_in(
        BY,
        "customer.id",
        "[]",
        "p.yaml:5:9: error: \"by\" of stage \"count\" names no field; write \"by: FIELD\" or \"by: [FIELD, FIELD]\"",
    );
    check_in(
        BY,
        "customer.id",
        "{a: b}",
        "p.yaml:5:10: error: \"by\" of stage \"count\" names \"a\", which is not a topic in \"from\"; did you mean \"raw\"?",
    );
    check_in(
        BY,
        "customer.id",
        "{raw: id}",
        "p.yaml:5:9: error: \"by\" of stage \"count\" names no key for topic \"other\"; add \"other: FIELD\", or \
         \"other: $key\" for the record's own key",
    );
    check_in(
        BY,
        "to: sink",
        "to: raw",
        "p.yaml:4:12: error: stage \"count\" is in a cycle: what it writes comes back to \"raw\"; \
         write to a topic that no stage before it reads",
    );
    let long = "x".repeat(98);
    let problems = validated(&BY.replacen("count", &long, 1));
    assert_eq!(messages(&problems), [format!("\"{long}.by\" is not a valid name for a stage")]);
    let taken = validated(&format!("{BY}  count.by: {{from: raw, to: sink}}\n"));
    assert_eq!(messages(&taken), ["two parts of the pipeline have the name \"count.by\""]);
}

#[test]
fn two_pipelines_can_not_share_a_repartition_topic() {
    let stage = |pipeline: &str, name: &str| {
        format!(
            "pipeline: {pipeline}\nstages: {{{name}: {{from: raw, by: id, to: sink, group: {pipeline}}}}}\n"
        )
    };
    let shared = validated_beside(&[&stage("a", "b.c")], &stage("a.b", "c"));
    let expect = "the \"by\" of stage \"c\" needs the same topic as that of \"b.c\" of pipeline \"a\"";
    assert_eq!(messages(&shared), [expect]);
}

/// Returns the plugins of the writer with the configuration of its last one, and the plugins of the reader.
fn split(stage: &str) -> String {
    let text = format!(
        "pipeline: p\nplugins: {{sum: {{file: builtin:aggregate, config: {{by: [shop]}}}}}}\nstages: {{s: {{to: out, {stage}}}}}"
    );
    let stages = match parse("p.yaml", &text) {
        Ok(spec) => spec.stages,
        Err(problems) => return problems[0].remedy.clone().unwrap(),
    };
    let [writer, reader] = &stages[..] else { return "whole".to_owned() };
    let names = |stage: &StageDefinition| {
        Vec::from_iter(stage.plugins.iter().map(|used| used.name.as_str())).join(",")
    };
    format!("{} {} {}", names(writer), writer.plugins.last().unwrap().config.as_ref().unwrap(), names(reader))
}

#[test]
fn a_stage_is_split_where_its_records_must_change_partitions() {
    for (stage, expect) in [
        ("from: a, plugin: sum", r#"rekey {"groups":["shop"]} sum"#),
        ("from: a, plugin: sum, config: {by: []}", r#"rekey {"groups":[]} sum"#),
        (
            "from: a, plugin: sum, config: {by: {first: 4, of: t}}",
            r#"rekey {"groups":[{"first":4,"of":"t"}]} sum"#,
        ),
        ("from: a, plugin: sum, config: {}", "whole"),
        ("from: a, plugin: sum, config: {}, by: shop", r#"rekey {"by":["shop"]} sum"#),
        ("from: a, plugin: sum, by: shop", r#"rekey {"by":["shop"]} sum"#),
        ("from: a, plugin: sum, by: [shop, till]", r#"rekey {"groups":["shop"]} sum"#),
        (
            "from: a, plugins: [builtin:csv-lines, sum, builtin:mask]",
            r#"csv-lines,rekey {"groups":["shop"]} sum,mask"#,
        ),
        (
            "from: a, plugins: [builtin:csv-lines, sum], by: till",
            r#"delete it: the "by" in "config" is enough"#,
        ),
        ("from: a, plugins: [builtin:rekey, builtin:aggregate]", r#"rekey,rekey {"by":["$key"]} aggregate"#),
        ("from: a, plugin: builtin:dedupe", r#"rekey {"by":["$key"],"key_header":"__by.key"} dedupe"#),
        ("from: a, plugin: builtin:dedupe, by: id", r#"rekey {"by":["id"]} dedupe"#),
        ("from: a, plugin: builtin:throttle, by: id", r#"move it into the plugin's "config""#),
        (
            "from: a, plugins: [builtin:parse, builtin:throttle]",
            r#"parse,rekey {"by":[],"key_header":"__by.key"} throttle"#,
        ),
        ("from: a, plugins: [builtin:decode, builtin:join], by: id", r#"decode,rekey {"by":["id"]} join"#),
        ("from: a, by: {key: true}", r#"rekey {"by":["$key"]} "#),
        (
            "from: [a, b], by: {a: id, b: $KEY}, plugin: builtin:join",
            r#"rekey {"by":{"a":["id"],"b":["$key"]},"source_header":"__by.source"} join"#,
        ),
    ] {
        assert_eq!(split(stage), expect, "{stage}");
    }
}
