//! The parts of pipelines as their files name them, and the ways that records take through them.

use std::collections::BTreeSet;

use millstream_api::graph::NodeKind;
use millstream_api::name_of;
use millstream_runtime::batch::Position;
use millstream_runtime::grants::RunnerKind;
use millstream_runtime::pipeline::{OnErrorSpec, PipelineSpec, Place, Rules, Shuffle, StageDefinition};
use millstream_runtime::stage::{Delivery, REPARTITION_PREFIX, StoredName, repartition_topic};
use serde::{Deserialize, Serialize};
use sha2::{Digest as _, Sha256};

use crate::backend::Snapshot;
use crate::stored::applied_specs;

/// The beginning of the name of the outside that a sink writes.
pub(crate) const SINK_OUTPUT: &str = "sink ";
/// The same for the outside that a source reads.
pub(crate) const SOURCE_INPUT: &str = "source ";

/// A source, stage, sink, ingest or view. A stage with `by` or a query is one part, without its repartition topics.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(crate) struct Part {
    pub(crate) pipeline: String,
    pub(crate) name: String,
    pub(crate) kind: NodeKind,
    pub(crate) stored_as: StoredName,
    /// The name of its progress in its inputs: its group, or the stored name of a source. Empty for an ingest and a
    /// view.
    pub(crate) group: String,
    /// Topics. A source reads, and a sink also writes, the outside: a name with its plugin's file that no topic has.
    pub(crate) from: Vec<String>,
    pub(crate) to: Vec<String>,
    pub(crate) dead_letter: Option<String>,
    pub(crate) was: Option<StoredName>,
    pub(crate) is_transactional: bool,
    #[serde(default)]
    pub(crate) is_repartitioned: bool,
    /// True if it is known to read no table.
    #[serde(default)]
    pub(crate) reads_events: bool,
    #[serde(default)]
    pub(crate) shuffle: Shuffle,
    #[serde(default, skip_serializing_if = "Rules::is_legacy")]
    pub(crate) rules: Rules,
    /// The topics of its tables.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(crate) tables: Vec<String>,
    /// None for an applied part, and for a former one that an older release has recorded.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) ending: Option<Ending>,
    #[serde(skip)]
    pub(crate) place: Place,
    /// Equal for parts with the same plugins and settings. Empty if an older release has recorded the part.
    #[serde(default)]
    pub(crate) work: String,
    /// None unless it is a planned query.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) query: Option<QueryPart>,
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(crate) struct QueryPart {
    pub(crate) state_id: u32,
    /// The ids of the states that it continues, too, because an edit has kept them.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(crate) earlier_ids: Vec<u32>,
    /// The names of all pieces but the last.
    pub(crate) pieces: Vec<String>,
    /// The inputs that it reads as events.
    pub(crate) events: Vec<String>,
    /// The kind of its result, and the columns of its key.
    pub(crate) is_table: bool,
    pub(crate) key: Vec<String>,
}

impl QueryPart {
    pub(crate) fn continues(&self, old: &Self) -> bool {
        self.pieces == old.pieces
            && (self.state_id == old.state_id || self.earlier_ids.contains(&old.state_id))
    }

    fn of(spec: &PipelineSpec, stage: &StageDefinition) -> Option<Self> {
        let query = stage.query()?;
        let of_events =
            spec.pieces_of(&stage.name).filter(|of| of.shuffle_input().is_none() && !of.reads_rows());
        Some(Self {
            state_id: query.state_id,
            earlier_ids: query.earlier_state_ids(),
            pieces: query
                .pieces
                .iter()
                .map(|piece| piece.name.clone())
                .filter(|name| !name.is_empty())
                .collect(),
            events: of_events.flat_map(|piece| &piece.from).map(|(topic, _)| topic.clone()).collect(),
            is_table: query.is_table,
            key: query.columns.key.clone(),
        })
    }
}

/// The moment at which a part was removed or changed.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(crate) struct Ending {
    pub(crate) time_ms: i64,
    /// The ids of its changelog and its repartition topic, if it had them.
    pub(crate) stores: Vec<String>,
    /// The ids of its output topics, unless an older release has recorded it.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(crate) outputs: Vec<String>,
    /// Its [work](super::works::written_work), unless an older release has recorded it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) work: Option<String>,
    /// The same [with its plan](super::works::planned_work).
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) planned_work: Option<String>,
}

/// Returns the kind of a part, which is never `Topic`.
pub(crate) fn kind_of(part: &StageDefinition) -> NodeKind {
    match (part.runner, part.position) {
        (Some(RunnerKind::Source), _) => NodeKind::Source,
        (Some(RunnerKind::Sink), _) => NodeKind::Sink,
        (None, Position::Ingest) => NodeKind::Ingest,
        (None, Position::Stream) => NodeKind::Stage,
        (None, Position::View) => NodeKind::View,
    }
}

impl Part {
    /// Returns the parts of a pipeline.
    pub(crate) fn all_of(spec: &PipelineSpec) -> Vec<Self> {
        let in_file = spec.stages.iter().filter(|stage| stage.name == stage.name_in_file());
        in_file.map(|stage| Self::new(spec, stage)).collect()
    }

    /// Returns the parts of all applied pipelines.
    pub(crate) fn applied(snapshot: &Snapshot) -> Vec<Self> {
        applied_specs(snapshot).iter().flat_map(Self::all_of).collect()
    }

    fn new(spec: &PipelineSpec, stage: &StageDefinition) -> Self {
        let halves = || spec.stages.iter().filter(|half| half.name_in_file() == stage.name);
        let plugins = halves().flat_map(|half| &half.plugins).filter_map(|used| {
            let plugin = spec.plugins.iter().find(|plugin| plugin.name == used.name)?;
            Some((&plugin.file, used.config.as_ref().unwrap_or(&plugin.config), &plugin.grants))
        });
        let plugins: Vec<_> = plugins.collect();
        let file = plugins.first().map_or("", |(file, ..)| file.as_str());
        let inputs = halves().flat_map(|half| &half.from).map(|(topic, _)| topic.clone());
        let mut from: Vec<String> = inputs.filter(|topic| !topic.starts_with(REPARTITION_PREFIX)).collect();
        if stage.sql.is_some() {
            from.sort_unstable();
            from.dedup();
        }
        let mut to: Vec<String> = stage.to.iter().map(|(topic, _)| topic.clone()).collect();
        let stored_as = stage.stored_name(&spec.name);
        // The groups of the halves begin with that of the file.
        let mut group = halves().map(|half| &half.group).min().unwrap_or(&stage.group).clone();
        let kind = kind_of(stage);
        match kind {
            NodeKind::Source => {
                from.push(format!("{SOURCE_INPUT}{file}"));
                group = stored_as.to_string();
            }
            NodeKind::Sink => to.push(format!("{SINK_OUTPUT}{file}")),
            NodeKind::View => to = vec![stage.name.clone()],
            _ => {}
        }
        let dead_letter = match &stage.on_error {
            OnErrorSpec::DeadLetter { topic, .. } => Some(topic.clone()),
            OnErrorSpec::Stop | OnErrorSpec::Skip => None,
        };
        Self {
            pipeline: spec.name.clone(),
            is_repartitioned: stage.shuffle_input().is_some(),
            reads_events: !halves().any(StageDefinition::reads_rows),
            query: QueryPart::of(spec, stage),
            shuffle: Shuffle::of(stage),
            rules: stage.reading.rules,
            name: stage.name.clone(),
            kind,
            stored_as,
            group,
            from,
            to,
            dead_letter,
            was: stage.was.clone(),
            tables: halves().flat_map(|half| &half.tables).map(|table| table.topic.clone()).collect(),
            ending: None,
            place: stage.place,
            is_transactional: stage.delivery == Delivery::ExactlyOnce,
            work: crate::hex::encode(Sha256::digest(format!("{plugins:?}"))),
        }
    }

    pub(crate) fn is_query_with_state(&self) -> bool {
        self.query.as_ref().is_some_and(|query| query.state_id != 0)
    }

    /// True for a query that reads none of these topics as events.
    pub(crate) fn queries_only_rows_of(&self, topics: &BTreeSet<&String>) -> bool {
        self.query.as_ref().is_some_and(|query| !query.events.iter().any(|topic| topics.contains(topic)))
    }

    /// Returns a name, and those that the pieces of a query derive from it.
    fn with_pieces(&self, name: &str) -> Vec<String> {
        let pieces = self.query.iter().flat_map(|query| &query.pieces);
        pieces.map(|piece| format!("{name}.{piece}")).chain([name.to_owned()]).collect()
    }

    /// Returns the groups that may have offsets in its inputs.
    pub(crate) fn groups(&self) -> Vec<String> {
        self.with_pieces(&self.group)
    }

    /// Returns its stored name, and those of its pieces.
    pub(crate) fn stored_names(&self) -> Vec<StoredName> {
        let StoredName { pipeline, stage } = &self.stored_as;
        self.with_pieces(stage).iter().map(|stage| StoredName::new(pipeline, stage)).collect()
    }

    /// Returns the changelogs and repartition topics that it may have.
    pub(crate) fn stores(&self) -> Vec<String> {
        let mut topics: Vec<String> = self.stored_names().iter().flat_map(stores).collect();
        if self.is_repartitioned && self.query.is_none() {
            topics.push(format!("{}.by", self.stored_as.changelog()));
        }
        topics
    }

    /// True for a source, a stage and a sink.
    pub(crate) fn has_progress(&self) -> bool {
        !self.group.is_empty()
    }

    /// Returns all topics that the part writes.
    pub(crate) fn outputs(&self) -> impl Iterator<Item = &String> {
        self.to.iter().chain(&self.dead_letter)
    }

    /// Returns its name as a file of `pipeline` writes it.
    pub(crate) fn name_in(&self, pipeline: &str) -> String {
        match self.pipeline == pipeline {
            true => self.name.clone(),
            false => format!("{}/{}", self.pipeline, self.name),
        }
    }

    /// Returns its kind and name, for a message about `pipeline`.
    pub(crate) fn label_in(&self, pipeline: &str) -> String {
        format!("{} {:?}", name_of(self.kind), self.name_in(pipeline))
    }
}

/// Returns the names of the topics in which a stage may store records.
pub(super) fn stores(stored: &StoredName) -> [String; 2] {
    [stored.changelog(), repartition_topic(&stored.pipeline, &stored.stage)]
}

/// Pairs of an input and an output of the same part.
pub(crate) struct Flow<'a>(Vec<(&'a String, &'a String)>);

impl<'a> Flow<'a> {
    pub(crate) fn of(parts: impl IntoIterator<Item = &'a Part>) -> Self {
        // An ingest does not read what its topic has.
        let parts = parts.into_iter().filter(|part| part.kind != NodeKind::Ingest);
        let steps =
            |part: &'a Part| part.from.iter().flat_map(|from| part.outputs().map(move |to| (from, to)));
        Self(parts.flat_map(steps).collect())
    }

    /// Returns these topics, and all that their records reach.
    pub(crate) fn downstream(&self, topics: impl IntoIterator<Item = &'a String>) -> BTreeSet<&'a String> {
        reach(topics, self.0.iter().copied())
    }

    /// Returns these topics, and all whose records reach them.
    pub(crate) fn upstream(&self, topics: impl IntoIterator<Item = &'a String>) -> BTreeSet<&'a String> {
        reach(topics, self.0.iter().map(|&(from, to)| (to, from)))
    }
}

fn reach<'a>(
    topics: impl IntoIterator<Item = &'a String>,
    steps: impl Iterator<Item = (&'a String, &'a String)> + Clone,
) -> BTreeSet<&'a String> {
    let mut reached = BTreeSet::new();
    let mut open: Vec<&String> = topics.into_iter().collect();
    while let Some(topic) = open.pop() {
        if reached.insert(topic) {
            open.extend(steps.clone().filter(|(from, _)| *from == topic).map(|(_, to)| to));
        }
    }
    reached
}
