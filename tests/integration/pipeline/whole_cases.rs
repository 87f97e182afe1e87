//! `millstream test`: the cases of whole pipelines, which run without a node.

use super::*;

/// Runs `millstream test` in a directory.
fn test_in(dir: &Path, args: &[&str]) -> Ended {
    let mut command = Command::new(env!("CARGO_BIN_EXE_millstream"));
    run_to_end(command.current_dir(dir).arg("test").args(args).env_remove("MILLSTREAM_LOG"))
}

fn project(pipeline: &str, cases: &str) -> TempDir {
    let (dir, _) = pipeline_file(pipeline);
    fs::write(dir.path().join("pipeline.test.yaml"), cases).expect("the directory is writable");
    dir
}

#[track_caller]
fn assert_passes(pipeline: &str, cases: &str, count: usize) {
    let ended = test_in(project(pipeline, cases).path(), &[]);
    assert!(ended.status.success(), "{}{}", ended.stdout, ended.stderr);
    assert!(ended.stdout.ends_with(&format!("\n{count} passed\n")), "{}", ended.stdout);
}

#[test]
fn the_case_in_the_manual_passes() {
    let manual = include_str!("../../../docs/guides/testing.md");
    let block = |first: &str| {
        manual.split(first).nth(1).and_then(|rest| rest.split("```").next()).expect("it is there")
    };
    assert_passes(block("# sales.yaml\n"), block("# sales.test.yaml\n"), 1);
}

#[test]
fn stdin_and_stdout_are_topics_and_undeclared_ones_follow_their_inputs() {
    let pipeline = "\
pipeline: p
sources: {in: {plugin: builtin:stdin, to: lines}}
stages: {copy: {from: lines, to: copies}}
sinks: {out: {from: copies, plugin: builtin:stdout}}
";
    let records = "[{value: a, partition: 2}]";
    assert_passes(
        pipeline,
        &format!(
            "{{name: n, partitions: {{lines: 3}}, input: {{lines: {records}}}, output: {{copies: {records}}}}}"
        ),
        1,
    );
}

const WINDOWS: &str = "\
pipeline: windows
topics: {clicks: {partitions: 3}, minutes: {partitions: 2}}
stages:
  hours:
    from: minutes
    plugin: builtin:aggregate
    config: {by: [], window: 1h, values: {clicks: {sum: clicks}}}
    to: hours
  minutes:
    from: clicks
    plugin: builtin:aggregate
    config: {by: [page], window: 1m, values: {clicks: count}}
    to: minutes
";

#[test]
fn a_case_moves_both_clocks_and_ends_the_input() {
    let cases = "\
- name: the wall clock closes the windows of idle inputs
  input: {clicks: [{key: a, value: {page: x}}, {key: b, value: {page: x}}]}
  then:
    - {after: 89s, output: {minutes: []}}
    - {after: 2s, output: {minutes: [{fields: {page: x, clicks: 2}}], hours: []}}
    - {after: 30d, output: {minutes: [], hours: [{fields: {clicks: 2}}]}}
- name: event time closes windows, and later records are late
  input: {clicks: [{value: {page: x}, timestamp: 1000}, {value: {page: x}, timestamp: 61000, partition: 2}]}
  then:
    - {event_time: 59999, output: {minutes: []}}
    - {event_time: 60000, output: {minutes: [{fields: {start: 0, clicks: 1}}]}}
    - {input: {clicks: [{value: {page: x}, timestamp: 2000}]}, late: {minutes: 1}}
    - {end: true, output: {minutes: [{fields: {start: 60000}}], hours: [{fields: {clicks: 2}}]}, late: {hours: 0}}
- name: a backlog stays open
  input: {clicks: [{value: {page: x}, timestamp: 1000}, {value: {page: x}, timestamp: 61000}]}
  output: {minutes: []}
  then: [{after: 1d, output: {minutes: [{fields: {start: 0}}], hours: []}}]
";
    assert_passes(WINDOWS, cases, 3);
}

#[test]
fn timers_fire_and_values_expire_at_their_time() {
    let calls = "[{call: stores.write, store: s, changes: [{key: a, value: '1', lifetime_ms: 60000}]}, \
                 {call: timers.set, timers: [{clock: wall, at: 31000, key: k}]}]";
    let pipeline = format!(
        "pipeline: p\nplugins: {{keeping: {{file: {}, config: {{calls: {calls}}}}}}}\nstages: {{keep: {{from: a, plugin: keeping, to: b}}}}",
        test_plugins::CONFORMANCE_KEEPING
    );
    let cases = "\
name: timers
now: 1000
input: {a: [x]}
output: {b: [{}]}
then:
  - {after: 29999ms, output: {b: []}}
  - {after: 1ms, output: {b: [{fields: {key: k}, timestamp: 31000}]}, state: {keep: {s: {a: 1}}}}
  - {after: 30s, state: {keep: {s: {}}}}
";
    assert_passes(&pipeline, cases, 1);
}

const SHOP: &str = "\
pipeline: shop
topics: {orders: {partitions: 2}}
plugins:
  notify: {file: missing.wasm, grants: {secrets: token}}
  hide: {file: builtin:pseudonymize, config: {fields: [card]}, grants: {secrets: pseudonyms}}
ingests:
  check: {topic: orders, plugin: builtin:filter, config: {field: amount, gte: 10}}
  guard: {topic: rich, plugin: builtin:filter, config: {field: amount, lt: 100}}
views: {public: {from: orders, plugin: hide}}
stages:
  enrich: {from: public, tables: {customer: customers}, plugin: builtin:enrich, config: {table: customer, missing: reject}, to: rich}
sinks: {notify: {from: rich, plugin: notify}}
";

#[test]
fn ingests_views_tables_and_secrets_work_without_the_sink() {
    let cases = "\
- name: all parts
  secrets: {pseudonyms: 0123456789abcdef}
  tables: {customer: {c1: Ada}}
  input: {orders: [{key: c1, value: {amount: 5}}, {key: c1, value: {amount: 15}}, '{', {key: c1, value: {amount: 500}}]}
  refused: {orders: [ingest check rejects]}
  output: {public: [{value: {amount: 15}}, {}], rich: [{key: c1, value: {amount: 15, customer: Ada}}]}
  then:
    - tables: {customer: {c1: null}}
      input: {orders: [{key: c1, value: {amount: 20}}]}
      stopped: {enrich: c1}
      output: {rich: []}
";
    assert_passes(SHOP, cases, 1);
}

const LARGE: &str = "\
variables: {}
pipeline: large
stages:
  keep:
    from: all
    plugin: builtin:filter
    config:
      field: n
      gte: ${LIMIT:-10}
    to: some
    on_error: {dead_letter: bad}
";

#[test]
fn differences_and_mistakes_fail() {
    let cases = "\
- {name: differs, input: {all: [{value: {n: 11}}]}, output: {some: [{value: {n: 12}}]}}
- {name: passes, set: {LIMIT: 20}, input: {all: [{value: {n: 11}}, x]}, output: {some: []}}
- {name: nothing, input: {all: [x]}}
- {name: topic, output: {sone: []}}
- {name: variable, set: {LIMT: 1}, output: {some: []}}
- {name: unwritten, output: {all: []}}
";
    let dir = project(LARGE, cases);
    let ended = test_in(dir.path(), &["pipeline.yaml", "--json"]);
    assert_eq!(ended.status.code(), Some(1));
    let reports: Value = serde_json::from_str(&ended.stdout).expect("JSON");
    let found = |at: usize, list: &str| reports[at][list][0].as_str().unwrap_or_default();
    for (at, expected) in [
        (0, "value.n is 11, not 12"),
        (2, "checks nothing"),
        (3, "did you mean \"some\"?"),
        (4, "did you mean \"LIMIT\"?"),
        (5, "nothing writes to all"),
    ] {
        assert!(
            found(at, "problems").contains(expected) && reports[at]["passed"] == false,
            "{}",
            reports[at]
        );
    }
    assert!(found(1, "notes").starts_with("keep has rejected 1 record(s)"), "{}", reports[1]);
    assert!(test_in(dir.path(), &["--name", "passes"]).status.success());
    assert_eq!(test_in(dir.path(), &["--name", "absent"]).status.code(), Some(2));
    let (empty, _) = pipeline_file(LARGE);
    assert!(test_in(empty.path(), &[]).stderr.contains("there are no cases"));
}

#[test]
fn update_records_outputs_and_keeps_the_rest() {
    let before = "\
# Large numbers.
- name: new
  input: {all: [{file: lines.txt}]}   # from Windows

- name: changed
  input: {all: [{value: {n: 11}}, {value: {n: 12}}]}
  output:
    some:
      - {fields: {n: 11}}   # fits
      # no longer fits
      - {value: {n: 13}}
- {name: in a file, input: {all: [{file: lines.txt}]}, output: {some: [{file: some.jsonl}]}}
";
    let dir = project(LARGE, before);
    fs::write(dir.path().join("lines.txt"), "\u{feff}{\"n\":10}\r\n{\"n\":1}").expect("it is writable");
    let ended = test_in(dir.path(), &["--update"]);
    assert!(ended.stdout.ends_with("0 passed, 3 updated\n"), "{}{}", ended.stdout, ended.stderr);
    let after = before
        .replace("Windows\n", "Windows\n  output:\n    bad: []\n    some:\n      - {value: {n: 10}}\n")
        .replace("   # fits", "  # fits")
        .replace("n: 13", "n: 12");
    let read = |name: &str| fs::read_to_string(dir.path().join(name)).expect("it is there");
    assert_eq!((read("pipeline.test.yaml"), read("some.jsonl")), (after, "{\"n\":10}\n".to_owned()));
    assert!(test_in(dir.path(), &[]).status.success());
}
