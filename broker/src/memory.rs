//! Budgets for memory whose size clients determine: requests, responses, decompressed batches, and fetch sessions. All
//! connections share them.

mod fetch_sessions;
mod request_budget;
mod response_budget;

use std::sync::Arc;

use bytes::Bytes;
pub(crate) use millstream_log::decompression::Decompression;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

pub(crate) use self::fetch_sessions::{FetchSessions, SessionHolder, SessionPlace};
pub(crate) use self::request_budget::{RequestBudget, RequestLease, RequestShare};
pub(crate) use self::response_budget::{ResponseBudget, ResponseLease, ResponseSlice};

/// Budgets count in units of this size, because a semaphore gives at most `u32::MAX` permits at once.
pub(crate) const UNIT_BYTES: usize = 1024;

pub(crate) const fn units_of(bytes: usize) -> usize {
    bytes.div_ceil(UNIT_BYTES)
}

fn permits(units: usize) -> u32 {
    u32::try_from(units).unwrap_or(u32::MAX)
}

pub(crate) async fn acquire(semaphore: &Arc<Semaphore>, units: usize) -> OwnedSemaphorePermit {
    Arc::clone(semaphore).acquire_many_owned(permits(units)).await.expect("the semaphore is never closed")
}

/// Returns the same bytes, which keep `lease` until their last slice is dropped.
pub(crate) fn with_lease(bytes: Bytes, lease: impl Send + 'static) -> Bytes {
    Bytes::from_owner(Leased { bytes, _lease: lease })
}

struct Leased<L> {
    bytes: Bytes,
    _lease: L,
}

impl<L> AsRef<[u8]> for Leased<L> {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}
