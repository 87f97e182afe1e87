//! Metrics of the hooks, by topic.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use prometheus_client::encoding::EncodeLabelSet;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::histogram::Histogram;
use prometheus_client::registry::{Registry, Unit};

use super::durations;
use super::new_metric::NewMetric;
use crate::ids::TopicName;

/// Most topics with counters of their own.
pub(super) const TOPICS_MAX: usize = 1_000;
/// The label of all further topics. No topic can have this name.
pub(super) const OTHERS: &str = "(others)";

#[derive(Debug, Clone, PartialEq, Eq, Hash, EncodeLabelSet)]
pub(super) struct TopicLabel {
    pub(super) topic: String,
}

#[derive(Debug, Clone, PartialEq, Eq, Hash, EncodeLabelSet)]
struct OutcomeLabels {
    topic: String,
    outcome: &'static str,
}

/// The result of a hook for a batch.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum HookOutcome {
    /// The batch stays as it is.
    Unchanged,
    Rewritten {
        records_out: i64,
    },
    /// The result came from the cache of views.
    Remembered,
    /// All records of the batch are refused.
    Refused,
    /// The client must retry: the hook was not ready, or too slow.
    Later,
    Failed,
}

/// Metrics of one kind of hook.
pub(crate) struct HookMetrics {
    batches: Family<OutcomeLabels, Counter>,
    records: Family<OutcomeLabels, Counter>,
    duration: Family<TopicLabel, Histogram>,
    topics: Mutex<HashMap<String, Arc<TopicMetrics>>>,
}

/// The counters of one topic, resolved once.
struct TopicMetrics {
    unchanged: Counter,
    rewritten: Counter,
    remembered: Counter,
    refused: Counter,
    later: Counter,
    failed: Counter,
    records_in: Counter,
    records_out: Counter,
    records_dropped: Counter,
    records_refused: Counter,
    duration: Histogram,
}

impl HookMetrics {
    pub(crate) fn new(registry: &mut Registry, prefix: &'static str) -> Self {
        let hooks = registry.sub_registry_with_prefix(prefix);
        Self {
            batches: hooks.metric("batches", "Batches, by outcome"),
            records: hooks.metric(
                "records",
                "Records that came in, went out, were dropped, or were refused with their batch",
            ),
            duration: hooks.measure(
                "duration",
                "Time from a batch's arrival to the plugin's answer, including the wait for a free place",
                Unit::Seconds,
                Family::new_with_constructor(durations as fn() -> _),
            ),
            topics: Mutex::default(),
        }
    }

    /// Counts a batch with `records_in` records.
    pub(crate) fn batch(&self, topic: &TopicName, records_in: i64, outcome: HookOutcome) {
        let topic = self.topic(topic);
        let add = |counter: &Counter, records: i64| {
            counter.inc_by(records.max(0) as u64);
        };
        match outcome {
            HookOutcome::Unchanged => {
                topic.unchanged.inc();
                add(&topic.records_in, records_in);
                add(&topic.records_out, records_in);
            }
            HookOutcome::Rewritten { records_out } => {
                topic.rewritten.inc();
                add(&topic.records_in, records_in);
                add(&topic.records_out, records_out);
                add(&topic.records_dropped, records_in - records_out);
            }
            HookOutcome::Refused => {
                topic.refused.inc();
                add(&topic.records_in, records_in);
                add(&topic.records_refused, records_in);
            }
            HookOutcome::Remembered => add(&topic.remembered, 1),
            HookOutcome::Later => add(&topic.later, 1),
            HookOutcome::Failed => add(&topic.failed, 1),
        }
    }

    /// Records how long a call of a hook took.
    pub(crate) fn observe(&self, topic: &TopicName, duration: Duration) {
        self.topic(topic).duration.observe(duration.as_secs_f64());
    }

    fn topic(&self, topic: &TopicName) -> Arc<TopicMetrics> {
        let mut topics = self.topics.lock();
        if let Some(known) = topics.get(topic.as_str()) {
            return Arc::clone(known);
        }
        let name = if topics.len() < TOPICS_MAX { topic.as_str() } else { OTHERS };
        let known = topics.entry(name.to_owned()).or_insert_with(|| Arc::new(self.resolve(name)));
        Arc::clone(known)
    }

    fn resolve(&self, topic: &str) -> TopicMetrics {
        let counter = |family: &Family<OutcomeLabels, Counter>, outcome| {
            family.get_or_create(&OutcomeLabels { topic: topic.to_owned(), outcome }).clone()
        };
        let (batches, records) = (&self.batches, &self.records);
        TopicMetrics {
            unchanged: counter(batches, "unchanged"),
            rewritten: counter(batches, "rewritten"),
            remembered: counter(batches, "remembered"),
            refused: counter(batches, "refused"),
            later: counter(batches, "later"),
            failed: counter(batches, "failed"),
            records_in: counter(records, "in"),
            records_out: counter(records, "out"),
            records_dropped: counter(records, "dropped"),
            records_refused: counter(records, "refused"),
            duration: self.duration.get_or_create(&TopicLabel { topic: topic.to_owned() }).clone(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn topics_have_their_own_counters_up_to_a_limit() {
        let mut registry = Registry::default();
        let metrics = HookMetrics::new(&mut registry, "ingest");
        for n in 0..TOPICS_MAX + 5 {
            let topic = TopicName::new(&format!("t{n}")).unwrap();
            metrics.batch(&topic, 3, HookOutcome::Rewritten { records_out: 2 });
            metrics.observe(&topic, Duration::from_millis(1));
        }
        let mut text = String::new();
        prometheus_client::encoding::text::encode(&mut text, &registry).unwrap();
        for line in [
            "ingest_batches_total{topic=\"t7\",outcome=\"rewritten\"} 1",
            "ingest_records_total{topic=\"t7\",outcome=\"in\"} 3",
            "ingest_records_total{topic=\"t7\",outcome=\"out\"} 2",
            "ingest_records_total{topic=\"t7\",outcome=\"dropped\"} 1",
            "ingest_batches_total{topic=\"(others)\",outcome=\"rewritten\"} 5",
            "ingest_duration_seconds_count{topic=\"t7\"} 1",
        ] {
            assert!(text.contains(line), "{line} is missing");
        }
        assert!(!text.contains("t1000"));
    }
}
