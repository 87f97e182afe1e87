//! Prometheus metrics of stages and their plugins. The series of a stage or plugin are removed together with it.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use millstream_port::TopicPartition;
use parking_lot::Mutex;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::metrics::histogram::{Histogram, exponential_buckets};
use prometheus_client::registry::{Registry, Unit};

use super::lags::{GroupPosition, Lags};
use crate::plugin::{Labels, PluginMetricFamilies, PluginUsage, UsageFamilies, family};
use crate::stage::spec::StageSpec;
use crate::stage::worker::unit::UnitCounts;

/// The metrics of all stages of a node.
#[derive(Clone)]
pub struct RuntimeMetrics {
    records_in: Family<Labels, Counter>,
    records_out: Family<Labels, Counter>,
    records_rejected: Family<Labels, Counter>,
    records_late: Family<Labels, Counter>,
    bytes_in: Family<Labels, Counter>,
    bytes_out: Family<Labels, Counter>,
    batches_in: Family<Labels, Counter>,
    commits: Family<Labels, Counter>,
    errors: Family<Labels, Counter>,
    lag: Family<Labels, Gauge>,
    parked: Family<Labels, Gauge>,
    swaps: Family<Labels, Histogram, fn() -> Histogram>,
    rollbacks: Family<Labels, Counter>,
    usages: UsageFamilies,
    /// Metrics that plugins define.
    pub(in crate::stage) of_plugins: PluginMetricFamilies,
    /// The series of each stage, by pipeline and stage.
    series: Arc<Mutex<BTreeMap<(String, String), Series>>>,
}

/// The series of one stage that not every stage has.
#[derive(Default)]
struct Series {
    plugins: BTreeSet<String>,
    /// The kinds of errors that have a series.
    kinds: BTreeSet<&'static str>,
}

/// Registers histograms with small buckets, because a swap should pause a stage only for a moment.
fn register_swaps(registry: &mut Registry) -> Family<Labels, Histogram> {
    let seconds: fn() -> Histogram = || Histogram::new(exponential_buckets(0.000_01, 2.0, 18));
    let swaps = Family::new_with_constructor(seconds);
    let help = "Time between two batches while other versions of plugins take over";
    registry.register_with_unit("plugin_swap", help, Unit::Seconds, swaps.clone());
    swaps
}

impl RuntimeMetrics {
    /// Registers the metrics in `registry`.
    pub fn register(registry: &mut Registry) -> Self {
        let of_plugins = PluginMetricFamilies::register(registry);
        let registry = registry.sub_registry_with_prefix("stage");
        Self {
            records_in: family(registry, "records_in", "Records that a stage has read and committed"),
            records_out: family(registry, "records_out", "Records that a stage has written"),
            records_rejected: family(registry, "records_rejected", "Records that a plugin rejected"),
            records_late: family(
                registry,
                "records_late",
                "Records that came after the event time had closed their windows or ended their wait",
            ),
            bytes_in: family(registry, "bytes_in", "Bytes of batches that a stage has read and committed"),
            bytes_out: family(registry, "bytes_out", "Bytes of batches that a stage has written"),
            batches_in: family(registry, "batches_in", "Record batches that a stage has read and committed"),
            commits: family(registry, "commits", "Commits of outputs and offsets"),
            errors: family(registry, "errors", "Errors that stopped or delayed a stage, by kind"),
            lag: family(registry, "lag", "Records between a stage and the end of its partitions"),
            parked: family(registry, "parked_records", "Records that wait in the queue of a sink"),
            usages: UsageFamilies::register(registry),
            swaps: register_swaps(registry),
            rollbacks: family(
                registry,
                "plugin_rollbacks",
                "Automatic rollbacks to an earlier version of a plugin",
            ),
            of_plugins,
            series: Arc::default(),
        }
    }

    /// Returns the usage counters of each plugin of a stage.
    pub(in crate::stage) fn usages(&self, spec: &StageSpec) -> Vec<Arc<PluginUsage>> {
        let labels = labels_of(&spec.pipeline, &spec.name);
        let usage = |name: &str| Arc::new(PluginUsage::new(self.usages.of(&labels, name)));
        spec.plugins.iter().map(|plugin| usage(&plugin.name)).collect()
    }

    /// Removes the series of a pipeline, except those of these stages and their plugins.
    pub(crate) fn retain<'a>(&self, pipeline: &str, stages: impl Iterator<Item = &'a StageSpec>) {
        let mut wanted: BTreeMap<&str, BTreeSet<&str>> = BTreeMap::new();
        for stage in stages {
            wanted.insert(&stage.name, stage.plugins.iter().map(|plugin| plugin.name.as_str()).collect());
        }
        let mut series = self.series.lock();
        for ((_, stage), known) in series.iter_mut().filter(|((of, _), _)| of == pipeline) {
            let labels = labels_of(pipeline, stage);
            let plugins = wanted.get(stage.as_str());
            known.plugins.retain(|plugin| {
                let stays = plugins.is_some_and(|plugins| plugins.contains(plugin.as_str()));
                if !stays {
                    self.usages.remove(&labels, plugin);
                }
                stays
            });
            if plugins.is_none() {
                self.remove(&labels, known);
            }
        }
        series.retain(|(of, stage), _| of != pipeline || wanted.contains_key(stage.as_str()));
        drop(series);
        let used: BTreeSet<&str> = wanted.into_values().flatten().collect();
        self.of_plugins.retain(pipeline, |plugin| used.contains(plugin));
    }

    fn remove(&self, labels: &Labels, known: &Series) {
        let Self { records_in, records_out, records_rejected, bytes_in, bytes_out, .. } = self;
        let counters = [records_in, records_out, records_rejected, bytes_in, bytes_out];
        for family in counters.into_iter().chain([&self.batches_in, &self.commits, &self.rollbacks]) {
            family.remove(labels);
        }
        self.records_late.remove(labels);
        self.lag.remove(labels);
        self.parked.remove(labels);
        self.swaps.remove(labels);
        for kind in &known.kinds {
            self.errors.remove(&of_kind(labels, kind));
        }
    }
}

fn labels_of(pipeline: &str, stage: &str) -> Labels {
    vec![("pipeline", pipeline.to_owned()), ("stage", stage.to_owned())]
}

fn of_kind(labels: &Labels, kind: &str) -> Labels {
    [labels.clone(), vec![("kind", kind.to_owned())]].concat()
}

/// The metrics of one stage. The series continue when the stage is restarted.
pub(crate) struct StageMetrics {
    labels: Labels,
    pub(in crate::stage) records_in: Counter,
    pub(in crate::stage) records_out: Counter,
    pub(in crate::stage) records_rejected: Counter,
    pub(in crate::stage) records_late: Counter,
    pub(in crate::stage) bytes_in: Counter,
    pub(in crate::stage) bytes_out: Counter,
    pub(in crate::stage) batches_in: Counter,
    pub(in crate::stage) commits: Counter,
    errors: Family<Labels, Counter>,
    series: Arc<Mutex<BTreeMap<(String, String), Series>>>,
    /// Errors of all kinds since the stage started.
    errors_total: AtomicU64,
    pub(in crate::stage) lag: Gauge,
    pub(in crate::stage) parked: Gauge,
    lags: Mutex<Lags>,
    swaps: Histogram,
    pub(in crate::stage) rollbacks: Counter,
}

impl StageMetrics {
    pub(crate) fn new(metrics: &RuntimeMetrics, spec: &StageSpec) -> Self {
        let labels = labels_of(&spec.pipeline, &spec.name);
        {
            let mut series = metrics.series.lock();
            let known = series.entry((spec.pipeline.clone(), spec.name.clone())).or_default();
            known.plugins.extend(spec.plugins.iter().map(|plugin| plugin.name.clone()));
        }
        let counter = |family: &Family<Labels, Counter>| family.get_or_create(&labels).clone();
        Self {
            records_in: counter(&metrics.records_in),
            records_out: counter(&metrics.records_out),
            records_rejected: counter(&metrics.records_rejected),
            records_late: counter(&metrics.records_late),
            bytes_in: counter(&metrics.bytes_in),
            bytes_out: counter(&metrics.bytes_out),
            batches_in: counter(&metrics.batches_in),
            commits: counter(&metrics.commits),
            errors: metrics.errors.clone(),
            series: Arc::clone(&metrics.series),
            errors_total: AtomicU64::new(0),
            lag: metrics.lag.get_or_create(&labels).clone(),
            parked: metrics.parked.get_or_create(&labels).clone(),
            lags: Mutex::default(),
            swaps: metrics.swaps.get_or_create(&labels).clone(),
            rollbacks: counter(&metrics.rollbacks),
            labels,
        }
    }

    /// Counts the input and the output of a unit.
    pub(in crate::stage) fn count(&self, counts: &UnitCounts) {
        self.records_in.inc_by(counts.records_in);
        self.records_out.inc_by(counts.records_out);
        self.records_rejected.inc_by(counts.records_rejected);
        self.records_late.inc_by(counts.records_late);
        self.bytes_in.inc_by(counts.bytes_in);
        self.bytes_out.inc_by(counts.bytes_out);
        self.batches_in.inc_by(counts.batches_in);
    }

    pub(in crate::stage) fn errors_total(&self) -> u64 {
        self.errors_total.load(Ordering::Relaxed)
    }

    pub(crate) fn observe_swap(&self, time: Duration) {
        self.swaps.observe(time.as_secs_f64());
    }

    pub(crate) fn count_error(&self, kind: &'static str) {
        {
            let mut series = self.series.lock();
            let stage = (self.labels[0].1.clone(), self.labels[1].1.clone());
            // Errors of a removed stage are not exported.
            if let Some(known) = series.get_mut(&stage) {
                known.kinds.insert(kind);
                self.errors.get_or_create(&of_kind(&self.labels, kind)).inc();
            }
        }
        self.errors_total.fetch_add(1, Ordering::Relaxed);
    }

    /// Sets the lag in a partition, up to `end`.
    pub(crate) fn set_lag(&self, partition: TopicPartition, lag: i64, end: i64) {
        self.change_lags(|lags| lags.report(partition, lag, end));
    }

    /// Counts the lag of these partitions from now on, also if no record of them arrives.
    pub(crate) fn assign_lags(&self, partitions: &[TopicPartition]) {
        self.change_lags(|lags| lags.assign(partitions));
    }

    pub(crate) fn set_group_positions(
        &self,
        positions: BTreeMap<TopicPartition, GroupPosition>,
        is_running: bool,
    ) {
        self.change_lags(|lags| lags.measure(positions, is_running));
    }

    /// Forgets the partitions of a stage whose tasks have ended.
    pub(crate) fn forget_tasks(&self) {
        self.change_lags(Lags::forget_tasks);
    }

    /// Sets the lag to 0, before another instance of the stage reports it.
    pub(crate) fn clear_lag(&self) {
        self.change_lags(|lags| *lags = Lags::default());
    }

    /// Forgets the lag of revoked partitions, which their new owners report.
    pub(crate) fn forget_lags(&self, partitions: &[TopicPartition]) {
        self.change_lags(|lags| lags.forget(partitions));
    }

    fn change_lags(&self, change: impl FnOnce(&mut Lags)) {
        let mut lags = self.lags.lock();
        change(&mut lags);
        self.lag.set(lags.total());
    }
}
