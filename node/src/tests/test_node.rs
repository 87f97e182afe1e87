//! A whole node in this process, for tests of its pipelines.

use std::collections::BTreeMap;
use std::fs;
use std::sync::{Arc, mpsc};

use millstream_api::pipelines::ApplyRequest;
use millstream_api::plugins::plugin_hash;
use millstream_base::testing::tasks::until;
use millstream_broker::config::BrokerConfig;
use millstream_broker::run::RunningBroker;
use millstream_client::{ClientPort, Connector, PortConfig};
use millstream_pipelines::backend::Snapshot;
use millstream_pipelines::testing::{Internals, PIPELINE, PipelineDocument};
use millstream_pipelines::{ClusterQueries, Pipelines};
use millstream_record::{BatchBuilder, Compression};
use millstream_runtime::batch;
use millstream_runtime::clock::SystemClock;
use millstream_runtime::stage::{
    Commit, Delivery, KeyUse, OnError, OutputBatch, RetryPolicy, StagePort as _, StageSpec,
};
use tempfile::TempDir;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use crate::broker_backend::snapshot_of;
use crate::ports::NodeConnector;
use crate::{AdminParts, Node};

pub(super) const FILTER: &str = test_plugins::FILTER;
pub(super) const FILE: &str = "f.wasm";
pub(super) const TOPICS: &str = "topics: {in: {partitions: 1}, out: {partitions: 1}}";
pub(super) const STAGE: &str = "stages: {s: {from: in, plugin: f, to: out}}";

pub(super) struct TestNode {
    pub(super) node: Node,
    pub(super) dir: TempDir,
    pub(super) broker: Arc<RunningBroker>,
    pub(super) queries: Arc<ClusterQueries>,
    pub(super) connector: Arc<dyn Connector>,
    pub(super) tasks: TaskTracker,
    pub(super) internals: Internals,
}

impl std::ops::Deref for TestNode {
    type Target = Arc<Pipelines>;

    fn deref(&self) -> &Self::Target {
        &self.node.parts.pipelines
    }
}

impl TestNode {
    pub(super) async fn start(more: &[(&str, &str)]) -> Self {
        Self::start_in(tempfile::tempdir().unwrap(), more).await
    }

    pub(super) async fn start_in(dir: TempDir, more: &[(&str, &str)]) -> Self {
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
        let node = Node::start(config).await.unwrap();
        let broker = Arc::clone(&node.parts.broker);
        let AdminParts { queries, pipelines, .. } = AdminParts::clone(&node.parts.served);
        let tasks = node.dependencies.tasks.clone();
        let connector =
            Arc::new(NodeConnector::new(Arc::clone(&broker), broker.metadata().node_id(), tasks.clone()));
        Self { node, dir, broker, queries, connector, tasks, internals: Internals(pipelines) }
    }

    /// Returns the data directory.
    pub(super) async fn stop(self) -> TempDir {
        self.node.stop().await;
        self.dir
    }

    /// Starts another node of the same cluster.
    pub(super) async fn join(&self, id: &str, more: &[(&str, &str)]) -> Self {
        let metadata = self.broker.metadata();
        let address = metadata.image().member(metadata.node_id()).unwrap().address.clone();
        Self::start(&[&[("node.id", id), ("cluster.join", &address)], more].concat()).await
    }

    /// Uploads the plugin `f`, and returns a request for a pipeline that uses it.
    pub(super) fn request(&self, pipeline: &str, parts: &[&str]) -> ApplyRequest {
        let bytes = fs::read(FILTER).unwrap();
        let sha256 = plugin_hash(&bytes);
        self.node.parts.uploads.put(&sha256, &bytes, None).unwrap();
        let plugin = "plugins: {f: {file: f.wasm, config: {field: a, exists: true}}}";
        let text = format!("pipeline: {pipeline}\n{plugin}\n{}\n", parts.join("\n"));
        ApplyRequest { file: "p.yaml".to_owned(), text, plugins: BTreeMap::from([(FILE.to_owned(), sha256)]) }
    }

    /// Uploads a source that follows the granted file `x.csv`, and returns a request for the pipeline `p` with it.
    pub(super) fn request_source(&self) -> ApplyRequest {
        let bytes = fs::read(test_plugins::FILE_LINES).unwrap();
        let sha256 = plugin_hash(&bytes);
        self.node.parts.uploads.put(&sha256, &bytes, None).unwrap();
        let plugin =
            "plugins: {f: {file: f.wasm, config: {file: x, follow: true}, grants: {files: {x: x.csv}}}}";
        let text =
            format!("pipeline: p\ntopics: {{in: {{}}}}\n{plugin}\nsources: {{s: {{to: in, plugin: f}}}}\n");
        ApplyRequest { file: "p.yaml".to_owned(), text, plugins: BTreeMap::from([(FILE.to_owned(), sha256)]) }
    }

    /// Keeps all checks from starting until the result is dropped.
    pub(super) async fn hold_checks(&self) -> impl Sized + use<> {
        (self.hold_compilations().await, self.internals.hold_quick_checks().await)
    }

    /// Does the same for the checks that may have to compile a plugin.
    pub(super) async fn hold_compilations(&self) -> mpsc::Sender<()> {
        let (hold, held) = mpsc::channel::<()>();
        let (begin, begun) = tokio::sync::oneshot::channel();
        let internals = Internals(Arc::clone(&self.node.parts.pipelines));
        let check = move |_: &CancellationToken| {
            begin.send(()).unwrap();
            held.recv().unwrap_err();
        };
        self.tasks.spawn(async move { internals.run_check(Box::new(check)).await });
        begun.await.unwrap();
        hold
    }

    /// Waits until a change of pipelines holds the lock of this node.
    pub(super) async fn until_applying(&self) {
        until(|| self.internals.is_applying()).await;
    }

    /// Writes a record to the topic `in`.
    pub(super) async fn write_record(&self) {
        self.write_record_to(0).await;
    }

    pub(super) async fn write_record_to(&self, partition: i32) {
        let mut batch = BatchBuilder::new(1 << 20);
        batch.append(SystemClock::shared().wall_ms(), None, Some(b"value"), []).unwrap();
        let bytes = batch.finish().unwrap().into();
        let port = ClientPort::open(
            Arc::clone(&self.connector),
            PortConfig::new("test", "", Vec::new()),
            &self.tasks,
        );
        let outputs = vec![OutputBatch { topic: "in".into(), partition, records: 1, bytes }];
        port.commit(Commit { outputs, ..Commit::default() }).await.unwrap();
        port.close().await;
    }

    pub(super) fn snapshot(&self) -> Snapshot {
        snapshot_of(self.broker.metadata().image())
    }

    pub(super) fn document(&self) -> (PipelineDocument, u64) {
        let (document, version) = PipelineDocument::find(&self.snapshot(), "p");
        (document.unwrap().unwrap(), version)
    }

    /// Writes the document as another broker would, with an additional comment.
    pub(super) async fn change_elsewhere(&self) -> u64 {
        let (mut document, read) = self.document();
        document.text.push_str("# changed\n");
        let metadata = self.broker.metadata();
        metadata.put_document(PIPELINE, "p", document.to_bytes(), Some(read)).await.unwrap()
    }
}

pub(super) fn stage_with_state(pipeline: &str, name: &str, from: &[&str]) -> StageSpec {
    StageSpec {
        pipeline: pipeline.to_owned(),
        name: name.to_owned(),
        stored_as: None,
        position: batch::Position::Stream,
        runner: None,
        from: from.iter().map(|&topic| topic.into()).collect(),
        plugins: Vec::new(),
        keys: KeyUse::default(),
        shuffle: Default::default(),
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
