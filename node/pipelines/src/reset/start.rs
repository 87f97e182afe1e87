//! Gives a new sink the offsets that its `start` names.

use millstream_api::pipelines::ResetRequest;
use millstream_api::position::Position;
use millstream_runtime::pipeline::{PipelineSpec, Problem};

use super::replay::plan_replay;
use super::times;
use crate::client_ids::RESET_CLIENT_ID;
use crate::error::ResetError;
use crate::offsets::{commit, start_of_new};
use crate::pipelines::Pipelines;

impl Pipelines {
    /// Call this when the topics of `spec` exist, and before its sinks run. A sink that has run keeps its place, and a
    /// partition that is added later is read from its beginning. Returns warnings.
    pub(crate) async fn start_new_sinks(
        &self,
        before: Option<&PipelineSpec>,
        spec: &PipelineSpec,
    ) -> Result<Vec<Problem>, ResetError> {
        let mut warnings = Vec::new();
        for sink in &spec.stages {
            let Some(to) = start_of_new(sink, before) else { continue };
            let request = ResetRequest { to, topics: Vec::new(), partitions: Vec::new(), force: false };
            let mut planned = self.plan_stages(spec, &[sink], &request, false).await?;
            if planned[0].offsets.iter().any(|offset| offset.from.is_some()) {
                continue;
            }
            if let Position::Timestamp(time_ms) = to {
                let cluster = self.node.cluster(RESET_CLIENT_ID);
                let mut replay =
                    plan_replay(&*self.node.documents, &cluster, &spec.name, false, true).await?;
                times::skip_markers(&self.node.snapshot(), &cluster, time_ms, &mut planned, &mut replay)
                    .await?;
                warnings.append(&mut replay.warnings);
            }
            let committed = commit(&planned[0].group, &planned[0].offsets).await;
            committed.map_err(|error| ResetError::of(sink, error.to_port_error()))?;
        }
        Ok(warnings)
    }
}
