//! Tests of times like `30s` and sizes like `50MiB` in pipeline files.

use super::super::spec::parse;

fn file(limits: &str) -> String {
    format!(
        "pipeline: p\ntopics: {{b: {{config: {{retention.ms: 7d, retention.bytes: -1}}}}}}\n\
         plugins: {{own: {{file: own.wasm, limits: {{{limits}}}}}}}\nstages: {{s: {{from: a, to: b, plugin: own}}}}"
    )
}

#[test]
fn times_and_sizes_become_numbers() {
    let spec =
        parse("p.yaml", &file("memory_bytes_max: 50MiB, call_timeout_ms: 30s, init_timeout_ms: 70")).unwrap();
    let limits = &spec.plugins[0].limits;
    assert_eq!(
        (limits.memory_bytes_max, limits.call_timeout_ms, limits.init_timeout_ms),
        (50 << 20, 30_000, 70)
    );
    assert_eq!(spec.topics[0].config["retention.ms"], "604800000");
    assert_eq!(spec.topics[0].config["retention.bytes"], "-1");
}

#[test]
fn wrong_times_and_sizes_are_refused_with_the_reason() {
    for (limits, reason) in [
        ("call_timeout_ms: 0.5ms", "is \"0.5ms\"; the value must be a whole number of milliseconds"),
        ("call_timeout_ms: -1s", "is \"-1s\"; the value must not be negative"),
        ("call_timeout_ms: 0s", "is 0, but must be from 1 to"),
        ("call_timeout_ms: 5MiB", "is \"5MiB\"; write a time like"),
        ("state_bytes_max: 99999999999TiB", "the value is too large"),
        ("handles_max: 5s", "is not a whole number"),
    ] {
        let problems = parse("p.yaml", &file(limits)).unwrap_err();
        assert!(problems.len() == 1 && problems[0].to_string().contains(reason), "{problems:?}");
    }
}
