//! Notes the states that a change makes unfit, so that later applies don't forget them.

use std::sync::Arc;

use millstream_client::Cluster;
use millstream_runtime::pipeline::{PipelineSpec, StageDefinition};

use super::Checker;
use crate::client_ids::{PRINCIPAL, RESET_CLIENT_ID};
use crate::error::PipelineError;
use crate::offsets::has_records;
use crate::stored::history::{change_history, state_id};

impl Checker {
    /// Call it before the topics of `spec` are created.
    pub(crate) async fn note_old_states(&self, spec: &PipelineSpec) -> Result<(), PipelineError> {
        let snapshot = self.documents.snapshot();
        let cluster = Cluster::new(Arc::clone(&self.connector), RESET_CLIENT_ID, PRINCIPAL);
        for stage in &spec.stages {
            let Some(id) = state_id(&snapshot, &spec.name, stage) else { continue };
            // The shuffle of a table has a changelog of its own.
            let is_new_shuffle = |writer: &StageDefinition| {
                writer.repartitions_for(stage)
                    && writer.descriptions().any(|plugin| plugin.has_state)
                    && state_id(&snapshot, &spec.name, writer).is_none()
            };
            let is_of_events = stage.reading.is_regrouped && spec.stages.iter().any(is_new_shuffle);
            let mut topics = vec![stage.stored_name(&spec.name).changelog()];
            topics.extend(stage.repartition_topic().map(str::to_owned));
            if is_of_events && has_records(&snapshot, &cluster, &topics).await {
                change_history(&*self.documents, &spec.name, |history| _ = history.of_events.insert(id))
                    .await?;
            }
        }
        Ok(())
    }
}
