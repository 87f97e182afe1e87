//! Defines the topics between the pieces of a query. A lost record would make a total wrong for good, so these topics
//! have no retention: only processed records are deleted.

use millstream_runtime::pipeline::{Pipeline, PipelineSpec, Place, StageDefinition, TopicSpec};
use millstream_runtime::stage::{REPARTITION_PREFIX, SHUFFLE_BYTES_MAX, StageSpec, StoredName};

use crate::backend::Snapshot;
use crate::stage_topics::views::stored_in;
use crate::stored::read_document;

/// Returns the topics of users that the query of a piece reads.
pub(crate) fn inputs_of<'a>(spec: &'a PipelineSpec, piece: &'a StageDefinition) -> Vec<&'a str> {
    let first = spec.pieces_of(piece.name_in_file()).filter(|other| other.shuffle_input().is_none());
    first.flat_map(|other| &other.from).map(|(topic, _)| topic.as_str()).collect()
}

/// Returns the shuffle that a piece reads. `defined` are topics that need not exist yet.
pub(crate) fn read_by(
    snapshot: &Snapshot,
    spec: &PipelineSpec,
    piece: &StageDefinition,
    defined: &[TopicSpec],
) -> Option<TopicSpec> {
    let partitions = match piece.piece.as_ref()?.is_single() {
        true => Some(1),
        false => partitions(snapshot, &piece.stored_name(&spec.name), &inputs_of(spec, piece), defined),
    };
    Some(TopicSpec { place: piece.place, ..definition(piece.shuffle_input()?, partitions) })
}

/// Returns the shuffles of all queries of a pipeline.
pub(super) fn definitions(snapshot: &Snapshot, pipeline: &Pipeline) -> Vec<TopicSpec> {
    let define = |piece: &StageSpec| {
        let topic = piece.from.first().filter(|topic| topic.starts_with(REPARTITION_PREFIX))?;
        let partitions = match piece.keys.piece?.is_single {
            true => Some(1),
            false => {
                let inputs = pipeline.query_inputs(piece);
                let inputs: Vec<&str> = inputs.iter().map(|input| stored_in(pipeline, input)).collect();
                partitions(snapshot, &piece.stored_name(), &inputs, &pipeline.topics)
            }
        };
        Some(definition(topic, partitions))
    };
    pipeline.stages.iter().filter_map(define).collect()
}

/// Returns the shuffles of the applied queries that are not being rebuilt. If one is missing, a reset was interrupted,
/// and a deploy must not let the query continue.
pub(super) fn of_running_queries(snapshot: &Snapshot, pipeline: &str) -> Vec<String> {
    let Ok((document, _)) = read_document(snapshot, pipeline) else { return Vec::new() };
    let mut pieces = document.spec().map(|spec| spec.stages).unwrap_or_default();
    pieces.retain(|stage| stage.piece.is_some() && !document.rebuilds(stage.name_in_file()));
    pieces.iter().filter_map(StageDefinition::shuffle_input).map(str::to_owned).collect()
}

/// Returns the number of the largest input, unless the reader has a state from before an input has grown.
fn partitions(
    snapshot: &Snapshot,
    reader: &StoredName,
    inputs: &[impl AsRef<str>],
    defined: &[TopicSpec],
) -> Option<i32> {
    let count = |input: &str| {
        snapshot.partition_count(input).or_else(|| defined.iter().find(|of| of.name == input)?.partitions)
    };
    count(&reader.changelog()).or_else(|| inputs.iter().filter_map(|input| count(input.as_ref())).max())
}

fn definition(topic: &str, partitions: Option<i32>) -> TopicSpec {
    let config = [
        ("cleanup.policy", "delete".to_owned()),
        ("retention.ms", "-1".to_owned()),
        ("retention.bytes", "-1".to_owned()),
        ("max.message.bytes", SHUFFLE_BYTES_MAX.to_string()),
        ("message.timestamp.type", "CreateTime".to_owned()),
        ("message.timestamp.before.max.ms", i64::MAX.to_string()),
        ("message.timestamp.after.max.ms", i64::MAX.to_string()),
    ];
    let config = config.map(|(key, value)| (key.to_owned(), value)).into();
    TopicSpec { name: topic.to_owned(), place: Place::default(), partitions, config }
}
