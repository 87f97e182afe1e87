//! Metrics that plugins report. A plugin chooses the names, up to a limit. Pipeline and plugin are labels.

use std::collections::BTreeMap;
use std::sync::Arc;

use parking_lot::{MappedMutexGuard, Mutex, MutexGuard};
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::metrics::histogram::Histogram;
use prometheus_client::registry::Registry;

use super::usage_metrics::family;

/// The labels of a series.
pub(crate) type Labels = Vec<(&'static str, String)>;

const NAME_BYTES_MAX: usize = 100;
/// Upper bounds, inclusive. They are written out so that a round value is in the bucket of the same name.
const BUCKETS: [f64; 17] = [
    0.000_1, 0.000_3, 0.001, 0.003, 0.01, 0.03, 0.1, 0.3, 1.0, 3.0, 10.0, 30.0, 100.0, 300.0, 1000.0, 3000.0,
    10_000.0,
];
/// Maximum number of metric names of one plugin in a pipeline.
const NAMES_MAX: usize = 100;

type Gauges = Gauge<f64, std::sync::atomic::AtomicU64>;

/// The metrics of all plugins of a node.
#[derive(Clone)]
pub(crate) struct PluginMetricFamilies {
    counters: Family<Labels, Counter>,
    gauges: Family<Labels, Gauges>,
    histograms: Family<Labels, Histogram, fn() -> Histogram>,
    /// By pipeline and plugin. Names are kept when a plugin restarts, so that the limit holds across restarts.
    names: Arc<Mutex<BTreeMap<(String, String), Names>>>,
    http_requests: Family<Labels, Counter>,
}

type Names = Arc<Mutex<BTreeMap<String, Metric>>>;

impl PluginMetricFamilies {
    pub(crate) fn register(registry: &mut Registry) -> Self {
        let registry = registry.sub_registry_with_prefix("plugin");
        let counters = family(registry, "counter", "Counters that plugins keep themselves");
        let gauges = family(registry, "gauge", "Gauges that plugins set themselves");
        let histograms = Family::<Labels, Histogram>::new_with_constructor(|| Histogram::new(BUCKETS));
        registry.register("histogram", "Histograms that plugins fill themselves", histograms.clone());
        let http_requests = family(registry, "http_requests", "HTTP requests of plugins, by outcome");
        Self { counters, gauges, histograms, names: Arc::default(), http_requests }
    }

    /// Removes the metrics of all plugins of `pipeline` that are not in use.
    pub(crate) fn retain(&self, pipeline: &str, is_used: impl Fn(&str) -> bool) {
        self.names.lock().retain(|(of, plugin), names| {
            let stays = of != pipeline || is_used(plugin);
            if !stays {
                let names = names.lock();
                for (name, metric) in names.iter() {
                    let labels = labels_of(pipeline, plugin, name);
                    match metric {
                        Metric::Counter(_) => self.counters.remove(&labels),
                        Metric::Gauge(_) => self.gauges.remove(&labels),
                        Metric::Histogram(_) => self.histograms.remove(&labels),
                    };
                }
                for outcome in HTTP_OUTCOMES {
                    self.http_requests.remove(&http_labels_of(pipeline, plugin, outcome));
                }
            }
            stays
        });
    }
}

fn labels_of(pipeline: &str, plugin: &str, name: &str) -> Labels {
    vec![("pipeline", pipeline.to_owned()), ("plugin", plugin.to_owned()), ("name", name.to_owned())]
}

/// The outcome of a request: the class of its status, or the reason why there is no response.
const HTTP_OUTCOMES: [&str; 8] = ["2xx", "3xx", "4xx", "5xx", "denied", "limit", "timeout", "error"];

fn http_labels_of(pipeline: &str, plugin: &str, outcome: &str) -> Labels {
    vec![("pipeline", pipeline.to_owned()), ("plugin", plugin.to_owned()), ("outcome", outcome.to_owned())]
}

/// The reason why a value was refused.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub(crate) enum MetricError {
    #[error("{0:?} is not a valid name: use 1 to {NAME_BYTES_MAX} letters, digits, \"_\", \"-\" and \".\"")]
    Name(String),
    #[error("the plugin has {NAMES_MAX} metric names already")]
    TooMany,
    #[error("{0:?} is already the name of another kind of metric")]
    Kind(String),
    #[error("the value is not a number")]
    NotANumber,
}

enum Metric {
    Counter(Counter),
    Gauge(Gauges),
    Histogram(Histogram),
}

/// The metrics of one plugin in a pipeline.
pub(crate) struct PluginMetrics {
    families: PluginMetricFamilies,
    pipeline: String,
    plugin: String,
    known: Names,
}

impl PluginMetrics {
    pub(crate) fn new(families: &PluginMetricFamilies, pipeline: &str, plugin: &str) -> Self {
        let (pipeline, plugin) = (pipeline.to_owned(), plugin.to_owned());
        let known = Arc::clone(families.names.lock().entry((pipeline.clone(), plugin.clone())).or_default());
        Self { families: families.clone(), pipeline, plugin, known }
    }

    /// Creates metrics that are checked like all others, but not exported.
    pub(crate) fn unexported() -> Self {
        Self::new(&PluginMetricFamilies::register(&mut Registry::default()), "", "")
    }

    pub(crate) fn counter(&self, name: &str, by: u64) -> Result<(), MetricError> {
        let make = |labels: &Labels| Metric::Counter(self.families.counters.get_or_create(labels).clone());
        let Metric::Counter(counter) = &*self.find(name, make)? else {
            return Err(MetricError::Kind(name.to_owned()));
        };
        counter.inc_by(by);
        Ok(())
    }

    pub(crate) fn gauge(&self, name: &str, value: f64) -> Result<(), MetricError> {
        check_number(value)?;
        let make = |labels: &Labels| Metric::Gauge(self.families.gauges.get_or_create(labels).clone());
        let Metric::Gauge(gauge) = &*self.find(name, make)? else {
            return Err(MetricError::Kind(name.to_owned()));
        };
        gauge.set(value);
        Ok(())
    }

    pub(crate) fn histogram(&self, name: &str, value: f64) -> Result<(), MetricError> {
        check_number(value)?;
        let make =
            |labels: &Labels| Metric::Histogram(self.families.histograms.get_or_create(labels).clone());
        let Metric::Histogram(histogram) = &*self.find(name, make)? else {
            return Err(MetricError::Kind(name.to_owned()));
        };
        histogram.observe(value);
        Ok(())
    }

    /// Counts a request of the plugin that was answered or failed. `outcome` is one of [`HTTP_OUTCOMES`].
    pub(crate) fn http_request(&self, outcome: &'static str) {
        assert!(HTTP_OUTCOMES.contains(&outcome), "{outcome}: its series would stay for ever");
        let labels = http_labels_of(&self.pipeline, &self.plugin, outcome);
        self.families.http_requests.get_or_create(&labels).inc();
    }

    /// Returns the metric `name`, which is created if it is new.
    fn find(
        &self,
        name: &str,
        make: impl FnOnce(&Labels) -> Metric,
    ) -> Result<MappedMutexGuard<'_, Metric>, MetricError> {
        let mut known = self.known.lock();
        if !known.contains_key(name) {
            let is_legal = |byte: u8| byte.is_ascii_alphanumeric() || b"_-.".contains(&byte);
            if name.is_empty() || name.len() > NAME_BYTES_MAX || !name.bytes().all(is_legal) {
                return Err(MetricError::Name(name.chars().take(NAME_BYTES_MAX).collect()));
            }
            if known.len() >= NAMES_MAX {
                return Err(MetricError::TooMany);
            }
            let labels = labels_of(&self.pipeline, &self.plugin, name);
            known.insert(name.to_owned(), make(&labels));
        }
        Ok(MutexGuard::map(known, |known| known.get_mut(name).expect("it is known by now")))
    }
}

fn check_number(value: f64) -> Result<(), MetricError> {
    if value.is_finite() { Ok(()) } else { Err(MetricError::NotANumber) }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn metrics(families: &PluginMetricFamilies, plugin: &str) -> PluginMetrics {
        PluginMetrics::new(families, "p", plugin)
    }

    /// Symptom: a plugin that used other names after each start filled the node's memory. Cause: names were counted
    /// per start, and their series were never removed. Fix: names are counted per plugin, and are removed with it.
    #[test]
    fn metric_names_are_limited_across_restarts_and_removed_with_the_plugin() {
        let mut registry = Registry::default();
        let families = PluginMetricFamilies::register(&mut registry);
        for life in 0..3 {
            let metrics = metrics(&families, "a");
            for name in 0..NAMES_MAX {
                let counted = metrics.counter(&format!("{life}.{name}"), 1);
                assert_eq!(counted, if life == 0 { Ok(()) } else { Err(MetricError::TooMany) });
            }
            assert_eq!(metrics.counter("0.0", 1), Ok(()), "what is known goes on");
            assert_eq!(metrics.gauge("0.0", 1.0), Err(MetricError::Kind("0.0".to_owned())));
        }
        let other = metrics(&families, "b");
        assert_eq!((other.gauge("g", 2.0), other.histogram("h", 0.5)), (Ok(()), Ok(())));
        let text = || {
            let mut text = String::new();
            prometheus_client::encoding::text::encode(&mut text, &registry).unwrap();
            text
        };
        let first = "plugin_counter_total{pipeline=\"p\",plugin=\"a\",name=\"0.0\"} 4";
        assert!(text().contains(first), "{}", text());
        families.retain("q", |_| false);
        families.retain("p", |plugin| plugin == "b");
        assert!(!text().contains("plugin=\"a\"") && text().contains("name=\"g\""), "{}", text());
        families.retain("p", |_| false);
        assert!(!text().contains("pipeline="), "{}", text());
        // A plugin that comes back starts with no names.
        assert_eq!(metrics(&families, "a").gauge("0.0", 1.0), Ok(()));
    }
}
