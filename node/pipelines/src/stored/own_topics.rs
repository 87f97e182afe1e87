//! The topics that a stage relies on, with the ids that it knows them by. `lost_rows.rs` keeps them up to date.

use std::collections::{BTreeMap, BTreeSet};

use millstream_api::graph::NodeKind;
use millstream_runtime::pipeline::PipelineSpec;
use millstream_runtime::stage::REPARTITION_PREFIX;
use serde::{Deserialize, Serialize};

use crate::backend::Snapshot;
use crate::stored::history::History;
use crate::stored::parts::Part;
use crate::stored::works::has_state;

/// A worker may see a topic's former id for some seconds after it has read that a new one is accepted.
const IDS_MAX: usize = 4;

/// The last ids that a topic has had with our consent.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct Ids(Vec<String>);

impl Ids {
    /// Returns none if the topic is missing.
    fn has_present(&self, snapshot: &Snapshot, topic: &str) -> Option<bool> {
        snapshot.topic(topic).map(|topic| self.0.contains(&topic.id.to_string()))
    }

    fn add_present(&mut self, snapshot: &Snapshot, topic: &str) {
        let Self(ids) = self;
        ids.extend(snapshot.topic(topic).map(|topic| topic.id.to_string()).filter(|id| !ids.contains(id)));
        ids.drain(..ids.len().saturating_sub(IDS_MAX));
    }
}

/// The topics that a stage relies on. The history of its pipeline has them, so they outlast its deletion.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct OwnTopics {
    tables: BTreeMap<String, Ids>,
    /// Changelogs and shuffles. Only an `apply` compares these, because a reset or a build replaces them before it notes that.
    pub(crate) stores: BTreeMap<String, Ids>,
    /// A reason to stop that an `apply` has found.
    pub(crate) flaw: Option<String>,
}

impl OwnTopics {
    /// Returns the reason why the stage must not continue.
    pub(crate) fn flaw(&self, snapshot: &Snapshot) -> Option<String> {
        let lost = self.tables.iter().find(|(topic, ids)| ids.has_present(snapshot, topic) == Some(false));
        let of_table =
            lost.map(|(topic, _)| format!("topic {topic} was deleted with the rows that it has written"));
        self.flaw.clone().or(of_table)
    }

    pub(crate) fn deleted_store(
        &self,
        snapshot: &Snapshot,
        spec: &PipelineSpec,
        part: &Part,
    ) -> Option<String> {
        let is_deleted = |topic: &String| {
            self.stores.get(topic).is_some_and(|ids| ids.has_present(snapshot, topic) != Some(true))
        };
        stores_of(spec, part).into_iter().find(is_deleted)
    }

    pub(crate) fn accept(&mut self, snapshot: &Snapshot) {
        self.flaw = None;
        self.tables.iter_mut().for_each(|(topic, ids)| ids.add_present(snapshot, topic));
    }

    /// Takes the topics that a stage has now. A table that it has had before keeps its ids.
    pub(crate) fn follow(&mut self, snapshot: &Snapshot, spec: &PipelineSpec, part: &Part) {
        let exists = |topic: &String| snapshot.topic(topic).is_some();
        let tables = Vec::from_iter(tables_of(spec, part).cloned());
        self.tables.retain(|topic, _| tables.contains(topic));
        for topic in tables.iter().filter(|topic| exists(topic)) {
            if !self.tables.contains_key(topic) {
                self.tables.entry(topic.clone()).or_default().add_present(snapshot, topic);
            }
        }
        let stores = stores_of(spec, part);
        self.stores.retain(|topic, _| stores.contains(topic));
        for topic in stores.iter().filter(|topic| exists(topic)) {
            self.stores.entry(topic.clone()).or_default().add_present(snapshot, topic);
        }
    }
}

/// Returns the key of a stage in [`History::own_topics`]. A stage that has moved to another pipeline has one in both.
pub(crate) fn key_of(pipeline: &str, stored_as: &impl std::fmt::Display) -> String {
    format!("{pipeline} {stored_as}")
}

pub(crate) fn stages(spec: &PipelineSpec) -> impl Iterator<Item = Part> {
    Part::all_of(spec).into_iter().filter(|part| part.kind == NodeKind::Stage && spec.edition > 1)
}

/// Returns the outputs that keep a part's rows.
pub(crate) fn tables_of<'a>(spec: &'a PipelineSpec, part: &'a Part) -> impl Iterator<Item = &'a String> {
    let is_table = |topic: &str| spec.plan.as_ref().is_some_and(|plan| plan.kind_of(topic) == Some("table"));
    part.to.iter().filter(move |topic| part.query.as_ref().map_or(is_table(topic), |query| query.is_table))
}

/// A stage that writes events may lose its state: that is how a user lets it forget.
fn stores_of(spec: &PipelineSpec, part: &Part) -> Vec<String> {
    let needs_state = has_state(spec, part) && tables_of(spec, part).next().is_some();
    let mut stores = part.stores();
    stores.retain(|topic| needs_state || topic.starts_with(REPARTITION_PREFIX));
    stores
}

pub(crate) fn known(history: &History, part: &Part) -> Option<OwnTopics> {
    let in_pipeline = |pipeline| history.own_topics.get(&key_of(pipeline, &part.stored_as));
    in_pipeline(&part.pipeline).or_else(|| in_pipeline(&part.stored_as.pipeline)).cloned()
}

/// Returns the names of the stages that have stopped for this reason, or will.
pub(crate) fn flawed_stages(snapshot: &Snapshot, spec: &PipelineSpec) -> BTreeSet<String> {
    let history = History::of_all(snapshot);
    let is_flawed = |part: &Part| known(&history, part).is_some_and(|own| own.flaw(snapshot).is_some());
    stages(spec).filter(is_flawed).map(|part| part.name).collect()
}
