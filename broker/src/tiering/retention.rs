//! Retention of tiered partitions: `local.retention.*` deletes local copies, and `retention.*` deletes chunks.

use std::sync::Arc;

use tokio::sync::Notify;

use super::Tiering;
use crate::blocking::blocking;
use crate::chunk::bytes_of;
use crate::ids::Offset;
use crate::log::error::AppendError;
use crate::log::retention::RetentionPolicy;
use crate::metadata::{Command, ProposeError, TierChange};
use crate::partition::{DeleteRecordsError, Partition};

/// The most commands in one request to the controller.
const COMMANDS_MAX: usize = 1000;

impl Tiering {
    /// Deletes the local records that the catalog has, as far as the local retention says.
    pub(super) async fn delete_local(&self, freed: &Notify) {
        let led = self.led();
        if led.is_empty() {
            return;
        }
        let now_ms = self.clock.wall_ms();
        let delete = move || {
            // A log that refuses the change was deleted, or its log dir has reported its failure.
            let moved: Vec<_> =
                led.iter().filter(|partition| trim_log(partition, now_ms).unwrap_or(false)).collect();
            for partition in moved.iter().filter(|partition| partition.log.flush().is_ok()) {
                partition.log_start_moved();
            }
            !moved.is_empty()
        };
        if blocking(delete).await {
            freed.notify_one();
        }
    }

    /// Removes the chunks that retention deletes from the catalog.
    pub(super) async fn expire(&self) -> Result<(), ProposeError> {
        let now_ms = self.clock.wall_ms();
        let changes: Vec<_> =
            self.led().iter().filter_map(|it| expiry(it, now_ms)).map(Command::Tier).collect();
        for changes in changes.chunks(COMMANDS_MAX) {
            self.metadata.propose_all(changes.to_vec()).await?;
        }
        Ok(())
    }

    /// Does the same as [`Partition::delete_records`], and also deletes tiered records.
    pub(crate) async fn delete_records(
        &self,
        partition: &Partition,
        before: Option<Offset>,
    ) -> Result<Offset, DeleteRecordsError> {
        let epoch = partition.led_epoch().ok_or(DeleteRecordsError::NotLeader)?;
        let bounds = partition.bounds();
        let start = before.unwrap_or(bounds.high_watermark);
        if partition.is_tiered() && bounds.log_start < start && start <= bounds.high_watermark {
            let trim = TierChange::Trim { partition: partition.log.topic_id_partition(), epoch, start };
            self.metadata.propose(Command::Tier(trim)).await.map_err(|_| DeleteRecordsError::NotLeader)?;
            self.topics.apply_tiers(|| self.metadata.image());
        }
        partition.delete_records(Some(start)).await
    }
}

/// Returns true if the log will start later. Blocks.
fn trim_log(partition: &Arc<Partition>, now_ms: i64) -> Result<bool, AppendError> {
    let config = partition.config();
    let tier = partition.tier();
    let policy = RetentionPolicy {
        retention_ms: config.local_ms(),
        retention_bytes: config.local_bytes(),
        ..RetentionPolicy::default()
    };
    let end = tier.end().filter(|_| config.remote_storage_enable);
    let start = end.and_then(|end| partition.log.due_before(&policy, now_ms, end)).unwrap_or_default();
    partition.advance_local_start(start.max(tier.start))
}

fn expiry(partition: &Partition, now_ms: i64) -> Option<TierChange> {
    let id = partition.log.topic_id_partition();
    let epoch = partition.led_epoch()?;
    let config = partition.config();
    let tier = partition.tier();
    let mut rest = bytes_of(&tier.chunks) + partition.log.bytes_from(tier.end()?);
    if !config.remote_storage_enable && config.remote_log_delete_on_disable {
        return Some(TierChange::Clear(id));
    }
    let expired = tier.chunks.iter().take_while(|chunk| {
        rest -= u64::from(chunk.bytes);
        // A batch's header may have a wrong timestamp, and a pipeline's results have those of their inputs.
        let age_ms = now_ms.saturating_sub(chunk.max_timestamp.max(chunk.written_ms));
        (0..age_ms).contains(&config.retention_ms)
            || u64::try_from(config.retention_bytes).is_ok_and(|keep| rest >= keep)
    });
    let start = expired.last().filter(|_| config.cleanup_policy.delete)?.end;
    tracing::info!(partition = %partition.id, records = start.0 - tier.start.0, "retention deletes tiered records");
    Some(TierChange::Trim { partition: id, epoch, start })
}
