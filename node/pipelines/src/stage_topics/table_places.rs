//! Keeps each key of a result table in its partition when an edit changes the way to it, as a new `by` does.
//!
//! An output with an unchanged key keeps the partition of its input, so the producers before a stage may have placed its table.
//! Their partitioner is then stored for the table, and its writers use it from then on. A moved key would keep its old row.

use std::collections::BTreeSet;

use millstream_client::{ClientError, retry};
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

/// The kind of the document of a table. It has the topic's name.
const TABLE_PARTITIONER: &str = "table-partitioner";
/// Below this level, a broker may not know the document.
const LEVEL: i32 = 5;

#[derive(Serialize, Deserialize)]
struct TablePartitioner {
    /// The document is void for a topic that was created again.
    topic_id: String,
    partitioner: Partitioner,
}

/// The one that decides on the partition of an unchanged key.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
enum Placer<'a> {
    /// The producers of this topic.
    Producers(&'a str),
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
        let Some(topic_id) = node.snapshot().topic(topic).map(|topic| topic.id.to_string()) else { continue };
        let bytes = serde_json::to_vec(&TablePartitioner { topic_id, partitioner }).expect("names are JSON");
        node.documents.put(TABLE_PARTITIONER, topic, bytes, None).await.map_err(PipelineError::Write)?;
    }
    Ok(())
}

/// Returns the same error, or the tables with their partitioners. Changes nothing.
pub(crate) async fn needed_partitioners<'a>(
    node: &Dependencies,
    spec: &'a PipelineSpec,
) -> Result<Vec<(&'a str, Partitioner)>, PipelineError> {
    let (snapshot, mut needed) = (node.snapshot(), Vec::new());
    let applied = find_spec(&snapshot, &spec.name).filter(|_| node.peers.cluster_level().current >= LEVEL);
    let Some(applied) = applied else { return Ok(needed) };
    for stage in spec.stages.iter().filter(|stage| stage.runner.is_none()) {
        let outputs = stage.to.iter().map(|(topic, _)| topic.as_str());
        let tables = Vec::from_iter(outputs.filter(|topic| may_move(&snapshot, (&applied, spec), topic)));
        if tables.is_empty() {
            continue;
        }
        let failed = |error: ClientError| {
            let (tables, error) = (tables.join(" and "), error.to_port_error());
            let error = PortError::Unavailable(format!(
                "can't read {tables} to find the partitions of its keys: {error}"
            ));
            PipelineError::State { stage: stage.name.clone(), error }
        };
        let all = partitions_of(&snapshot, &tables);
        let found = retry(RETRY_TIME_MAX, || node.flows.recent_partitioners(&all)).await;
        let (partitioners, has_keys) = found.map_err(failed)?;
        let is_shuffled =
            |spec| tables.iter().any(|topic| placers(&snapshot, spec, topic).contains(&Placer::Shuffle));
        match partitioners.first() {
            Some(found) if has_keys => needed.extend(tables.iter().map(|topic| (*topic, *found))),
            None if is_shuffled(spec) && !is_shuffled(&applied) => {
                // A reset may have deleted all rows.
                let has_rows = retry(RETRY_TIME_MAX, || node.flows.has_recent_rows(&all)).await;
                if has_rows.map_err(failed)? {
                    return Err(refusal(spec, stage, &tables));
                }
            }
            // The partitions of other producers can't be predicted. Readers of the table stop at a key that has moved.
            _ => {}
        }
    }
    Ok(needed)
}

/// True for a table with several partitions that both versions write, but in different ways.
fn may_move(snapshot: &Snapshot, (old, new): (&PipelineSpec, &PipelineSpec), topic: &str) -> bool {
    let is_table = |spec: &PipelineSpec| {
        let plan = spec.plan.as_ref().filter(|_| writers(spec, topic).next().is_some());
        plan.is_some_and(|plan| plan.keeps_rows(topic) || plan.kind_of(topic) == Some("table"))
    };
    !topic.starts_with(REPARTITION_PREFIX)
        && snapshot.partition_count(topic) > Some(1)
        && is_table(old)
        && is_table(new)
        && partitioner_of(snapshot, topic).is_none()
        && placers(snapshot, old, topic) != placers(snapshot, new, topic)
}

/// Follows a topic upstream through a pipeline, as far as records keep their partitions.
fn placers<'a>(snapshot: &Snapshot, spec: &'a PipelineSpec, table: &'a str) -> BTreeSet<Placer<'a>> {
    let count = |topic: &str| {
        let declared = || spec.topics.iter().find(|of| of.name == topic)?.partitions;
        declared().max(snapshot.partition_count(topic))
    };
    let (mut found, mut seen, mut open) = (BTreeSet::new(), BTreeSet::new(), vec![table]);
    while let Some(topic) = open.pop() {
        for (input, _) in writers(spec, topic).flat_map(|stage| &stage.from) {
            if input.starts_with(REPARTITION_PREFIX) {
                found.insert(Placer::Shuffle);
            } else if count(input).is_some_and(|partitions| Some(partitions) != count(table)) {
                found.insert(Placer::Resizing);
            } else if writers(spec, input).next().is_none() {
                found.insert(Placer::Producers(input));
            } else if seen.insert(input) {
                open.push(input);
            }
        }
    }
    found
}

fn writers<'a>(spec: &'a PipelineSpec, topic: &str) -> impl Iterator<Item = &'a StageDefinition> {
    let writes = move |stage: &&StageDefinition| stage.to.iter().any(|(to, _)| to == topic);
    spec.stages.iter().filter(|stage| stage.runner.is_none()).filter(writes)
}

/// Lets a stage place its outputs by the partitioner of its table, if that has one.
pub(super) fn place_like_table(snapshot: &Snapshot, stage: &mut StageSpec) {
    let found = stage.to.iter().find_map(|topic| partitioner_of(snapshot, topic));
    if let Some(partitioner) = found.filter(|_| stage.runner.is_none()) {
        (stage.keys.is_always_hashed, stage.keys.partitioner) = (true, partitioner);
    }
}

fn partitioner_of(snapshot: &Snapshot, topic: &str) -> Option<Partitioner> {
    let stored: TablePartitioner =
        serde_json::from_slice(snapshot.document(TABLE_PARTITIONER, topic)?.bytes).ok()?;
    (stored.topic_id == snapshot.topic(topic)?.id.to_string()).then_some(stored.partitioner)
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
