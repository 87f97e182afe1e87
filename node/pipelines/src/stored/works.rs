//! Says what decides the results of a pipeline's parts, and which of their outputs are rows.

use std::collections::BTreeSet;

use millstream_api::graph::NodeKind;
use millstream_runtime::pipeline::{BUILTIN, PipelineSpec, StageDefinition};
use serde_json::{Value, json};
use sha2::{Digest as _, Sha256};

use crate::stored::document::PipelineDocument;
use crate::stored::parts::{Flow, Part};

/// Returns the stages that run a part of the file, each before its reader.
pub(crate) fn stages_of<'a>(
    spec: &'a PipelineSpec,
    part: &'a str,
) -> impl Iterator<Item = &'a StageDefinition> {
    spec.stages.iter().filter(move |stage| stage.name_in_file() == part)
}

/// Returns the stages of these parts, each after those that write its inputs.
pub(crate) fn in_order<'a>(spec: &'a PipelineSpec, parts: &[&'a Part]) -> Vec<&'a StageDefinition> {
    let mut waiting: Vec<_> = parts.iter().flat_map(|part| stages_of(spec, &part.name)).collect();
    let mut ordered = Vec::new();
    while !waiting.is_empty() {
        let written: BTreeSet<&String> = waiting.iter().flat_map(|stage| &stage.to).map(|of| &of.0).collect();
        let next = waiting.iter().position(|stage| !stage.from.iter().any(|of| written.contains(&of.0)));
        ordered.push(waiting.remove(next.expect("the check of a file refuses circles")));
    }
    ordered
}

/// Returns a value that is equal for two versions of a part if they compute the same. An upgrade of a built-in plugin and
/// other limits change nothing.
pub(crate) fn work_of(document: &PipelineDocument, spec: &PipelineSpec, part: &Part) -> Value {
    let mut work = vec![json!([part.from, part.to, part.tables])];
    for stage in stages_of(spec, &part.name) {
        work.push(json!(format!("{:?} {:?}", stage.time.field, stage.reading.stated)));
        if spec.edition > 1 && compares_keys(stage) {
            work.push(json!(spec.edition));
        }
        for used in &stage.plugins {
            let file = spec.plugins.iter().find(|plugin| plugin.name == used.name).map(|plugin| &plugin.file);
            let Some((file, versions)) = file.zip(document.versions.get(&used.name)) else { continue };
            let canary = versions.canary.as_ref().and_then(|canary| versions.version(canary.version));
            for version in [versions.active()].into_iter().chain(canary) {
                let is_built_in = file.starts_with(BUILTIN)
                    && (versions.shipped.contains(&version.sha256)
                        || document.plugins.get(file) == Some(&version.sha256));
                let code = if is_built_in { file } else { &version.sha256 };
                work.push(json!([code, used.config.as_ref().unwrap_or(&version.config)]));
            }
        }
    }
    Value::Array(work)
}

/// True if the edition decides which keys are equal for a stage.
fn compares_keys(stage: &StageDefinition) -> bool {
    stage.sql.is_none() && (stage.repartition.is_some() || stage.descriptions().any(|of| of.groups.is_some()))
}

/// Returns a hash of the work of all stages.
pub(crate) fn work_of_all(document: &PipelineDocument, spec: &PipelineSpec) -> String {
    let stages = Part::all_of(spec).into_iter().filter(|part| part.kind == NodeKind::Stage);
    let all = Value::from_iter(stages.map(|part| json!([part.stored_as, work_of(document, spec, &part)])));
    crate::hex::encode(Sha256::digest(all.to_string()))
}

/// Returns a hash of [`work_of`].
pub(crate) fn planned_work(document: &PipelineDocument, spec: &PipelineSpec, part: &Part) -> String {
    crate::hex::encode(Sha256::digest(work_of(document, spec, part).to_string()))
}

/// Returns a hash of what the file says about a part's work. Unlike [`work_of`], it does not depend on other pipelines.
pub(crate) fn written_work(document: &PipelineDocument, spec: &PipelineSpec, part: &Part) -> String {
    let written = spec.unsplit();
    let settings = stages_of(&written, &part.name).map(|of| (&of.keys, of.sql.as_ref().map(|sql| &sql.text)));
    let edition = stages_of(spec, &part.name).any(compares_keys).then_some(spec.edition);
    let work = json!([work_of(document, &written, part), Vec::from_iter(settings), edition]);
    crate::hex::encode(Sha256::digest(work.to_string()))
}

pub(crate) fn reads_rows(spec: &PipelineSpec, part: &Part) -> bool {
    let mut readers = stages_of(spec, &part.name).filter(|stage| stage.shuffle_input().is_none());
    // A copy has no plugin that could read them.
    readers.all(StageDefinition::reads_rows)
        || spec.plan.as_ref().is_some_and(|plan| plan.copies_table(&part.name))
}

/// True if a part makes a table of tables, so that an edit needs a build. A query that keeps its states writes its rows again
/// by itself.
pub(crate) fn follows_from_tables(specs: &[PipelineSpec], spec: &PipelineSpec, part: &Part) -> bool {
    let is_table = |topic: &String| {
        writes_rows(specs, spec, part, topic)
            || spec.plan.as_ref().is_some_and(|plan| plan.kind_of(topic) == Some("table"))
    };
    reads_rows(spec, part) && !part.is_query_with_state() && part.to.iter().any(is_table)
}

/// True if a plugin of a part has a state of its own, or if the host remembers its keys.
pub(crate) fn has_state(spec: &PipelineSpec, part: &Part) -> bool {
    stages_of(spec, &part.name).any(|stage| {
        stage.checks_inserts() || stage.descriptions().any(|of| of.has_state && of.looks_up.is_none())
    })
}

/// True if the last record of each key in an output is a row. Captured changes that only pass through are not that simple:
/// they delete with a value, or without a key.
pub(crate) fn writes_rows(specs: &[PipelineSpec], spec: &PipelineSpec, part: &Part, topic: &str) -> bool {
    let Some(plan) = &spec.plan else { return false };
    let is_table = part.query.as_ref().map_or(plan.kind_of(topic) == Some("table"), |query| query.is_table);
    if !is_table || plan.computes_table(&part.name) {
        return is_table;
    }
    let all = || specs.iter().filter(|other| other.name != spec.name).chain([spec]);
    let parts: Vec<Part> = all().flat_map(Part::all_of).collect();
    let upstream = Flow::of(&parts).upstream(&part.from);
    !all().flat_map(|spec| &spec.stages).any(|source| {
        source.descriptions().any(|plugin| plugin.marks_changes)
            && source.to.iter().any(|(topic, _)| upstream.contains(topic))
    })
}

/// True if a query, or a stage with a state of its own, takes each record of a topic as a new one.
pub(crate) fn counts_events(spec: &PipelineSpec, stage: &StageDefinition, topic: &str) -> bool {
    let whole = spec.stages.iter().filter(|other| other.name_in_file() == stage.name_in_file());
    let has_state =
        whole.flat_map(StageDefinition::descriptions).any(|of| of.has_state && of.looks_up.is_none());
    stage.from.iter().any(|(input, _)| input == topic)
        && !stage.reads_rows()
        && (stage.piece.is_some() || has_state)
}
