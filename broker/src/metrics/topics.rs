//! Records and bytes of each topic, in and out. The series of a deleted topic are removed.

use std::collections::HashMap;
use std::sync::Arc;

use parking_lot::RwLock;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::registry::{Registry, Unit};

use super::hooks::{OTHERS, TOPICS_MAX, TopicLabel};
use crate::ids::TopicName;

type Counters = Family<TopicLabel, Counter>;

#[derive(Default)]
pub(crate) struct TopicMetrics {
    records_in: Counters,
    bytes_in: Counters,
    records_out: Counters,
    bytes_out: Counters,
    topics: RwLock<HashMap<String, Arc<Traffic>>>,
}

/// The counters of one topic, resolved once.
struct Traffic {
    records_in: Counter,
    bytes_in: Counter,
    records_out: Counter,
    bytes_out: Counter,
}

impl TopicMetrics {
    pub(super) fn new(registry: &mut Registry) -> Self {
        let metrics = Self::default();
        let topics = registry.sub_registry_with_prefix("topic");
        let (records, bytes) = (|| Unit::Other("records".to_owned()), || Unit::Bytes);
        let help = "Records appended to a topic by clients";
        topics.register_with_unit("in", help, records(), metrics.records_in.clone());
        let help = "Record batch bytes appended to a topic by clients";
        topics.register_with_unit("in", help, bytes(), metrics.bytes_in.clone());
        let help = "Records of a topic that were sent to consumers, as their offsets count them";
        topics.register_with_unit("out", help, records(), metrics.records_out.clone());
        let help = "Record batch bytes of a topic that were sent to consumers";
        topics.register_with_unit("out", help, bytes(), metrics.bytes_out.clone());
        metrics
    }

    pub(crate) fn produced(&self, topic: &TopicName, records: i64, bytes: usize) {
        let traffic = self.topic(topic.as_str());
        traffic.records_in.inc_by(records.max(0) as u64);
        traffic.bytes_in.inc_by(bytes as u64);
    }

    pub(crate) fn fetched(&self, topic: &TopicName, records: i64, bytes: usize) {
        let traffic = self.topic(topic.as_str());
        traffic.records_out.inc_by(records.max(0) as u64);
        traffic.bytes_out.inc_by(bytes as u64);
    }

    /// Returns records in, bytes in, records out and bytes out of each topic. The sum of the others has no name.
    pub(crate) fn counters(&self) -> Vec<(Option<String>, [u64; 4])> {
        let read = |(topic, of): (&String, &Arc<Traffic>)| {
            let counters = [&of.records_in, &of.bytes_in, &of.records_out, &of.bytes_out];
            ((topic != OTHERS).then(|| topic.clone()), counters.map(|counter| counter.get()))
        };
        self.topics.read().iter().map(read).collect()
    }

    /// Removes the series of topics that don't exist any more.
    pub(crate) fn retain(&self, exists: impl Fn(&str) -> bool) {
        self.topics.write().retain(|topic, _| {
            let stays = topic == OTHERS || exists(topic);
            if !stays {
                let label = TopicLabel { topic: topic.clone() };
                for family in [&self.records_in, &self.bytes_in, &self.records_out, &self.bytes_out] {
                    family.remove(&label);
                }
            }
            stays
        });
    }

    fn topic(&self, topic: &str) -> Arc<Traffic> {
        if let Some(known) = self.topics.read().get(topic) {
            return Arc::clone(known);
        }
        let mut topics = self.topics.write();
        let name = if topics.len() < TOPICS_MAX || topics.contains_key(topic) { topic } else { OTHERS };
        Arc::clone(topics.entry(name.to_owned()).or_insert_with(|| Arc::new(self.resolve(name))))
    }

    fn resolve(&self, topic: &str) -> Traffic {
        let label = TopicLabel { topic: topic.to_owned() };
        let counter = |family: &Counters| family.get_or_create(&label).clone();
        Traffic {
            records_in: counter(&self.records_in),
            bytes_in: counter(&self.bytes_in),
            records_out: counter(&self.records_out),
            bytes_out: counter(&self.bytes_out),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_series_of_a_deleted_topic_are_removed() {
        let mut registry = Registry::default();
        let metrics = TopicMetrics::new(&mut registry);
        let [kept, deleted] = ["kept", "deleted"].map(|name| TopicName::new(name).unwrap());
        metrics.produced(&kept, 3, 100);
        metrics.produced(&deleted, 1, 10);
        metrics.fetched(&kept, 6, 200);
        let text = || {
            let mut text = String::new();
            prometheus_client::encoding::text::encode(&mut text, &registry).unwrap();
            text
        };
        for line in [
            "topic_in_records_total{topic=\"kept\"} 3",
            "topic_in_bytes_total{topic=\"kept\"} 100",
            "topic_out_records_total{topic=\"kept\"} 6",
            "topic_out_bytes_total{topic=\"kept\"} 200",
            "topic_in_records_total{topic=\"deleted\"} 1",
        ] {
            assert!(text().contains(line), "{line} is missing in {}", text());
        }
        metrics.retain(|topic| topic == "kept");
        assert!(text().contains("kept") && !text().contains("topic=\"deleted\""), "{}", text());
    }

    #[test]
    fn very_many_topics_are_counted_together() {
        let mut registry = Registry::default();
        let metrics = TopicMetrics::new(&mut registry);
        for n in 0..TOPICS_MAX + 5 {
            metrics.produced(&TopicName::new(&format!("t{n}")).unwrap(), 1, 10);
        }
        assert_eq!(metrics.topic(OTHERS).records_in.get(), 5);
        metrics.retain(|_| false);
        assert_eq!(metrics.topic(OTHERS).records_in.get(), 5);
    }
}
