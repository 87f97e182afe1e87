//! Checks all metrics of a node against the rules of `promtool check metrics`.

use std::collections::BTreeSet;
use std::path::Path;

use millstream_broker::config::BrokerConfig;

use super::*;
use crate::Node;

const BASE_UNITS: [&str; 10] =
    ["amperes", "bytes", "celsius", "grams", "joules", "kelvin", "meters", "metres", "seconds", "volts"];
const OTHER_UNITS: [&str; 14] = [
    "minutes",
    "hours",
    "days",
    "weeks",
    "bits",
    "kelvins",
    "fahrenheit",
    "rankine",
    "inches",
    "yards",
    "miles",
    "calories",
    "pounds",
    "ounces",
];
const UNIT_PREFIXES: [&str; 18] = [
    "pico", "nano", "micro", "milli", "centi", "deci", "deca", "hecto", "kilo", "kibi", "mega", "mibi",
    "giga", "gibi", "tera", "tebi", "peta", "pebi",
];
const ABBREVIATIONS: [&str; 14] =
    ["s", "ms", "us", "ns", "sec", "b", "kb", "mb", "gb", "tb", "pb", "m", "h", "d"];
const TYPES: [&str; 4] = ["counter", "gauge", "histogram", "summary"];

/// Returns the problems of a name that do not depend on the metric's type.
fn lint_name(name: &str) -> Vec<&'static str> {
    let is_other_unit = |word: &str| {
        let mut prefixed = UNIT_PREFIXES.iter().filter_map(|prefix| word.strip_prefix(prefix));
        OTHER_UNITS.contains(&word)
            || prefixed.any(|unit| BASE_UNITS.contains(&unit) || OTHER_UNITS.contains(&unit))
    };
    let problems = [
        (name.split('_').any(is_other_unit), "not the base unit"),
        (name.split('_').any(|word| ABBREVIATIONS.contains(&word)), "an abbreviated unit"),
        (name.contains(|c: char| c == ':' || c.is_ascii_uppercase()), "not snake_case"),
    ];
    problems.into_iter().filter_map(|(is_bad, problem)| is_bad.then_some(problem)).collect()
}

/// Returns the problems of a family in the text format.
fn lint(family: &Family<'_>) -> Vec<&'static str> {
    let Family { name, help, kind, samples } = family;
    let is = |wanted: &str| *kind == wanted;
    let is_typed = !is("untyped");
    let has_suffix = |suffixes: &[&str]| suffixes.iter().any(|suffix| name.ends_with(suffix));
    let series = samples.iter().map(|sample| sample.rsplit_once(' ').map_or(*sample, |(series, _)| series));
    let series: BTreeSet<&str> = series.collect();
    let has_bound = samples.iter().any(|sample| sample.contains("{le=") || sample.contains(",le="));
    let problems = [
        (help.trim_matches(['.', ' ']).is_empty(), "no help"),
        (is_typed && is("counter") != has_suffix(&["_total"]), "_total is for counters, and all of them"),
        (is_typed && !is("gauge") && has_suffix(&["_timestamp_seconds"]), "a timestamp is a gauge"),
        (is_typed && !is("histogram") && has_suffix(&["_bucket", "_count", "_sum"]), "a reserved suffix"),
        (is_typed && !is("histogram") && has_bound, "a reserved label"),
        (is_typed && names_type(name, kind), "its type in its name"),
        (series.len() < samples.len(), "a series twice"),
    ];
    let problems = problems.into_iter().filter_map(|(is_bad, problem)| is_bad.then_some(problem));
    problems.chain(lint_name(name)).collect()
}

/// Returns the names and help texts of all metrics in the debug text of a registry. It includes metrics that have no
/// series yet, which `GET /metrics` does not show.
pub(super) fn registered(registry: &str) -> Vec<(String, String)> {
    let read = |descriptor: &str| {
        let (name, rest) = descriptor.split_once("\", help: \"").unwrap();
        let (help, rest) = rest.split_once("\", unit: ").unwrap();
        let unit = rest.strip_prefix("Some(").and_then(|unit| unit.split_once(')')).map(|(unit, _)| unit);
        let unit = unit.map(|unit| format!("_{}", unit.trim_start_matches("Other(").trim_matches('"')));
        (format!("{name}{}", unit.unwrap_or_default().to_lowercase()), help.to_owned())
    };
    registry.split("Descriptor { name: \"").skip(1).map(read).collect()
}

/// Starts a node that has no data.
pub(super) async fn new_node(dir: &Path) -> Node {
    let any = "127.0.0.1:0";
    let flags = [
        ("data.dir", dir.to_str().unwrap()),
        ("listeners", any),
        ("admin.listener", any),
        ("inter.broker.listener", any),
    ];
    Node::start(BrokerConfig::from_flags(&flags).unwrap()).await.unwrap()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn all_metrics_follow_the_rules_of_promtool() {
    let dir = tempfile::tempdir().unwrap();
    let node = new_node(dir.path()).await;
    let openmetrics = node.parts.metrics.text().await.unwrap();
    assert!(openmetrics.ends_with("\n# EOF\n"), "{openmetrics}");
    let text = to_text_format(&openmetrics);
    let shown = families(&text);
    let names: BTreeSet<&str> = shown.iter().map(|family| family.name).collect();
    assert_eq!(names.len(), shown.len(), "a family has one place");
    for name in ["millstream_build_info", "millstream_connections", "process_cpu_seconds_total"] {
        assert!(names.contains(name), "{name} is missing in {text}");
    }
    for family in &shown {
        assert_eq!(lint(family), [""; 0], "{}", family.name);
    }
    let registered = registered(&node.parts.metrics.registered());
    assert!(registered.len() > 50, "{registered:?}");
    for (name, help) in registered {
        assert_eq!(lint_name(&name), [""; 0], "{name}");
        assert!(help.len() > 1, "{name} has no help");
        let suffix = name.rsplit('_').next().unwrap_or_default();
        assert!(
            !["total", "bucket", "count", "sum", "info"].contains(&suffix),
            "{name} has a reserved suffix"
        );
        // The names of three metrics are older than the rule: those of plugins' own metrics. They are untyped in the
        // text format.
        let is_known = TYPES.contains(&name.as_str());
        assert!(is_known || !TYPES.iter().any(|kind| names_type(&name, kind)), "{name} names its type");
    }
    node.stop().await;
}

#[test]
fn each_rule_reports_its_problem() {
    let family = |name, kind, samples: &[&'static str]| Family {
        name,
        help: "Help.",
        kind,
        samples: samples.to_vec(),
    };
    for (bad, problem) in [
        (family("a_seen", "counter", &[]), "_total is for counters, and all of them"),
        (family("a_total", "gauge", &[]), "_total is for counters, and all of them"),
        (family("a_start_timestamp_seconds", "histogram", &[]), "a timestamp is a gauge"),
        (family("a_count", "gauge", &[]), "a reserved suffix"),
        (family("a", "gauge", &["a{le=\"1\"} 1"]), "a reserved label"),
        (family("a_gauge", "gauge", &[]), "its type in its name"),
        (family("a", "gauge", &["a{b=\"c d\"} 1", "a{b=\"c d\"} 2"]), "a series twice"),
        (family("a_milliseconds", "gauge", &[]), "not the base unit"),
        (family("a_hours", "gauge", &[]), "not the base unit"),
        (family("a_ms", "gauge", &[]), "an abbreviated unit"),
        (family("aB", "gauge", &[]), "not snake_case"),
    ] {
        assert_eq!(lint(&bad), [problem], "{}", bad.name);
    }
    assert_eq!(lint(&Family { help: ".", ..family("a", "gauge", &[]) }), ["no help"]);
    assert_eq!(lint(&family("a_counter_total", "untyped", &[])), [""; 0]);
}
