//! Watches the cluster for faults. Every node does that, so a task that moves during a fault finds it known.

use std::collections::BTreeSet;
use std::io::ErrorKind;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::{join, join_all};
use millstream_runtime::grants::RunnerKind;
use millstream_runtime::runner::POSITIONS_TOPIC;
use millstream_runtime::stage::on_beat;
use millstream_runtime::time::Flow;
use tokio::net::TcpStream;
use tokio::sync::Notify;
use tokio::time::{sleep, timeout};
use tokio_util::sync::CancellationToken;

use super::NodeFlows;
use crate::backups::pause_reason;

/// The interval of observations while the metadata does not change, and of attempts to connect to a fenced broker.
const INTERVAL: Duration = Duration::from_secs(1);

impl NodeFlows {
    /// Follows the health of the cluster, until this node stops.
    pub(crate) async fn follow_faults(self: Arc<Self>, stop: CancellationToken) {
        let is_silent = Notify::new();
        let observing = async {
            let mut watch = self.documents.watch();
            loop {
                self.observe();
                if !self.faults.lock().silent_brokers().is_empty() {
                    is_silent.notify_one();
                }
                if matches!(timeout(on_beat(INTERVAL), watch.changed()).await, Ok(None)) {
                    return;
                }
            }
        };
        let connecting = async {
            loop {
                is_silent.notified().await;
                self.find_stopped_brokers().await;
                sleep(INTERVAL).await;
            }
        };
        stop.run_until_cancelled(join(observing, connecting)).await;
    }

    /// Describes a fault that may still delay the records of a flow.
    pub(super) fn fault_of(&self, flow: &Flow) -> Option<String> {
        let snapshot = self.documents.snapshot();
        let pipelines = self.pipelines(&snapshot);
        let is_input = |topic: &str| {
            flow.stages.iter().flat_map(|stage| &stage.inputs).any(|input| *input.topic == *topic)
        };
        let sources = || {
            let parts = pipelines.iter().flat_map(|spec| spec.stages.iter().map(move |part| (spec, part)));
            let sources = parts.filter(|(_, part)| part.runner == Some(RunnerKind::Source));
            sources.filter(|(_, source)| source.to.iter().any(|(topic, _)| is_input(topic)))
        };
        // If its topics became idle, windows would close, and all its records since the backup would be late.
        if sources().any(|(spec, source)| pause_reason(&snapshot, spec, source).is_some()) {
            return Some("a source that is paused since a restore".to_owned());
        }
        // A source can't write without storing its position.
        let has_source = || sources().next().is_some();
        let is_used = |topic: &str| is_input(topic) || (topic == POSITIONS_TOPIC && has_source());
        self.faults.lock().holding(is_used, self.clock.monotonic())
    }

    fn observe(&self) {
        let pipelines = self.pipelines(&self.documents.snapshot());
        let inputs = pipelines.iter().flat_map(|pipeline| &pipeline.stages).flat_map(|stage| &stage.from);
        let topics: BTreeSet<&str> =
            inputs.map(|(topic, _)| topic.as_str()).chain([POSITIONS_TOPIC]).collect();
        let health = self.topics.health(&topics);
        self.faults.lock().observe(health, self.clock.monotonic());
    }

    /// Tells fenced brokers whose processes have ended from those that hang or are cut off.
    async fn find_stopped_brokers(&self) {
        let silent = self.faults.lock().silent_brokers();
        let attempts = silent.into_iter().map(|(broker, address)| async move {
            let connected = timeout(INTERVAL, TcpStream::connect(address)).await;
            if matches!(connected, Ok(Err(error)) if error.kind() == ErrorKind::ConnectionRefused) {
                self.faults.lock().note_refusal(broker);
            }
        });
        join_all(attempts).await;
    }
}
