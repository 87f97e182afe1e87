//! Tests of sources over a cluster in memory: which of their messages are written if a commit fails, or if they end.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use millstream_api::stage::StageState;
use millstream_base::testing::patience;
use millstream_base::testing::tasks::in_time;
use millstream_record::Compression;
use prometheus_client::registry::Registry;
use tokio::sync::Notify;

use crate::batch::Position;
use crate::clock::SystemClock;
use crate::engine::EngineConfig;
use crate::environment::Environment;
use crate::grants::{Grants, RunnerKind};
use crate::limits::PluginLimits;
use crate::loader::PluginEngine;
use crate::pipeline::Pipeline;
use crate::runner::POSITIONS_TOPIC;
use crate::runtime::Runtime;
use crate::stage::memory::MemoryCluster;
use crate::stage::{
    AnyPort, Delivery, OnError, PortError, PortFactory, PortRequest, RetryPolicy, RunnerSpec, RuntimeMetrics,
    StagePlugin, StageSpec, StageStatus,
};

/// A source that runs, and its cluster.
struct Fixture {
    cluster: MemoryCluster,
    runtime: Runtime,
}

impl Fixture {
    /// Starts a source whose `run` has this body. Its first commits fail with these errors.
    async fn start(run: &str, errors: impl IntoIterator<Item = PortError>) -> Self {
        let cluster = MemoryCluster::default();
        cluster.create_topic("out", 1);
        cluster.create_topic(POSITIONS_TOPIC, 1);
        cluster.fail_commits(errors);
        let runtime = start(run, cluster.clone()).await;
        Self { cluster, runtime }
    }

    async fn until(&self, condition: impl Fn(&StageStatus) -> bool) -> StageStatus {
        let held = async {
            loop {
                let status = self.runtime.status().remove(0);
                if condition(&status) {
                    return status;
                }
                tokio::time::sleep(Duration::from_millis(5)).await;
            }
        };
        in_time(held).await
    }

    /// Returns the number of messages that are written. The test sources write one at a time.
    fn written(&self) -> usize {
        self.cluster.read("out", 0).len()
    }
}

/// Starts a source whose `run` has this body.
async fn start(run: &str, ports: impl PortFactory) -> Runtime {
    let metrics = RuntimeMetrics::register(&mut Registry::default());
    let handle = tokio::runtime::Handle::current();
    let runtime = Runtime::new(ports, metrics, SystemClock::shared(), Environment::default(), handle);
    let engine = PluginEngine::new(EngineConfig { instances_max: 8, ..EngineConfig::default() });
    let plugin = StagePlugin {
        name: "source".to_owned(),
        plugin: Arc::new(engine.load(&guests::source(run)).unwrap()),
        version: 0,
        grants: Grants::default(),
        previous: None,
        config: "null".to_owned(),
        limits: PluginLimits::default(),
    };
    let source = StageSpec {
        pipeline: "test".to_owned(),
        name: "source".to_owned(),
        stored_as: None,
        position: Position::Stream,
        runner: Some(RunnerSpec { kind: RunnerKind::Source, queue: None }),
        from: Vec::new(),
        plugins: vec![plugin],
        canary: None,
        tables: Vec::new(),
        standby: 0,
        keys: crate::stage::KeyUse::default(),
        shuffle: Default::default(),
        time: crate::time::StageTime::default(),
        to: vec!["out".into()],
        group: String::new(),
        parallelism: 1,
        on_error: OnError::Stop,
        retry: RetryPolicy::default(),
        compression: Compression::None,
        delivery: Delivery::default(),
    };
    let (name, topics, inlines) = ("test".to_owned(), Vec::new(), Vec::new());
    runtime.apply(&Pipeline { name, topics, inlines, stages: vec![source] }).await;
    runtime
}

/// Symptom: messages of a source that saves no position were lost when a commit was fenced or undecided. Cause: the
/// next instance was to send them again, but only a saved position makes it do so. Fix: they stay queued for the next
/// commit.
#[tokio::test]
async fn messages_of_a_source_without_positions_wait_for_the_next_commit() {
    let stop_if_refused =
        "(drop (call $send)) (if (call $flush) (then (return (call $err (i32.const 1))))) (call $done)";
    let reason = "the answer was lost".to_owned();
    // An undecided commit takes effect here, so that its message is there twice.
    for (error, written) in [(PortError::Fenced(reason.clone()), 1), (PortError::Undecided(reason), 2)] {
        let fixture = Fixture::start(stop_if_refused, [error]).await;
        let status =
            fixture.until(|status| matches!(status.state, StageState::Failed | StageState::Finished)).await;
        assert!(matches!(status.state, StageState::Failed), "the source has learned of the error");
        assert_eq!(fixture.written(), written);
    }
}

/// Symptom: a source that ignored `stopping` computed for ever after an undecided commit. Cause: only the runner's own
/// stop and a new version limited the time of an instance. Fix: so does the session's stop.
#[tokio::test]
async fn a_source_that_ignores_a_stop_of_its_session_is_terminated() {
    let repeat = "(drop (call $load_position))
        (loop $again (drop (call $send)) (br_if $again (call $flush))) (call $done)";
    let fixture = Fixture::start(repeat, [PortError::Undecided("the answer was lost".to_owned())]).await;
    fixture.until(|status| status.state == StageState::Finished).await;
    assert_eq!(fixture.written(), 2, "the next instance has sent its message");
}

/// Symptom: after a clean stop, a source that delivers exactly once repeated messages. Cause: those behind its last
/// position were written when it returned, and the next instance sent them again. Fix: they are written only with a
/// position, or when the source is done.
#[tokio::test]
async fn messages_are_written_together_with_their_position() {
    let begin = "(drop (call $load_position)) (drop (call $send)) (drop (call $sleep))";
    let fixture = Fixture::start(&format!("{begin} (call $err (i32.const 0))"), []).await;
    fixture.until(|status| status.errors >= 2).await;
    assert_eq!(fixture.written(), 0, "the source runs again, and sends them again");
    fixture.runtime.shutdown().await;

    let fixture = Fixture::start(&format!("{begin} (call $done)"), []).await;
    fixture.until(|status| status.state == StageState::Finished).await;
    assert_eq!(fixture.written(), 1, "no other instance will send it");
}

/// Ports that never open, like those that wait for the coordinator of transactions.
struct Unavailable(Arc<Notify>);

impl PortFactory for Unavailable {
    fn open(&self, _: PortRequest) -> BoxFuture<'_, Result<AnyPort, PortError>> {
        Box::pin(async move {
            self.0.notify_one();
            std::future::pending().await
        })
    }
}

#[tokio::test]
async fn a_stop_does_not_wait_until_a_port_is_open() {
    let opening = Arc::new(Notify::new());
    let runtime = start("(drop (call $send)) (call $done)", Unavailable(Arc::clone(&opening))).await;
    tokio::time::timeout(patience(), opening.notified()).await.expect("the source needs its port");
    tokio::time::timeout(patience(), runtime.shutdown()).await.expect("nobody waits for the port");
}
