//! Warns of plugins that would read the records of a topic with a schema as JSON.

use std::time::Duration;

use millstream_runtime::batch::Position;
use millstream_runtime::own_plugins::DECODE;
use millstream_runtime::pipeline::{PipelineSpec, Problem, Reads, StageDefinition};

use crate::backend::{Snapshot, Subjects};
use crate::problems::warning_at;

const SCHEMAS_TOPIC: &str = "_schemas";
/// A registry that is slower costs only the warnings.
const TIME_MAX: Duration = Duration::from_secs(3);

/// Returns a warning for each input that has a schema, in the file or in the registry, and is not decoded.
pub(super) async fn check_decoding(
    snapshot: &Snapshot,
    registry: &dyn Subjects,
    spec: &PipelineSpec,
) -> Vec<Problem> {
    let parts: Vec<_> = spec.stages.iter().filter(|part| needs_json(part)).collect();
    let is_known = !parts.is_empty()
        && snapshot.partition_count(SCHEMAS_TOPIC).is_some()
        && matches!(tokio::time::timeout(TIME_MAX, registry.catch_up()).await, Ok(Ok(())));
    let mut warnings = Vec::new();
    for part in parts {
        for (topic, place) in part.from.iter().filter(|(topic, _)| !is_stored_decoded(topic, spec)) {
            let subject = format!("{topic}-value");
            let is_declared = spec.schemas.iter().any(|schema| schema.subject == subject);
            if is_declared || (is_known && matches!(registry.version(&subject, None).await, Ok(Some(_)))) {
                let remedy = match part.runner {
                    Some(_) => {
                        format!(
                            "let the sink read a view of the topic that has \"plugin: {DECODE}\" and \"on_error: stop\""
                        )
                    }
                    None => format!("make {DECODE} the first of the \"plugins\""),
                };
                let message = format!(
                    "topic {topic:?} has a schema, but a plugin reads it as plain JSON, and will reject each record with a schema id"
                );
                warnings.push(warning_at(&spec.file, *place, message, Some(remedy)));
            }
        }
    }
    warnings
}

/// Returns true if a plugin parses values as JSON before any other one can have converted them.
fn needs_json(part: &StageDefinition) -> bool {
    let first = part.descriptions().find(|plugin| plugin.reads != Reads::Bytes);
    first.is_some_and(|plugin| plugin.reads == Reads::Json)
}

/// Returns true if an ingest of the file converts the topic's records to JSON before they are stored.
fn is_stored_decoded(topic: &str, spec: &PipelineSpec) -> bool {
    let ingests = spec.stages.iter().filter(|part| part.position == Position::Ingest);
    let plugins =
        ingests.filter(|part| part.from.iter().any(|(from, _)| from == topic)).flat_map(|part| &part.plugins);
    plugins
        .map(|used| &used.step.description)
        .rfind(|of| of.decodes || of.encodes)
        .is_some_and(|of| of.decodes)
}
