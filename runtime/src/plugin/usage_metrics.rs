//! Prometheus metrics of the usage of plugins.

use std::sync::atomic::AtomicU64;

use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::metrics::histogram::{Histogram, exponential_buckets};
use prometheus_client::registry::{Metric, Registry, Unit};

use super::metrics::Labels;
use super::usage::CallUsage;

type Seconds = Counter<f64, AtomicU64>;

/// The usage metrics of all plugins of a node.
#[derive(Clone)]
pub(crate) struct UsageFamilies {
    calls: Family<Labels, Histogram, fn() -> Histogram>,
    failed_calls: Family<Labels, Counter>,
    records_in: Family<Labels, Counter>,
    records_out: Family<Labels, Counter>,
    cpu: Family<Labels, Seconds>,
    throttled: Family<Labels, Seconds>,
    memory: Family<Labels, Gauge>,
    instances: Family<Labels, Gauge>,
}

/// Creates a family of metrics, and registers it.
pub(crate) fn family<F: Metric + Clone + Default>(registry: &mut Registry, name: &str, help: &str) -> F {
    let family = F::default();
    registry.register(name, help, family.clone());
    family
}

fn family_with_unit<F>(registry: &mut Registry, name: &str, help: &str, unit: Unit) -> F
where
    F: Metric + Clone + Default,
{
    let family = F::default();
    registry.register_with_unit(name, help, unit, family.clone());
    family
}

impl UsageFamilies {
    pub(crate) fn register(registry: &mut Registry) -> Self {
        let call_seconds: fn() -> Histogram = || Histogram::new(exponential_buckets(0.000_01, 4.0, 10));
        let calls = Family::new_with_constructor(call_seconds);
        registry.register_with_unit("plugin_call", "Time of a plugin's calls", Unit::Seconds, calls.clone());
        Self {
            calls,
            failed_calls: family(
                registry,
                "plugin_failed_calls",
                "Calls of a plugin that ended with an error",
            ),
            records_in: family(registry, "plugin_records_in", "Records that a plugin's calls received"),
            records_out: family(registry, "plugin_records_out", "Records that a plugin's calls returned"),
            cpu: family_with_unit(registry, "plugin_cpu", "CPU time of a plugin's calls", Unit::Seconds),
            throttled: family_with_unit(
                registry,
                "plugin_throttled",
                "How long a plugin has waited because of cpu_percent_max",
                Unit::Seconds,
            ),
            memory: family_with_unit(
                registry,
                "plugin_memory",
                "Memory of a plugin's instances",
                Unit::Bytes,
            ),
            instances: family(registry, "plugin_instances", "Running instances of a plugin"),
        }
    }

    /// Returns the metrics of one plugin in a stage. The stage's labels come first.
    pub(crate) fn of(&self, stage: &Labels, plugin: &str) -> UsageMetrics {
        let labels = labels_of(stage, plugin);
        UsageMetrics {
            calls: self.calls.get_or_create_owned(&labels),
            failed_calls: self.failed_calls.get_or_create_owned(&labels),
            records_in: self.records_in.get_or_create_owned(&labels),
            records_out: self.records_out.get_or_create_owned(&labels),
            cpu: self.cpu.get_or_create_owned(&labels),
            throttled: self.throttled.get_or_create_owned(&labels),
            memory: self.memory.get_or_create_owned(&labels),
            instances: self.instances.get_or_create_owned(&labels),
        }
    }

    pub(crate) fn remove(&self, stage: &Labels, plugin: &str) {
        let labels = labels_of(stage, plugin);
        self.calls.remove(&labels);
        for family in [&self.failed_calls, &self.records_in, &self.records_out] {
            family.remove(&labels);
        }
        for family in [&self.cpu, &self.throttled] {
            family.remove(&labels);
        }
        for family in [&self.memory, &self.instances] {
            family.remove(&labels);
        }
    }
}

fn labels_of(stage: &Labels, plugin: &str) -> Labels {
    [stage.clone(), vec![("plugin", plugin.to_owned())]].concat()
}

/// The usage metrics of one plugin in a stage.
pub(crate) struct UsageMetrics {
    calls: Histogram,
    failed_calls: Counter,
    records_in: Counter,
    records_out: Counter,
    cpu: Seconds,
    pub(super) throttled: Seconds,
    memory: Gauge,
    instances: Gauge,
}

impl UsageMetrics {
    pub(super) fn count(&self, call: &CallUsage) {
        self.calls.observe(call.time.as_secs_f64());
        self.cpu.inc_by(call.cpu.as_secs_f64());
        match call.records {
            Some((records_in, records_out)) => {
                self.records_in.inc_by(records_in as u64);
                self.records_out.inc_by(records_out as u64);
            }
            None => {
                self.failed_calls.inc();
            }
        }
    }

    /// Adds to the number of instances and to their memory. Both may be negative.
    pub(super) fn change(&self, instances: i64, memory_bytes: i64) {
        self.instances.inc_by(instances);
        self.memory.inc_by(memory_bytes);
    }
}

#[cfg(test)]
impl UsageMetrics {
    pub(super) fn unexported() -> Self {
        UsageFamilies::register(&mut Registry::default()).of(&Labels::new(), "")
    }
}
