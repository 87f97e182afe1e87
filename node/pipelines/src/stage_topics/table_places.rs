//! Keeps each key of a result table in its partition when an edit changes the way to it, as a new `by` does.
//!
//! An output with an unchanged key keeps the partition of its input, so the producers before a stage may have placed its table.
//! Their partitioner is then stored for the table, and its writers use it from then on. A moved key would keep its old row.
//! If no known partitioner explains the table, its writers stop at a key that would move.

use std::collections::BTreeSet;

use millstream_api::graph::NodeKind;
use millstream_client::{ClientError, retry};
use millstream_runtime::batch::Position;
use millstream_runtime::partitioner::Partitioner;
use millstream_runtime::pipeline::{PipelineSpec, StageDefinition};
use millstream_runtime::stage::{PortError, REPARTITION_PREFIX, StageSpec};
use serde::{Deserialize, Serialize};

use crate::backend::Snapshot;
use crate::dependencies::Dependencies;
use crate::error::PipelineError;
use crate::offsets::{RETRY_TIME_MAX, partitions_of};
use crate::problems::error_of;
use crate::stored::find_spec;
use crate::stored::history::History;
use crate::stored::parts::Part;

/// The kind of the document of a table. It has the topic's name.
const TABLE_PARTITIONER: &str = "table-partitioner";
/// Below this level, a broker may not know the document.
const LEVEL: i32 = 5;

#[derive(Serialize, Deserialize)]
struct TablePartitioner {
    /// The document is void for a topic that was created again.
    topic_id: String,
    /// None if it is not known.
    partitioner: Option<Partitioner>,
    #[serde(default)]
    partitions: i32,
}

/// The one that decides on the partition of an unchanged key.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
enum Placer {
    /// The producers of this topic.
    Producers(String),
    /// A stage between topics with different numbers of partitions. Before one of them grew, it may have kept them.
    Resizing,
    Shuffle,
}

/// Stores the partitioners that the tables of a new version need. Returns an error if keys would move all the same.
pub(crate) async fn keep_rows_in_place(
    node: &Dependencies,
    spec: &PipelineSpec,
) -> Result<(), PipelineError> {
    for (topic, partitioner) in needed_partitioners(node, spec).await? {
        let snapshot = node.snapshot();
        let id = snapshot.topic(topic).map(|topic| topic.id.to_string());
        let Some((topic_id, partitions)) = id.zip(snapshot.partition_count(topic)) else { continue };
        let stored = TablePartitioner { topic_id, partitioner, partitions };
        let bytes = serde_json::to_vec(&stored).expect("names are JSON");
        node.documents.put(TABLE_PARTITIONER, topic, bytes, None).await.map_err(PipelineError::Write)?;
    }
    Ok(())
}

/// Returns the same error, or the tables with their partitioners. Changes nothing.
pub(crate) async fn needed_partitioners<'a>(
    node: &Dependencies,
    spec: &'a PipelineSpec,
) -> Result<Vec<(&'a str, Option<Partitioner>)>, PipelineError> {
    let (snapshot, mut needed) = (node.snapshot(), Vec::new());
    if node.peers.cluster_level().current < LEVEL {
        return Ok(needed);
    }
    let (applied, history) = (find_spec(&snapshot, &spec.name), History::of_all(&snapshot));
    let before = |table: &str| former_placers(&snapshot, applied.as_ref(), &history, table);
    for stage in stages(spec) {
        let outputs = stage.to.iter().map(|(topic, _)| topic.as_str());
        let open = Vec::from_iter(outputs.filter(|topic| is_open(&snapshot, spec, topic)));
        let mut tables = Vec::new();
        for topic in open {
            match before(topic) {
                Some(old) if old != placers_in(&snapshot, spec, topic) => tables.push(topic),
                None if is_inherited(node, applied.as_ref(), (stage, topic)).await? => {
                    needed.push((topic, None))
                }
                _ => {}
            }
        }
        if tables.is_empty() {
            continue;
        }
        let failed = |error: ClientError| unreadable(stage, &tables, &error);
        let all = partitions_of(&snapshot, &tables);
        let found = retry(RETRY_TIME_MAX, || node.flows.recent_partitioners(&all)).await;
        let (partitioners, has_keys) = found.map_err(failed)?;
        if !has_keys {
            continue;
        }
        let is_shuffled =
            tables.iter().any(|topic| placers_in(&snapshot, spec, topic).contains(&Placer::Shuffle));
        let was_shuffled =
            tables.iter().filter_map(|topic| before(topic)).any(|of| of.contains(&Placer::Shuffle));
        if partitioners.is_empty() && is_shuffled && !was_shuffled {
            // A reset may have deleted all rows.
            let has_rows = retry(RETRY_TIME_MAX, || node.flows.has_recent_rows(&all)).await;
            if has_rows.map_err(failed)? {
                return Err(refusal(spec, stage, &tables));
            }
        }
        needed.extend(tables.iter().map(|topic| (*topic, partitioners.first().copied())));
    }
    Ok(needed)
}

/// True for a table with several partitions whose partitioner is not stored.
fn is_open(snapshot: &Snapshot, spec: &PipelineSpec, topic: &str) -> bool {
    !topic.starts_with(REPARTITION_PREFIX)
        && snapshot.partition_count(topic) > Some(1)
        && is_table(spec, topic)
        && stored_for(snapshot, topic).is_none_or(|stored| stored.partitioner.is_none())
}

/// True if workers begin to write a table that has keys. They don't know the deleted pipelines of other workers.
async fn is_inherited(
    node: &Dependencies,
    applied: Option<&PipelineSpec>,
    (stage, table): (&StageDefinition, &str),
) -> Result<bool, PipelineError> {
    if !node.connector.is_external() || applied.is_some_and(|spec| writers(spec, table).next().is_some()) {
        return Ok(false);
    }
    let all = partitions_of(&node.snapshot(), [table]);
    match retry(RETRY_TIME_MAX, || node.flows.recent_partitioners(&all)).await {
        Ok((_, has_keys)) => Ok(has_keys),
        Err(error) if error.is_retriable() => Err(unreadable(stage, &[table], &error)),
        // A new pipeline has never needed the right to read its outputs.
        Err(_) => Ok(false),
    }
}

fn unreadable(stage: &StageDefinition, tables: &[&str], error: &ClientError) -> PipelineError {
    let (tables, error) = (tables.join(" and "), error.to_port_error());
    let error =
        PortError::Unavailable(format!("can't read {tables} to find the partitions of its keys: {error}"));
    PipelineError::State { stage: stage.name.clone(), error }
}

fn is_table(spec: &PipelineSpec, topic: &str) -> bool {
    spec.plan.as_ref().is_some_and(|plan| plan.keeps_rows(topic) || plan.kind_of(topic) == Some("table"))
}

/// Returns those of the applied version, or else those of the last removed stage that has written the table.
fn former_placers(
    snapshot: &Snapshot,
    applied: Option<&PipelineSpec>,
    history: &History,
    table: &str,
) -> Option<BTreeSet<Placer>> {
    if let Some(applied) = applied.filter(|applied| writers(applied, table).next().is_some()) {
        return is_table(applied, table).then(|| placers_in(snapshot, applied, table));
    }
    let writes =
        |part: &Part, topic: &str| part.kind == NodeKind::Stage && part.to.iter().any(|to| to == topic);
    let former = history.parts.iter().filter(|part| writes(part, table));
    let pipeline = &former.max_by_key(|part| part.ending.as_ref().map(|ending| ending.time_ms))?.pipeline;
    let remaining = find_spec(snapshot, pipeline).map(|spec| Part::all_of(&spec)).unwrap_or_default();
    // Only the last version of each part counts.
    let mut names = BTreeSet::new();
    let parts = remaining.iter().chain(&history.parts).filter(|part| part.pipeline == *pipeline);
    let parts = Vec::from_iter(parts.filter(|part| names.insert(&part.name)));
    let inputs_of = |topic: &str| {
        let inputs = |part: &&Part| match part.is_repartitioned {
            true => vec![REPARTITION_PREFIX.to_owned()],
            false => part.from.clone(),
        };
        parts.iter().filter(|part| writes(part, topic)).flat_map(inputs).collect()
    };
    Some(placers(table, inputs_of, |topic| snapshot.partition_count(topic)))
}

fn placers_in(snapshot: &Snapshot, spec: &PipelineSpec, table: &str) -> BTreeSet<Placer> {
    let inputs_of = |topic: &str| {
        writers(spec, topic).flat_map(|stage| &stage.from).map(|(input, _)| input.clone()).collect()
    };
    placers(table, inputs_of, |topic| {
        let declared = || spec.topics.iter().find(|of| of.name == topic)?.partitions;
        declared().max(snapshot.partition_count(topic))
    })
}

/// Follows a topic upstream through a pipeline, as far as records keep their partitions. `inputs_of` returns the inputs of
/// a topic's writers.
fn placers(
    table: &str,
    inputs_of: impl Fn(&str) -> Vec<String>,
    count: impl Fn(&str) -> Option<i32>,
) -> BTreeSet<Placer> {
    let (mut found, mut seen, mut open) = (BTreeSet::new(), BTreeSet::new(), inputs_of(table));
    while let Some(input) = open.pop() {
        let earlier = inputs_of(&input);
        if input.starts_with(REPARTITION_PREFIX) {
            found.insert(Placer::Shuffle);
        } else if count(&input).is_some_and(|partitions| Some(partitions) != count(table)) {
            found.insert(Placer::Resizing);
        } else if earlier.is_empty() {
            found.insert(Placer::Producers(input));
        } else if seen.insert(input) {
            open.extend(earlier);
        }
    }
    found
}

/// Leaves out views and ingests, which name their source in `to`.
fn stages(spec: &PipelineSpec) -> impl Iterator<Item = &StageDefinition> {
    spec.stages.iter().filter(|stage| stage.runner.is_none() && stage.position == Position::Stream)
}

fn writers<'a>(spec: &'a PipelineSpec, topic: &str) -> impl Iterator<Item = &'a StageDefinition> {
    let writes = move |stage: &&StageDefinition| stage.to.iter().any(|(to, _)| to == topic);
    stages(spec).filter(writes)
}

/// Lets a stage place its outputs by the partitioner of its table, or check their places if that is not known.
pub(super) fn place_like_table(snapshot: &Snapshot, stage: &mut StageSpec) {
    if stage.runner.is_some() {
        return;
    }
    let stored = Vec::from_iter(stage.to.iter().map(|topic| stored_for(snapshot, topic)));
    if let Some(partitioner) = stored.iter().flatten().find_map(|of| of.partitioner) {
        (stage.keys.is_always_hashed, stage.keys.partitioner) = (true, partitioner);
    }
    let unknown = |(at, table): (usize, Option<TablePartitioner>)| {
        table.filter(|table| table.partitioner.is_none()).map(|table| (at, table.partitions))
    };
    stage.keys.checked_results = stored.into_iter().enumerate().filter_map(unknown).collect();
}

fn stored_for(snapshot: &Snapshot, topic: &str) -> Option<TablePartitioner> {
    let stored: TablePartitioner =
        serde_json::from_slice(snapshot.document(TABLE_PARTITIONER, topic)?.bytes).ok()?;
    (stored.topic_id == snapshot.topic(topic)?.id.to_string()).then_some(stored)
}

fn refusal(spec: &PipelineSpec, stage: &StageDefinition, tables: &[&str]) -> PipelineError {
    let message = format!(
        "stage {:?} would write the keys of {} to other partitions, and their old rows would stay: no known partitioner has \
         placed them",
        stage.name_in_file(),
        tables.join(" and ")
    );
    let remedy = "give the stage a new topic in \"to\"".to_owned();
    PipelineError::Problems(vec![error_of(&spec.name, message, Some(remedy))])
}
