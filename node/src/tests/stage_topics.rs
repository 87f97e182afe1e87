//! Tests of views, changelogs and repartition topics.

use millstream_api::pipelines::ResetRequest;
use millstream_api::position::Position;
use millstream_base::testing::tasks::until;
use millstream_broker::metadata::{Command, ConfigResource};
use millstream_runtime::stage::StageSpec;

use super::test_node::{STAGE, TOPICS, TestNode, stage_with_state};

/// Symptom: a topic could not be deleted, because it had a view that no pipeline defined. Cause: a broker had died,
/// or lost its controller, after it wrote only one of view and document. Fix: views follow the documents.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn views_are_what_pipelines_define() {
    let node = TestNode::start(&[]).await;
    let views = || node.broker.views().iter().map(|view| view.name.to_string()).collect::<Vec<_>>();
    node.apply(node.request("q", &[TOPICS, STAGE])).await.unwrap();
    node.broker.put_view("orphan", "in").await.unwrap();
    node.apply(node.request("p", &["views: {v: {from: in, plugin: f}}"])).await.unwrap();
    assert_eq!(views(), ["v"]);
    node.broker.delete_view("v").await.unwrap();
    assert!(node.internals.sync_views().await);
    assert_eq!(views(), ["v"]);
    node.remove("p".to_owned()).await.unwrap();
    assert_eq!(views(), [""; 0]);
    node.node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_changelog_has_the_partitions_of_its_input() {
    let node = TestNode::start(&[]).await;
    let topics = "topics: {in: {partitions: 3}, other: {partitions: 1}, out: {partitions: 1}}";
    let request = node.request("a", &[topics, "stages: {b.c: {from: in, plugin: f, to: out}}"]);
    node.apply(request.clone()).await.unwrap();
    let stage = stage_with_state("a", "b.c", &["in"]);
    node.internals.ensure_changelog(&stage).await.unwrap();
    let changelog = || node.broker.metadata().image().topic("__state.a.b.c").unwrap().clone();
    let first = changelog();
    assert_eq!(first.partition_count(), 3);
    assert!(node.broker.metadata().managed_topics().contains(&first));
    assert_eq!(node.broker.topic_config("__state.a.b.c", "cleanup.policy").unwrap(), "compact");

    // State continues, like the offsets.
    node.remove("a".to_owned()).await.unwrap();
    node.apply(request).await.unwrap();
    node.internals.ensure_changelog(&stage).await.unwrap();
    assert_eq!(changelog().id, first.id);

    assert_eq!(node.internals.check_standby(&stage), None);
    let alone = node.internals.check_standby(&StageSpec { standby: 1, ..stage }).unwrap().to_string();
    assert!(alone.contains("gets 0 of 1 standby(s)") && alone.contains("run 2 brokers"), "{alone}");

    let refused = |pipeline, name, from: &[&str]| {
        node.internals.check_changelog(&stage_with_state(pipeline, name, from)).unwrap_err().to_string()
    };
    let unequal = refused("a", "new", &["in", "other"]);
    assert!(unequal.contains("in has 3, other has 1"), "{unequal}");
    let moved = refused("a", "b.c", &["other"]);
    assert!(moved.contains("`millstream topic delete __state.a.b.c`"), "{moved}");
    let same = refused("a.b", "c", &["in"]);
    assert!(same.contains("\"c\" and a/b.c would both store their state in topic __state.a.b.c"), "{same}");
    let read = node.request("q", &["stages: {s: {from: __state.a.b.c, to: out}}"]);
    let own = node.apply(read).await.unwrap_err().to_text();
    assert!(own.contains("is an internal topic of the broker"), "{own}");
    node.node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_repartition_topic_is_like_the_input() {
    let node = TestNode::start(&[]).await;
    let input = "topics: {in: {partitions: 3, config: {retention.ms: 7000000}}, out: {partitions: 1}}";
    let by = "stages: {s: {from: in, by: a, to: out, on_error: skip}}";
    node.apply(node.request("p", &[input, by])).await.unwrap();
    let topic = || node.broker.metadata().image().topic("__by.p.s").cloned();
    let first = topic().unwrap();
    assert_eq!(first.partition_count(), 3);
    assert!(node.broker.metadata().managed_topics().contains(&first));
    assert_eq!(node.broker.topic_config("__by.p.s", "retention.ms").unwrap(), "7000000");
    let read = node.request("q", &["stages: {s: {from: __by.p.s, to: out}}"]);
    let own = node.apply(read).await.unwrap_err().to_text();
    assert!(own.contains("is an internal topic of the broker"), "{own}");

    // The records that the writer sends again replace its earlier ones.
    node.pause("p", Some("s.by"), true).await.unwrap();
    let request =
        ResetRequest { to: Position::Beginning, topics: Vec::new(), partitions: Vec::new(), force: false };
    let running = node.reset("p", Some("s.by"), &request, Box::new(|| Ok(()))).await.unwrap_err().to_string();
    assert!(running.contains("stage p/s is not paused"), "{running}");
    node.pause("p", None, true).await.unwrap();
    let reset = node.reset("p", Some("s.by"), &request, Box::new(|| Ok(()))).await.unwrap();
    assert_eq!(reset.stages.iter().map(|reset| reset.stage.as_str()).collect::<Vec<_>>(), ["s.by", "s"]);
    let emptied = topic().unwrap();
    assert_ne!(emptied.id, first.id);
    assert_eq!(emptied.partition_count(), 3);

    // Without `by`, the stage needs no such topic.
    node.apply(node.request("p", &[input, STAGE])).await.unwrap();
    until(|| topic().is_none()).await;
    node.node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_repartition_topic_follows_only_higher_defaults() {
    let node = TestNode::start(&[]).await;
    node.apply(node.request("p", &[TOPICS, "stages: {s: {from: in, by: a, to: out}}"])).await.unwrap();
    let defaults = [("log.retention.ms", "1000"), ("message.max.bytes", "3000000")];
    let changes = defaults.map(|(key, value)| (key.to_owned(), Some(value.to_owned()))).into();
    let command = Command::ConfigChange { resource: ConfigResource::Broker(None), changes };
    node.broker.metadata().propose(command).await.unwrap();
    let config = |topic: &str, key: &str| node.broker.topic_config(topic, key).unwrap();
    until(|| config("__by.p.s", "max.message.bytes") == "3000000").await;
    assert_eq!([config("in", "retention.ms"), config("__by.p.s", "retention.ms")], ["1000", "604800000"]);
    node.node.stop().await;
}

/// Regression: a node compared only with the limits that it found at its start.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_repartition_topic_follows_a_limit_that_is_raised_across_a_restart() {
    let first = TestNode::start(&[]).await;
    first.apply(first.request("p", &[TOPICS, "stages: {s: {from: in, by: a, to: out}}"])).await.unwrap();
    until(|| first.snapshot().version("pipeline-input-limits", "all") > 0).await;
    let resource = ConfigResource::Topic(first.broker.metadata().image().topic("__by.p.s").unwrap().id);
    let changes = [("retention.ms".to_owned(), Some("5000".to_owned()))].into();
    first.broker.metadata().propose(Command::ConfigChange { resource, changes }).await.unwrap();
    let dir = first.stop().await;

    let node = TestNode::start_in(dir, &[("message.max.bytes", "3000000")]).await;
    let config = |key: &str| node.broker.topic_config("__by.p.s", key).unwrap();
    until(|| config("max.message.bytes") == "3000000").await;
    assert_eq!(config("retention.ms"), "5000", "an administrator's lower limit stays");
    node.node.stop().await;
}
