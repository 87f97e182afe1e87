//! The parts that a pipeline has had. Their offsets, state and outputs stay when they are removed, and so does this
//! document: a later file may continue their work, or repeat it.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use millstream_api::graph::NodeKind;
use millstream_runtime::partitioner::Partitioner;
use millstream_runtime::pipeline::{FormerOutput, PipelineSpec, StageDefinition, outputs_of};
use millstream_runtime::stage::REPARTITION_PREFIX;
use serde::{Deserialize, Serialize};

use crate::backend::{DocumentError, Documents, Snapshot};
use crate::error::PipelineError;
use crate::stored::own_topics::OwnTopics;
use crate::stored::parts::{Ending, Part};
use crate::stored::works::{planned_work, written_work};
use crate::stored::{applied_specs, read_document};

/// The kind of the document. It has the name of the pipeline.
pub(crate) const HISTORY: &str = "pipeline-history";
/// The oldest parts are forgotten when the document would be larger.
const HISTORY_BYTES_MAX: usize = 256 * 1024;

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct History {
    /// Parts that were removed, renamed or changed, as they were before. The latest comes first.
    #[serde(default)]
    pub(crate) parts: Vec<Part>,
    /// The ids of the topics to which a reset has made a part write its outputs a second time.
    #[serde(default)]
    pub(crate) rewritten: BTreeSet<String>,
    /// The ids of the changelogs that were made of events, and so can't continue with the rows of a table.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub(crate) of_events: BTreeSet<String>,
    /// The same for those that were made of rows.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub(crate) of_rows: BTreeSet<String>,
    /// The same for those whose keys a shuffle has placed, and which can't continue without it.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub(crate) of_shuffles: BTreeSet<String>,
    /// By the id of a changelog that does continue without its shuffle, the partitioner of that.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub(crate) placed_by: BTreeMap<String, Partitioner>,
    /// The ids of the changelogs that may have groups which the present plugins would not make.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub(crate) of_other_groups: BTreeSet<String>,
    /// The ids of the topics whose events a build has dropped, so that they are not those of the present version.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub(crate) of_old_builds: BTreeSet<String>,
    /// By the id of a topic whose rows a rebuild has deleted, the offsets at which the new rows of its partitions begin.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub(crate) cleared: BTreeMap<String, BTreeMap<i32, i64>>,
    /// By the [key](super::own_topics::key_of) of a stage.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub(crate) own_topics: BTreeMap<String, OwnTopics>,
    /// By the id of a topic, the traces of the earlier versions that have written it.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    outputs: BTreeMap<String, FormerOutput>,
}

impl History {
    /// Returns the histories of all pipelines as one, without their [outputs](Self::former_outputs).
    pub(crate) fn of_all(snapshot: &Snapshot) -> Self {
        let mut all = Self::default();
        for (_, document) in snapshot.documents(HISTORY) {
            let Self {
                parts,
                rewritten,
                of_events,
                of_rows,
                of_shuffles,
                placed_by,
                of_other_groups,
                of_old_builds,
                cleared,
                own_topics,
                outputs: _,
            } = serde_json::from_slice(document.bytes).unwrap_or_default();
            all.parts.extend(parts);
            all.rewritten.extend(rewritten);
            all.of_events.extend(of_events);
            all.of_rows.extend(of_rows);
            all.of_shuffles.extend(of_shuffles);
            all.placed_by.extend(placed_by);
            all.of_other_groups.extend(of_other_groups);
            all.of_old_builds.extend(of_old_builds);
            all.own_topics.extend(own_topics);
            cleared.into_iter().for_each(|(id, ends)| all.note_cleared(&id, ends));
        }
        all
    }

    /// Returns the traces of all earlier writers by topic, with `further` ones that these documents lack.
    pub(crate) fn former_outputs(
        snapshot: &Snapshot,
        further: impl IntoIterator<Item = (String, FormerOutput)>,
    ) -> Arc<BTreeMap<String, FormerOutput>> {
        let mut traces = Self::traces(snapshot);
        traces.extend(further);
        traces.sort_by_key(|(_, output)| output.ended_ms);
        let mut all = BTreeMap::<_, FormerOutput>::new();
        for (topic, output) in traces {
            all.entry(topic).or_default().add(output);
        }
        Arc::new(all)
    }

    /// Returns those that each pipeline has left, with the names of their topics.
    pub(crate) fn traces(snapshot: &Snapshot) -> Vec<(String, FormerOutput)> {
        let topics = snapshot.topics();
        let names = BTreeMap::from_iter(topics.iter().map(|topic| (topic.id.to_string(), topic.name)));
        let histories =
            snapshot.documents(HISTORY).filter_map(|(_, of)| serde_json::from_slice(of.bytes).ok());
        let outputs = histories.flat_map(|history: Self| history.outputs);
        outputs.filter_map(|(id, output)| Some(((*names.get(&id)?).to_owned(), output))).collect()
    }

    /// Returns the offset behind the rows that a rebuild has deleted, or 0.
    pub(crate) fn new_rows_start(&self, id: &str, partition: i32) -> i64 {
        self.cleared.get(id).and_then(|ends| ends.get(&partition)).copied().unwrap_or(0)
    }

    pub(crate) fn note_cleared(&mut self, id: &str, ends: impl IntoIterator<Item = (i32, i64)>) {
        for (partition, end) in ends.into_iter().filter(|(_, end)| *end > 0) {
            let noted = self.cleared.entry(id.to_owned()).or_default().entry(partition).or_default();
            *noted = end.max(*noted);
        }
    }
}

/// Returns the id of a stage's changelog. A reset that deletes the state gives it another one.
pub(crate) fn state_id(snapshot: &Snapshot, pipeline: &str, stage: &StageDefinition) -> Option<String> {
    Some(snapshot.topic(&stage.stored_name(pipeline).changelog())?.id.to_string())
}

/// Adds the parts of `before` that change to the history. `after` is none if the pipeline is deleted.
pub(crate) async fn remember_parts(
    documents: &dyn Documents,
    before: &PipelineSpec,
    after: Option<&PipelineSpec>,
    now_ms: i64,
) -> Result<(), PipelineError> {
    let is_same = |a: &Part, b: &Part| {
        (&a.name, &a.group, &a.from, &a.to, &a.tables) == (&b.name, &b.group, &b.from, &b.to, &b.tables)
            && (a.dead_letter.is_none() || a.dead_letter == b.dead_letter)
    };
    let staying = after.map(Part::all_of).unwrap_or_default();
    let mut ended = Part::all_of(before);
    ended.retain(|part| part.kind != NodeKind::View && !staying.iter().any(|other| is_same(part, other)));
    let snapshot = documents.snapshot();
    let document = read_document(&snapshot, &before.name).ok();
    for part in &mut ended {
        let work = document.as_ref().map(|(document, _)| written_work(document, before, part));
        let planned_work = document.as_ref().map(|(document, _)| planned_work(document, before, part));
        part.ending = Some(Ending { work, planned_work, ..Ending::of(part, &snapshot, now_ms) });
    }
    let all = applied_specs(&snapshot);
    let next = after.map(|after| outputs_of(after, &all)).unwrap_or_default();
    let mut outputs = outputs_of(before, &all);
    outputs.retain(|topic, output| next.get(topic) != Some(output));
    let add = |history: &mut History| {
        for (topic, mut output) in outputs {
            let Some(topic) = snapshot.topic(&topic) else { continue };
            output.ended_ms = now_ms;
            history.outputs.entry(topic.id.to_string()).or_default().add(output);
        }
        history.parts.retain(|part| !ended.iter().any(|other| is_same(part, other)));
        history.parts.splice(..0, ended);
    };
    change_history(documents, &before.name, add).await
}

pub(crate) async fn change_history(
    documents: &dyn Documents,
    pipeline: &str,
    change: impl FnOnce(&mut History),
) -> Result<(), PipelineError> {
    let snapshot = documents.snapshot();
    let document = snapshot.document(HISTORY, pipeline);
    let before: History = document.and_then(|of| serde_json::from_slice(of.bytes).ok()).unwrap_or_default();
    let mut history = before.clone();
    change(&mut history);
    if history == before {
        return Ok(());
    }
    let exists: BTreeSet<String> = snapshot.topics().iter().map(|topic| topic.id.to_string()).collect();
    for ids in [
        &mut history.rewritten,
        &mut history.of_events,
        &mut history.of_rows,
        &mut history.of_shuffles,
        &mut history.of_other_groups,
        &mut history.of_old_builds,
    ] {
        ids.retain(|id| exists.contains(id));
    }
    history.placed_by.retain(|id, _| exists.contains(id));
    history.cleared.retain(|id, _| exists.contains(id));
    history.outputs.retain(|id, _| exists.contains(id));
    let bytes = loop {
        let bytes = serde_json::to_vec(&history).expect("names are JSON");
        if bytes.len() <= HISTORY_BYTES_MAX || history.parts.pop().is_none() {
            break bytes;
        }
    };
    let replaces = document.map_or(0, |document| document.version);
    match documents.put(HISTORY, pipeline, bytes, Some(replaces)).await {
        Err(DocumentError::Conflict(_)) => Err(PipelineError::Overtaken(pipeline.to_owned())),
        put => put.map(drop).map_err(PipelineError::Write),
    }
}

/// Returns the topics that pipelines write or have written.
pub fn written_topics(snapshot: &Snapshot) -> BTreeSet<String> {
    let parts = [Part::applied(snapshot), History::of_all(snapshot).parts].concat();
    let own = snapshot
        .topics()
        .into_iter()
        .map(|topic| topic.name)
        .filter(|name| name.starts_with(REPARTITION_PREFIX));
    parts.iter().flat_map(Part::outputs).cloned().chain(own.map(str::to_owned)).collect()
}

/// An input of a part that no longer uses a dead letter topic.
pub struct FormerInput {
    pub pipeline: String,
    pub stage: String,
    pub topic: String,
}

/// Returns the inputs to which the letters of removed or changed parts can return.
pub fn former_inputs(snapshot: &Snapshot, letter_topic: &str) -> Vec<FormerInput> {
    // A table may have a newer row by now, and a query may have read the record again.
    let takes_replays = |part: &Part| part.reads_events && part.query.is_none();
    let mut refusing = Part::applied(snapshot);
    refusing.retain(|part| !takes_replays(part));
    let mut inputs = Vec::new();
    for part in History::of_all(snapshot).parts {
        // Behind a shuffle, a letter has the key of its group.
        let has_originals = part.dead_letter.as_deref() == Some(letter_topic) && !part.is_repartitioned;
        let is_refused =
            refusing.iter().flat_map(|reader| &reader.from).any(|topic| part.from.contains(topic));
        if has_originals && takes_replays(&part) && !is_refused && part.kind != NodeKind::Source {
            let input =
                |topic| FormerInput { pipeline: part.pipeline.clone(), stage: part.name.clone(), topic };
            inputs.extend(part.from.into_iter().map(input));
        }
    }
    inputs
}
