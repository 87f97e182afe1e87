//! `millstream plugin test`: test cases in files, which run without a node.

use super::runners::{COUNTER, FILE_LINES};
use super::*;

/// Keeps state as the configuration says: see `sdk/conformance/README.md`.
const KEEPING: &str = test_plugins::CONFORMANCE_KEEPING;

const CASES: &str = "\
- name: keeps what is expensive
  config: {field: price, gte: 10}
  input:
    - {key: a, value: {price: 5}}
    - {key: b, value: {price: 15}, timestamp: 7, headers: {h: x}}
  output:
    - {key: b, value: {price: 15}, timestamp: 7, headers: {h: x}, topic: output}
- name: has other ideas
  config: {field: price, gte: 10}
  input: [{value: {price: 15}}, {value: {price: 3}}]
  output: [{value: {price: 16}}, {}]
";

fn plugin_test(plugin: &str, text: &str, more: &[&str]) -> Ended {
    let dir = TempDir::new().expect("a temporary directory");
    let file = dir.path().join("cases.yaml");
    fs::write(&file, text).expect("it can be written");
    millstream(&[&["plugin", "test", plugin, &super::text(&file)], more].concat())
}

#[test]
fn cases_pass_and_fail_with_the_reason() {
    let ended = plugin_test(FILTER, CASES, &[]);
    assert_eq!(ended.status.code(), Some(1), "{}", ended.stderr);
    for expected in [
        "cases.yaml: keeps what is expensive  (",
        "FAILED",
        "1 record(s) instead of 2",
        "missing     output 0: {value: {price: 16}}",
    ] {
        assert!(ended.stdout.contains(expected), "{expected}: {}", ended.stdout);
    }
    assert!(ended.stderr.contains("1 of 2 cases failed"), "{}", ended.stderr);
    let passing = CASES.split("- name: has").next().expect("the first");
    let ended = plugin_test(FILTER, passing, &["--json"]);
    let reports = succeed(&ended);
    assert_eq!((&reports[0]["passed"], &reports[0]["records"]), (&json!(true), &json!(2)));
    assert!(reports[0]["memory_bytes"].as_u64() >= Some(65_536), "{reports}");
}

#[test]
fn records_are_written_and_compared_as_in_the_cases_of_pipelines() {
    let config = "config: {field: price, gte: 10}";
    let stage = format!("{{from: a, to: b, plugin: 'builtin:filter', {config}}}");
    let (dir, _) = pipeline_file(&format!("pipeline: p\nstages: {{keep: {stage}}}\n"));
    let write = |name: &str, content: &str| {
        fs::write(dir.path().join(name), content).expect("it can be written");
        text(&dir.path().join(name))
    };
    write("prices.jsonl", "{\"price\":5}\n{\"price\":15}\n");
    let input =
        r#"['{"price":20}', {file: prices.jsonl, key_base64: aw==, timestamp: 2026-03-01T00:00:00Z}]"#;
    for (price, expected) in [(20, "1 passed"), (21, "value.price is 20, not 21")] {
        let output = format!("[{{key: k, timestamp: 1772323200000}}, {{fields: {{price: {price}}}}}]");
        let common = "name: n\nafter: 1s\nany_order: true";
        let of_plugin =
            write("plugin.yaml", &format!("{common}\n{config}\ninput: {input}\noutput: {output}"));
        let of_pipeline =
            write("pipeline.test.yaml", &format!("{common}\ninput: {{a: {input}}}\noutput: {{b: {output}}}"));
        for ended in
            [millstream(&["plugin", "test", FILTER, &of_plugin]), millstream(&["test", &of_pipeline])]
        {
            assert!(ended.stdout.contains(expected), "{expected}: {}{}", ended.stdout, ended.stderr);
        }
    }
}

#[test]
fn a_case_fails_if_the_plugin_rejects_a_record_or_crashes() {
    let hostile = |value: &str| format!("name: n\ninput: [{{value: {value}}}]\noutput: []\n");
    for (text, expected) in [
        (hostile("panic"), "told to panic"),
        (hostile("reject"), "input 0 is rejected: told to reject"),
        (hostile("stop"), "told to stop"),
    ] {
        let ended = plugin_test(HOSTILE, &text, &[]);
        assert_eq!(ended.status.code(), Some(1));
        assert!(ended.stdout.contains(expected), "{expected}: {}", ended.stdout);
    }
    let rejecting =
        "name: n\ninput: [{value: reject}]\noutput: []\nrejected: [{index: 0, reason: told to}]\n";
    assert!(plugin_test(HOSTILE, rejecting, &[]).status.success());
    let refused = plugin_test(FILTER, "name: n\nconfig: {nonsense: 1}\ninput: []\noutput: []\n", &[]);
    assert!(refused.stdout.contains("nonsense"), "{}", refused.stdout);
    let no_case = plugin_test(FILTER, "name: n\ninputs: []\n", &[]);
    assert!(no_case.stderr.contains("it holds no cases"), "{}", no_case.stderr);
    for (text, expected) in [
        ("name: n\ninput: {value: a}\noutput: []\n", "expected a list"),
        ("name: n\nname: m\ninput: []\noutput: []\n", "duplicate mapping key: name\n"),
    ] {
        let ended = plugin_test(FILTER, text, &[]);
        assert!(ended.stderr.contains(expected), "{expected}: {}", ended.stderr);
    }
}

const WITH_STATE: &str = "\
name: remembers, and is called later
config:
  calls:
    - {call: stores.write, store: s, changes: [{key: a, value: '1'}, {key: b, value: '2', lifetime_ms: 60000}]}
    - {call: timers.set, timers: [{clock: event, at: 10, key: e}, {clock: wall, at: 7, key: w}]}
    - {record: 1, call: stores.get, store: s, keys: [b]}
input: [{timestamp: 5}]
output: [{}]
state: {s: {a: 1, b: '2'}}
then:
  - input: [{timestamp: 10}]
    output:
      - {timestamp: 10, value: [{call: stores.get, ok: [{value: '2', format: 0}]}]}
      - {timestamp: 10, value: {topic: 'timer:event', partition: 0, timestamp: 10, key: e, value: null}}
  - after_ms: 60000
    output: [{value: {topic: 'timer:wall', partition: 0, timestamp: 7, key: w, value: null}}]
    state: {s: {a: '1'}, others: {}}
";

#[test]
fn later_batches_of_a_case_find_the_state_of_earlier_ones() {
    let passes = plugin_test(KEEPING, WITH_STATE, &[]);
    assert!(passes.status.success(), "{}", passes.stdout);
    let with_unit = plugin_test(KEEPING, &WITH_STATE.replace("after_ms: 60000", "after: 1m"), &[]);
    assert!(with_unit.status.success(), "{}", with_unit.stdout);
    for (right, wrong, expected) in [
        ("after_ms: 60000", "after: 0s\n    name: soon", "step \"soon\": store \"s\""),
        ("{a: 1, b: '2'}", "{a: 1, b: '3'}", "store \"s\": the value of \"b\" is \"2\", not \"3\""),
        ("{s: {a: '1'}", "{s: {}", "step 2 of `then`: store \"s\": the value of \"a\" is \"1\", not null"),
        (
            "after_ms: 60000",
            "after_ms: 0",
            "step 2 of `then`: store \"s\": the value of \"b\" is \"2\", not null",
        ),
        ("after_ms: 60000", "after_ms: 9999999999999", "9999999999999 ms, which is more than ten years"),
        (
            "input: [{timestamp: 5}]",
            "position: view\ninput: []",
            "keeps state, which is possible only in a stage",
        ),
    ] {
        let fails = plugin_test(KEEPING, &WITH_STATE.replacen(right, wrong, 1), &[]);
        assert_eq!(fails.status.code(), Some(1), "{wrong}: {}", fails.stderr);
        assert!(fails.stdout.contains(expected), "{wrong}: {}", fails.stdout);
    }
}

#[test]
fn a_component_without_cases_needs_their_names() {
    // Tests run in the directory of the package, which has no cases.
    let ended = millstream(&["plugin", "test", FILTER]);
    assert!(ended.stderr.contains("name the files of the cases"), "{}", ended.stderr);
}

const SINK: &str = "\
- name: counts by a field, and commits
  config: {field: 1}
  offset: 100
  input: [{value: 'a,x'}, {value: 'b,y'}, {value: 'c,x'}]
  output: [{key: x, value: '2', topic: output, partition: 0}, {key: y, value: '1'}]
  committed: 3
- name: has nothing to do
  config: {field: 1}
  input: []
  output: []
  wait_ms: 100
";

const SOURCE: &str = "\
- name: sends lines, and is done
  config: {file: f, skip_lines: 1}
  files: {f: \"head\\na\\nb\"}
  output: [{value: a, headers: {line: '1'}}, {value: b}]
  position: \"8 3 4ffafe2e28eff33a 6f43a3da\"
  end: finished
- name: goes on where it was
  config: {file: f, follow: true}
  files: {f: \"head\\na\\nb\\n\"}
  found_position: \"7 2\"
  output: [{value: b}]
- name: fails for another position
  config: {file: f}
  files: {f: \"\"}
  found_position: here
  output: []
  end: {failed: not written by this plugin}
";

#[test]
fn cases_of_sinks_check_outputs_and_committed_offsets() {
    let ended = plugin_test(COUNTER, SINK, &[]);
    let stdout = &ended.stdout;
    assert!(stdout.contains("ok      ") && stdout.contains("cases.yaml: counts by a field"), "{stdout}");
    // The plugin waits forever, because there is nothing to commit.
    let late = "it was not done after 100 ms; it should have ended with what is expected of it done";
    assert!(stdout.contains(late), "{stdout}");
    assert!(ended.stderr.contains("1 of 2 cases failed"), "{}", ended.stderr);
    let wrong = SINK.replace("committed: 3", "committed: 2").replace("value: '2'", "value: '3'");
    let ended = plugin_test(COUNTER, &wrong.replace("wait_ms: 100", "wait: 0.1s"), &[]);
    for expected in [late, "3 records are committed, not 2", "output 0: value is \"2\", not \"3\""] {
        assert!(ended.stdout.contains(expected), "{expected}: {}", ended.stdout);
    }
}

#[test]
fn cases_of_sources_check_outputs_and_positions() {
    let ended = plugin_test(FILE_LINES, SOURCE, &[]);
    assert!(ended.status.success() && ended.stdout.contains("3 passed"), "{}", ended.stdout);
    assert!(ended.stderr.is_empty(), "{}", ended.stderr);
    let wrong = SOURCE
        .replace("position: \"8 3 4ffafe2e28eff33a 6f43a3da\"", "position: \"9 3\"")
        .replace("end: finished", "end: {again: x}");
    let ended = plugin_test(FILE_LINES, &wrong, &[]);
    for expected in [
        "the position is \"8 3 4ffafe2e28eff33a 6f43a3da\", not \"9 3\"",
        "it said that its work is done; it should have ended to be",
    ] {
        assert!(ended.stdout.contains(expected), "{expected}: {}", ended.stdout);
    }
    let ungranted = "name: n\nconfig: {file: f}\noutput: []\n";
    let ended = plugin_test(FILE_LINES, ungranted, &[]);
    let refused = "the plugin imports files, which the case does not grant to a source";
    assert!(ended.stdout.contains(refused), "{}", ended.stdout);
    let no_case = plugin_test(FILE_LINES, "name: n\noutputs: []\n", &[]);
    assert!(no_case.stderr.contains("which have name and output, and a sink's input"), "{}", no_case.stderr);
}

#[test]
fn a_case_with_impossible_values_fails_and_names_them() {
    let failed = |plugin: &str, fields: &str, expected: &str| {
        let ended = plugin_test(plugin, &format!("name: n\noutput: []\n{fields}\n"), &[]);
        assert_eq!(ended.status.code(), Some(1), "{fields}: {}", ended.stderr);
        assert!(ended.stdout.contains(expected), "{fields}: {}", ended.stdout);
    };
    let of_transform = |fields: &str, expected: &str| {
        failed(HOSTILE, &format!("input: [{{value: a}}, {{value: b}}]\n{fields}"), expected);
    };
    of_transform("to: []", "`to` names no topic");
    of_transform("offset: -1", "offset is -1, but must be between 0 and");
    of_transform("offset: 9223372036854775807", "offset is 9223372036854775807, but must be");
    of_transform("partition: -1", "partition is -1, but must be between 0 and 99999");
    of_transform("limits: {memory_bytes_max: 5}", "memory_bytes_max is 5, but must be between");
    of_transform("secrets: {../token: x}", "\"../token\" is a path");
    failed(
        FILE_LINES,
        "partitions: 99999999999",
        "partitions is 99999999999, but must be between 1 and 100000",
    );
    let missing = "input: [{value: a}]\ntopic: t\npartition: 3\nto: [t]";
    failed(COUNTER, missing, "topic \"t\" has no partition 3: `partitions` is 1");
}
