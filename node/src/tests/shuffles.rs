//! Tests of repartition topics whose processed records are deleted.

use std::sync::Arc;
use std::time::Duration;

use millstream_api::pipelines::{ResetOutcome, ResetRequest};
use millstream_api::position::Position;
use millstream_api::stage::StageState;
use millstream_base::testing::patience;
use millstream_base::testing::tasks::until;
use millstream_client::{ClientPort, Cluster, PortConfig, TIMESTAMP_EARLIEST, each_keyed_record, offsets_at};
use millstream_pipelines::group_client;
use millstream_pipelines::testing::PIPELINE;
use millstream_record::BatchBuilder;
use millstream_runtime::clock::SystemClock;
use millstream_runtime::stage::{Commit, OutputBatch, StagePort as _, TopicPartition};
use serde_json::{Value, json};
use tokio::time::{Instant, sleep};

use super::test_node::{TOPICS, TestNode};

const RECORDS: u32 = 3000;
const SHUFFLE: &str = "__by.p.s";
const SUM: &str = "stages: {s: {from: in, plugin: builtin:aggregate, config: {by: [a], values: {total: {sum: n}}}, to: out}}";

fn cluster(node: &TestNode) -> Arc<Cluster> {
    Arc::new(Cluster::new(Arc::clone(&node.connector), "test", "User:millstream"))
}

fn partition(topic: &str) -> TopicPartition {
    TopicPartition { topic: topic.into(), partition: 0 }
}

/// Starts a node that has added up the numbers below `RECORDS`. Number `n` comes `n` ms after the returned time.
async fn start() -> (TestNode, i64) {
    let node = TestNode::start(&[]).await;
    node.apply(node.request("p", &[TOPICS, SUM])).await.unwrap();
    let first_ms = SystemClock::shared().wall_ms() - i64::from(RECORDS);
    let mut batch = BatchBuilder::new(1 << 20);
    for n in 0..RECORDS {
        let value = json!({"a": "x", "n": n}).to_string();
        batch.append(first_ms + i64::from(n), None, Some(value.as_bytes()), []).unwrap();
    }
    let bytes = batch.finish().unwrap().into();
    let port =
        ClientPort::open(Arc::clone(&node.connector), PortConfig::new("test", "", Vec::new()), &node.tasks);
    let outputs = vec![OutputBatch { topic: "in".into(), partition: 0, records: RECORDS, bytes }];
    port.commit(Commit { outputs, ..Commit::default() }).await.unwrap();
    port.close().await;
    until_summed_from(&node, 0).await;
    (node, first_ms)
}

/// Waits until the last result is the sum of the numbers from `first` on, and their offsets are committed.
async fn until_summed_from(node: &TestNode, first: u32) {
    let cluster = cluster(node);
    let expected: u32 = (first..RECORDS).sum();
    let began = Instant::now();
    loop {
        let committed = group_client(&cluster, "p.s.by").last_committed(&[partition(SHUFFLE)]).await;
        let is_read =
            committed.unwrap_or_default().values().any(|(offset, _)| *offset >= i64::from(RECORDS - first));
        let mut last = Vec::new();
        let mut take = |_: &[u8], value: Option<&[u8]>| last = value.unwrap_or_default().to_vec();
        each_keyed_record(&cluster, &partition("out"), &mut take).await.unwrap();
        let last: Value = serde_json::from_slice(&last).unwrap_or_default();
        if is_read && last["total"] == expected {
            return;
        }
        assert!(began.elapsed() < patience(), "the total of {last} is not {expected}");
        sleep(Duration::from_millis(20)).await;
    }
}

/// Returns the log start offset of the repartition topic.
async fn log_start(node: &TestNode) -> i64 {
    let starts = offsets_at(&cluster(node), &[partition(SHUFFLE)], TIMESTAMP_EARLIEST).await.unwrap();
    starts[&partition(SHUFFLE)]
}

async fn trim(node: &TestNode) -> i64 {
    node.internals.trim_shuffles().await;
    log_start(node).await
}

async fn reset(node: &TestNode, to: Position) -> Result<ResetOutcome, String> {
    let request = ResetRequest { to, topics: Vec::new(), partitions: Vec::new(), force: false };
    node.pause("p", Some("s"), true).await.unwrap();
    let outcome = node.reset("p", Some("s"), &request, Box::new(|| Ok(()))).await;
    node.pause("p", Some("s"), false).await.unwrap();
    outcome.map_err(|error| error.to_string())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_reset_shuffles_deleted_records_again() {
    let (node, first_ms) = start().await;
    let kept_from = trim(&node).await;
    assert!((1000..2100).contains(&kept_from), "{kept_from}");
    let refused = reset(&node, Position::Offset(5)).await.unwrap_err();
    assert!(refused.contains("reset p/s.by") && refused.contains("--force"), "{refused}");
    // After the first of these, the topic begins at offset 0, but lacks records.
    for (to, first) in [(Position::Timestamp(first_ms + 1500), 1500), (Position::Beginning, 0)] {
        let outcome = reset(&node, to).await.unwrap();
        assert_eq!(outcome.stages.iter().map(|of| of.stage.as_str()).collect::<Vec<_>>(), ["s.by", "s"]);
        until_summed_from(&node, first).await;
    }
    let kept_from = trim(&node).await;
    assert!(kept_from > 0);
    assert_eq!(reset(&node, Position::Offset(kept_from)).await.unwrap().stages.len(), 1);
    node.node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn paused_stages_and_pipelines_without_a_plan_keep_their_records() {
    let (node, _) = start().await;
    node.pause("p", None, true).await.unwrap();
    let before = log_start(&node).await;
    assert_eq!(trim(&node).await, before);
    let (mut document, version) = node.document();
    document.plan = None;
    node.broker.metadata().put_document(PIPELINE, "p", document.to_bytes(), Some(version)).await.unwrap();
    node.pause("p", None, false).await.unwrap();
    assert_eq!(trim(&node).await, before);
    node.node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_stage_without_offsets_does_not_count_only_the_records_that_are_left() {
    let (node, _) = start().await;
    assert!(trim(&node).await > 0);
    let (mut document, version) = node.document();
    document.text = document.text.replace("to: out}", "to: out, group: other}");
    node.broker.metadata().put_document(PIPELINE, "p", document.to_bytes(), Some(version)).await.unwrap();
    until(|| node.queries.stages().iter().any(|of| of.stage == "s" && of.state == StageState::Failed)).await;
    node.node.stop().await;
}
