//! Tests of ports with real brokers: that of the same node, and that of another node.

mod chains;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use millstream_broker::clock::SystemClock;
use millstream_broker::config::{BrokerConfig, TopicConfigs};
use millstream_broker::hooks::Hooks;
use millstream_broker::metadata::Command;
use millstream_broker::run::{Listeners, Starting};
use millstream_client::TRANSACTION_TIMEOUT;
use millstream_record::BatchBuilder;
use millstream_runtime::stage::{
    Commit, CommittedOffset, FetchedPartition, OutputBatch, StagePort, port_contract,
};
use millstream_runtime::state::{Changelog, ChangelogPart, StateError};
use prometheus_client::registry::Registry;
use tempfile::TempDir;
use tokio::net::TcpListener;

use super::*;

/// Starts a broker, which joins the cluster of the broker with the inter-broker address `join`. Returns the broker
/// and its own inter-broker address.
async fn start(node_id: i32, dir: &TempDir, join: Option<&str>) -> (Arc<RunningBroker>, String) {
    let node_id = node_id.to_string();
    let mut flags = vec![
        ("node.id", node_id.as_str()),
        ("data.dir", dir.path().to_str().unwrap()),
        ("listeners", "PLAINTEXT://127.0.0.1:0"),
        ("log.retention.ms", "-1"),
        ("offsets.topic.num.partitions", "1"),
    ];
    flags.extend(join.map(|join| ("cluster.join", join)));
    let config = BrokerConfig::from_flags(&flags).unwrap();
    let bind = || TcpListener::bind("127.0.0.1:0");
    let listeners = Listeners { clients: vec![bind().await.unwrap()], brokers: bind().await.unwrap() };
    let address = listeners.brokers.local_addr().unwrap().to_string();
    let mut registry = Registry::default();
    let (clock, hooks) = (SystemClock::shared(), Hooks::default());
    let starting = Starting::default();
    let broker = RunningBroker::start(config, clock, hooks, &mut registry, listeners, &starting).await;
    (Arc::new(broker.unwrap()), address)
}

async fn check(broker: &Arc<RunningBroker>, node_id: i32) {
    let tasks = TaskTracker::new();
    let connector = NodeConnector::new(Arc::clone(broker), BrokerId(node_id), tasks.clone());
    let ports = LocalPorts(Arc::new(connector));
    for delivery in Delivery::ALL {
        let [source, target] = topics(delivery);
        port_contract::check(&ports, &source, &target, delivery).await;
    }
    drop(ports);
    tasks.close();
    tasks.wait().await;
}

fn topics(delivery: Delivery) -> [String; 2] {
    ["source", "target"].map(|topic| format!("{topic}.{}", delivery.name()))
}

async fn create_topics(broker: &RunningBroker) {
    for topic in Delivery::ALL.into_iter().flat_map(topics) {
        create_topic(broker, &topic).await;
    }
}

async fn create_topic(broker: &RunningBroker, topic: &str) {
    broker.ensure_topic(topic, Some(1), TopicConfigs::default()).await.unwrap();
}

/// Symptom: one of three nodes ran all tasks of every stage that reads few partitions. Cause: partitions are assigned
/// in the order of the members' ids, which began with the node. Fix: nodes take turns, and the first node differs
/// between stages.
#[test]
fn partitions_are_spread_over_nodes() {
    let nodes = [1, 2, 10].map(BrokerId);
    let mut first = BTreeSet::new();
    for stage in 0..20 {
        let client_id = format!("millstream-p-s{stage}");
        let members =
            (0..12).flat_map(|task| nodes.map(|node| (instance_id(&client_id, None, task, node), node)));
        let in_order: Vec<BrokerId> = members.collect::<BTreeMap<_, _>>().into_values().collect();
        for turn in in_order.chunks(nodes.len()) {
            assert_eq!(BTreeSet::from_iter(turn), BTreeSet::from_iter(&nodes), "{in_order:?}");
        }
        first.insert(in_order[0]);
    }
    assert_eq!(first, BTreeSet::from(nodes), "each is the first at some stages");
}

/// Symptom: two stages fenced each other without end. Cause: stage `c` of pipeline `a-b` and stage `b-c` of pipeline
/// `a` had the same transactional id. Fix: its parts are separated by a character that names can't contain.
#[test]
fn each_task_has_a_transactional_id_of_its_own() {
    let mut ids = BTreeSet::new();
    for (pipeline, stage) in [("a-b", "c"), ("a", "b-c")] {
        for (from, task, node_id) in [("", 0, 1), ("in", 0, 1), ("in", 1, 1), ("in", 0, 2)] {
            let request = PortRequest {
                pipeline: pipeline.to_owned(),
                stage: stage.to_owned(),
                stored_as: None,
                group: String::new(),
                // A source reads no topics.
                from: from.split_whitespace().map(Arc::from).collect(),
                task,
                delivery: Delivery::ExactlyOnce,
                changelog: None,
                reads_as: String::new(),
                writes_as: String::new(),
                skips: millstream_runtime::stage::SkipReporter::default(),
                is_strict: false,
                fetch_bytes_max: None,
                chain: None,
            };
            let id = transactional_id(&request, BrokerId(node_id));
            assert!(ids.insert(id.clone()), "{id} is there twice");
        }
    }
}

#[tokio::test]
async fn ports_of_the_nodes_own_broker_fulfil_the_contract() {
    let dir = tempfile::tempdir().unwrap();
    let (broker, _) = start(1, &dir, None).await;
    create_topics(&broker).await;
    check(&broker, 1).await;
    broker.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn ports_of_another_broker_fulfil_the_contract() {
    let dirs = [(); 2].map(|()| tempfile::tempdir().unwrap());
    let (first, address) = start(1, &dirs[0], None).await;
    // The first broker is alone, so it leads all partitions.
    create_topics(&first).await;
    let (second, _) = start(2, &dirs[1], Some(&address)).await;
    check(&second, 2).await;
    second.stop().await;
    first.stop().await;
}

/// Writes records to "source".
async fn write(port: &impl StagePort, records: u32) {
    write_to("source", port, records).await;
}

async fn write_to(topic: &str, port: &impl StagePort, records: u32) {
    port.commit(Commit { outputs: vec![output(topic, records)], ..Commit::default() }).await.unwrap();
}

fn output(topic: &str, records: u32) -> OutputBatch {
    let mut batch = BatchBuilder::new(1024);
    for _ in 0..records {
        batch.append(1, None, Some(b"value"), []).unwrap();
    }
    let bytes = batch.finish().unwrap().into();
    OutputBatch { topic: topic.into(), partition: 0, records, bytes }
}

async fn fetched(port: &impl StagePort) -> FetchedPartition {
    let found = async {
        loop {
            let mut polled = port.poll(Duration::from_millis(200)).await.unwrap();
            if let Some(fetched) = polled.fetched.pop() {
                return fetched;
            }
        }
    };
    // This deadline is an assertion: it is shorter than the time for which tests let a chain wait.
    tokio::time::timeout(Duration::from_secs(20), found).await.expect("records come in time")
}

#[tokio::test]
async fn a_topic_that_is_created_again_is_read_from_its_beginning() {
    let dir = tempfile::tempdir().unwrap();
    let (broker, _) = start(1, &dir, None).await;
    create_topic(&broker, "source").await;
    let tasks = TaskTracker::new();
    let connector = NodeConnector::new(Arc::clone(&broker), BrokerId(1), tasks.clone());
    let config = PortConfig::new("test", "group", vec!["source".into()]);
    let port = ClientPort::open(Arc::new(connector), config, &tasks);
    write(&port, 3).await;
    assert_eq!(fetched(&port).await.position, 0);
    let offset = |next_offset| CommittedOffset {
        topic: "source".into(),
        partition: 0,
        next_offset,
        metadata: "plugin@1".into(),
    };
    port.commit(Commit { offsets: vec![offset(2)], ..Commit::default() }).await.unwrap();

    let topic_id = broker.metadata().image().topic("source").unwrap().id;
    broker.metadata().propose(Command::DeleteTopic { topic_id }).await.unwrap();
    create_topic(&broker, "source").await;
    write(&port, 5).await;
    // The stage commits its batches in flight when it learns that the topic is another one.
    port.commit(Commit { offsets: vec![offset(3)], ..Commit::default() }).await.unwrap();
    assert_eq!(fetched(&port).await.position, 0, "the new topic is read from its beginning");
    port.commit(Commit { offsets: vec![offset(5)], ..Commit::default() }).await.unwrap();
    port.close().await;
    tasks.close();
    tasks.wait().await;
    broker.stop().await;
}

/// Reads as a plugin's thread does, whose runtime has only timers.
async fn read_elsewhere(
    backend: &StateBackend,
    changelog: &Changelog,
    from: i64,
) -> Result<ChangelogPart, StateError> {
    let (backend, changelog) = (backend.clone(), changelog.clone());
    let read = move || {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_time().build().unwrap();
        runtime.block_on(backend.changelogs.read(&changelog, from))
    };
    let thread = std::thread::spawn(read);
    tokio::task::spawn_blocking(move || thread.join().unwrap()).await.unwrap()
}

#[tokio::test]
async fn a_changelog_is_read_to_its_end_and_not_beyond() {
    let dir = tempfile::tempdir().unwrap();
    let (broker, _) = start(1, &dir, None).await;
    let (tasks, stop) = (TaskTracker::new(), CancellationToken::new());
    let connector = Arc::new(NodeConnector::new(Arc::clone(&broker), BrokerId(1), tasks.clone()));
    let clock = millstream_runtime::clock::SystemClock::shared();
    let backend =
        state_backend(&connector, Arc::new(StateStores::new(dir.path(), 1 << 30, 100, clock)), stop.clone());
    let name = millstream_runtime::state::changelog_topic("p", "s");
    let (pipeline, stage, reads_as) = ("p".to_owned(), "s".to_owned(), "User:plugin/p/f".to_owned());
    let changelog =
        Changelog { pipeline, stage, topic: name.as_str().into(), partition: 0, reads_as, is_strict: false };
    let missing = backend.changelogs.bounds(&changelog).await.unwrap_err();
    assert!(
        matches!(&missing, StateError::Unavailable(text) if text.contains("apply the pipeline")),
        "{missing}"
    );

    create_topic(&broker, &name).await;
    let port = ClientPort::open(connector.clone(), PortConfig::new("test", "", Vec::new()), &tasks);
    write_to(&name, &port, 3).await;
    write_to(&name, &port, 2).await;
    let bounds = backend.changelogs.bounds(&changelog).await.unwrap();
    assert_eq!((bounds.start_offset, bounds.stable_offset, bounds.end_offset), (0, 5, 5));
    let other = Changelog { partition: 1, ..changelog.clone() };
    let missing = backend.changelogs.bounds(&other).await.unwrap_err();
    assert!(missing.to_string().contains("has no partition 1"), "{missing}");
    for (from, next_offset) in [(0, 5), (3, 5), (1, 5), (5, 5)] {
        let part = read_elsewhere(&backend, &changelog, from).await.unwrap();
        assert_eq!((part.next_offset, part.batches.is_empty()), (next_offset, from == 5));
    }
    let beyond = backend.changelogs.read(&changelog, 6).await.unwrap_err();
    assert!(matches!(beyond, StateError::Damaged(_)), "{beyond}");

    backend.changelogs.delete_before(&changelog, "another id", 5).await.unwrap_err();
    backend.changelogs.delete_before(&changelog, &bounds.topic_id, 3).await.unwrap();
    let missed = loop {
        match backend.changelogs.read(&changelog, 2).await {
            Ok(part) => assert!(part.batches.is_empty()),
            Err(error) => break error,
        }
    };
    assert!(matches!(missed, StateError::Damaged(_)), "{missed}");
    assert_eq!(backend.changelogs.read(&changelog, 3).await.unwrap().next_offset, 5);

    // An empty changelog of the same name has another id, and its offsets are others.
    broker.delete_own_topic(&name).await.unwrap();
    create_topic(&broker, &name).await;
    write_to(&name, &port, 9).await;
    let replaced = backend.changelogs.read(&changelog, 5).await.unwrap_err();
    assert!(matches!(replaced, StateError::Damaged(_)), "{replaced}");
    let of_new = backend.changelogs.bounds(&changelog).await.unwrap();
    assert!(of_new.topic_id != bounds.topic_id && of_new.end_offset == 9, "{of_new:?}");
    assert_eq!(backend.stores.open(&changelog, &of_new.topic_id).unwrap().saved(), Ok(None));

    port.close().await;
    stop.cancel();
    let stopped = backend.changelogs.read(&changelog, 0).await.unwrap_err();
    assert_eq!(stopped, StateError::Unavailable("this node stops".to_owned()));
    tasks.close();
    tasks.wait().await;
    broker.stop().await;
}

/// Symptom: a stage could not commit while a follower hung. Cause: the coordinator aborted each transaction at the
/// time at which its writes succeeded. Fix: transactions may be open for longer, and every broker allows that.
#[test]
fn a_transaction_may_wait_for_a_follower_that_hangs() {
    let timeout_ms = i32::try_from(TRANSACTION_TIMEOUT.as_millis()).unwrap();
    let broker = BrokerConfig::from_flags(&[]).unwrap();
    assert!(i64::from(timeout_ms) >= 2 * broker.replica_lag_time_max_ms);
    let with_limit = |ms: i32| {
        let limit = ms.to_string();
        BrokerConfig::from_flags(&[("transaction.max.timeout.ms", limit.as_str())])
    };
    assert!(with_limit(timeout_ms).is_ok());
    assert!(with_limit(timeout_ms - 1).is_err());
}
