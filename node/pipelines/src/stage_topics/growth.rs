//! Partitions that are added to the topics of stages with state.
//!
//! | stage | what happens |
//! | --- | --- |
//! | reads rows [in their order](ordered_rows), and the change has a [cut](super::cuts) | nothing, but its changelog gets the new partitions |
//! | has `by` | nothing: the topic of `by` keeps its partitions |
//! | is a query | its shuffles keep their partitions. Without a cut, the changes of a table lose their order |
//! | only reads whole tables, or checks the inserts of other inputs | its changelog gets the new partitions, too |
//! | is a sink with a queue | it stops until it is reset, or gets a new queue |
//! | any other | it stops. `apply` and `reset` refuse it until it has `by`, and its state is computed again |
//!
//! Without a cut, a sink that updates rows is affected, too: it can get a key's new record before the old one in another partition.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use millstream_runtime::pipeline::{
    Pipeline, PipelineSpec, Problem, Severity, StageDefinition, Takes, TopicSpec, ordered_rows,
};
use millstream_runtime::stage::{GrownInput, REPARTITION_PREFIX};

use super::changelogs;
use crate::backend::{Snapshot, TopicError};
use crate::dependencies::Dependencies;
use crate::problems::error_of;
use crate::stored::cuts::cuts_of;
use crate::stored::document::{PIPELINE, PipelineDocument};
use crate::stored::parts::{Flow, Part};
use crate::stored::{applied_specs, find_spec, has_changelog};

/// The time after a change of the metadata at which changelogs are compared with the inputs of their stages.
const INTERVAL: Duration = Duration::from_secs(1);

/// Returns an error for each stage whose input has outgrown its state, unless it has `by`. Such a stage is applied, and
/// stops until it is reset.
pub(crate) fn check(
    node: &Dependencies,
    spec: &PipelineSpec,
    pipeline: &Pipeline,
    repartition: &[TopicSpec],
) -> Vec<Problem> {
    let snapshot = node.snapshot();
    // The topic of a new `by` does not exist yet.
    let mut spec = spec.clone();
    spec.topics = [&pipeline.topics[..], repartition].concat();
    let applied = find_spec(&snapshot, &spec.name);
    let has_state = |stage: &&StageDefinition| {
        pipeline.stages.iter().any(|ready| ready.name == stage.name && ready.has_state())
            && !changelogs::gains_queue(applied.as_ref(), stage)
    };
    let grown = spec.stages.iter().filter(has_state).filter_map(|stage| outgrown(&snapshot, &spec, stage));
    let problem = |grown: GrownInput| {
        let severity = if grown.is_repartitioned() { Severity::Warning } else { Severity::Error };
        Problem { severity, ..error_of(&spec.name, grown.to_string(), Some(grown.remedy())) }
    };
    grown.map(problem).collect()
}

/// Returns the input of an applied stage that has more partitions than the stage's state.
pub(crate) fn grown_input(
    node: &Dependencies,
    pipeline: &str,
    stage: &StageDefinition,
) -> Option<GrownInput> {
    let snapshot = node.snapshot();
    let grown = outgrown(&snapshot, &find_spec(&snapshot, pipeline)?, stage);
    grown.filter(|_| !node.runtime.is_stateless(pipeline, &stage.name))
}

/// Returns a warning for each stage that more partitions of this topic would affect, after `file` is applied.
pub(crate) fn warnings(
    node: &Dependencies,
    topic: &str,
    file: Option<(&PipelineSpec, &Pipeline)>,
) -> Vec<String> {
    let snapshot = node.snapshot();
    let mut applied = applied_specs(&snapshot);
    if let Some((spec, _)) = file {
        applied.retain(|other| other.name != spec.name);
        applied.push(spec.clone());
    }
    let stages = || applied.iter().flat_map(|spec| spec.stages.iter().map(move |stage| (spec, stage)));
    let has_own_state = |spec: &PipelineSpec, stage: &StageDefinition| {
        let has_state = match file.filter(|(new, _)| new.name == spec.name) {
            Some((_, new)) => new.stages.iter().any(|ready| ready.name == stage.name && ready.has_state()),
            None => has_changelog(&snapshot, &spec.name, &stage.name),
        };
        let can_grow = can_grow(stage, topic) || follows_cuts(spec, stage);
        has_state && !node.runtime.is_stateless(&spec.name, &stage.name) && !can_grow
    };
    // Views have the partitions of their topic.
    let id = snapshot.topic(topic).map(|topic| topic.id);
    let views = snapshot.views().into_iter().filter(|view| Some(view.source_id) == id);
    let grown: BTreeSet<&str> = views.map(|view| view.name).chain([topic]).collect();
    let passing = stages().filter(|(spec, stage)| !has_own_state(spec, stage)).map(|(_, stage)| stage);
    let behind = topics_behind(&grown, &passing.collect::<Vec<_>>());
    let mut warnings = Vec::new();
    for (spec, stage) in stages() {
        let (pipeline, name) = (&spec.name, &stage.name);
        let mut tables = stage.tables.iter();
        if let Some(table) = tables.find(|table| table.is_partitioned && grown.contains(&*table.topic)) {
            warnings.push(format!(
                "stage {pipeline}/{name} stops if its table {:?} gets more partitions; to prevent that, delete \
                 \"partitioned\" and apply the file first",
                table.name
            ));
        }
        if queries_rows(spec, stage, &grown, true) {
            warnings.push(format!(
                "stage {pipeline}/{} reads {topic} as a table, and keys move to other partitions, so an older row can \
                 replace a newer one whenever the query lags or is rebuilt; write the rows to a new topic instead",
                stage.name_in_file()
            ));
        }
        if !has_own_state(spec, stage) || topic.starts_with(REPARTITION_PREFIX) {
            continue;
        }
        if reads(stage, &grown) {
            let remedy = match stage.takes_only_inserts(topic) {
                true => GrownInput::REMEDY_FOR_INSERTS.to_owned(),
                false if stage.runner.is_some() => GrownInput::remedy_for_sink(pipeline, name),
                false => GrownInput::remedy_for(pipeline, name, false),
            };
            warnings.push(format!(
                "stage {pipeline}/{name} has state, and stops if {topic} gets more partitions, because keys move to \
                 other partitions; {remedy}"
            ));
        } else if reads(stage, &behind) {
            warnings.push(format!(
                "stage {pipeline}/{name} has state, and can stop if {topic} gets more partitions, because the stages \
                 in between can move keys to other partitions; to prevent that, add \"by: $key\" to it first"
            ));
        }
    }
    warnings.extend(overtaken_rows(&applied, topic, &grown, true).warnings);
    warnings
}

/// Returns the parts that must have no lag when keys of the topic move, with or without a cut.
pub(crate) fn ordered_parts(node: &Dependencies, topic: &str, has_cut: bool) -> Vec<String> {
    let specs = applied_specs(&node.snapshot());
    let grown = BTreeSet::from([topic]);
    let mut parts = overtaken_rows(&specs, topic, &grown, has_cut).parts;
    for spec in &specs {
        let pieces = spec.stages.iter().filter(|stage| queries_rows(spec, stage, &grown, has_cut));
        parts.extend(pieces.map(|piece| format!("{}/{}", spec.name, piece.name)));
    }
    parts
}

/// Adds partitions to the changelogs of stages that can grow, when their inputs have more, until the node stops.
pub(crate) async fn grow_changelogs(node: Arc<Dependencies>) {
    let mut watch = node.documents.watch();
    let follow = async {
        loop {
            tokio::time::sleep(INTERVAL).await;
            let snapshot = watch.snapshot();
            if let Err(error) = grow_changelogs_of(&node, &snapshot).await {
                // All brokers try it, and another one may have been faster.
                tracing::debug!(%error, "can't add partitions to a changelog now");
            } else if watch.changed().await.is_none() {
                return;
            }
        }
    };
    node.stop.run_until_cancelled(follow).await;
}

async fn grow_changelogs_of(node: &Dependencies, snapshot: &Snapshot) -> Result<(), TopicError> {
    for spec in applied_specs(snapshot) {
        for stage in spec.stages.iter().filter(|stage| follows_inputs(snapshot, &spec, stage)) {
            if let Some(GrownInput { partitions, .. }) = larger_inputs(snapshot, &spec, stage).pop()
                && let Some(changelog) = snapshot.topic(&stage.stored_name(&spec.name).changelog())
            {
                node.topics.add_partitions(changelog.id, partitions).await?;
            }
        }
    }
    Ok(())
}

/// True if the changelog of an applied stage gets the partitions that are added to the stage's input.
pub fn grows_with_input(snapshot: &Snapshot, pipeline: &str, stage: &str) -> bool {
    let document = snapshot.document(PIPELINE, pipeline);
    document.and_then(|document| PipelineDocument::spec_in(document.bytes)).is_some_and(|spec| {
        spec.stages.iter().any(|of| of.name == stage && follows_inputs(snapshot, &spec, of))
    })
}

/// True if some inputs of a stage may outgrow its changelog, and no other one has done so.
fn follows_inputs(snapshot: &Snapshot, spec: &PipelineSpec, stage: &StageDefinition) -> bool {
    (follows_cuts(spec, stage) || stage.from.iter().any(|(input, _)| can_grow(stage, input)))
        && outgrown(snapshot, spec, stage).is_none()
}

/// True for the shuffle of a table, which finds a moved row without its old state.
fn follows_cuts(spec: &PipelineSpec, stage: &StageDefinition) -> bool {
    stage.reading.is_regrouped
        && ordered_rows(&[], spec, stage).is_some()
        && !stage.tables.iter().any(|table| table.is_partitioned)
}

/// True if the results of the stage don't depend on the partition that a record of this input is in.
fn can_grow(stage: &StageDefinition, input: &str) -> bool {
    // Only one plugin of a stage can have state.
    let only_looks_up = stage.descriptions().any(|plugin| plugin.looks_up.is_some());
    let only_checks = stage.checks_inserts() && stage.descriptions().all(|plugin| !plugin.has_state);
    (only_looks_up || only_checks)
        && !stage.takes_only_inserts(input)
        && !stage.tables.iter().any(|table| table.is_partitioned)
}

struct OvertakenRows {
    /// One for each sink.
    warnings: Vec<String>,
    /// The sinks, and the stages between the topic and them, as `PIPELINE/NAME`.
    parts: Vec<String>,
}

/// Finds each sink that updates rows with the records of `topic`. `grown` are that and its views.
fn overtaken_rows(
    specs: &[PipelineSpec],
    topic: &str,
    grown: &BTreeSet<&str>,
    has_cut: bool,
) -> OvertakenRows {
    let stages = || specs.iter().flat_map(|spec| spec.stages.iter().map(move |stage| (spec, stage)));
    let parts: Vec<Part> = specs.iter().flat_map(Part::all_of).collect();
    let flow = Flow::of(&parts);
    let sources = stages().filter(|(_, stage)| stage.descriptions().any(|plugin| plugin.marks_changes));
    let captured = flow.downstream(sources.flat_map(|(_, stage)| stage.to.iter().map(|(to, _)| to)));
    let inputs = stages().flat_map(|(_, stage)| stage.from.iter().map(|(from, _)| from));
    let behind = flow.downstream(inputs.filter(|from| grown.contains(from.as_str())));
    let updates_rows = |(_, stage): &(&PipelineSpec, &StageDefinition)| {
        let takes = |rows| stage.runner.is_some() && stage.descriptions().any(|sink| sink.takes == rows);
        let mut inputs = stage.from.iter().filter(|(from, _)| behind.contains(from));
        inputs.any(|(from, _)| takes(Takes::Rows) || (takes(Takes::MarkedRows) && captured.contains(from)))
    };
    let warning = |(spec, stage): (&PipelineSpec, &StageDefinition)| {
        format!(
            "sink {}/{} can overwrite rows with older values if {topic} gets more partitions, because keys move to other \
             partitions; to prevent that, pause all that writes {topic}, wait until no stage or sink has a lag, and add \
             the partitions with `millstream topic alter`",
            spec.name, stage.name
        )
    };
    let sinks = || stages().filter(updates_rows);
    let before = flow.upstream(sinks().flat_map(|(_, sink)| sink.from.iter().map(|(from, _)| from)));
    let between = stages().filter(|(_, stage)| {
        stage.from.iter().any(|(from, _)| behind.contains(from))
            && stage.to.iter().any(|(to, _)| before.contains(to))
    });
    let parts: Vec<_> = between.chain(sinks()).collect();
    // The order of a shuffle's records is that in which its writer has read them.
    let keeps_order = |(spec, stage): &(&PipelineSpec, &StageDefinition)| {
        ordered_rows(specs, spec, stage).is_some() || stage.shuffle_input().is_some()
    };
    if has_cut && parts.iter().all(keeps_order) {
        return OvertakenRows { warnings: Vec::new(), parts: Vec::new() };
    }
    OvertakenRows {
        warnings: sinks().map(warning).collect(),
        parts: parts.iter().map(|(spec, stage)| format!("{}/{}", spec.name, stage.name)).collect(),
    }
}

/// True for the piece of a query that reads one of these topics as a table, and would lose the order of its rows.
fn queries_rows(
    spec: &PipelineSpec,
    stage: &StageDefinition,
    topics: &BTreeSet<&str>,
    has_cut: bool,
) -> bool {
    let keeps_order = has_cut && ordered_rows(&[], spec, stage).is_some();
    stage.piece.is_some() && stage.reads_rows() && reads(stage, topics) && !keeps_order
}

fn reads(stage: &StageDefinition, topics: &BTreeSet<&str>) -> bool {
    stage.from.iter().any(|(from, _)| topics.contains(from.as_str()))
}

/// Returns these topics, and those that their records reach through these stages without a `by`.
fn topics_behind<'a>(topics: &BTreeSet<&'a str>, stages: &[&'a StageDefinition]) -> BTreeSet<&'a str> {
    let mut reached = topics.clone();
    loop {
        let known = reached.len();
        for &stage in stages {
            if stage.shuffle_input().or(stage.shuffle_output()).is_none() && reads(stage, &reached) {
                reached.extend(stage.to.iter().map(|(to, _)| to.as_str()));
            }
        }
        if reached.len() == known {
            return reached;
        }
    }
}

fn outgrown(snapshot: &Snapshot, spec: &PipelineSpec, stage: &StageDefinition) -> Option<GrownInput> {
    let has_cuts = |grown: &GrownInput| {
        follows_cuts(spec, stage)
            && cuts_of(snapshot, &grown.topic)
                .is_some_and(|cuts| cuts.lead(grown.state_partitions, grown.partitions))
    };
    larger_inputs(snapshot, spec, stage)
        .into_iter()
        .find(|grown| !can_grow(stage, &grown.topic) && !has_cuts(grown))
}

/// Returns the inputs that have more partitions than the stage's changelog, or that the pipeline creates with more.
fn larger_inputs(snapshot: &Snapshot, spec: &PipelineSpec, stage: &StageDefinition) -> Vec<GrownInput> {
    let Some(state) = snapshot.topic(&stage.stored_name(&spec.name).changelog()) else { return Vec::new() };
    let state_partitions = state.partitions;
    let larger = stage.from.iter().filter_map(|(topic, _)| {
        let defined = || spec.topics.iter().find(|defined| defined.name == *topic)?.partitions;
        let partitions = snapshot.partition_count(topic).or_else(defined)?;
        (partitions > state_partitions).then(|| GrownInput {
            is_sink: stage.runner.is_some(),
            is_piece: stage.piece.is_some(),
            checks_inserts: stage.takes_only_inserts(topic),
            pipeline: spec.name.clone(),
            stage: stage.name.clone(),
            topic: topic.clone(),
            partitions,
            state_partitions,
        })
    });
    larger.collect()
}

#[cfg(test)]
mod tests {
    use millstream_runtime::pipeline::parse;

    use super::*;

    #[test]
    fn only_sinks_that_update_rows_can_be_overtaken() {
        let text = "pipeline: p\n\
            sources: {capture: {plugin: 'builtin:postgres-changes', to: changes}}\n\
            stages: {hide: {from: changes, to: hidden}}\n\
            sinks:\n  \
              copy: {from: hidden, plugin: 'builtin:postgres', config: {table: a}}\n  \
              log: {from: events, plugin: 'builtin:postgres', config: {table: b}}\n  \
              latest: {from: events, plugin: 'builtin:postgres', config: {table: c, key: [id]}}\n";
        let specs = [parse("p.yaml", text).unwrap()];
        let sinks = |topic| {
            let warnings = overtaken_rows(&specs, topic, &BTreeSet::from([topic]), true).warnings;
            warnings.iter().map(|warning| warning.split(' ').nth(1).unwrap().to_owned()).collect::<Vec<_>>()
        };
        assert_eq!(
            [sinks("changes"), sinks("hidden"), sinks("events")],
            [["p/copy"], ["p/copy"], ["p/latest"]]
        );
        assert!(sinks("other").is_empty());
    }
}
