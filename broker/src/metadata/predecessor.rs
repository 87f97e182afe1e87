//! Fences the former controller without a whole new session, if it hangs or can't be reached.
//!
//! A new controller has no heartbeats yet, so it starts a session for each broker. But the former controller has been
//! silent since its last request, throughout the election. Its session counts from that request.

use std::time::Duration;

use parking_lot::Mutex;

use super::handle::Metadata;
use crate::ids::BrokerId;

/// The sender of the last request that only a Raft leader sends, and the time on the monotonic clock. The lock is
/// never held across an await.
#[derive(Debug, Default)]
pub(super) struct LastAppend(Mutex<Option<(BrokerId, Duration)>>);

impl LastAppend {
    pub(super) fn set(&self, leader: BrokerId, now: Duration) {
        *self.0.lock() = Some((leader, now));
    }
}

/// The controller before this broker.
#[derive(Debug, Clone, Copy)]
pub(super) struct Predecessor {
    id: BrokerId,
    /// The end of its session, on the monotonic clock.
    pub(super) expires_at: Duration,
}

impl Metadata {
    /// Returns the controller that this broker has followed since the last call, if any.
    pub(super) fn take_predecessor(&self, now: Duration) -> Option<Predecessor> {
        let (id, heard_at) = self.inner.last_append.0.lock().take()?;
        let limits = &self.inner.limits;
        // A controller that was deposed while it was healthy needs a moment to answer the new one.
        let expires_at =
            (heard_at + limits.broker_session_timeout).max(now + limits.broker_heartbeat_interval);
        Some(Predecessor { id, expires_at })
    }

    /// Fences the predecessor if it alone has not answered this controller. If other brokers are silent too, they may
    /// have stopped together, and are fenced together when their new sessions expire.
    pub(super) async fn fence_if_silent(&self, predecessor: Predecessor) {
        let Some(replication) = self.raft().metrics().borrow().replication.clone() else { return };
        let has_answered = |id: BrokerId| replication.get(&(id.0 as u64)).is_some_and(Option::is_some);
        let mut silent = self.others_alive();
        silent.retain(|(id, _)| !has_answered(*id));
        if silent.iter().all(|(id, _)| *id == predecessor.id) {
            self.fence(silent, "its session has ended").await;
        }
    }
}
