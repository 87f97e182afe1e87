//! Runs the jobs of `examples/jobs`, and compares their results with plain computations.

use std::collections::BTreeSet;
use std::process::Command;

use super::*;

fn examples() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("examples")
}

/// Runs a job to the end of its input, and returns the records that it prints.
fn run(job: &Path, input: &Path) -> Vec<Value> {
    let output = Command::new(env!("CARGO_BIN_EXE_millstream"))
        .args(["run", &text(job), "--until-end"])
        .stdin(fs::File::open(input).expect("the input is there"))
        .output()
        .expect("it starts");
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    serde_json::Deserializer::from_slice(&output.stdout)
        .into_iter()
        .map(|record| record.expect("JSON"))
        .collect()
}

#[test]
fn the_cases_of_the_jobs_pass() {
    let reports = succeed(&millstream(&["test", &text(&examples().join("jobs")), "--json"]));
    assert_eq!(reports.as_array().map(Vec::len), Some(6), "{reports:#}");
}

#[test]
fn distinct_clients_agree_with_a_plain_computation() {
    let log = examples().join("access-log/access.log");
    let lines = fs::read_to_string(&log).unwrap();
    let mut hours = BTreeMap::<String, BTreeSet<&str>>::new();
    // The sample has lines that are cut, or that have no real time or status.
    let is_request =
        |line: &&str| line.contains("/May/2015:") && !line.ends_with(" HT") && !line.contains("\" OK ");
    for line in lines.lines().filter(is_request) {
        let (who, time) = line.split_once('[').unwrap();
        let hour = format!("2015-05-{}T{}:00:00Z", &time[..2], &time[12..14]);
        hours.entry(hour).or_default().insert(who.split_whitespace().nth_back(2).unwrap());
    }
    let expected: Vec<Value> =
        hours.iter().map(|(hour, clients)| json!({"hour": hour, "clients": clients.len()})).collect();
    assert_eq!(run(&examples().join("jobs/clients.yaml"), &log), expected);
}

#[test]
fn each_paid_order_is_written_once() {
    let dir = TempDir::new().unwrap();
    fs::create_dir(dir.path().join("shop")).unwrap();
    for file in ["paid-orders.yaml", "shop/customers.jsonl", "shop/orders.jsonl", "shop/payments.jsonl"] {
        fs::copy(examples().join("jobs").join(file), dir.path().join(file)).unwrap();
    }
    assert!(run(&dir.path().join("paid-orders.yaml"), Path::new("/dev/null")).is_empty());
    let expected = [
        "1,2026-03-01T10:04:00Z,Ada,London,19.90",
        "2,2026-03-01T10:02:00Z,Kenji,Kyoto,1250",
        "3,2026-03-01T10:20:00Z,\"Noor, Ltd.\",Cairo,7.5",
    ];
    assert_eq!(rows(&dir.path().join("out")), expected);
}

/// Returns the sorted rows of the CSV files in a directory, without their header lines.
pub(super) fn rows(dir: &Path) -> Vec<String> {
    let files = fs::read_dir(dir).expect("it exists").map(|entry| entry.expect("an entry").path());
    let texts = files.filter(|path| path.is_file()).map(|path| fs::read_to_string(path).expect("text"));
    let mut rows: Vec<String> =
        texts.flat_map(|text| text.lines().skip(1).map(str::to_owned).collect::<Vec<_>>()).collect();
    rows.sort();
    rows
}
