//! Tests of pipelines that are changed concurrently, and of what each node runs then.

use std::collections::BTreeMap;
use std::fs;

use millstream_api::pipelines::ApplyRequest;
use millstream_api::plugins::{DeployRequest, RollbackRequest};
use millstream_base::testing::tasks::until;
use millstream_broker::ids::PartitionIndex;
use millstream_broker::metadata::{Command, PartitionChange};
use millstream_pipelines::PipelineError;
use millstream_pipelines::testing::{Basis, PAUSES, PIPELINE};
use millstream_runtime::runner::POSITIONS_TOPIC;
use serde_json::json;

use super::test_node::{STAGE, TOPICS, TestNode};

/// Symptom: after a deployment and its rollback through one broker, others kept running the version that had been
/// rolled back. A pipeline also kept running that was deleted just after it was applied. Cause: when the first
/// version had started, the request for the next one was removed. Fix: what was started is compared with the newest
/// image.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_change_while_a_pipeline_starts_is_applied_after_it() {
    let node = TestNode::start(&[]).await;
    node.apply(node.request("p", &[TOPICS, STAGE])).await.unwrap();

    let hold = node.hold_checks().await;
    node.change_elsewhere().await;
    node.until_applying().await;
    let newest = node.change_elsewhere().await;
    drop(hold);
    until(|| node.internals.progress("p").runs == newest).await;

    let hold = node.hold_checks().await;
    node.change_elsewhere().await;
    node.until_applying().await;
    node.broker.metadata().delete_document(PIPELINE, "p", None).await.unwrap();
    drop(hold);
    until(|| node.queries.stages().is_empty() && node.internals.progress("p").runs == 0).await;
    node.node.stop().await;
}

/// Symptom: an acknowledged change was lost. Cause: a concurrent change through another broker had read the document
/// before, and replaced it. Fix: the second change starts again from the new document.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn concurrent_changes_are_both_made() {
    let node = TestNode::start(&[]).await;
    node.apply(node.request("p", &[TOPICS, STAGE])).await.unwrap();

    let hold = node.hold_checks().await;
    let request =
        DeployRequest { config: Some(json!({"field": "b", "exists": true})), ..DeployRequest::default() };
    let deploy = node.node.parts.deployments.deploy("p", "f", request.into(), Box::new(|| Ok(())));
    let others = async {
        node.until_applying().await;
        node.change_elsewhere().await;
        drop(hold);
    };
    let (deployed, ()) = tokio::join!(deploy, others);
    assert_eq!(deployed.unwrap().version, 2);
    let (document, newest) = node.document();
    assert!(document.text.contains("# changed") && document.versions["f"].active == 2, "{document:?}");

    // A file replaces no document that its author has not seen, and is not applied if it was not checked against the
    // newest pipelines.
    let put = |name: &'static str, replaces, newest| {
        let (node, document) = (&node, &document);
        async move { node.internals.put_document(name, document, Basis { replaces, newest: Some(newest) }).await }
    };
    assert!(matches!(put("p", newest - 1, newest).await, Err(PipelineError::Changed(_))));
    assert!(matches!(put("q", 0, newest - 1).await, Err(PipelineError::Overtaken(_))));
    assert!(put("q", 0, newest).await.is_ok());
    node.node.stop().await;
}

/// Symptom: a source ran on two brokers, and its records were duplicated. Cause: the broker that should stop it had to
/// check the pipeline first, was busy for minutes with the check of another change, or waited to apply pauses until a
/// reset was done. Fix: the source waits for none of these.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_source_that_moves_to_another_broker_stops_while_its_broker_is_busy() {
    let granted = tempfile::tempdir().unwrap();
    fs::write(granted.path().join("x.csv"), "1\n").unwrap();
    let granted = [("plugin.files.dirs", granted.path().to_str().unwrap())];
    let first = TestNode::start(&granted).await;
    let second = first.join("2", &granted).await;
    assert_eq!(first.apply(first.request_source()).await.unwrap().warnings, []);

    let is_first = first.internals.runs_sources(&first.snapshot());
    let (before, after) = if is_first { (&first, &second) } else { (&second, &first) };
    assert_eq!((before.queries.stages().len(), after.queries.stages().len()), (1, 0));
    let hold = before.hold_checks().await;
    before.change_elsewhere().await;
    before.until_applying().await;
    // As a reset does.
    let pausing = before.internals.lock_pauses().await;
    before.broker.metadata().put_document(PAUSES, "p", b"{}".to_vec(), None).await.unwrap();
    let image = before.broker.metadata().image();
    let positions = image.topic(POSITIONS_TOPIC).unwrap();
    let managed = before.broker.metadata().managed_topics();
    assert!(managed.contains(positions), "the controller adds replicas to the topic");
    let change = PartitionChange {
        topic_id: positions.id,
        partition: PartitionIndex(0),
        expected_partition_epoch: positions.partitions[0].partition_epoch,
        leader: Some(Some(after.broker.metadata().node_id())),
        isr: None,
        replicas: None,
    };
    before.broker.metadata().propose(Command::PartitionChange(change)).await.unwrap();
    until(|| before.queries.stages().is_empty() && after.queries.stages().len() == 1).await;
    drop(hold);
    drop(pausing);
    second.node.stop().await;
    first.node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_password_in_a_url_is_refused_but_a_stored_pipeline_with_one_starts() {
    let node = TestNode::start(&[]).await;
    let request = |url: &str| {
        let plugin =
            format!("plugins: {{f: {{file: builtin:filter, config: {{field: a, equals: '{url}'}}}}}}");
        let text = format!("pipeline: p\n{TOPICS}\n{plugin}\n{STAGE}\n");
        ApplyRequest { file: "p.yaml".to_owned(), text, plugins: BTreeMap::new() }
    };
    let refused = node.apply(request("http://me:hunter2@host")).await.unwrap_err().to_text();
    assert!(refused.contains("a URL contains a password") && !refused.contains("hunter2"), "{refused}");

    node.apply(request("http://host")).await.unwrap();
    let (document, read) = node.document();
    let older = String::from_utf8(document.to_bytes()).unwrap().replace("//host", "//me:hunter2@host");
    let metadata = node.broker.metadata();
    let read = metadata.put_document(PIPELINE, "p", older.into_bytes(), Some(read)).await.unwrap();
    until(|| node.internals.progress("p").runs == read).await;
    let mut versions = node.document().0.versions["f"].clone();
    versions.hide_passwords();
    assert_eq!(versions.active().config["equals"], "http://me:[secret]@host");
    node.node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn permissions_hold_for_the_document_that_is_changed() {
    let node = TestNode::start(&[]).await;
    node.apply(node.request("p", &[TOPICS, STAGE])).await.unwrap();
    let deployments = &node.node.parts.deployments;
    let request =
        DeployRequest { config: Some(json!({"field": "b", "exists": true})), ..DeployRequest::default() };
    deployments.deploy("p", "f", request.into(), Box::new(|| Ok(()))).await.unwrap();

    let (hold, permitted) = (node.hold_checks().await, node.version("p"));
    let permit = || if node.version("p") == permitted { Ok(()) } else { Err("refused".to_owned()) };
    let others = async {
        node.until_applying().await;
        node.change_elsewhere().await;
        drop(hold);
    };
    let (refused, ()) =
        tokio::join!(deployments.roll_back("p", "f", RollbackRequest::default(), Box::new(permit)), others);
    assert!(matches!(refused, Err(PipelineError::Forbidden(_))), "{refused:?}");
    assert_eq!(node.document().0.versions["f"].active, 2);
    node.node.stop().await;
}

/// Symptom: a rollback took 13 s. Cause: it waited for the check of another pipeline, which compiled a plugin. Fix: it
/// needs only its own pipeline's lock, and has a queue for checks without a compilation.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_rollback_waits_for_no_other_pipeline() {
    let node = TestNode::start(&[]).await;
    node.apply(node.request("p", &[TOPICS, STAGE])).await.unwrap();
    let deployments = &node.node.parts.deployments;
    let request =
        DeployRequest { config: Some(json!({"field": "b", "exists": true})), ..DeployRequest::default() };
    deployments.deploy("p", "f", request.into(), Box::new(|| Ok(()))).await.unwrap();

    let hold = (node.hold_compilations().await, node.internals.lock_changes("q").await);
    let rolled_back = deployments.roll_back("p", "f", Default::default(), Box::new(|| Ok(()))).await;
    assert_eq!(rolled_back.unwrap().version, 1);
    let newest = node.change_elsewhere().await;
    until(|| node.internals.progress("p").runs == newest).await;
    drop(hold);
    node.node.stop().await;
}
