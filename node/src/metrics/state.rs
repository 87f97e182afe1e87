//! Metrics of the state that stages have on this node.

use std::sync::atomic::AtomicU64;

use millstream_api::state::StateSize;
use millstream_runtime::runtime::Runtime;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::registry::{Registry, Unit};

type Labels = Vec<(&'static str, String)>;

/// The sizes of the stages' states, when they were last set.
#[derive(Default)]
pub(super) struct StateMetrics {
    keys: Family<Labels, Gauge<u64, AtomicU64>>,
    bytes: Family<Labels, Gauge<u64, AtomicU64>>,
    restored: Family<Labels, Gauge<f64, AtomicU64>>,
}

impl StateMetrics {
    pub(super) fn register(registry: &mut Registry) -> Self {
        let metrics = Self::default();
        let help = "Keys in the state that a stage has on this broker";
        registry.register("stage_state_keys", help, metrics.keys.clone());
        let help = "Bytes of the keys and values in the state that a stage has on this broker";
        registry.register_with_unit("stage_state", help, Unit::Bytes, metrics.bytes.clone());
        let help = "Share of a stage's state on this broker that is restored; 1 when it is complete";
        registry.register("stage_state_restored_ratio", help, metrics.restored.clone());
        metrics
    }

    /// Sets the sizes. A stage that is not among them has no series any more.
    pub(super) fn set(&self, sizes: Vec<(Labels, StateSize)>) {
        self.keys.clear();
        self.bytes.clear();
        self.restored.clear();
        for (labels, size) in sizes {
            self.keys.get_or_create(&labels).set(size.keys);
            self.bytes.get_or_create(&labels).set(size.bytes);
            self.restored.get_or_create(&labels).set(size.restoring.unwrap_or(1.0));
        }
    }
}

/// Returns the size of each state on this node. Blocks on the disk.
pub(super) fn sizes(runtime: &Runtime) -> Vec<(Labels, StateSize)> {
    let stages = runtime.status().into_iter().filter_map(|stage| {
        let size = StateSize::of(&runtime.state_partitions(&stage.pipeline, &stage.stage))?;
        Some((vec![("pipeline", stage.pipeline), ("stage", stage.stage)], size))
    });
    stages.collect()
}

#[cfg(test)]
mod tests {
    use prometheus_client::encoding::text::encode_registry;

    use super::*;

    #[test]
    fn a_stage_without_state_has_no_series() {
        let mut registry = Registry::with_prefix("millstream");
        let metrics = StateMetrics::register(&mut registry);
        let text = || {
            let mut text = String::new();
            encode_registry(&mut text, &registry).unwrap();
            text
        };
        let labels = vec![("pipeline", "p".to_owned()), ("stage", "s".to_owned())];
        metrics.set(vec![(labels, StateSize { keys: 3, bytes: 20, restoring: Some(0.5) })]);
        let shown = text();
        for (name, value) in [("keys", "3"), ("bytes", "20"), ("restored_ratio", "0.5")] {
            let line = format!("\nmillstream_stage_state_{name}{{pipeline=\"p\",stage=\"s\"}} {value}\n");
            assert!(shown.contains(&line), "{line} is missing in {shown}");
        }
        metrics.set(Vec::new());
        assert!(!text().contains("pipeline="), "{}", text());
    }
}
