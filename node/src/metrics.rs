//! The metrics of a node: those of its parts, its version, and the resources that its process uses.

mod inputs;
mod state;

use std::fmt;
use std::sync::Arc;

use millstream_broker::clock::SystemClock;
use millstream_broker::ids::BrokerId;
use millstream_broker::run::RunningBroker;
use millstream_os::{memory, open_files};
use millstream_pipelines::{Dependencies, Inputs};
use millstream_runtime::runtime::Runtime;
use parking_lot::Mutex;
use prometheus_client::encoding::text::{encode_eof, encode_registry};
use prometheus_client::encoding::{DescriptorEncoder, EncodeMetric};
use prometheus_client::metrics::counter::ConstCounter;
use prometheus_client::metrics::gauge::ConstGauge;
use prometheus_client::metrics::info::Info;
use prometheus_client::registry::{Registry, Unit};
use rustix::time::{ClockId, clock_gettime};

use self::inputs::InputMetrics;
use self::state::StateMetrics;

/// Returns the registry of a node, with the version as its first metric.
pub(super) fn registry() -> Registry {
    let mut registry = Registry::with_prefix("millstream");
    let version = Info::new([("version", env!("CARGO_PKG_VERSION"))]);
    registry.register("build", "The version of this program", version);
    registry
}

/// All metrics of a node.
pub(crate) struct NodeMetrics {
    /// None in a worker.
    broker: Option<Arc<RunningBroker>>,
    runtime: Arc<Runtime>,
    state: StateMetrics,
    inputs: Arc<Inputs>,
    own_id: BrokerId,
    input_metrics: InputMetrics,
    registry: Mutex<Registry>,
    process: Registry,
}

impl NodeMetrics {
    pub(super) fn new(
        broker: Option<Arc<RunningBroker>>,
        node: &Dependencies,
        mut registry: Registry,
        process: Registry,
    ) -> Self {
        let (runtime, own_id) = (Arc::clone(&node.runtime), node.peers.own_id());
        let state = StateMetrics::register(&mut registry);
        let (inputs, input_metrics) = (Arc::clone(&node.inputs), InputMetrics::register(&mut registry));
        Self {
            broker,
            runtime,
            state,
            inputs,
            own_id,
            input_metrics,
            registry: Mutex::new(registry),
            process,
        }
    }

    /// Returns all metrics as an OpenMetrics text.
    pub(crate) async fn text(&self) -> Result<String, fmt::Error> {
        if let Some(broker) = &self.broker {
            broker.set_gauges().await;
        }
        let runtime = Arc::clone(&self.runtime);
        let sizes = tokio::task::spawn_blocking(move || state::sizes(&runtime)).await;
        let mut text = String::new();
        {
            let registry = self.registry.lock();
            // Under the lock, so that no other request sees a part of the sizes.
            self.state.set(sizes.unwrap_or_default());
            self.input_metrics.set(self.inputs.reports(self.own_id));
            encode_registry(&mut text, &registry)?;
        }
        encode_registry(&mut text, &self.process)?;
        encode_eof(&mut text)?;
        Ok(text)
    }

    /// Returns the debug text of the registry, which includes metrics that have no series yet.
    #[cfg(test)]
    pub(crate) fn registered(&self) -> String {
        format!("{:?}", self.registry.lock())
    }
}

/// Memory, CPU time and files of this process, under the names that all Prometheus clients use. The current
/// time counts as the start time of the process.
pub(super) fn process_registry() -> Registry {
    let mut registry = Registry::default();
    let start_seconds = SystemClock::shared().wall_ms() as f64 / 1000.0;
    registry.register_collector(Box::new(Process { start_seconds }));
    registry
}

#[derive(Debug)]
struct Process {
    /// Since the Unix epoch.
    start_seconds: f64,
}

impl prometheus_client::collector::Collector for Process {
    /// Writes the metrics. Leaves out those that the system does not report.
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> fmt::Result {
        let mut show = |name: &str, help: &str, unit: Option<&Unit>, metric: &dyn EncodeMetric| {
            metric.encode(encoder.encode_descriptor(name, help, unit, metric.metric_type())?)
        };
        let cpu = clock_gettime(ClockId::ProcessCPUTime);
        let cpu_seconds = cpu.tv_sec as f64 + cpu.tv_nsec as f64 / 1e9;
        let help = "CPU time that the process has used, in user and system mode.";
        show("process_cpu", help, Some(&Unit::Seconds), &ConstCounter::new(cpu_seconds))?;
        let help = "Start time of the process since the Unix epoch.";
        show("process_start_time", help, Some(&Unit::Seconds), &ConstGauge::new(self.start_seconds))?;
        if let Some(usage) = memory::usage() {
            let help = "Memory that the process has, without what is swapped out.";
            show(
                "process_resident_memory",
                help,
                Some(&Unit::Bytes),
                &ConstGauge::new(usage.resident_bytes),
            )?;
            let help = "Address space of the process.";
            show("process_virtual_memory", help, Some(&Unit::Bytes), &ConstGauge::new(usage.virtual_bytes))?;
        }
        if let Some(open) = open_files::count() {
            show("process_open_fds", "Open files of the process.", None, &ConstGauge::new(open))?;
        }
        if let Some(files) = open_files::limit() {
            show("process_max_fds", "Files that the process may open.", None, &ConstGauge::new(files))?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn process_metrics_have_the_names_that_prometheus_clients_use() {
        let mut text = String::new();
        encode_registry(&mut text, &process_registry()).unwrap();
        for name in [
            "process_cpu_seconds_total",
            "process_start_time_seconds",
            "process_max_fds",
            "process_resident_memory_bytes",
            "process_virtual_memory_bytes",
            "process_open_fds",
        ] {
            assert!(text.contains(&format!("\n{name} ")), "{name} is missing in {text}");
        }
    }

    #[test]
    fn the_build_metric_has_the_version() {
        let mut text = String::new();
        encode_registry(&mut text, &registry()).unwrap();
        let version = env!("CARGO_PKG_VERSION");
        assert!(text.contains(&format!("\nmillstream_build_info{{version=\"{version}\"}} 1\n")), "{text}");
    }
}
