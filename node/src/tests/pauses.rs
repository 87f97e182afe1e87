//! Tests of pausing and resuming stages, and of the lag of stages that do not run.

use millstream_api::pipelines::ResetRequest;
use millstream_api::position::Position;
use millstream_api::stage::StageState;
use millstream_base::testing::tasks::{in_time, until};
use millstream_pipelines::testing::PAUSES;

use super::test_node::{STAGE, TOPICS, TestNode};

/// A pause applies to all brokers, and lasts until the stage is resumed or the pipeline is deleted.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_stage_is_paused_on_all_brokers_until_it_is_resumed() {
    let first = TestNode::start(&[]).await;
    let second = first.join("2", &[]).await;
    let request = first.request("p", &[TOPICS, STAGE]);
    assert_eq!(first.apply(request.clone()).await.unwrap().warnings, []);
    let to_beginning =
        ResetRequest { to: Position::Beginning, topics: Vec::new(), partitions: Vec::new(), force: false };
    let refused =
        first.reset("p", Some("s"), &to_beginning, Box::new(|| Ok(()))).await.unwrap_err().to_string();
    assert!(refused.ends_with("pause it first: `millstream pipeline pause p/s`"), "{refused}");

    // Pausing does not need a check of the pipeline, which could fail.
    let hold = second.hold_checks().await;
    let outcome = first.pause("p", Some("s"), true).await.unwrap();
    assert_eq!((outcome.paused, outcome.warnings), (vec!["s".to_owned()], Vec::new()));
    let states = || [&first, &second].map(|node| node.queries.stages()[0].state.clone());
    assert_eq!(states(), [StageState::Paused, StageState::Paused]);
    drop(hold);
    assert_eq!(second.apply(request.clone()).await.unwrap().stages.paused, ["s"]);
    assert_eq!(states(), [StageState::Paused, StageState::Paused]);

    // The group has no members, so another broker can move its offsets.
    let reset = second.reset("p", Some("s"), &to_beginning, Box::new(|| Ok(()))).await.unwrap();
    assert_eq!(reset.stages[0].partitions.iter().map(|offset| offset.to).collect::<Vec<_>>(), [0]);
    assert_eq!(second.pause("p", None, false).await.unwrap().not_paused, ["s"]);
    assert!(!states().contains(&StageState::Paused), "{:?}", states());

    // Another pipeline of that name is not paused.
    first.pause("p", None, true).await.unwrap();
    first.remove("p".to_owned()).await.unwrap();
    assert!(first.broker.metadata().image().document(PAUSES, "p").is_none());
    assert_eq!(first.apply(request).await.unwrap().stages.started, ["s"]);
    second.node.stop().await;
    first.node.stop().await;
}

/// Symptom: pausing a stage took minutes, or returned while the stage still ran. Cause: it waited for the checks of
/// other changes, and did nothing if another client had just made the same change. Fix: pauses wait only for each
/// other, and each applies the newest document.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_stage_is_paused_at_once() {
    let node = TestNode::start(&[]).await;
    node.apply(node.request("p", &[TOPICS, STAGE])).await.unwrap();
    let hold = node.hold_checks().await;
    node.change_elsewhere().await;
    node.until_applying().await;
    let pausing = node.internals.lock_pauses().await;
    let pause = async {
        in_time(node.pause("p", Some("s"), true)).await.unwrap();
        node.queries.stages()[0].state.clone()
    };
    let same_change = async {
        let pauses = br#"{"stages": {"s": true}}"#.to_vec();
        node.broker.metadata().put_document(PAUSES, "p", pauses, None).await.unwrap();
        drop(pausing);
    };
    assert_eq!(tokio::join!(pause, same_change).0, StageState::Paused);
    drop(hold);
    node.node.stop().await;
}

/// Symptom: stages ran although an operator had paused them. Cause: a newer release had written the pauses in a form
/// that this one can't read, and all stages ran then. Fix: each stage stays as it is, and the status says why.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn stages_stay_as_they_are_if_their_pauses_can_not_be_read() {
    let node = TestNode::start(&[]).await;
    let stages = "stages: {a: {from: in, plugin: f, to: out}, b: {from: in, plugin: f, to: out}}";
    node.apply(node.request("p", &[TOPICS, stages])).await.unwrap();
    node.pause("p", Some("a"), true).await.unwrap();
    let are_paused = || {
        let states = node.queries.stages().into_iter().map(|stage| stage.state);
        states.map(|state| state == StageState::Paused).collect::<Vec<_>>()
    };
    let newer = br#"{"pipeline": "until tomorrow"}"#.to_vec();
    node.broker.metadata().put_document(PAUSES, "p", newer, None).await.unwrap();
    until(|| !node.queries.not_running().is_empty()).await;
    assert_eq!(are_paused(), [true, false]);
    let applied = node.apply(node.request("p", &[TOPICS, stages, "# changed"])).await.unwrap();
    let message = "can't read which of its stages are paused";
    assert!(applied.warnings.iter().any(|warning| warning.message.contains(message)), "{applied:?}");
    assert_eq!(are_paused(), [true, false]);

    let refused = node.pause("p", Some("a"), false).await.unwrap_err().to_string();
    assert!(refused.contains("pause or resume the whole pipeline first"), "{refused}");
    node.pause("p", None, false).await.unwrap();
    assert_eq!(are_paused(), [false, false]);
    until(|| node.queries.not_running().is_empty()).await;
    node.node.stop().await;
}

/// Symptom: a stage ran although it was paused. Cause: two clients had applied a new pipeline at the same time, and the
/// later one deleted the pauses of the first before it was refused. Fix: the pauses of a pipeline that exists stay.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_pauses_of_a_pipeline_that_exists_are_not_forgotten() {
    let node = TestNode::start(&[]).await;
    node.apply(node.request("p", &[TOPICS, STAGE])).await.unwrap();
    node.pause("p", Some("s"), true).await.unwrap();
    node.internals.forget_pauses("p").await.unwrap();
    assert!(node.broker.metadata().image().document(PAUSES, "p").is_some());
    node.node.stop().await;
}

/// Symptom: a plugin received records although it had been replaced while its stage was paused. Cause: a broker
/// resumed the stage before it had checked the new version. Fix: the stage waits for the check.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_stage_is_resumed_as_it_was_applied_last() {
    let node = TestNode::start(&[]).await;
    node.apply(node.request("p", &[TOPICS, STAGE])).await.unwrap();
    node.pause("p", Some("s"), true).await.unwrap();

    let hold = node.hold_checks().await;
    let applying = node.internals.lock_changes("p").await;
    // Through other brokers, the pipeline is changed and resumed.
    node.change_elsewhere().await;
    let metadata = node.broker.metadata();
    let resumed = metadata.put_document(PAUSES, "p", b"{}".to_vec(), None).await.unwrap();
    drop(applying);
    until(|| node.internals.progress("p").pauses == resumed).await;
    assert_eq!(node.queries.stages()[0].state, StageState::Paused);
    drop(hold);
    until(|| node.queries.stages()[0].state != StageState::Paused).await;
    node.node.stop().await;
}

/// Symptom: the lag of a failed stage was several times too high in a cluster. Cause: each broker reported the lag of
/// all partitions, and the status adds what they report. Fix: each reports the partitions that it leads.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_lag_of_a_failed_stage_is_counted_once() {
    let first = TestNode::start(&[]).await;
    let second = first.join("2", &[]).await;
    let topics = "topics: {in: {partitions: 2}, out: {partitions: 1}}";
    first.apply(first.request("p", &[topics, STAGE])).await.unwrap();
    first.pause("p", None, true).await.unwrap();
    for partition in [0, 1, 1] {
        first.write_record_to(partition).await;
    }

    // Each broker leads one partition, so each shows that it has measured.
    let lags = || [&first, &second].map(|node| node.queries.stages().first().map_or(0, |stage| stage.lag));
    until(|| matches!(lags(), [1, 2] | [2, 1])).await;
    second.node.stop().await;
    first.node.stop().await;
}
