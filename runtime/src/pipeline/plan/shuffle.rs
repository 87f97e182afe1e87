//! Keeps the records of a stage in the partitions that have its state, when a new plan would place them otherwise.

use std::collections::BTreeMap;

use millstream_description::{Description, Groups};
use serde::{Deserialize, Serialize};

use super::super::problem::Problems;
use super::super::spec::{PipelineSpec, StageDefinition};
use super::Facts;

/// The way in which a stage has placed its records.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Shuffle {
    /// Equal records meet, in any order. A stage that release 0.3 has removed may have been such a one.
    #[default]
    Unordered,
    Ordered,
    Tables,
    #[serde(other)]
    Other,
}

impl Shuffle {
    pub fn of(stage: &StageDefinition) -> Self {
        stage.descriptions().find(|plugin| plugin.groups.is_some()).map_or(Self::Other, Self::for_plugin)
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
