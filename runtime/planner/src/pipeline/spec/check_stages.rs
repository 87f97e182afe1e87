//! The stages that a plan adds to check that no row of a compacted topic changes.
//!
//! ```text
//! orders ──> a view with a filter ──> hours ──> counts
//!    └─────> check-1a2b3c4d <··········┘ waits
//! ```
//!
//! A check stage stores each key, and has no plugins and no outputs. The stage that relies on it maps a fetch only after the
//! check has passed the end that its topic had then. So no result has a record that was made of a change.

use millstream_record::crc32c;

use super::super::plan::{Plan, Reading};
use super::{PipelineSpec, StageDefinition};
use crate::stage::{Position, StoredName};

impl StageDefinition {
    /// True for a check stage. Each stage of a file has an output.
    pub fn is_check(&self) -> bool {
        self.checks_inserts() && self.to.is_empty()
    }
}

impl PipelineSpec {
    /// Returns the check stages for which a stage waits.
    pub fn checks_before(&self, stage: &StageDefinition) -> Vec<&StageDefinition> {
        let Some(plan) = &self.plan else { return Vec::new() };
        let is_awaited = |check: &&StageDefinition| {
            check.is_check() && origins_of(plan, stage).any(|origin| check.takes_only_inserts(origin))
        };
        self.stages.iter().filter(is_awaited).collect()
    }
}

/// Adds one stage for each origin, also if several stages rely on it.
pub(super) fn add_check_stages(pipeline: &str, plan: &Plan, stages: &mut Vec<StageDefinition>) {
    let mut checks: Vec<StageDefinition> = Vec::new();
    for stage in stages.iter() {
        let standby = stages.iter().find(|reader| stage.repartitions_for(reader)).unwrap_or(stage).standby;
        for origin in origins_of(plan, stage) {
            if checks.iter().any(|check| check.takes_only_inserts(origin)) {
                continue;
            }
            // The name stays through edits of the file. That of the topic may be too long, or another team's.
            let name = format!("check-{:08x}", crc32c(origin.as_bytes()));
            checks.push(StageDefinition {
                group: StoredName::new(pipeline, &name).default_group(),
                name,
                place: stage.place,
                position: Position::Stream,
                from: vec![(origin.clone(), stage.place)],
                reading: Reading { only_inserts: 1, ..Reading::default() },
                parallelism: stage.parallelism,
                standby,
                ..StageDefinition::default()
            });
        }
    }
    stages.extend(checks);
}

fn origins_of<'a>(plan: &'a Plan, stage: &'a StageDefinition) -> impl Iterator<Item = &'a String> {
    stage.from.iter().filter_map(|(input, _)| plan.origins(stage.name_in_file(), input)).flatten()
}
