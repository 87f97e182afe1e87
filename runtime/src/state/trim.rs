//! Keeps a changelog near the size of its state. In one round the partition's owner rewrites the state, and in the next
//! round it deletes the records before that, with their tombstones and markers. Standbys catch up in between.
//!
//! A copy or a replica that has missed deleted records ends before the log start offset, and is built again.

use std::sync::{Arc, Weak};
use std::time::Duration;

use millstream_port::{Changelog, ChangelogBounds, Changelogs, StateError};
use tokio::sync::Notify;

use super::blocking::blocking;
use super::copies::log_unsaved;
use super::partition::PartitionState;

/// The wait before it is checked again whether a rewrite has more slices.
const SLICES_INTERVAL: Duration = Duration::from_millis(100);

/// With a value above 0 on a changelog, an administrator turns trimming off, and the check of the log start offset.
pub(super) const COMPACTION_LAG: &str = "min.compaction.lag.ms";

/// Returns the error for a changelog that has lost records which no rewrite has replaced.
pub(super) fn incomplete(of: &Changelog, start_offset: i64) -> StateError {
    let Changelog { topic, partition, .. } = of;
    StateError::Fatal(format!(
        "state may be missing, because partition {partition} of topic {topic} has lost its records before offset \
         {start_offset}: to compute the state again, pause the stage and reset it to the beginning; to continue with the \
         remaining state, give the topic {COMPACTION_LAG}=1"
    ))
}

/// One round for one partition.
pub(super) struct Trim<'a> {
    pub(super) changelogs: &'a dyn Changelogs,
    pub(super) of: Changelog,
    /// Weak, so that a task can close the state at any time.
    pub(super) state: Weak<PartitionState>,
    /// Notified when a rewrite begins.
    pub(super) begun: &'a Notify,
}

impl Trim<'_> {
    pub(super) async fn run(self) -> Result<(), StateError> {
        if let Some(bounds) = self.with_state(|state| Ok(state.rewritten_since())).await? {
            return self.delete_before(bounds).await;
        }
        if !self.with_state(|state| state.needs_rewrite()).await? {
            return Ok(());
        }
        let bounds = self.changelogs.bounds(&self.of).await?;
        // This deletes nothing. If the cluster refuses it, a rewrite would only enlarge the changelog.
        self.changelogs.delete_before(&self.of, &bounds.topic_id, 0).await?;
        self.with_state(move |state| {
            state.begin_rewrite(bounds);
            Ok(())
        })
        .await?;
        self.begun.notify_waiters();
        while self.state.upgrade().is_some_and(|state| state.has_slices()) {
            tokio::time::sleep(SLICES_INTERVAL).await;
        }
        Ok(())
    }

    async fn delete_before(&self, bounds: ChangelogBounds) -> Result<(), StateError> {
        let offset = bounds.stable_offset;
        // The local store must not end before the new log start, or a restart would build it again.
        self.with_state(move |state| {
            let copy = Arc::clone(state.committed());
            drop(state);
            // A later unit is committed, so no other owner has written before this offset.
            copy.advance(offset);
            if let Err(error) = copy.save() {
                log_unsaved(&copy.of, &error);
            }
            Ok(())
        })
        .await?;
        self.changelogs.delete_before(&self.of, &bounds.topic_id, offset).await?;
        self.with_state(|state| {
            state.end_rewrite();
            Ok(())
        })
        .await
    }

    /// Runs `work` on a thread that may block.
    async fn with_state<T: Send + 'static>(
        &self,
        work: impl FnOnce(Arc<PartitionState>) -> Result<T, StateError> + Send + 'static,
    ) -> Result<T, StateError> {
        let state = self.state.upgrade();
        let state = state.ok_or_else(|| StateError::Unavailable("the state was closed".to_owned()))?;
        blocking(move || work(state)).await
    }
}
