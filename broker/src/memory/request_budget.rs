//! The memory that requests may hold until they are processed, for all connections together.
//!
//! A frame leases memory for the bytes that have arrived, not for the length that it declares. So a client can't take
//! memory by declaring a length. The lease ends when the last slice of the frame is dropped. That may be after the
//! response: if a Produce requested no acknowledgement or timed out, its batches still wait for the disk.
//!
//! These rules keep a connection from blocking the others:
//! - A connection holds at most a part of the budget, its [`RequestShare`]. It reads no further until it has returned
//!   memory.
//! - All connections could hold half a frame each, and none could get the memory to finish its frame. So one frame at a
//!   time may overdraw the budget until it is complete.
//! - Heartbeats, which keep a client in its group, must not wait for producers. So one small frame of each connection
//!   needs no lease, unless it is a Produce.
//!
//! So requests hold at most the budget, one frame of the maximum size, and a small frame for each connection.

use std::sync::Arc;

use bytes::Bytes;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use super::{acquire, units_of, with_lease};

/// The budget divided by this is a connection's share.
const SHARE_DIVISOR: usize = 4;

#[derive(Clone)]
pub(crate) struct RequestBudget {
    units: Arc<Semaphore>,
    overdraft: Arc<Semaphore>,
    share_units: usize,
}

impl RequestBudget {
    pub(crate) fn new(budget_bytes: usize) -> Self {
        let units = units_of(budget_bytes).clamp(1, Semaphore::MAX_PERMITS);
        Self {
            units: Arc::new(Semaphore::new(units)),
            overdraft: Arc::new(Semaphore::new(1)),
            share_units: (units / SHARE_DIVISOR).max(1),
        }
    }

    /// Returns the share of a new connection.
    pub(crate) fn share(&self) -> RequestShare {
        RequestShare {
            budget: self.clone(),
            units: Arc::new(Semaphore::new(self.share_units)),
            small: Arc::new(Semaphore::new(1)),
        }
    }
}

/// One connection's part of the budget.
pub(crate) struct RequestShare {
    budget: RequestBudget,
    units: Arc<Semaphore>,
    /// Has one permit, which the small frame without a lease holds.
    small: Arc<Semaphore>,
}

impl RequestShare {
    pub(crate) fn lease(&self) -> RequestLease {
        RequestLease::Counted(Counted {
            budget: self.budget.clone(),
            share: Arc::clone(&self.units),
            held_of_share: None,
            held: None,
            overdraft: None,
            units: 0,
        })
    }

    /// Leases memory for a small frame. This is free, unless the connection holds another free frame.
    pub(crate) fn lease_small(&self) -> RequestLease {
        match Arc::clone(&self.small).try_acquire_owned() {
            Ok(place) => RequestLease::Free { _place: place },
            Err(_) => self.lease(),
        }
    }
}

/// The memory that one frame leases. Dropping it returns the memory.
pub(crate) enum RequestLease {
    Free { _place: OwnedSemaphorePermit },
    Counted(Counted),
}

pub(crate) struct Counted {
    budget: RequestBudget,
    share: Arc<Semaphore>,
    held_of_share: Option<OwnedSemaphorePermit>,
    held: Option<OwnedSemaphorePermit>,
    overdraft: Option<OwnedSemaphorePermit>,
    /// Memory that is held, or covered by the overdraft.
    units: usize,
}

impl RequestLease {
    /// Waits until this lease covers `bytes`.
    pub(crate) async fn grow_to(&mut self, bytes: usize) {
        if let Self::Counted(counted) = self {
            counted.grow_to(units_of(bytes)).await;
        }
    }

    /// Attaches the lease to `bytes`. It ends when their last slice is dropped.
    pub(crate) fn attach_to(self, bytes: Bytes) -> Bytes {
        with_lease(bytes, self)
    }
}

impl Counted {
    async fn grow_to(&mut self, wanted: usize) {
        if wanted <= self.units {
            return;
        }
        // A frame larger than the share waits until the connection holds no other frame.
        let limit = self.budget.share_units;
        let more_of_share = wanted.min(limit) - self.units.min(limit);
        acquire_more(&self.share, more_of_share, &mut self.held_of_share).await;
        let more = wanted - self.units;
        self.units = wanted;
        if self.overdraft.is_some() {
            return;
        }
        tokio::select! {
            biased;
            () = acquire_more(&self.budget.units, more, &mut self.held) => {}
            permit = acquire(&self.budget.overdraft, 1) => self.overdraft = Some(permit),
        }
    }
}

async fn acquire_more(semaphore: &Arc<Semaphore>, units: usize, held: &mut Option<OwnedSemaphorePermit>) {
    let permit = acquire(semaphore, units).await;
    match held {
        Some(held) => held.merge(permit),
        None => *held = Some(permit),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures_util::FutureExt;

    const KIB: usize = 1024;

    #[tokio::test]
    async fn a_second_frame_waits_and_the_first_can_always_finish() {
        let budget = RequestBudget::new(64 * KIB);
        let shares: Vec<RequestShare> = (0..5).map(|_| budget.share()).collect();
        let mut leases: Vec<RequestLease> = shares.iter().map(RequestShare::lease).collect();
        for lease in &mut leases[..4] {
            lease.grow_to(15 * KIB).await;
        }
        // The next request doesn't fit. One lease overdraws the budget and can grow to any size. The others wait for
        // memory.
        leases[0].grow_to(100 * KIB).await;
        leases[0].grow_to(100 * KIB * KIB).await;
        assert!(leases[1].grow_to(60 * KIB).now_or_never().is_none());
        assert!(leases[4].grow_to(10 * KIB).now_or_never().is_none());
        drop(leases.remove(0));
        leases.last_mut().unwrap().grow_to(10 * KIB).await;
    }

    #[tokio::test]
    async fn a_frame_larger_than_the_budget_is_served() {
        let share = RequestBudget::new(KIB).share();
        share.lease().grow_to(KIB * KIB).await;
        share.lease().grow_to(KIB * KIB).await;
    }

    #[tokio::test]
    async fn a_connection_leaves_room_for_the_others() {
        let budget = RequestBudget::new(64 * KIB);
        let (greedy, other) = (budget.share(), budget.share());
        let mut first = greedy.lease();
        first.grow_to(10 * KIB).await;
        let mut second = greedy.lease();
        assert!(second.grow_to(7 * KIB).now_or_never().is_none(), "a connection may hold a quarter");
        assert!(second.grow_to(KIB * KIB).now_or_never().is_none(), "nor does it overdraw beside the first");
        other.lease().grow_to(16 * KIB).await;
        drop(first);
        second.grow_to(7 * KIB).await;
    }

    #[tokio::test]
    async fn a_small_frame_does_not_wait_for_memory() {
        let budget = RequestBudget::new(64 * KIB);
        let shares: Vec<RequestShare> = (0..5).map(|_| budget.share()).collect();
        let mut leases: Vec<RequestLease> = shares.iter().map(RequestShare::lease).collect();
        for lease in &mut leases {
            // The last lease overdraws the budget.
            lease.grow_to(16 * KIB).await;
        }
        let free = |share: &RequestShare| {
            let mut lease = share.lease_small();
            let is_free = lease.grow_to(KIB).now_or_never().is_some();
            (lease, is_free)
        };
        let share = budget.share();
        let (first, is_free) = free(&share);
        assert!(is_free);
        assert!(!free(&share).1, "one at a time");
        drop(first);
        assert!(free(&share).1);
    }

    #[tokio::test]
    async fn the_last_slice_of_a_frame_holds_its_lease() {
        let share = RequestBudget::new(64 * KIB).share();
        let mut lease = share.lease();
        lease.grow_to(16 * KIB).await;
        let frame = lease.attach_to(Bytes::from_static(&[7; 100]));
        let part = frame.slice(10..20);
        drop(frame);
        assert!(share.lease().grow_to(KIB).now_or_never().is_none());
        assert_eq!(part, [7; 10][..]);
        drop(part);
        share.lease().grow_to(KIB).await;
    }
}
