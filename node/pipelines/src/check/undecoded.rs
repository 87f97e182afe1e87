//! Warns of plugins that would read the records of a topic with a schema as JSON, and of sinks that would miss
//! those that can't be decoded.

use std::time::Duration;

use millstream_runtime::batch::Position;
use millstream_runtime::own_plugins::DECODE;
use millstream_runtime::pipeline::{OnErrorSpec, PipelineSpec, Problem, Reads, Severity, StageDefinition};

use crate::backend::{Snapshot, Subjects};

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
    let mut warnings = check_skipping_views(spec);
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
                warnings.push(Problem {
                    severity: Severity::Warning,
                    file: spec.file.clone(),
                    place: *place,
                    message: format!(
                        "topic {topic:?} has a schema, but a plugin reads it as plain JSON, and will reject each record with a schema id"
                    ),
                    remedy: Some(remedy),
                });
            }
        }
    }
    warnings
}

/// Returns a warning for each view of a sink that leaves out the records that it can't decode.
fn check_skipping_views(spec: &PipelineSpec) -> Vec<Problem> {
    let warning = |view: &StageDefinition| {
        let reads = |sink: &&StageDefinition| sink.from.iter().any(|(topic, _)| *topic == view.name);
        let sink = spec.stages.iter().filter(|part| part.runner.is_some()).find(reads)?;
        Some(Problem {
            severity: Severity::Warning,
            file: spec.file.clone(),
            place: view.place,
            message: format!(
                "view {:?} leaves out each record that it can't decode, so sink {:?} neither writes nor rejects it",
                view.name, sink.name
            ),
            remedy: Some(
                "add \"on_error: stop\" to the view, or decode in a stage with a dead letter topic"
                    .to_owned(),
            ),
        })
    };
    let skips = |part: &&StageDefinition| {
        part.position == Position::View
            && matches!(part.on_error, OnErrorSpec::Skip)
            && part.descriptions().any(|plugin| plugin.decodes)
    };
    spec.stages.iter().filter(skips).filter_map(warning).collect()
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

#[cfg(test)]
mod tests {
    use millstream_runtime::pipeline::parse;

    use super::*;

    #[test]
    fn only_a_view_that_skips_in_front_of_a_sink_gets_a_warning() {
        let count = |on_error: &str, from: &str| {
            let text = format!(
                "pipeline: p\nviews: {{v: {{from: t, plugin: 'builtin:decode'{on_error}}}}}\n\
                 sinks: {{s: {{from: {from}, plugin: 'builtin:postgres'}}}}"
            );
            check_skipping_views(&parse("p.yaml", &text).unwrap()).len()
        };
        assert_eq!([count("", "v"), count(", on_error: stop", "v"), count("", "t")], [1, 0, 0]);
    }
}
