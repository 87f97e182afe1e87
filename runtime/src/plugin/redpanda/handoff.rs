//! Exchange of batches between the host and a guest that waits for one.

use std::future::poll_fn;
use std::sync::atomic::{AtomicU64, Ordering};
use std::task::Poll;

use parking_lot::Mutex;

use super::job::Job;

/// See the module's documentation. The owner polls the guest after each offer, so no waker is needed.
#[derive(Default)]
pub(super) struct BatchHandoff {
    slot: Mutex<Slot>,
    /// Size of the guest's linear memory when it last requested a batch.
    memory_bytes: AtomicU64,
}

#[derive(Default)]
enum Slot {
    /// The guest has not requested a batch yet, or is processing one.
    #[default]
    Busy,
    /// The guest waits for a batch. Holds the previous batch, if there was one.
    Waiting(Option<Box<Job>>),
    /// The host has provided a batch.
    Offered(Box<Job>),
}

impl BatchHandoff {
    pub(super) fn offer(&self, job: Box<Job>) {
        *self.slot.lock() = Slot::Offered(job);
    }

    /// Returns the batch that the guest has finished, or `None` if the guest does not wait for a batch.
    pub(super) fn collect(&self) -> Option<Option<Box<Job>>> {
        match &mut *self.slot.lock() {
            Slot::Waiting(done) => Some(done.take()),
            Slot::Busy | Slot::Offered(_) => None,
        }
    }

    pub(super) fn memory_bytes(&self) -> u64 {
        self.memory_bytes.load(Ordering::Relaxed)
    }

    /// Called for the guest: returns the finished batch to the host and waits for the next one.
    pub(super) async fn next(&self, done: Option<Box<Job>>, memory_bytes: u64) -> Box<Job> {
        self.memory_bytes.store(memory_bytes, Ordering::Relaxed);
        *self.slot.lock() = Slot::Waiting(done);
        let take = |slot: &mut Slot| match std::mem::take(slot) {
            Slot::Offered(job) => Poll::Ready(job),
            other => {
                *slot = other;
                Poll::Pending
            }
        };
        poll_fn(|_| take(&mut self.slot.lock())).await
    }
}
