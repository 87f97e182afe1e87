//! Writes `docs/reference/metrics.md` from the metrics of a new node, and fails when the page has drifted from them.

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::path::Path;

use super::families;
use super::promlint::{new_node, registered};

const INTRODUCTION: &str = "\
# Metrics

This page is written from the metrics of a new node by a test: `MILLSTREAM_UPDATE=1 cargo test -p millstream-node --lib metrics::reference` writes it again.

`GET /metrics` on the admin listener shows the metrics of one broker, and `promtool check metrics` accepts all of them. [Production](../guides/production.md#alerts) names those to alert on. A metric without a unit counts the things that its meaning names. A histogram has a series for each bucket (`_bucket`), the sum (`_sum`) and the number of observations (`_count`).

| metrics | labels |
| --- | --- |
| `millstream_request…` | `api`; errors also have `error`, Kafka's name of the error |
| `millstream_topic_…`, `millstream_ingest_…`, `millstream_view_…` | `topic`, which is `(others)` for topics beyond the first 1,000; batches and records of ingests and views also have `outcome` |
| `millstream_group_lag_records` | `group`, `topic`; the 1,000 first |
| `millstream_groups` | `protocol`, which is `classic` or `consumer`; `state`, as in `millstream group list` |
| `millstream_log_dir_…` | `dir`, the path of the log dir |
| `millstream_certificate_valid_seconds` | `listener`, a name of `listener.security.protocol.map` |
| `millstream_stage_…` | `pipeline`, `stage`, which is also the name of a source, sink, ingest or view; errors also have `kind`, and what a plugin takes has `plugin` |
| `millstream_plugin_…` | `pipeline`, `plugin`; a plugin's own metrics also have `name`, and HTTP requests have `outcome` |

| metric | type | unit | meaning |
| --- | --- | --- | --- |
";

/// Words of a metric's name that are its unit.
const UNITS: [&str; 5] = ["seconds", "bytes", "records", "batches", "partitions"];

/// The types of metrics that may have no series on a new node. The registry does not show the type of a metric
/// without series.
const WITHOUT_SERIES: [(&str, &[&str]); 3] = [
    (
        "counter",
        &[
            "millstream_ingest_batches",
            "millstream_ingest_records",
            "millstream_log_dir_refused_appends",
            "millstream_plugin_counter",
            "millstream_plugin_http_requests",
            "millstream_request_errors",
            "millstream_stage_batches_in",
            "millstream_stage_bytes_in",
            "millstream_stage_bytes_out",
            "millstream_stage_commits",
            "millstream_stage_errors",
            "millstream_stage_plugin_cpu_seconds",
            "millstream_stage_plugin_failed_calls",
            "millstream_stage_plugin_records_in",
            "millstream_stage_plugin_records_out",
            "millstream_stage_plugin_rollbacks",
            "millstream_stage_plugin_throttled_seconds",
            "millstream_stage_records_in",
            "millstream_stage_records_late",
            "millstream_stage_records_out",
            "millstream_stage_records_rejected",
            "millstream_topic_in_bytes",
            "millstream_topic_in_records",
            "millstream_topic_out_bytes",
            "millstream_topic_out_records",
            "millstream_view_batches",
            "millstream_view_records",
        ],
    ),
    (
        "gauge",
        &[
            "millstream_certificate_valid_seconds",
            "millstream_group_lag_records",
            "millstream_groups",
            "millstream_log_dir_damaged_partitions",
            "millstream_log_dir_disk_free_bytes",
            "millstream_log_dir_disk_size_bytes",
            "millstream_log_dir_writable",
            "millstream_plugin_gauge",
            "millstream_stage_expiring_records",
            "millstream_stage_lag",
            "millstream_stage_lost_records",
            "millstream_stage_parked_records",
            "millstream_stage_plugin_instances",
            "millstream_stage_plugin_memory_bytes",
            "millstream_stage_state_bytes",
            "millstream_stage_state_keys",
            "millstream_stage_state_restored_ratio",
        ],
    ),
    (
        "histogram",
        &[
            "millstream_ingest_duration_seconds",
            "millstream_plugin_histogram",
            "millstream_stage_plugin_call_seconds",
            "millstream_stage_plugin_swap_seconds",
            "millstream_view_duration_seconds",
        ],
    ),
];

/// The type and the help text of a metric.
type Metric = (Option<&'static str>, String);

/// Returns the metrics in the debug text of registries, by name. The text of each registry begins with its prefix.
fn all_registered(registry: &str) -> BTreeMap<String, Metric> {
    let mut metrics = BTreeMap::new();
    for part in registry.split("prefix: Some(Prefix(\"").skip(1) {
        let (prefix, rest) = part.split_once('"').expect("a prefix ends with a quotation mark");
        for (name, help) in registered(rest) {
            let name = format!("{prefix}_{name}");
            let known = WITHOUT_SERIES.iter().find(|(_, names)| names.contains(&name.as_str()));
            let kind = known.map(|(kind, _)| *kind);
            metrics.insert(name, (kind, help));
        }
    }
    metrics
}

fn reference(openmetrics: &str, registry: &str) -> String {
    let mut metrics = all_registered(registry);
    for family in families(openmetrics) {
        let kinds = ["counter", "gauge", "histogram", "info"];
        let kind = kinds.into_iter().find(|kind| *kind == family.kind);
        let before = metrics.insert(family.name.to_owned(), (kind, family.help.to_owned()));
        let expected = before.and_then(|(kind, _)| kind);
        assert!(expected.is_none() || expected == kind, "{} is a {}", family.name, family.kind);
    }
    let mut page = INTRODUCTION.to_owned();
    for (name, (kind, help)) in metrics {
        let kind = kind.unwrap_or_else(|| panic!("add the type of {name} to WITHOUT_SERIES"));
        let suffix = match kind {
            "counter" => "_total",
            "info" => "_info",
            _ => "",
        };
        let unit = name.split('_').find(|word| UNITS.contains(word)).unwrap_or_default();
        let help = help.trim_end_matches('.');
        writeln!(page, "| `{name}{suffix}` | {kind} | {unit} | {help}. |")
            .expect("a string takes everything");
    }
    page
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_reference_matches_the_metrics() {
    let dir = tempfile::tempdir().unwrap();
    let node = new_node(dir.path()).await;
    let expected = reference(&node.parts.metrics.text().await.unwrap(), &node.parts.metrics.registered());
    node.stop().await;
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("../docs/reference/metrics.md");
    if std::env::var_os("MILLSTREAM_UPDATE").is_some() {
        std::fs::write(&path, &expected).unwrap();
    }
    let found = std::fs::read_to_string(&path).unwrap_or_default();
    assert!(
        found == expected,
        "docs/reference/metrics.md has drifted from the code: run this test with MILLSTREAM_UPDATE=1"
    );
}
