//! Notes the states that a change makes unfit, so that later applies don't forget them.

use millstream_runtime::pipeline::{BUILTIN, PipelineSpec, StageDefinition};
use serde_json::{Value, json};

use super::Checker;
use crate::client_ids::RESET_CLIENT_ID;
use crate::error::PipelineError;
use crate::offsets::has_records;
use crate::stored::document::PipelineDocument;
use crate::stored::history::{change_history, state_id};
use crate::stored::parts::{Flow, Part};
use crate::stored::{find_spec, read_document};

impl Checker {
    /// Call it before the topics of `spec` are created.
    pub(crate) async fn note_old_states(
        &self,
        spec: &PipelineSpec,
        document: &PipelineDocument,
    ) -> Result<(), PipelineError> {
        let snapshot = self.node.snapshot();
        let cluster = self.node.cluster(RESET_CLIENT_ID);
        let before = read_document(&snapshot, &spec.name).ok();
        let applied = find_spec(&snapshot, &spec.name).map(|applied| applied.stages).unwrap_or_default();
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
            // So has a shuffle that checks inserts, which is why its stage is noted before it reads a table.
            let checks_inserts =
                |writer: &StageDefinition| writer.repartitions_for(stage) && writer.checks_inserts();
            let is_of_events = (stage.reading.is_regrouped && spec.stages.iter().any(is_new_shuffle))
                || spec.stages.iter().chain(&applied).any(checks_inserts);
            let mut topics = vec![stage.stored_name(&spec.name).changelog()];
            topics.extend(stage.repartition_topic().map(str::to_owned));
            let has_other_groups = spec.plan.as_ref().is_some_and(|plan| plan.computes_table(&stage.name))
                && before.as_ref().and_then(|(before, _)| grouping(before, stage))
                    != grouping(document, stage);
            if (is_of_events || has_other_groups) && has_records(&snapshot, &cluster, &topics).await {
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
