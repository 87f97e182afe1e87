//! Notes the states that a change makes unfit, so that later applies don't forget them.

use millstream_runtime::pipeline::{BUILTIN, Groups, PipelineSpec, Repartition, StageDefinition};
use serde_json::{Value, json};

use super::Checker;
use crate::client_ids::RESET_CLIENT_ID;
use crate::error::PipelineError;
use crate::offsets::has_records;
use crate::stage_topics::key_moves::shared_partitioner;
use crate::stored::document::PipelineDocument;
use crate::stored::history::{History, change_history, state_id};
use crate::stored::parts::{Flow, Part};
use crate::stored::read_document;

impl Checker {
    /// Notes whether the totals of `before` were made of rows or of events, for each stage that stops reading that kind.
    /// `after` is none if the pipeline is deleted.
    pub(crate) async fn note_state_kinds(
        &self,
        before: &PipelineSpec,
        after: Option<&PipelineSpec>,
    ) -> Result<(), PipelineError> {
        self.note_shuffled_states(before, after).await?;
        let snapshot = self.node.snapshot();
        for stage in before.stages.iter().filter(|stage| stage.takes_rows_or_events()) {
            let Some(id) = state_id(&snapshot, &before.name, stage) else { continue };
            let stored = stage.stored_name(&before.name);
            let heir = after
                .into_iter()
                .flat_map(|after| &after.stages)
                .find(|heir| heir.stored_name(&before.name) == stored);
            if heir.is_some_and(|heir| heir.reading.is_regrouped == stage.reading.is_regrouped)
                || !self.has_begun(&before.name, stage).await
            {
                continue;
            }
            let noted = change_history(&*self.node.documents, &before.name, |history| {
                let (own, other) = match stage.reading.is_regrouped {
                    true => (&mut history.of_rows, &history.of_events),
                    false => (&mut history.of_events, &history.of_rows),
                };
                // A stage with a state of the other kind was stopped, so it has added nothing.
                if !other.contains(&id) {
                    own.insert(id);
                }
            });
            noted.await?;
        }
        Ok(())
    }

    /// Notes the states whose stages lose their `by`. The next record of a key may come in another partition.
    async fn note_shuffled_states(
        &self,
        before: &PipelineSpec,
        after: Option<&PipelineSpec>,
    ) -> Result<(), PipelineError> {
        let (snapshot, cluster) = (self.node.snapshot(), self.node.cluster(RESET_CLIENT_ID));
        let has_by = |stage: &&StageDefinition| {
            stage.repartition == Some(Repartition::Reader)
                && !stage.reading.is_regrouped
                // Other groups get a shuffle without it.
                && stage.descriptions().all(|plugin| matches!(plugin.groups, None | Some(Groups::Key)))
                && !stage.reading.rules.is_legacy()
        };
        for stage in before.stages.iter().filter(has_by) {
            let stored = stage.stored_name(&before.name);
            let mut heirs = after.into_iter().flat_map(|after| &after.stages);
            let keeps_by =
                heirs.any(|of| of.stored_name(&before.name) == stored && of.shuffle_input().is_some());
            let Some(id) = state_id(&snapshot, &before.name, stage).filter(|_| !keeps_by) else { continue };
            // In the first edition, that has worked with producers that place their keys as the shuffle does.
            let may_continue = after.unwrap_or(before).edition == 1;
            if !has_records(&snapshot, &cluster, &[stored.changelog()]).await {
                continue;
            }
            let shared =
                if may_continue { shared_partitioner(&self.node, before, stage).await } else { None };
            let note = |history: &mut History| match shared {
                Some(partitioner) => _ = history.placed_by.insert(id, partitioner),
                None => _ = history.of_shuffles.insert(id),
            };
            change_history(&*self.node.documents, &before.name, note).await?;
        }
        Ok(())
    }

    /// True if a stage has stored anything, in its state or in its shuffle.
    async fn has_begun(&self, pipeline: &str, stage: &StageDefinition) -> bool {
        let mut topics = vec![stage.stored_name(pipeline).changelog()];
        topics.extend(stage.repartition_topic().map(str::to_owned));
        has_records(&self.node.snapshot(), &self.node.cluster(RESET_CLIENT_ID), &topics).await
    }

    /// Call it before the topics of `spec` are created.
    pub(crate) async fn note_old_states(
        &self,
        spec: &PipelineSpec,
        document: &PipelineDocument,
    ) -> Result<(), PipelineError> {
        let snapshot = self.node.snapshot();
        let before = read_document(&snapshot, &spec.name).ok();
        for stage in &spec.stages {
            let Some(id) = state_id(&snapshot, &spec.name, stage).filter(|_| stage.piece.is_none()) else {
                continue;
            };
            // The shuffle of a table has a changelog of its own.
            let is_new_shuffle = |writer: &StageDefinition| {
                writer.repartitions_for(stage)
                    && writer.descriptions().any(|plugin| plugin.has_state)
                    && state_id(&snapshot, &spec.name, writer).is_none()
            };
            let is_of_events = stage.reading.is_regrouped && spec.stages.iter().any(is_new_shuffle);
            let has_other_groups = spec.plan.as_ref().is_some_and(|plan| plan.computes_table(&stage.name))
                && before.as_ref().and_then(|(before, _)| grouping(before, stage))
                    != grouping(document, stage);
            if (is_of_events || has_other_groups) && self.has_begun(&spec.name, stage).await {
                let noted = change_history(&*self.node.documents, &spec.name, |history| {
                    history.of_events.extend(is_of_events.then(|| id.clone()));
                    history.of_other_groups.extend(has_other_groups.then_some(id));
                });
                noted.await?;
            }
        }
        Ok(())
    }
}

/// Returns the inputs and the plugins that decide which groups a stage writes.
fn grouping(document: &PipelineDocument, stage: &StageDefinition) -> Option<Vec<Value>> {
    let spec = document.spec().ok()?;
    let parts = Part::all_of(&spec);
    let own = parts.iter().find(|part| part.stored_as == stage.stored_name(&spec.name))?;
    let upstream = Flow::of(&parts).upstream(&own.from);
    let mut found = vec![json!(upstream)];
    for part in parts.iter().filter(|part| *part == own || part.to.iter().any(|to| upstream.contains(to))) {
        let halves = spec.stages.iter().filter(|half| half.name_in_file() == part.name);
        let mut plugins: Vec<_> = halves.flat_map(|half| &half.plugins).collect();
        // Its groups are in the configuration of the shuffle.
        plugins.pop_if(|last| part == own && last.step.description.has_state);
        for used in plugins {
            let file = &spec.plugins.iter().find(|plugin| plugin.name == used.name)?.file;
            let version = document.versions.get(&used.name)?.active();
            let code = if file.starts_with(BUILTIN) { file } else { &version.sha256 };
            found.push(json!([code, used.config.as_ref().unwrap_or(&version.config)]));
        }
    }
    Some(found)
}
