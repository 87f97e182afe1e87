//! Tests of words and numbers. They have the meaning of YAML 1.2, and are names where a name is expected.

use serde_json::json;

use super::super::spec::{PipelineSpec, parse};

fn with_config(config: &str) -> String {
    format!(
        "pipeline: p\nplugins: {{f: {{file: f.wasm, config: {config}}}}}\nstages: {{s: {{from: a, plugin: f, to: b}}}}"
    )
}

fn parsed(text: &str) -> PipelineSpec {
    parse("p.yaml", text).unwrap_or_else(|problems| panic!("{problems:?}"))
}

#[track_caller]
fn check_config(config: &str, expect: &serde_json::Value) {
    assert_eq!(parsed(&with_config(config)).plugins[0].config, *expect, "{config}");
}

/// Symptom: a filter for orders from DK, NO and SE dropped those from Norway. Cause: `NO` was parsed as YAML 1.1,
/// where it means false. Fix: YAML 1.2.
#[test]
fn words_are_text_and_only_true_and_false_are_booleans() {
    check_config("{in: [DK, NO, SE]}", &json!({"in": ["DK", "NO", "SE"]}));
    check_config(
        "[yes, no, on, off, y, n, On, OFF]",
        &json!(["yes", "no", "on", "off", "y", "n", "On", "OFF"]),
    );
    check_config("[true, False, 'true', ~, null]", &json!([true, false, "true", null, null]));
    check_config("{no: 1, on: 2}", &json!({"no": 1, "on": 2}));
}

#[test]
fn numbers_keep_their_digits() {
    check_config("[1, -2, 0x10, 1.5, 1e3]", &json!([1, -2, 16, 1.5, 1000.0]));
    check_config("[04109, 1_000]", &json!(["04109", "1_000"]));
    check_config("[18446744073709551615]", &json!([u64::MAX]));
    check_config("['653247040368672768123']", &json!(["653247040368672768123"]));
    let problems = parse("p.yaml", &with_config("[653247040368672768123]")).unwrap_err();
    assert_eq!(
        problems[0].to_string(),
        "p.yaml:2:38: error: the number 653247040368672768123 has more digits than can be kept; write it in quotes, as text"
    );
}

#[test]
fn a_name_keeps_its_original_text() {
    let text = "pipeline: 1.10\ntopics: {NO: {partitions: 1_0, config: {retention.ms: 3_600_000}}}\nplugins: {f: f.wasm}\n\
                stages: {on: {from: [NO, 007, 2024], plugin: f, to: [1.10, &t true], on_error: {dead_letter: *t}}}\n";
    let spec = parsed(text);
    let names = |topics: &[(String, crate::pipeline::problem::Place)]| {
        topics.iter().map(|(name, _)| name.as_str()).collect::<Vec<_>>().join(" ")
    };
    assert_eq!((spec.name.as_str(), spec.topics[0].name.as_str()), ("1.10", "NO"));
    assert_eq!(
        (spec.topics[0].partitions, spec.topics[0].config["retention.ms"].as_str()),
        (Some(10), "3600000")
    );
    let stage = &spec.stages[0];
    assert_eq!((stage.name.as_str(), names(&stage.from).as_str()), ("on", "NO 007 2024"));
    assert_eq!(names(&stage.to), "1.10 true");
    assert!(format!("{:?}", stage.on_error).contains("\"true\""), "{:?}", stage.on_error);
}
