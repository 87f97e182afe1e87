//! Tests with whole nodes in this process, whose pipelines are changed concurrently.

use std::collections::BTreeMap;
use std::fs;
use std::sync::{Arc, mpsc};
use std::time::Duration;

use millstream_broker::config::BrokerConfig;
use millstream_broker::ids::PartitionIndex;
use millstream_broker::metadata::{Command, PartitionChange};
use millstream_record::{BatchBuilder, Compression};
use millstream_runtime::batch;
use millstream_runtime::runner::POSITIONS_TOPIC;
use millstream_runtime::stage::{
    Commit, Delivery, KeyUse, OnError, OutputBatch, RetryPolicy, StageFailure, StagePort as _, StageSpec,
    StageState,
};
use serde_json::json;
use tempfile::TempDir;

use super::*;
use crate::client::{ClientPort, Cluster, PortConfig, retry};
use crate::node::document::{Basis, PAUSES, PIPELINE, PipelineDocument};
use crate::node::plugin_store::PluginStore;
use crate::node::{ApplyRequest, DeployRequest, Node, plugin_hash};
use crate::position::Position;

/// Long enough for a debug build on a busy machine.
const PATIENCE: Duration = Duration::from_secs(60);
const FILTER: &str = test_plugins::FILTER;
const FILE: &str = "f.wasm";
const TOPICS: &str = "topics: {in: {partitions: 1}, out: {partitions: 1}}";
const STAGE: &str = "stages: {s: {from: in, plugin: f, to: out}}";

struct TestNode {
    node: Node,
    dir: TempDir,
}

impl std::ops::Deref for TestNode {
    type Target = Arc<Pipelines>;

    fn deref(&self) -> &Self::Target {
        &self.node.parts.pipelines
    }
}

impl TestNode {
    async fn start(more: &[(&str, &str)]) -> Self {
        let dir = tempfile::tempdir().unwrap();
        let any = "127.0.0.1:0";
        let flags = [
            ("data.dir", dir.path().to_str().unwrap()),
            ("listeners", any),
            ("admin.listener", any),
            ("inter.broker.listener", any),
            // No broker must count as dead because the machine is busy.
            ("broker.session.timeout.ms", "60000"),
        ];
        let config = BrokerConfig::from_flags(&[&flags, more].concat()).unwrap();
        Self { node: Node::start(config).await.unwrap(), dir }
    }

    /// Starts another node of the same cluster.
    async fn join(&self, id: &str, more: &[(&str, &str)]) -> Self {
        let metadata = self.broker.metadata();
        let address = metadata.image().member(metadata.node_id()).unwrap().address.clone();
        Self::start(&[&[("node.id", id), ("cluster.join", &address)], more].concat()).await
    }

    /// Uploads the plugin `f`, and returns a request for a pipeline that uses it.
    fn request(&self, pipeline: &str, parts: &[&str]) -> ApplyRequest {
        let bytes = fs::read(FILTER).unwrap();
        let sha256 = plugin_hash(&bytes);
        self.uploads.put(&sha256, &bytes, None).unwrap();
        let plugin = "plugins: {f: {file: f.wasm, config: {field: a, exists: true}}}";
        let text = format!("pipeline: {pipeline}\n{plugin}\n{}\n", parts.join("\n"));
        ApplyRequest { file: "p.yaml".to_owned(), text, plugins: BTreeMap::from([(FILE.to_owned(), sha256)]) }
    }

    /// Uploads a source that follows the granted file `x.csv`, and returns a request for the pipeline `p` with it.
    fn request_source(&self) -> ApplyRequest {
        let bytes = fs::read(test_plugins::FILE_LINES).unwrap();
        let sha256 = plugin_hash(&bytes);
        self.uploads.put(&sha256, &bytes, None).unwrap();
        let plugin =
            "plugins: {f: {file: f.wasm, config: {file: x, follow: true}, grants: {files: {x: x.csv}}}}";
        let text =
            format!("pipeline: p\ntopics: {{in: {{}}}}\n{plugin}\nsources: {{s: {{to: in, plugin: f}}}}\n");
        ApplyRequest { file: "p.yaml".to_owned(), text, plugins: BTreeMap::from([(FILE.to_owned(), sha256)]) }
    }

    /// Keeps all checks from starting until the returned sender is dropped.
    async fn hold_checks(&self) -> mpsc::Sender<()> {
        let (hold, held) = mpsc::channel::<()>();
        let (begin, begun) = tokio::sync::oneshot::channel();
        let pipelines = Arc::clone(&self.node.parts.pipelines);
        let check = move |_: &CancellationToken| {
            begin.send(()).unwrap();
            held.recv().unwrap_err();
        };
        self.tasks.spawn(async move { pipelines.checks.run(check).await });
        begun.await.unwrap();
        hold
    }

    /// Waits until a change of pipelines holds the lock of this node.
    async fn until_applying(&self) {
        until(|| self.applying.try_lock().is_err()).await;
    }

    /// Writes a record to the topic `in`.
    async fn write_record(&self) {
        let mut batch = BatchBuilder::new(1 << 20);
        batch.append(self.clock.wall_ms(), None, Some(b"value"), []).unwrap();
        let bytes = batch.finish().unwrap().into();
        let port = ClientPort::open(&self.connector, PortConfig::new("test", "", Vec::new()), &self.tasks);
        let outputs = vec![OutputBatch { topic: "in".into(), partition: 0, records: 1, bytes }];
        port.commit(Commit { outputs, ..Commit::default() }).await.unwrap();
        port.close().await;
    }

    fn document(&self) -> (PipelineDocument, u64) {
        let (document, version) = PipelineDocument::find(&self.broker.metadata().image(), "p");
        (document.unwrap().unwrap(), version)
    }

    /// Writes the document as another broker would, with an additional comment.
    async fn change_elsewhere(&self) -> u64 {
        let (mut document, read) = self.document();
        document.text.push_str("# changed\n");
        let metadata = self.broker.metadata();
        metadata.put_document(PIPELINE, "p", document.to_bytes(), Some(read)).await.unwrap()
    }
}

async fn until(condition: impl Fn() -> bool) {
    let held = async {
        while !condition() {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    };
    tokio::time::timeout(PATIENCE, held).await.expect("the condition holds in time");
}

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
    until(|| node.run_state.progress("p").runs == newest).await;

    let hold = node.hold_checks().await;
    node.change_elsewhere().await;
    node.until_applying().await;
    node.broker.metadata().delete_document(PIPELINE, "p", None).await.unwrap();
    drop(hold);
    until(|| node.queries.stages().is_empty() && node.run_state.progress("p").runs == 0).await;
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
    let deploy = node.node.parts.deployments.deploy("p", "f", request);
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
        async move { node.put_document(name, document, Basis { replaces, newest: Some(newest) }).await }
    };
    assert!(matches!(put("p", newest - 1, newest).await, Err(PipelineError::Changed(_))));
    assert!(matches!(put("q", 0, newest - 1).await, Err(PipelineError::Overtaken(_))));
    assert!(put("q", 0, newest).await.is_ok());
    node.node.stop().await;
}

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
    assert!(node.sync_views().await);
    assert_eq!(views(), ["v"]);
    node.remove("p".to_owned()).await.unwrap();
    assert_eq!(views(), [""; 0]);
    node.node.stop().await;
}

/// Symptom: a broker with a damaged copy of a plugin never ran it, though others had it and it was uploaded again.
/// Also, the disks of brokers without uploads filled with old plugins. Cause: an existing file counted as undamaged,
/// and only the broker that got an upload removed plugins. Fix: an uploaded plugin is sent to all brokers, and each
/// removes the plugins that it does not need.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn all_brokers_run_an_applied_pipeline_and_replace_damaged_plugins() {
    let first = TestNode::start(&[]).await;
    let second = first.join("2", &[]).await;
    let request = first.request("p", &[TOPICS, STAGE]);
    assert_eq!(first.apply(request.clone()).await.unwrap().warnings, []);
    assert_eq!(second.run_state.progress("p").runs, first.document().1, "it runs when the answer comes");

    let plugins = second.dir.path().join("plugins");
    let plugin = plugins.join(format!("{}.wasm", request.plugins[FILE]));
    fs::write(&plugin, "damaged").unwrap();
    let unused = plugins.join(format!("{}.wasm", "0".repeat(64)));
    fs::File::create(&unused).unwrap().set_len(1 << 40).unwrap();
    assert_eq!(first.apply(request).await.unwrap().warnings, []);
    assert_eq!(fs::read(&plugin).unwrap(), fs::read(FILTER).unwrap());
    until(|| !unused.exists()).await;

    // A broker also replaces a damaged plugin that was not sent to it.
    fs::write(&plugin, "damaged").unwrap();
    first.change_elsewhere().await;
    until(|| second.run_state.progress("p").runs == first.document().1).await;
    assert_eq!(fs::read(&plugin).unwrap(), fs::read(FILTER).unwrap());
    second.node.stop().await;
    first.node.stop().await;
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

    let is_first = first.runs_sources(&first.broker.metadata().image());
    let (before, after) = if is_first { (&first, &second) } else { (&second, &first) };
    assert_eq!((before.queries.stages().len(), after.queries.stages().len()), (1, 0));
    let hold = before.hold_checks().await;
    before.change_elsewhere().await;
    before.until_applying().await;
    // As a reset does.
    let pausing = before.lock_pauses().await;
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
    let is_first = first.runs_sources(&first.broker.metadata().image());
    let (running, other) = if is_first { (&first, &second) } else { (&second, &first) };

    let pausing = running.lock_pauses().await;
    let paused = br#"{"pipeline": true}"#.to_vec();
    other.broker.metadata().put_document(PAUSES, "p", paused, None).await.unwrap();
    let to_beginning = ResetRequest { to: Position::Beginning, topics: Vec::new(), partitions: Vec::new() };
    let mut reset = Box::pin(other.reset("p", Some("s"), &to_beginning));
    let early = tokio::time::timeout(Duration::from_secs(1), reset.as_mut()).await;
    assert!(early.is_err(), "the source still runs: {early:?}");
    drop(pausing);
    reset.await.unwrap();
    assert_eq!(running.queries.stages()[0].state, StageState::Paused);
    second.node.stop().await;
    first.node.stop().await;
}

/// A pause applies to all brokers, and lasts until the stage is resumed or the pipeline is deleted.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_stage_is_paused_on_all_brokers_until_it_is_resumed() {
    let first = TestNode::start(&[]).await;
    let second = first.join("2", &[]).await;
    let request = first.request("p", &[TOPICS, STAGE]);
    assert_eq!(first.apply(request.clone()).await.unwrap().warnings, []);
    let to_beginning = ResetRequest { to: Position::Beginning, topics: Vec::new(), partitions: Vec::new() };
    let refused = first.reset("p", Some("s"), &to_beginning).await.unwrap_err().to_string();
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
    let reset = second.reset("p", Some("s"), &to_beginning).await.unwrap();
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
    let pausing = node.lock_pauses().await;
    let pause = async {
        tokio::time::timeout(PATIENCE, node.pause("p", Some("s"), true)).await.unwrap().unwrap();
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
    node.forget_pauses("p").await.unwrap();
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
    let applying = node.applying.lock().await;
    // Through other brokers, the pipeline is changed and resumed.
    node.change_elsewhere().await;
    let metadata = node.broker.metadata();
    let resumed = metadata.put_document(PAUSES, "p", b"{}".to_vec(), None).await.unwrap();
    drop(applying);
    until(|| node.run_state.progress("p").pauses == resumed).await;
    assert_eq!(node.queries.stages()[0].state, StageState::Paused);
    drop(hold);
    until(|| node.queries.stages()[0].state != StageState::Paused).await;
    node.node.stop().await;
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
    let to_beginning = ResetRequest { to: Position::Beginning, topics: Vec::new(), partitions: Vec::new() };
    let reset = node.reset("p", None, &to_beginning).await.unwrap();
    assert_eq!(reset.stages.iter().map(|stage| stage.partitions.len()).collect::<Vec<_>>(), [1, 0, 1]);

    // A misspelt topic is not passed over.
    let topics = vec!["in".to_owned(), "inn".to_owned()];
    let misspelt = node.reset("p", Some("a"), &ResetRequest { topics, ..to_beginning.clone() }).await;
    assert!(misspelt.unwrap_err().to_string().contains("does not read all of these topics"));

    let config = PortConfig::new("test", "p.c", vec!["in".into()]);
    let outsider = ClientPort::open(&node.connector, config, &node.tasks);
    let joined = async { while outsider.poll(Duration::from_secs(1)).await.unwrap().assigned.is_empty() {} };
    tokio::time::timeout(PATIENCE, joined).await.unwrap();
    let refused = node.reset("p", None, &to_beginning).await.unwrap_err().to_string();
    assert!(refused.starts_with("group \"p.c\" has active members"), "{refused}");
    assert!(refused.ends_with("; already reset: a, b"), "{refused}");
    outsider.close().await;
    node.node.stop().await;
}

/// Symptom: the lag of a failed stage was several times too high in a cluster. Cause: each broker reported the lag of
/// all partitions, and the status adds what they report. Fix: each reports the partitions that it leads.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_lag_of_a_failed_stage_is_counted_once() {
    let first = TestNode::start(&[]).await;
    let second = first.join("2", &[]).await;
    first.apply(first.request("p", &[TOPICS, STAGE])).await.unwrap();
    first.pause("p", None, true).await.unwrap();
    first.write_record().await;

    let failure = StageFailure {
        kind: "stop",
        reason: "a record is malformed".to_owned(),
        plugin: None,
        topic: None,
        partition: None,
        offset: None,
        backtrace: Vec::new(),
    };
    let mut lag = 0;
    for node in [&first, &second] {
        let mut status = node.queries.stages().remove(0);
        status.state = StageState::Failed(failure.clone());
        let cluster = Arc::new(Cluster::new(Arc::clone(&node.connector), "test", "User:test"));
        lag += retry(PATIENCE, || node.lag_of(&cluster, &status)).await.unwrap();
    }
    assert_eq!(lag, 1);
    second.node.stop().await;
    first.node.stop().await;
}

/// After an upgrade, a pipeline keeps the built-in plugin of the previous binary. That plugin has no signature, and
/// this binary has another one.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_builtin_plugin_still_runs_after_an_upgrade() {
    let keys = tempfile::NamedTempFile::new().unwrap();
    let keys = ("plugin.signature.keys", keys.path().to_str().unwrap());
    let node = TestNode::start(&[("plugin.signature.policy", "required"), keys]).await;
    let stage = "stages: {s: {from: in, plugin: builtin:filter, config: {field: a, exists: true}, to: out}}";
    let (file, text) = ("p.yaml".to_owned(), format!("pipeline: p\n{TOPICS}\n{stage}\n"));
    // Nobody can pass another component off as a built-in one.
    let plugins = BTreeMap::from([("builtin:filter".to_owned(), "0".repeat(64))]);
    assert_eq!(node.apply(ApplyRequest { file, text, plugins }).await.unwrap().warnings, []);

    let mut bytes = fs::read(FILTER).unwrap();
    bytes.extend([0, 3, 1, b'n', 1]);
    let (document, read) = node.document();
    let (newer, older) = (document.versions["filter"].active().sha256.clone(), plugin_hash(&bytes));
    let store = PluginStore::open(&node.dir.path().join("plugins")).unwrap();
    store.put(&older, &bytes, None, 1).unwrap();
    let document = String::from_utf8(document.to_bytes()).unwrap().replace(&newer, &older);
    let put = async |text: &str, read| {
        let metadata = node.broker.metadata();
        metadata.put_document(PIPELINE, "p", text.as_bytes().to_vec(), Some(read)).await.unwrap()
    };
    let read = put(&document, read).await;
    until(|| node.run_state.progress("p").runs == read).await;

    // The same component needs a signature if a client has uploaded it.
    assert!(document.contains("\"shipped\""), "{document}");
    put(&document.replace("\"shipped\"", "\"other\""), read).await;
    until(|| !node.queries.not_running().is_empty()).await;
    let problems = format!("{:?}", node.queries.not_running());
    assert!(problems.contains("it has no signature"), "{problems}");
    node.node.stop().await;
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
    until(|| node.run_state.progress("p").runs == read).await;
    let mut versions = node.document().0.versions["f"].clone();
    versions.hide_passwords();
    assert_eq!(versions.active().config["equals"], "http://me:[secret]@host");
    node.node.stop().await;
}

fn stage_with_state(pipeline: &str, name: &str, from: &[&str]) -> StageSpec {
    StageSpec {
        pipeline: pipeline.to_owned(),
        name: name.to_owned(),
        stored_as: None,
        position: batch::Position::Stream,
        runner: None,
        from: from.iter().map(|&topic| topic.into()).collect(),
        plugins: Vec::new(),
        keys: KeyUse::default(),
        canary: None,
        tables: Vec::new(),
        standby: 0,
        time: millstream_runtime::time::StageTime::default(),
        to: Vec::new(),
        group: String::new(),
        parallelism: 1,
        on_error: OnError::Stop,
        retry: RetryPolicy::default(),
        compression: Compression::None,
        delivery: Delivery::default(),
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_changelog_has_the_partitions_of_its_input() {
    let node = TestNode::start(&[]).await;
    let topics = "topics: {in: {partitions: 3}, other: {partitions: 1}, out: {partitions: 1}}";
    let request = node.request("a", &[topics, "stages: {b.c: {from: in, plugin: f, to: out}}"]);
    node.apply(request.clone()).await.unwrap();
    let stage = stage_with_state("a", "b.c", &["in"]);
    node.ensure_changelog(&stage).await.unwrap();
    let changelog = || node.broker.metadata().image().topic("__state.a.b.c").unwrap().clone();
    let first = changelog();
    assert_eq!(first.partition_count(), 3);
    assert!(node.broker.metadata().managed_topics().contains(&first));
    assert_eq!(node.broker.topic_config("__state.a.b.c", "cleanup.policy").unwrap(), "compact");

    // State continues, like the offsets.
    node.remove("a".to_owned()).await.unwrap();
    node.apply(request).await.unwrap();
    node.ensure_changelog(&stage).await.unwrap();
    assert_eq!(changelog().id, first.id);

    assert_eq!(node.check_standby(&stage), None);
    let alone = node.check_standby(&StageSpec { standby: 1, ..stage }).unwrap().to_string();
    assert!(alone.contains("gets 0 of 1 standby(s)") && alone.contains("run 2 brokers"), "{alone}");

    let refused = |pipeline, name, from: &[&str]| {
        node.check_changelog(&stage_with_state(pipeline, name, from), &[]).unwrap_err().to_string()
    };
    let unequal = refused("a", "new", &["in", "other"]);
    assert!(unequal.contains("in has 3, other has 1"), "{unequal}");
    let moved = refused("a", "b.c", &["other"]);
    assert!(moved.contains("`millstream topic delete __state.a.b.c`"), "{moved}");
    let same = refused("a.b", "c", &["in"]);
    assert!(same.contains("\"c\" and a/b.c would both store their state in topic __state.a.b.c"), "{same}");
    let read = node.request("q", &["stages: {s: {from: __state.a.b.c, to: out}}"]);
    let own = node.apply(read).await.unwrap_err().to_text();
    assert!(own.contains("is the broker's own"), "{own}");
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
    assert!(own.contains("is the broker's own"), "{own}");

    // The records that the writer sends again replace its earlier ones.
    node.pause("p", Some("s.by"), true).await.unwrap();
    let request = ResetRequest { to: Position::Beginning, topics: Vec::new(), partitions: Vec::new() };
    let running = node.reset("p", Some("s.by"), &request).await.unwrap_err().to_string();
    assert!(running.contains("stage p/s is not paused"), "{running}");
    node.pause("p", None, true).await.unwrap();
    let reset = node.reset("p", Some("s.by"), &request).await.unwrap();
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
async fn a_stage_that_goes_back_loses_its_state() {
    // That setting is for clients.
    let node = TestNode::start(&[("delete.topic.enable", "false")]).await;
    node.apply(node.request("p", &[TOPICS, STAGE])).await.unwrap();
    node.ensure_changelog(&stage_with_state("p", "s", &["in"])).await.unwrap();
    node.pause("p", None, true).await.unwrap();
    node.write_record().await;
    let changelog = || node.broker.metadata().image().topic("__state.p.s").unwrap().id;
    let before = changelog();
    let reset = async |to, partitions| {
        let reset = node.reset("p", Some("s"), &ResetRequest { to, topics: Vec::new(), partitions }).await;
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
