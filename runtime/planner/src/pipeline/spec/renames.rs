//! Stages, sources and sinks with `was`. Nothing is copied when one is renamed: its group, changelog, repartition
//! topics and position keep its first name. Only the node knows that name, because `was` has the name before.

use std::collections::BTreeMap;

use super::super::fields::Fields;
use super::super::problem::Problems;
use super::{PipelineSpec, StageDefinition, check_name};
use crate::stage::{StoredName, repartition_topic};

/// Reads `was: NAME`, or `was: PIPELINE/NAME`.
pub(super) fn was(fields: &mut Fields<'_>, pipeline: &str, problems: &mut Problems) -> Option<StoredName> {
    let (text, place) = fields.string("was", problems)?;
    let (pipeline, stage) = text.split_once('/').unwrap_or((pipeline, &text));
    if text.contains('/') {
        check_name(pipeline, "pipeline", place, problems);
    }
    check_name(stage, "stage", place, problems);
    Some(StoredName::new(pipeline, stage))
}

impl StageDefinition {
    pub fn stored_name(&self, pipeline: &str) -> StoredName {
        self.stored_as.clone().unwrap_or_else(|| StoredName::new(pipeline, &self.name))
    }
}

impl PipelineSpec {
    /// Lets stages of a file that was just parsed use what is stored under other names. The keys of `names` are names
    /// in the file.
    #[must_use]
    pub fn with_stored_names(mut self, names: &BTreeMap<String, StoredName>) -> Self {
        for (name, stored) in names {
            let group = StoredName::new(&self.name, name).default_group();
            let topic = repartition_topic(&self.name, name);
            // With `by` or `sql`, there are several. Their names, groups and topics begin with those of the file's stage.
            let stages: Vec<_> =
                self.stages.iter_mut().filter(|stage| stage.name_in_file() == name).collect();
            let has_default_group = stages.iter().any(|stage| stage.group == group);
            for stage in stages {
                let own = stage.name.replacen(name, &stored.stage, 1);
                stage.stored_as = Some(StoredName::new(&stored.pipeline, &own));
                if has_default_group {
                    stage.group = stage.group.replacen(&group, &stored.default_group(), 1);
                }
                let is_split = stage.repartition.is_some() || stage.piece.is_some();
                for (used, _) in stage.from.iter_mut().chain(&mut stage.to) {
                    if let Some(rest) = used.strip_prefix(&topic).filter(|_| is_split) {
                        *used = repartition_topic(&stored.pipeline, &stored.stage) + rest;
                    }
                }
            }
        }
        self
    }
}
