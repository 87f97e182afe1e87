//! Tests of resetting offsets, positions and state.

use std::fs;
use std::time::Duration;

use millstream_api::pipelines::ResetRequest;
use millstream_api::position::Position;
use millstream_api::stage::StageState;
use millstream_base::testing::tasks::in_time;
use millstream_broker::metadata::Command;
use millstream_client::{ClientPort, PortConfig};
use millstream_pipelines::testing::PAUSES;
use millstream_runtime::stage::StagePort as _;

use super::test_node::{STAGE, TOPICS, TestNode, stage_with_state};

/// Symptom: a source continued at its old position after a reset. Cause: its broker had not applied the pause yet, and
/// saved that position after the reset. Fix: the reset waits until all brokers have paused the source.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_reset_waits_until_the_source_is_paused_on_its_broker() {
    let granted = tempfile::tempdir().unwrap();
    fs::write(granted.path().join("x.csv"), "1\n").unwrap();
    let granted = [("plugin.files.dirs", granted.path().to_str().unwrap())];
    let first = TestNode::start(&granted).await;
    let second = first.join("2", &granted).await;
    assert_eq!(first.apply(first.request_source()).await.unwrap().warnings, []);
    let is_first = first.internals.runs_sources(&first.snapshot());
    let (running, other) = if is_first { (&first, &second) } else { (&second, &first) };

    let pausing = running.internals.lock_pauses().await;
    let paused = br#"{"pipeline": true}"#.to_vec();
    other.broker.metadata().put_document(PAUSES, "p", paused, None).await.unwrap();
    let to_beginning =
        ResetRequest { to: Position::Beginning, topics: Vec::new(), partitions: Vec::new(), force: false };
    let mut reset = Box::pin(other.reset("p", Some("s"), &to_beginning, Box::new(|| Ok(()))));
    let early = tokio::time::timeout(Duration::from_secs(1), reset.as_mut()).await;
    assert!(early.is_err(), "the source still runs: {early:?}");
    drop(pausing);
    reset.await.unwrap();
    assert_eq!(running.queries.stages()[0].state, StageState::Paused);
    second.node.stop().await;
    first.node.stop().await;
}

/// Symptom: a pipeline could not be reset because the topic of one of its stages did not exist. And if one group was
/// in use, the error did not say that earlier stages had been reset.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_reset_skips_missing_topics_and_its_error_names_the_stages_already_reset() {
    let node = TestNode::start(&[]).await;
    let topics = "topics: {in: {partitions: 1}, gone: {partitions: 1}, out: {partitions: 1}}";
    let stages = "stages: {a: {from: in, plugin: f, to: out}, b: {from: gone, plugin: f, to: out}, c: {from: in, to: out}}";
    node.apply(node.request("p", &[topics, stages])).await.unwrap();
    node.pause("p", None, true).await.unwrap();
    let topic_id = node.broker.metadata().image().topic("gone").unwrap().id;
    node.broker.metadata().propose(Command::DeleteTopic { topic_id }).await.unwrap();
    let to_beginning =
        ResetRequest { to: Position::Beginning, topics: Vec::new(), partitions: Vec::new(), force: false };
    let reset = node.reset("p", None, &to_beginning, Box::new(|| Ok(()))).await.unwrap();
    assert_eq!(reset.stages.iter().map(|stage| stage.partitions.len()).collect::<Vec<_>>(), [1, 0, 1]);

    // A misspelt topic is not passed over.
    let topics = vec!["in".to_owned(), "inn".to_owned()];
    let misspelt = node
        .reset("p", Some("a"), &ResetRequest { topics, ..to_beginning.clone() }, Box::new(|| Ok(())))
        .await;
    assert!(misspelt.unwrap_err().to_string().contains("does not read all of these topics"));

    let config = PortConfig::new("test", "p.c", vec!["in".into()]);
    let outsider = ClientPort::open(node.connector.clone(), config, &node.tasks);
    let joined = async { while outsider.poll(Duration::from_secs(1)).await.unwrap().assigned.is_empty() {} };
    in_time(joined).await;
    let refused = node.reset("p", None, &to_beginning, Box::new(|| Ok(()))).await.unwrap_err().to_string();
    assert!(refused.starts_with("group \"p.c\" has active members"), "{refused}");
    assert!(refused.ends_with("; already reset: a, b"), "{refused}");
    outsider.close().await;
    node.node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_stage_that_goes_back_loses_its_state() {
    // That setting is for clients.
    let node = TestNode::start(&[("delete.topic.enable", "false")]).await;
    node.apply(node.request("p", &[TOPICS, STAGE])).await.unwrap();
    node.internals.ensure_changelog(&stage_with_state("p", "s", &["in"])).await.unwrap();
    node.pause("p", None, true).await.unwrap();
    node.write_record().await;
    let changelog = || node.broker.metadata().image().topic("__state.p.s").unwrap().id;
    let before = changelog();
    let reset = async |to, partitions| {
        let reset = node
            .reset(
                "p",
                Some("s"),
                &ResetRequest { to, topics: Vec::new(), partitions, force: false },
                Box::new(|| Ok(())),
            )
            .await;
        reset.map(|outcome| outcome.stages[0].state_deleted).map_err(|error| error.to_string())
    };
    assert_eq!(reset(Position::End, vec![0]).await, Ok(false));
    let part = reset(Position::Beginning, vec![0]).await.unwrap_err();
    assert!(part.contains("can only be deleted as a whole"), "{part}");
    assert_eq!(changelog(), before);
    assert_eq!(reset(Position::Beginning, Vec::new()).await, Ok(true));
    assert_ne!(changelog(), before);
    node.node.stop().await;
}
