//! Checks that a join as of a time or a lookup can make sense of what the writers of its table make.

use std::collections::BTreeSet;

use millstream_description::{Description, Kind};
use millstream_value::key::is_pairing_unclear;

use super::super::problem::Problems;
use super::super::spec::{PipelineSpec, StageDefinition};
use super::Facts;
use super::key_columns::{KeyColumns, Pipelines, Writer};

pub(super) fn check_readers(
    spec: &PipelineSpec,
    facts: &Facts,
    others: &[PipelineSpec],
    problems: &mut Problems,
) {
    let pipelines = Pipelines::new(spec, facts, others);
    for part in spec.stages.iter().filter(|part| !facts.rules_of(&part.name).is_legacy()) {
        for (topic, place) in &part.from {
            let Some(read) =
                unaccepted_versions(part, facts, topic).filter(|_| is_computed(&pipelines, topic))
            else {
                continue;
            };
            let message = format!(
                "stage {:?} can get outdated rows of {topic}: a stage computes them in the order of arrival, so a later \
                 version can have an earlier timestamp",
                part.name
            );
            let remedy = format!(
                "look the present row up, or join the totals of windows in another topic; or take the timestamps as they are with \
                 \"read: {read}\""
            );
            problems.doubt(spec.edition, *place, message, remedy);
        }
        if spec.edition > 1 {
            check_pairing(&pipelines, part, problems);
        }
    }
}

/// If a part reads the versions of a topic without a `read`, returns the one with which it would accept any.
fn unaccepted_versions(part: &StageDefinition, facts: &Facts, topic: &String) -> Option<String> {
    if let Some(sql) = &part.sql {
        let is_versioned = facts.queries.get(&part.name)?.query.reads_versions_of(topic);
        return (is_versioned && !sql.read.contains_key(topic)).then(|| format!("{{{topic}: table}}"));
    }
    let mut plugins = facts.descriptions.get(&part.name)?.iter();
    let is_versioned = plugins.any(|plugin| plugin.versions_of.as_ref() == Some(topic));
    (is_versioned && part.reading.stated.is_none()).then(|| "events".to_owned())
}

/// True if a topic has rows that a stage computes of several records, like totals or a join of tables. Such a row has the
/// timestamp of the record that has arrived last.
pub(super) fn is_computed(pipelines: &Pipelines<'_>, topic: &str) -> bool {
    let (mut open, mut seen) = (vec![topic.to_owned()], BTreeSet::new());
    while let Some(topic) = open.pop() {
        if pipelines.former(&topic).is_some_and(|former| former.is_computed) {
            return true;
        }
        for writer in pipelines.writers(&topic) {
            match computes_rows(&writer) {
                Some(true) => return true,
                Some(false) => {}
                None => open
                    .extend(writer.part.from.into_iter().map(|of| of.0).filter(|of| seen.insert(of.clone()))),
            }
        }
    }
    false
}

/// Returns `None` for a part that passes its input on with its timestamps.
fn computes_rows(Writer { part, facts, .. }: &Writer<'_>) -> Option<bool> {
    if let Some(planned) = facts.queries.get(&part.name) {
        return (!planned.query.keeps_input_keys()).then_some(planned.query.is_table);
    }
    let makes_outputs =
        |plugin: &&Description| plugin.sets_time || (plugin.has_state && plugin.writes.is_some());
    match facts.descriptions.get(&part.name)?.iter().rfind(makes_outputs) {
        Some(last) => Some(part.runner.is_none() && last.has_state && last.writes != Some(Kind::Events)),
        None => part.time.field.is_some().then_some(false),
    }
}

fn check_pairing(pipelines: &Pipelines<'_>, part: &StageDefinition, problems: &mut Problems) {
    let Some((topic, record)) = pipelines.lookup_of(part) else { return };
    let table = pipelines.key_of(topic, 0);
    if let [Some(own), Some(other)] =
        [&record, &table].map(|key| key.as_ref().and_then(KeyColumns::all_names))
        && is_pairing_unclear(own, other)
    {
        let message = format!(
            "stage {:?} looks rows up by the key ({}), which has a column of the key ({}) of {topic} at another position",
            part.name,
            own.join(", "),
            other.join(", ")
        );
        let remedy = "list its fields in the order of that key, and rename a field that only shares its name";
        problems.error(part.place, message, Some(remedy.to_owned()));
    }
}
