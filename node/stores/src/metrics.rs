//! Metrics of all local stores together, read when they are scraped.

use std::fmt;
use std::sync::Arc;

use prometheus_client::collector::Collector;
use prometheus_client::encoding::{DescriptorEncoder, EncodeMetric as _};
use prometheus_client::metrics::gauge::ConstGauge;
use prometheus_client::registry::{Registry, Unit};

use super::StateStores;

impl StateStores {
    pub fn register_metrics(self: &Arc<Self>, registry: &mut Registry) {
        registry.register_collector(Box::new(StoreMetrics(Arc::clone(self))));
    }
}

struct StoreMetrics(Arc<StateStores>);

impl fmt::Debug for StoreMetrics {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("StoreMetrics")
    }
}

impl Collector for StoreMetrics {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> fmt::Result {
        let mut show = |name: &str, help: &str, unit: Option<&Unit>, value: u64| {
            let gauge = ConstGauge::new(value);
            gauge.encode(encoder.encode_descriptor(name, help, unit, gauge.metric_type())?)
        };
        let StateStores { budget, files, .. } = &*self.0;
        let bytes = budget.taken();
        let help = "Memory that caches, unsaved changes and Bloom filters of state have taken of state.memory.bytes.max";
        show("node_state_memory", help, Some(&Unit::Bytes), bytes)?;
        show("node_state_open_files", "Local stores of state that are open", None, files.open_count() as u64)
    }
}
