//! Says what happens to each source, stage, sink, ingest and view.

use millstream_api::name_of;
use millstream_api::plan::{PartPlan, PlanAction, ValueChange};
use millstream_api::stage::{Stage, StageState};
use millstream_runtime::grants::RunnerKind;
use millstream_runtime::pipeline::{Pipeline, StageDefinition, file_values};
use millstream_runtime::runtime::{Change, Runtime, stays_finished};
use serde_json::Value;

use super::comparison::Comparison;
use super::values;
use crate::stage_topics::key_moves::with_partitioners;
use crate::stored::history::History;
use crate::stored::parts::{Part, kind_of};
use crate::stored::{pauses_of, unit_of};

impl Comparison<'_> {
    /// Returns the parts of the file, and then those that it removes. `stages` is the status of the cluster.
    pub(super) fn parts(&self, runtime: &Runtime, stages: &[Stage]) -> Vec<PartPlan> {
        let old_file = self.before.as_ref().map_or(Value::Null, |(before, _)| file_values(&before.text));
        let new_file = file_values(&self.document.text);
        let pipeline = with_partitioners(&self.snapshot, self.pipeline);
        // A new pipeline does not inherit the pauses of a deleted one.
        let pauses = self.before.as_ref().and_then(|_| pauses_of(&self.snapshot, &pipeline.name).0.ok());
        let mut parts = Vec::new();
        for stage in &self.spec.stages {
            let old = self
                .old_stages()
                .find(|old| old.stored_name(&pipeline.name) == stage.stored_name(&pipeline.name));
            let old = old.or_else(|| self.old_stages().find(|old| old.name == stage.name));
            let changes = self.changes_of((&old_file, old), (&new_file, stage));
            let mut part =
                PartPlan { changes, group: stage.group.clone(), ..named(stage, PlanAction::Paused) };
            let is_paused = |name: &str| pauses.as_ref().is_some_and(|pauses| pauses.is_paused(name));
            if stage.inline.is_some() || !is_paused(unit_of(old.unwrap_or(stage))) {
                let status = stages.iter().find(|of| of.pipeline == pipeline.name && of.stage == stage.name);
                self.choose_action(&mut part, runtime, &pipeline, status.map(|status| &status.state));
                if part.action != PlanAction::Start && self.document.rebuilds(stage.name_in_file()) {
                    part.action = PlanAction::Restart;
                }
            }
            if let Some(old) = old.filter(|old| old.name != stage.name) {
                part.notes.push(format!("it continues the work of {}", old.name));
            }
            if stage.runner == Some(RunnerKind::Source)
                && !matches!(part.action, PlanAction::Unchanged | PlanAction::Paused)
            {
                part.notes.push(self.position_of(stage).to_owned());
            }
            if part.action != PlanAction::Unchanged {
                part.notes.extend(self.kinds_of(stage));
            }
            if part.action != PlanAction::Unchanged || !part.changes.is_empty() {
                part.notes.extend(self.query_notes(stage));
            }
            parts.push(part);
        }
        let removed =
            self.old_stages().filter(|old| self.spec.stages.iter().all(|stage| stage.name != old.name));
        parts.extend(removed.map(|old| named(old, PlanAction::Remove)));
        parts
    }

    /// Says which of a part's topics have rows that change, whether it shuffles, and what its state grows with.
    fn kinds_of(&self, part: &StageDefinition) -> Vec<String> {
        let mut notes = Vec::new();
        for (verb, topics) in [("reads", &part.from), ("writes", &part.to)] {
            let kind = |topic: &str| self.spec.plan.as_ref()?.kind_of(topic);
            let note = |(topic, _): &(String, _)| Some(format!("it {verb} the {} in {topic}", kind(topic)?));
            notes.extend(topics.iter().filter(|_| verb == "reads" || part.inline.is_none()).filter_map(note));
        }
        if let Some(piece) = &part.piece {
            notes = vec![format!("it {}", piece.get().does)];
        } else if part.is_check() {
            notes.push("it stops at an update or a delete, which other stages could not follow".to_owned());
        } else if part.name != part.name_in_file() {
            notes.push(format!("it shuffles the records of {}", part.name_in_file()));
        }
        notes.extend(part.state_grows_with().map(|things| format!("its state grows with {things}")));
        notes
    }

    fn old_stages(&self) -> impl Iterator<Item = &StageDefinition> {
        self.before.iter().flat_map(|(_, spec)| &spec.stages)
    }

    /// Returns the values of a part that differ between the files. Of a stage with `by`, the writer has that key.
    fn changes_of(
        &self,
        (old_file, old): (&Value, Option<&StageDefinition>),
        (new_file, stage): (&Value, &StageDefinition),
    ) -> Vec<ValueChange> {
        let entry = |file: &Value, stage: &StageDefinition| {
            file[format!("{}s", name_of(kind_of(stage)))][stage.name_in_file()].clone()
        };
        let mut changes =
            values::changes(&old.map_or(Value::Null, |old| entry(old_file, old)), &entry(new_file, stage));
        let has_writer = self.spec.stages.iter().any(|writer| writer.repartitions_for(stage));
        let is_writer = stage.name != stage.name_in_file();
        let is_by = |path: &str| path.split(['.', '[']).next() == Some("by");
        changes.retain(
            |change| if is_by(&change.path) && stage.piece.is_none() { !has_writer } else { !is_writer },
        );
        changes
    }

    /// `state` is the most urgent one that the part has on any broker.
    fn choose_action(
        &self,
        part: &mut PartPlan,
        runtime: &Runtime,
        pipeline: &Pipeline,
        state: Option<&StageState>,
    ) {
        let stage = pipeline.stages.iter().find(|stage| stage.name == part.name);
        let inline =
            || runtime.change_of_inline(pipeline.inlines.iter().find(|of| of.stage.name == part.name)?);
        let plugins = self.plugins();
        let has_new_plugin = stage
            .iter()
            .flat_map(|stage| &stage.plugins)
            .any(|used| plugins.iter().any(|of| of.name == used.name));
        let is_same = part.changes.is_empty() && !has_new_plugin;
        // A source may run on another broker, so that only its definition can be compared here.
        let elsewhere = state.filter(|_| part.kind == "source").map(|_| match is_same {
            true => Change::Keep,
            false if part.changes.iter().all(|change| change.path.starts_with("config")) => Change::Swap,
            false => Change::Restart,
        });
        let change = stage.map_or_else(inline, |stage| runtime.change_of(stage).or(elsewhere));
        part.action = match (change, state.filter(|_| stage.is_some())) {
            (None, _) => PlanAction::Start,
            (_, Some(StageState::Failed)) => {
                part.notes.push("it has failed".to_owned());
                PlanAction::Restart
            }
            (Some(Change::Keep), Some(StageState::Finished)) if stage.is_some_and(stays_finished) => {
                PlanAction::Unchanged
            }
            (_, Some(StageState::Finished)) => {
                part.notes.push("it has finished, and looks for new input".to_owned());
                part.runs_again = is_same;
                PlanAction::Restart
            }
            (Some(Change::Keep), _) => PlanAction::Unchanged,
            (Some(Change::Swap), _) => PlanAction::Swap,
            (Some(Change::Restart), _) => PlanAction::Restart,
        };
    }

    fn position_of(&self, source: &StageDefinition) -> &'static str {
        let known = [Part::applied(&self.snapshot), History::of_all(&self.snapshot).parts].concat();
        match known.iter().any(|part| part.stored_as == source.stored_name(&self.spec.name)) {
            true => "it continues at the position that it has stored",
            false => "it has no stored position, and starts from its beginning",
        }
    }
}

fn named(stage: &StageDefinition, action: PlanAction) -> PartPlan {
    PartPlan { name: stage.name.clone(), kind: name_of(kind_of(stage)), action, ..PartPlan::default() }
}
