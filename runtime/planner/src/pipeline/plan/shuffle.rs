//! Keeps the records of a stage in the partitions that have its state, when a new plan would place them otherwise.

use std::collections::{BTreeMap, BTreeSet};

use millstream_description::{Description, Groups, Keys};
use serde::{Deserialize, Serialize};

use super::super::problem::Problems;
use super::super::spec::{PipelineSpec, StageDefinition};
use super::Facts;
use super::planner::{decide, reads, writes};

/// The way in which a stage has placed its records.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Shuffle {
    /// Equal records meet, in any order. A stage that release 0.3 has removed may have been such a one.
    #[default]
    Unordered,
    Ordered,
    Tables,
    /// Its outputs go to the partitions of their hashes, even if their keys are unchanged.
    Hashed,
    #[serde(other)]
    Other,
}

impl Shuffle {
    pub fn of(stage: &StageDefinition) -> Self {
        match stage
            .descriptions()
            .find(|plugin| plugin.groups.is_some())
            .map_or(Self::Other, Self::for_plugin)
        {
            Self::Other if stage.descriptions().any(|plugin| plugin.keys == Keys::Hashed) => Self::Hashed,
            shuffle => shuffle,
        }
    }

    fn for_plugin(plugin: &Description) -> Self {
        match &plugin.groups {
            Some(Groups::Tables { .. }) => Self::Tables,
            Some(Groups::Equal(paths)) if paths.iter().any(|path| path != "$key") => {
                if plugin.keeps_order {
                    Self::Ordered
                } else {
                    Self::Unordered
                }
            }
            _ => Self::Other,
        }
    }
}

pub(super) fn keep_shuffles(
    spec: &PipelineSpec,
    shuffles: &BTreeMap<String, Shuffle>,
    facts: &mut Facts,
    problems: &mut Problems,
) {
    const NEW_NAME: &str = "give the stage a new topic in \"to\" and a new name, without \"was\"";
    for StageDefinition { name, place, .. } in &spec.stages {
        let plugin =
            facts.descriptions.get_mut(name).into_iter().flatten().find(|plugin| plugin.groups.is_some());
        let Some((&before, plugin)) = shuffles.get(name).zip(plugin) else { continue };
        let effect = match (before, Shuffle::for_plugin(plugin)) {
            (Shuffle::Unordered, Shuffle::Ordered) => "can reorder the records of a key",
            (Shuffle::Ordered, Shuffle::Unordered) => "keeps the order of each key",
            (_, now) if (before == Shuffle::Tables) != (now == Shuffle::Tables) => {
                let message = format!("stage {name:?} would lack the records that it has read so far");
                problems.error(*place, message, Some(NEW_NAME.to_owned()));
                continue;
            }
            _ => continue,
        };
        plugin.keeps_order = before == Shuffle::Ordered;
        let message = format!("stage {name:?} still {effect}, because its state is partitioned for that");
        problems.warning(*place, message, Some(format!("to change that, {NEW_NAME}")));
    }
}

/// Lets a new stage that sets keys place all of them by their hash, if a state behind it needs each key in one partition.
/// Otherwise a key that happens to be unchanged would stay where its producer has put it.
pub(super) fn hash_new_keys(
    spec: &PipelineSpec,
    others: &[PipelineSpec],
    shuffles: &BTreeMap<String, Shuffle>,
    facts: &mut Facts,
) {
    for part in spec.stages.iter().filter(|part| part.runner.is_none()) {
        let plugins = &facts.descriptions[&part.name];
        let last = plugins.iter().rposition(|plugin| plugin.groups.is_some() || plugin.changes_keys());
        let Some(last) = last.filter(|at| plugins[*at].keys == Keys::Changed) else { continue };
        let is_hashed = match shuffles.get(&part.name) {
            Some(before) => *before == Shuffle::Hashed,
            // A plugin that only chooses among topics may describe changed keys, too.
            None => part.to.len() == 1 && needs_hashes(part, spec, others, shuffles, facts),
        };
        if is_hashed && let Some(plugins) = facts.descriptions.get_mut(&part.name) {
            plugins[last].keys = Keys::Hashed;
        }
    }
}

/// True if a stage behind this one keeps state by key, and none may rely on the partitions that the producers have chosen.
fn needs_hashes(
    part: &StageDefinition,
    spec: &PipelineSpec,
    others: &[PipelineSpec],
    shuffles: &BTreeMap<String, Shuffle>,
    facts: &Facts,
) -> bool {
    let parts = decide(spec, facts, &mut Problems::new(""));
    let foreign = || others.iter().filter(|other| other.name != spec.name).flat_map(|other| &other.stages);
    let all = || spec.stages.iter().chain(foreign());
    let mut topics = Vec::from_iter(&part.to);
    let mut seen = BTreeSet::new();
    let mut is_needed = false;
    while let Some((topic, _)) = topics.pop() {
        if all().filter(|writer| writes(writer, topic)).count() > 1
            || all().flat_map(|of| &of.tables).any(|table| table.is_partitioned && table.topic == *topic)
            || foreign().any(|reader| reads(reader, topic))
        {
            return false;
        }
        for reader in spec.stages.iter().filter(|reader| reads(reader, topic) && seen.insert(&reader.name)) {
            let groups = facts.descriptions[&reader.name].iter().find_map(|plugin| plugin.groups.as_ref());
            let is_regrouped = parts[&reader.name].is_regrouped
                || facts.queries.get(&reader.name).is_some_and(|query| query.tables.contains(topic));
            let is_shuffled = is_regrouped
                || facts.queries.get(&reader.name).is_some_and(|planned| planned.query.pieces.len() > 1)
                || reader.reading.changes_keys
                || groups.is_some_and(|groups| *groups != Groups::Key);
            let meets_others =
                reader.from.len() > 1 || reader.tables.iter().any(|table| table.is_partitioned);
            if shuffles.contains_key(&reader.name) || (meets_others && !is_shuffled) {
                return false;
            }
            is_needed |= is_regrouped || (groups.is_some() && !is_shuffled);
            topics.extend(reader.to.iter().filter(|_| !is_shuffled));
        }
    }
    is_needed
}
