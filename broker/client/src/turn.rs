//! Lets callers that need the same answer wait for the first one's request, instead of sending their own.

use std::time::Duration;

use tokio::sync::{Mutex, MutexGuard};

/// The wait has to end: the task that waits may be the one that should poll the first request.
const WAIT_MAX: Duration = Duration::from_secs(1);

#[derive(Default)]
pub(crate) struct Turn(Mutex<()>);

impl Turn {
    /// Waits for earlier callers. Later ones wait until the result is dropped.
    pub(crate) async fn wait(&self) -> Option<MutexGuard<'_, ()>> {
        self.wait_up_to(WAIT_MAX).await
    }

    pub(crate) async fn wait_up_to(&self, time: Duration) -> Option<MutexGuard<'_, ()>> {
        tokio::time::timeout(time, self.0.lock()).await.ok()
    }
}
