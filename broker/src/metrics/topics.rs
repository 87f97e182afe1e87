//! Records and bytes of each topic, in and out. The series of a deleted topic are removed.

use std::collections::HashMap;
use std::sync::Arc;

use parking_lot::RwLock;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::registry::Registry;

use super::hooks::{OTHERS, TOPICS_MAX, TopicLabel};
use super::new_metric::NewMetric;
use crate::ids::TopicName;

pub(crate) struct TopicMetrics {
    families: Traffic<Family<TopicLabel, Counter>>,
    topics: RwLock<HashMap<String, Arc<Traffic>>>,
}

/// Records in, bytes in, records out, bytes out.
type Traffic<C = Counter> = [C; 4];

impl TopicMetrics {
    pub(super) fn new(registry: &mut Registry) -> Self {
        let topics = registry.sub_registry_with_prefix("topic");
        let families = [
            topics.records("in", "Records appended to a topic by clients"),
            topics.bytes("in", "Record batch bytes appended to a topic by clients"),
            topics.records(
                "out",
                "Records of a topic that were sent to consumers, as their offsets count them",
            ),
            topics.bytes("out", "Record batch bytes of a topic that were sent to consumers"),
        ];
        Self { families, topics: RwLock::default() }
    }

    pub(crate) fn produced(&self, topic: &TopicName, records: i64, bytes: usize) {
        let [records_in, bytes_in, ..] = &*self.topic(topic.as_str());
        records_in.inc_by(records.max(0) as u64);
        bytes_in.inc_by(bytes as u64);
    }

    pub(crate) fn fetched(&self, topic: &TopicName, records: i64, bytes: usize) {
        let [.., records_out, bytes_out] = &*self.topic(topic.as_str());
        records_out.inc_by(records.max(0) as u64);
        bytes_out.inc_by(bytes as u64);
    }

    /// Returns records in, bytes in, records out and bytes out of each topic. The sum of the others has no name.
    pub(crate) fn counters(&self) -> Vec<(Option<String>, [u64; 4])> {
        let read = |(topic, of): (&String, &Arc<Traffic>)| {
            ((topic != OTHERS).then(|| topic.clone()), of.each_ref().map(Counter::get))
        };
        self.topics.read().iter().map(read).collect()
    }

    /// Removes the series of topics that don't exist any more.
    pub(crate) fn retain(&self, exists: impl Fn(&str) -> bool) {
        self.topics.write().retain(|topic, _| {
            let stays = topic == OTHERS || exists(topic);
            if !stays {
                let label = TopicLabel { topic: topic.clone() };
                for family in &self.families {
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
        let counter =
            |family: &Family<_, Counter>| family.get_or_create(&TopicLabel { topic: name.into() }).clone();
        let traffic = || Arc::new(self.families.each_ref().map(counter));
        Arc::clone(topics.entry(name.to_owned()).or_insert_with(traffic))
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
        assert_eq!(metrics.topic(OTHERS)[0].get(), 5);
        metrics.retain(|_| false);
        assert_eq!(metrics.topic(OTHERS)[0].get(), 5);
    }
}
