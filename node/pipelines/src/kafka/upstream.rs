//! Finds the pipelines of other workers that write this one's inputs, so that event time passes through them.

use std::sync::Arc;
use std::time::Duration;

use millstream_client::high_watermarks;
use millstream_runtime::pipeline::{PipelineSpec, flow_to};
use millstream_runtime::time::FlowStage;
use parking_lot::Mutex;
use tokio::time::{Instant, timeout};

use super::KafkaBackend;
use crate::backend::Documents as _;
use crate::offsets::partitions_of;
use crate::stored::find_spec;

const SEARCH_INTERVAL: Duration = Duration::from_secs(60);
const SEARCH_TIME_MAX: Duration = Duration::from_secs(15);

#[derive(Default)]
pub(super) struct Upstream {
    pub(super) pipelines: Mutex<Arc<[PipelineSpec]>>,
    /// The end of the last search. It is locked during a search, so that no stage advances its event time meanwhile.
    searched: tokio::sync::Mutex<Option<Instant>>,
}

impl KafkaBackend {
    pub(super) async fn update_upstream(&self) {
        let mut searched = self.upstream.searched.lock().await;
        if searched.is_none_or(|at| at.elapsed() >= SEARCH_INTERVAL) {
            if let Ok(Some(found)) = timeout(SEARCH_TIME_MAX, self.search_upstream()).await {
                *self.upstream.pipelines.lock() = found;
            }
            *searched = Some(Instant::now());
        }
    }

    async fn search_upstream(&self) -> Option<Arc<[PipelineSpec]>> {
        let own = find_spec(&self.snapshot(), &self.pipeline)?;
        let stored = self.follow_neighbours().await.ok()?.into_values();
        let mut others =
            Vec::from_iter(stored.filter_map(|other| Some((other.spec.clone()?, other.has_workers()))));
        let before = Arc::clone(&self.upstream.pipelines.lock());
        let all = || others.iter().map(|(spec, _)| spec).chain([&own]);
        let flows = own.stages.iter().filter_map(|stage| flow_to(all(), &own.name, &stage.name));
        let stages: Vec<FlowStage> = flows.flat_map(|flow| flow.stages).collect();
        others.retain(|(spec, _)| stages.iter().any(|stage| stage.pipeline == spec.name));
        if !others.is_empty() {
            self.describe(true).await.ok()?;
        }

        let mut found = Vec::new();
        for (spec, has_workers) in others {
            // A pipeline that lags and has no workers may never run again.
            if before.iter().any(|known| known.name == spec.name)
                || self.lags(&spec.name, &stages).await.is_some_and(|lags| has_workers || !lags)
            {
                found.push(spec);
            }
        }
        Some(found.into())
    }

    /// True if one of these stages lags in a pipeline; none if this worker can't see their topics or groups.
    async fn lags(&self, pipeline: &str, stages: &[FlowStage]) -> Option<bool> {
        let snapshot = self.snapshot();
        let mut lags = false;
        for stage in stages.iter().filter(|stage| stage.pipeline == pipeline) {
            for input in &stage.inputs {
                let partitions = partitions_of(&snapshot, [snapshot.topic(&input.topic)?.name]);
                let read = self.group(&stage.group).last_committed(&partitions).await.ok()?;
                let ends = high_watermarks(&self.admin.0, &partitions).await.ok()?;
                lags |= ends.iter().any(|(of, end)| read.get(of).map_or(0, |(offset, _)| *offset) < *end);
            }
        }
        Some(lags)
    }
}
