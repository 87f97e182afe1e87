//! The demo's pipeline counts the errors of each minute in the log, also if the node is killed or the demo runs again.

use super::runners::read_pairs;
use super::*;

const MINUTES: &str = "access-log.per-minute";

/// The number of errors of each minute, like `2015-05-17T10:05`.
type ByMinute = BTreeMap<String, u64>;

fn sample() -> Vec<String> {
    let file = Path::new(env!("CARGO_MANIFEST_DIR")).join("examples/access-log/access.log");
    let text = fs::read_to_string(file).expect("the example is there");
    text.lines().map(str::to_owned).collect()
}

/// Returns the minute and the status of a line. All valid lines of the sample are of May 2015, in UTC.
fn request(line: &str) -> Option<(String, u16)> {
    let (_, rest) = line.split_once('[')?;
    let (time, rest) = rest.split_once("] \"")?;
    let (_, rest) = rest.split_once("\" ")?;
    let status: u16 = rest.get(..3)?.parse().ok()?;
    let (day, clock) = time.split_once("/May/2015:")?;
    Some((format!("2015-05-{day}T{}", &clock[..5]), status))
}

fn by_hour(lines: &[String]) -> Value {
    let mut hours: BTreeMap<String, BTreeMap<u16, u64>> = BTreeMap::new();
    for (minute, status) in lines.iter().filter_map(|line| request(line)) {
        *hours.entry(format!("{}:00:00Z", &minute[..13])).or_default().entry(status).or_default() += 1;
    }
    assert_eq!(hours.values().flat_map(BTreeMap::values).sum::<u64>(), 310);
    json!(hours)
}

fn plain_computation(lines: &[String]) -> ByMinute {
    let mut minutes = ByMinute::new();
    for (minute, _) in lines.iter().filter_map(|line| request(line)).filter(|(_, status)| *status >= 400) {
        *minutes.entry(minute).or_default() += 1;
    }
    assert_eq!(minutes.values().sum::<u64>(), 45, "{minutes:?}");
    minutes
}

/// Returns the last count of each minute. Each error must have added one to the count before, once.
fn counted(node: &Node) -> ByMinute {
    let mut minutes = ByMinute::new();
    for (minute, value) in read_pairs(node, MINUTES) {
        let value: Value = serde_json::from_str(&value).expect("JSON");
        let count = minutes.entry(minute.clone()).or_default();
        *count += 1;
        assert_eq!(value, json!({"time": minute, "errors": *count}));
    }
    minutes
}

#[test]
fn the_errors_of_each_minute_are_exact_even_if_the_node_is_killed() {
    let lines = sample();
    let expected = plain_computation(&lines);
    let node = Node::start();
    succeed(&apply(&node, &access_log_pipeline()));
    // It retries the records that the node has not acknowledged.
    let producer = producer(&node.bootstrap());
    let (first, second) = lines.split_at(lines.len() / 2);
    send(&producer, first);
    assert!(until(|| !counted(&node).is_empty()), "{:#}\n{}", status(&node), node.stderr());
    send(&producer, second);
    let node = node.kill().start();
    producer.flush(patience()).expect("everything is acknowledged");
    assert!(until(|| counted(&node) == expected), "{:#}\n{}", status(&node), node.stderr());

    let scanned = admin(&node, &["state", "export", "access-log/per-minute/totals"]);
    assert!(scanned.status.success(), "{}", scanned.stderr);
    assert_eq!(scanned.stdout.lines().count(), expected.len(), "{}", scanned.stdout);
    assert!(node.stop().status.success());
}

/// Runs the demo on free ports, and returns its report.
fn demo(data_dir: &str) -> Value {
    let (any, dir) = ("127.0.0.1:0", data_dir);
    let ended = millstream(&["demo", "--json", "--listen", any, "--admin", any, "--data-dir", dir]);
    assert!(ended.status.success(), "{}{}", ended.stdout, ended.stderr);
    // The next line says where the data is.
    let report = ended.stdout.lines().next().expect("a report");
    serde_json::from_str(report).expect("JSON")
}

#[test]
fn the_demo_continues_its_counts_in_the_same_directory() {
    let expected = plain_computation(&sample());
    let dir = TempDir::new().expect("a temporary directory");
    for run in 1..=2 {
        let report = demo(&text(&dir.path().join("data")));
        let by_minute: ByMinute =
            expected.iter().map(|(minute, errors)| (minute.clone(), errors * run)).collect();
        assert_eq!(report["by_minute"], json!(by_minute), "run {run}: {report:#}");
        assert_eq!((&report["kept"], &report["by_status"]["404"]), (&json!(45), &json!(37)), "run {run}");
        // No window is written twice.
        let (hours, late) = if run == 1 { (by_hour(&sample()), 0) } else { (json!({}), 310) };
        assert_eq!((&report["by_hour"], &report["late"]), (&hours, &json!(late)), "run {run}");
    }
}
