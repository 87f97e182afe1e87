//! Chooses the check that keeps an older version of a row from following a newer one out of another partition.

use std::sync::Arc;
use std::time::Duration;

use super::status::StageShared;
use crate::batch::InputBatch;
use crate::state::{CheckedRows, Growth, SplitKeys, StateBackend, StateError};
use crate::time::Flows;

/// A conflict stops a stage only if it outlasts these waits. A commit, or the news of added partitions, may be on its way.
const WAITS_MAX: u32 = 3;
const WAIT: Duration = Duration::from_secs(1);

/// Repeats a check while it finds a conflict, for a few seconds.
pub(super) async fn outlasting<F>(check: impl Fn() -> F) -> Result<(), StateError>
where
    F: Future<Output = Result<(), StateError>>,
{
    for _ in 0..WAITS_MAX {
        match check().await {
            Err(StateError::Fatal(_)) => tokio::time::sleep(WAIT).await,
            checked => return checked,
        }
    }
    check().await
}

impl StageShared {
    pub(super) fn new_split_keys(
        &self,
        backend: &StateBackend,
        offsets: Option<(Arc<dyn Flows>, String)>,
    ) -> SplitKeys {
        let (keys, mut check) = (&self.spec.keys, SplitKeys::new(backend.clone(), &self.spec.changelog()));
        (check.offsets, check.writes_as) = (offsets, self.spec.writes_as());
        check.stops_at_limit = keys.edition.is_some();
        if keys.ordered_rows.is_some() || keys.can_order_for_others {
            check.growth = Growth::Followed;
        } else if self.spec.queue().is_some() {
            check.growth = Growth::Drained;
        }
        check
    }

    /// Fails with [`StateError::Fatal`] if a record could overtake a version of its row in another partition.
    pub(super) async fn check_order(&self, input: &InputBatch) -> Result<(), StateError> {
        let checked = self.spec.checked_rows_of(&input.topic).or_else(|| self.followed_rows(&input.topic));
        match (self.split_keys.as_ref().zip(checked), &self.row_order) {
            (Some((split_keys, checked)), _) => split_keys.check_rows(input, checked).await,
            (None, Some(order)) => order.check(input).await.map_err(StateError::Fatal),
            (None, None) => Ok(()),
        }
    }

    /// Does the same, but gives a conflict some time to end.
    pub(crate) async fn await_order(&self, input: &InputBatch) -> Result<(), StateError> {
        outlasting(|| self.check_order(input)).await
    }

    /// A port that follows the cuts of a topic relies on the check between them, even if the topic is no table.
    fn followed_rows(&self, topic: &str) -> Option<CheckedRows> {
        let keys = &self.spec.keys;
        let may_follow =
            self.key_places.is_none() && (keys.ordered_rows.is_some() || keys.can_order_for_others);
        self.event_time.as_ref().filter(|time| may_follow && time.flows.has_moved_keys(topic))?;
        Some(CheckedRows { rows: self.ordered_rows()?, inputs: u64::MAX, stores_rows: false })
    }
}
