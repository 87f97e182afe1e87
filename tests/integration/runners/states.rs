//! A stage with state over a cluster in memory: its counts are exact although partitions move, commits fail and records
//! crash the plugin.

use millstream_runtime::state::{MemoryStores, StateBackend, changelog_topic};

use super::*;

/// Returns a fixture with the plugin that counts the records of each key, and the stage that runs it.
pub(super) fn counting(on_error: OnError) -> (Fixture, StageSpec) {
    let mut fixture = Fixture::with(test_plugins::TALLY, Environment::default());
    let changelog = changelog_topic("test", "sink");
    fixture.cluster.create_topic(&changelog, 2);
    let (cluster, stores) = (Arc::new(fixture.cluster.clone()), Arc::new(MemoryStores::default()));
    let backend = StateBackend { changelogs: cluster.clone(), stores, placement: cluster };
    fixture.runtime = fixture.runtime.with_state(backend);
    let mut stage = StageSpec { runner: None, from: vec!["in".into()], ..fixture.sink("", on_error) };
    stage.plugins[0].config = "null".to_owned();
    (fixture, stage)
}

/// Appends records with one key to the first partition.
pub(super) fn append(fixture: &Fixture, values: &[&str]) {
    let mut batch = BatchBuilder::new(usize::MAX);
    for value in values {
        batch.append(1000, Some(b"k"), Some(value.as_bytes()), []).expect("a batch has room");
    }
    fixture.cluster.append("in", 0, &batch.finish().expect("it has records").into());
}

fn first_partition() -> TopicPartition {
    TopicPartition { topic: "in".into(), partition: 0 }
}

/// Returns what the stage writes for this many records, which all have the same key.
pub(super) fn counts(records: usize) -> Vec<String> {
    (1..=records).map(|count| count.to_string()).collect()
}

#[tokio::test]
async fn counts_go_on_when_a_partition_comes_back() {
    let (fixture, stage) = counting(OnError::Stop);
    fixture.apply(stage).await;
    for round in 1..=5 {
        append(&fixture, &["x"; 3]);
        fixture.until_committed(0, 3 * round).await;
        fixture.cluster.revoke([first_partition()]);
    }
    append(&fixture, &["x"]);
    fixture.until_committed(0, 16).await;
    fixture.runtime.shutdown().await;
    assert_eq!(fixture.values("out"), counts(16));
}

/// The second error leaves open whether the commit has taken effect, and in this cluster it has.
#[tokio::test]
async fn a_commit_that_fails_counts_nothing_twice() {
    let (fixture, stage) = counting(OnError::Stop);
    let errors = [PortError::Unavailable("test".to_owned()), PortError::Undecided("test".to_owned())];
    fixture.cluster.fail_commits(errors);
    fixture.apply(stage).await;
    for offset in 1..=4 {
        append(&fixture, &["x"]);
        fixture.until_committed(0, offset).await;
    }
    fixture.runtime.shutdown().await;
    assert_eq!(fixture.values("out"), counts(4));
}

/// Symptom: a group never finished its rebalance. Cause: after a call that had failed, the instance kept the partition's
/// state, and nobody could close it.
#[tokio::test]
async fn a_partition_can_leave_after_its_records_have_crashed_the_plugin() {
    let (fixture, stage) = counting(OnError::Skip);
    fixture.apply(stage).await;
    append(&fixture, &["x", "trap", "x"]);
    fixture.until_committed(0, 3).await;
    append(&fixture, &["trap"]);
    fixture.until_committed(0, 4).await;
    fixture.cluster.revoke([first_partition()]);
    append(&fixture, &["x"]);
    fixture.until_committed(0, 5).await;
    fixture.runtime.shutdown().await;
    assert_eq!(fixture.values("out"), counts(3));
}
