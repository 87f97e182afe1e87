//! Builds the request that opens the port of a stage, a source or a sink.

use std::ops::Range;
use std::sync::Arc;

use millstream_port::{ChainRole, PortRequest, SkipReporter, TopicPartition};

use crate::stage::spec::StageSpec;
use crate::stage::status::StageShared;
use crate::state::COMMIT_BYTES_MAX;

impl StageSpec {
    pub(crate) fn port_request(&self, task: u32) -> PortRequest {
        PortRequest {
            pipeline: self.pipeline.clone(),
            stage: self.name.clone(),
            stored_as: self.stored_as.clone(),
            group: self.group.clone(),
            from: self.from.clone(),
            task,
            delivery: self.delivery,
            changelog: self.has_state().then(|| self.stored_name().changelog().into()),
            reads_as: self.reads_as(),
            writes_as: self.writes_as(),
            skips: SkipReporter::default(),
            is_strict: self.is_strict(),
            fetch_bytes_max: None,
            chain: self.keys.fuses.then(|| ChainRole {
                id: self.keys.follows.unwrap_or_else(|| self.chain_id()),
                follows: self.keys.follows.is_some(),
            }),
        }
    }
}

impl StageShared {
    /// Returns the request of a task whose skipped input is shown in the stage's status.
    pub(crate) fn port_request(self: &Arc<Self>, task: u32) -> PortRequest {
        let weak = Arc::downgrade(self);
        let skips = SkipReporter::new(move |partition, offsets| {
            if let Some(shared) = weak.upgrade() {
                shared.warn_of_skipped(partition, offsets);
            }
        });
        let fetch_bytes_max = i32::try_from(self.commit_bytes_max() / 2).ok();
        PortRequest { skips, fetch_bytes_max, ..self.spec.port_request(task) }
    }

    pub(in crate::stage) fn commit_bytes_max(&self) -> usize {
        self.backend.as_ref().map_or(COMMIT_BYTES_MAX, |backend| backend.stores.budget().commit_bytes_max())
    }

    fn warn_of_skipped(&self, TopicPartition { topic, partition }: &TopicPartition, offsets: Range<i64>) {
        let warning = format!(
            "records of topic {topic} were deleted before they were read, last at offsets {} to {} of partition \
             {partition}, so the results lack them; raise `retention.ms` or `retention.bytes` of the topic, and produce \
             them again",
            offsets.start,
            offsets.end - 1
        );
        self.warnings.set(format!("skipped {topic}"), warning);
    }
}
