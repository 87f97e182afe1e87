//! Notes the unread records of a topic before our brokers delete it. They become a loss once the topic is gone, so a
//! deletion that fails costs nothing. Nobody tells a worker of a deletion, so its watcher notes them in advance.

use std::time::Duration;

use futures_util::future::join_all;
use millstream_api::stage::StageState;
use millstream_client::retry;
use millstream_runtime::pipeline::PipelineSpec;
use millstream_runtime::stage::StageStatus;
use tokio::time::{Instant, sleep, timeout};

use super::progress::{Halted, Progress};
use super::{Input, InputError, Inputs, read_bounds, stored};

/// The time in which a running stage may commit the records that it has processed already.
const COMMIT_TIME_MAX: Duration = Duration::from_secs(3);
const COMMIT_CHECK_INTERVAL: Duration = Duration::from_millis(100);
/// A topic whose offsets can't be read must still be deletable.
const DELAY_MAX: Duration = Duration::from_secs(10);

impl Inputs {
    pub(crate) async fn before_deletion(&self, topic: &str, statuses: &[StageStatus]) {
        let snapshot = self.documents.snapshot();
        let mut noting = Vec::new();
        for spec in self.flows.pipelines(&snapshot).iter() {
            for stage in spec.stages.iter().filter(|stage| !stage.group.is_empty()) {
                let status = statuses.iter().find(|of| of.pipeline == spec.name && of.stage == stage.name);
                let patience = match status.map(|status| &status.state) {
                    Some(StageState::Finished) => continue,
                    Some(StageState::Paused | StageState::Failed) => Duration::ZERO,
                    _ => COMMIT_TIME_MAX,
                };
                let inputs = self.inputs_of(&snapshot, stage).into_iter().filter(|of| of.source == topic);
                noting.extend(inputs.map(|input| timeout(DELAY_MAX, self.note_unread(input, patience))));
            }
        }
        if !join_all(noting).await.iter().all(|noted| matches!(noted, Ok(Ok(())))) {
            tracing::warn!(
                topic,
                "can't tell whether all pipelines have read the topic that is being deleted"
            );
        }
    }

    /// Notes the tables whose rows a pipeline leaves behind. The watcher may not have seen its first commits yet.
    pub(crate) async fn before_removal(&self, spec: &PipelineSpec) {
        let snapshot = self.documents.snapshot();
        let inputs = spec.stages.iter().flat_map(|stage| self.inputs_of(&snapshot, stage));
        let noting = inputs
            .filter(|input| input.is_table)
            .map(|input| timeout(DELAY_MAX, self.note_unread(input, Duration::ZERO)));
        if !join_all(noting).await.iter().all(|noted| matches!(noted, Ok(Ok(())))) {
            tracing::warn!(pipeline = spec.name, "can't tell which tables the pipeline has read");
        }
    }

    async fn note_unread(&self, input: Input, patience: Duration) -> Result<(), InputError> {
        let (cluster, partitions) = (self.cluster(), input.partitions(&self.documents.snapshot()));
        let (now_ms, began) = (self.clock.wall_ms(), Instant::now());
        let bounds = loop {
            let bounds = retry(DELAY_MAX, || read_bounds(&cluster, &input.key.0, &partitions)).await?;
            if began.elapsed() >= patience || bounds.iter().all(|bounds| bounds.lag() == 0) {
                break bounds;
            }
            sleep(COMMIT_CHECK_INTERVAL).await;
        };
        let note = |progress: &mut Progress| {
            progress.observe(now_ms, &bounds, &input, Halted::Nowhere);
            for partition in 0..bounds.len() {
                progress.note_unread(partition, &bounds, &input);
            }
        };
        stored::change(&*self.documents, &input, note).await?;
        Ok(())
    }
}
