//! The topics against which a pipeline is checked: those of the cluster, and those that planned changes would make.

use std::collections::BTreeMap;

use millstream_runtime::batch::Position;
use millstream_runtime::pipeline::{PipelineSpec, Place, TopicCatalogue, TopicSpec};

use crate::backend::{Snapshot, Topics};
use crate::stage_topics::is_node_topic;

/// The treatment of a stage whose topic does not exist.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum MissingTopics {
    /// The missing topic is an error in the pipeline.
    Refused,
    /// The pipeline was valid when it was applied, so the stage waits for the topic.
    Awaited,
}

pub(crate) struct KnownTopics<'a> {
    pub(super) snapshot: Snapshot,
    topics: &'a dyn Topics,
    missing: MissingTopics,
    /// Definitions that take precedence over the cluster. The latest comes last.
    planned: Vec<TopicSpec>,
}

impl<'a> KnownTopics<'a> {
    pub(crate) fn new(snapshot: Snapshot, topics: &'a dyn Topics, missing: MissingTopics) -> Self {
        Self { snapshot, topics, missing, planned: Vec::new() }
    }

    /// Assumes that a pipeline was applied, so that its topics and views exist.
    pub(super) fn assume_applied(&mut self, spec: &PipelineSpec, update_topics: bool) {
        if update_topics {
            self.assume_updated(&spec.topics);
        }
        let views = spec
            .stages
            .iter()
            .filter(|stage| stage.position == Position::View)
            .map(|view| view.name.as_str());
        let undefined =
            views.chain(spec.implied_topics().into_iter().map(|(topic, _)| topic)).map(|name| TopicSpec {
                name: name.to_owned(),
                place: Place::default(),
                partitions: None,
                config: BTreeMap::new(),
            });
        let mut new: Vec<TopicSpec> = spec.topics.iter().cloned().chain(undefined).collect();
        new.retain(|topic| self.partitions_of(&topic.name).is_none());
        self.planned.extend(new);
    }

    /// Assumes that the existing ones of these topics were changed to match their definitions.
    pub(super) fn assume_updated(&mut self, defined: &[TopicSpec]) {
        let old: Vec<_> =
            defined.iter().filter(|topic| self.partitions_of(&topic.name).is_some()).cloned().collect();
        self.planned.extend(old);
    }

    fn planned(&self, topic: &str) -> impl Iterator<Item = &TopicSpec> {
        self.planned.iter().rev().filter(move |planned| planned.name == topic)
    }
}

impl TopicCatalogue for KnownTopics<'_> {
    fn partitions_of(&self, topic: &str) -> Option<i32> {
        let planned = self.planned(topic).find_map(|planned| planned.partitions);
        // The check passes, and the stage waits for the topic.
        let is_expected = self.missing == MissingTopics::Awaited || self.planned(topic).next().is_some();
        planned.or_else(|| self.snapshot.partition_count(topic)).or(is_expected.then_some(1))
    }

    fn names(&self) -> Vec<String> {
        self.snapshot.topics().iter().map(|topic| topic.name.to_owned()).collect()
    }

    fn is_internal(&self, topic: &str) -> bool {
        self.topics.is_internal(topic) || is_node_topic(topic)
    }

    fn is_view(&self, topic: &str) -> bool {
        self.snapshot.views().iter().any(|view| view.name == topic)
    }

    fn config_of(&self, topic: &str, key: &str) -> Option<String> {
        let planned = self.planned(topic).find_map(|planned| planned.config.get(key).cloned());
        planned.or_else(|| self.topics.config(topic, key))
    }

    fn check_new(&self, topic: &TopicSpec) -> Result<(), String> {
        let checked = self.topics.check_new(&topic.name, topic.partitions, topic.config.clone());
        checked.map_err(|error| error.to_string())
    }
}
