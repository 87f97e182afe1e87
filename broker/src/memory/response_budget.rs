//! The memory that the records of responses hold until their peer has read them, for all connections together.
//!
//! A fetch leases memory first, and reads no more than that. A response that is smaller than the client's limit is
//! always valid. Clients that fetch and don't read their responses can use up most of the budget. The rest is reserved
//! for slices. A connection can have one slice at a time, and a fetch gets it if no other memory becomes free within a
//! moment. So clients that read make progress. A fetch waits longer only if its connection has its slice already, or if
//! its first batch is larger than the free memory.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use bytes::Bytes;
use parking_lot::Mutex;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::Instant;

use super::{UNIT_BYTES, acquire, permits, units_of, with_lease};

/// The budget divided by this is the most that one response may lease.
const SHARE_DIVISOR: usize = 4;
/// A fetch waits until this much memory is free.
const LEASE_BYTES_MIN: usize = 1024 * 1024;
/// The budget divided by this is reserved for slices.
const SLICES_DIVISOR: usize = 4;
const SLICE_BYTES: usize = 32 * 1024;
/// Time that a fetch waits for unreserved memory before it takes a slice. Most leases are returned as soon as their
/// fetch has read.
const SLICE_DELAY: Duration = Duration::from_millis(10);
/// Memory counts as short for this long after a fetch got only a slice.
const SHORT_TIME: Duration = Duration::from_secs(5);

#[derive(Clone)]
pub(crate) struct ResponseBudget {
    /// Memory that is not reserved for slices.
    units: Arc<Semaphore>,
    units_max: usize,
    share_units: usize,
    slices: Arc<Semaphore>,
    /// Number of fetches that wait for memory.
    waiting: Arc<AtomicUsize>,
    short_until: Arc<Mutex<Option<Instant>>>,
}

/// A connection's right to one slice at a time.
#[derive(Debug, Clone)]
pub(crate) struct ResponseSlice(Arc<Semaphore>);

impl Default for ResponseSlice {
    fn default() -> Self {
        Self(Arc::new(Semaphore::new(1)))
    }
}

impl ResponseBudget {
    pub(crate) fn new(budget_bytes: usize) -> Self {
        let all = units_of(budget_bytes).clamp(1, Semaphore::MAX_PERMITS);
        let for_slices = all / SLICES_DIVISOR;
        let units_max = all - for_slices;
        Self {
            units: Arc::new(Semaphore::new(units_max)),
            units_max,
            share_units: (all / SHARE_DIVISOR).max(1),
            slices: Arc::new(Semaphore::new(for_slices)),
            waiting: Arc::default(),
            short_until: Arc::default(),
        }
    }

    /// True if fetches wait for memory, or if a fetch got only a slice in the last [`SHORT_TIME`].
    pub(crate) fn is_short(&self) -> bool {
        let short_until = *self.short_until.lock();
        self.waiting.load(Ordering::Relaxed) > 0 || short_until.is_some_and(|until| Instant::now() < until)
    }

    /// Leases as much as is free, up to `bytes_max`. If too little is free for longer than a moment, leases the
    /// connection's slice.
    pub(crate) async fn lease(&self, slice: &ResponseSlice, bytes_max: usize) -> ResponseLease {
        let wanted = units_of(bytes_max).min(self.share_units);
        let enough = wanted.min(units_of(LEASE_BYTES_MIN));
        let free = self.units.available_permits().clamp(enough, wanted);
        if let Ok(held) = Arc::clone(&self.units).try_acquire_many_owned(permits(free)) {
            return ResponseLease { held: Some(held), slice: None };
        }
        // Another fetch was faster, or too little memory is free.
        let _waiting = Waiting::begin(&self.waiting);
        tokio::select! {
            biased;
            held = acquire(&self.units, enough) => ResponseLease { held: Some(held), slice: None },
            slice = self.slice(slice, wanted) => ResponseLease { held: None, slice: Some(slice) },
        }
    }

    /// Waits for the memory of a batch that is larger than its first lease.
    pub(crate) async fn lease_all(&self, bytes: usize) -> ResponseLease {
        let _waiting = Waiting::begin(&self.waiting);
        let held = acquire(&self.units, units_of(bytes).min(self.units_max)).await;
        ResponseLease { held: Some(held), slice: None }
    }

    async fn slice(&self, slice: &ResponseSlice, wanted: usize) -> Slice {
        tokio::time::sleep(SLICE_DELAY).await;
        let turn = acquire(&slice.0, 1).await;
        let held = acquire(&self.slices, wanted.min(units_of(SLICE_BYTES))).await;
        let mut short_until = self.short_until.lock();
        *short_until = Some(Instant::now() + SHORT_TIME);
        Slice { held, _turn: turn }
    }
}

/// Counts a fetch that waits, until it is dropped.
struct Waiting(Arc<AtomicUsize>);

impl Waiting {
    fn begin(count: &Arc<AtomicUsize>) -> Self {
        count.fetch_add(1, Ordering::Relaxed);
        Self(Arc::clone(count))
    }
}

impl Drop for Waiting {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Ordering::Relaxed);
    }
}

/// The memory that one response leases.
#[derive(Debug)]
pub(crate) struct ResponseLease {
    /// Memory that is not reserved for slices.
    held: Option<OwnedSemaphorePermit>,
    slice: Option<Slice>,
}

#[derive(Debug)]
struct Slice {
    held: OwnedSemaphorePermit,
    /// Keeps the connection from taking another slice.
    _turn: OwnedSemaphorePermit,
}

impl ResponseLease {
    pub(crate) fn bytes(&self) -> usize {
        self.units() * UNIT_BYTES
    }

    fn units(&self) -> usize {
        let held = self.held.as_ref().map_or(0, OwnedSemaphorePermit::num_permits);
        held + self.slice.as_ref().map_or(0, |slice| slice.held.num_permits())
    }

    /// Grows to `bytes` without waiting. Returns false if there is too little memory.
    pub(crate) fn cover(&mut self, budget: &ResponseBudget, bytes: usize) -> bool {
        let Some(lacking) = units_of(bytes).checked_sub(self.units()).filter(|lacking| *lacking > 0) else {
            return true;
        };
        let more = |units: &Arc<Semaphore>| Arc::clone(units).try_acquire_many_owned(permits(lacking)).ok();
        if let Some(more) = more(&budget.units) {
            match &mut self.held {
                Some(held) => held.merge(more),
                None => self.held = Some(more),
            }
            return true;
        }
        let Some(slice) = &mut self.slice else { return false };
        let more = more(&budget.slices);
        let has_grown = more.is_some();
        more.into_iter().for_each(|more| slice.held.merge(more));
        has_grown
    }

    /// Returns the memory beyond `response_bytes`.
    pub(crate) fn shrunk_to(mut self, response_bytes: usize) -> Self {
        let mut beyond = self.units().saturating_sub(units_of(response_bytes));
        let of_slice = self.slice.as_mut().map(|slice| &mut slice.held);
        for held in self.held.as_mut().into_iter().chain(of_slice) {
            let part = beyond.min(held.num_permits());
            drop(held.split(part));
            beyond -= part;
        }
        self
    }

    /// Attaches the lease to `bytes`. It ends when they are dropped.
    pub(crate) fn attach_to(self, bytes: Bytes) -> Bytes {
        with_lease(bytes, self)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures_util::FutureExt;

    const MIB: usize = 1024 * 1024;

    /// Returns the lease that a connection gets within a moment.
    async fn lease(
        budget: &ResponseBudget,
        slice: &ResponseSlice,
        bytes_max: usize,
    ) -> Option<ResponseLease> {
        tokio::time::timeout(2 * SLICE_DELAY, budget.lease(slice, bytes_max)).await.ok()
    }

    #[tokio::test(start_paused = true)]
    async fn a_response_gets_free_memory_or_a_slice() {
        let (budget, slice) = (ResponseBudget::new(12 * MIB), ResponseSlice::default());
        let mut leases = Vec::new();
        for (wanted, expected) in [(50, 3), (50, 3), (2, 2), (2, 1)] {
            let lease = lease(&budget, &slice, wanted * MIB).await.unwrap();
            assert_eq!(lease.bytes(), expected * MIB, "a response gets a quarter, and a quarter is reserved");
            leases.push(lease);
        }
        let last = lease(&budget, &slice, 2 * MIB).await.unwrap();
        assert_eq!(last.bytes(), SLICE_BYTES);
        assert!(lease(&budget, &slice, 1).await.is_none(), "a connection has one slice");
        let other = ResponseSlice::default();
        assert_eq!(lease(&budget, &other, 1).await.unwrap().bytes(), UNIT_BYTES);
        leases.pop();
        assert_eq!(lease(&budget, &slice, 10).await.unwrap().bytes(), UNIT_BYTES);
    }

    /// Regression: when several consumers fetched at the same time, most of them got 32 KiB at a time, and memory
    /// counted as short. The reason was that other fetches held all of it while they read. So a fetch waits a moment
    /// before it takes a slice.
    #[tokio::test(start_paused = true)]
    async fn memory_that_is_returned_at_once_is_not_short() {
        let (budget, slice) = (ResponseBudget::new(4 * MIB), ResponseSlice::default());
        let mut reading = Vec::new();
        for _ in 0..3 {
            reading.push(budget.lease(&slice, MIB).await);
        }
        let read = async {
            tokio::time::sleep(SLICE_DELAY / 2).await;
            drop(reading);
        };
        let (lease, ()) = tokio::join!(budget.lease(&slice, MIB), read);
        assert_eq!(lease.bytes(), MIB);
        assert!(!budget.is_short());
    }

    /// Regression: clients that fetched and did not read held all memory of responses, and all others waited for a
    /// minute. So a part of it is reserved, of which each connection gets a slice.
    #[tokio::test(start_paused = true)]
    async fn hundreds_of_clients_that_never_read_leave_room_for_the_others() {
        let budget = ResponseBudget::new(48 * MIB);
        let silent: Vec<ResponseSlice> = (0..200).map(|_| ResponseSlice::default()).collect();
        let mut held = Vec::new();
        for slice in &silent {
            held.push(lease(&budget, slice, 50 * MIB).await.unwrap());
        }
        // They fetch again, and get no more memory.
        for slice in &silent {
            held.extend(lease(&budget, slice, 50 * MIB).await);
        }
        assert!(held.len() < 2 * silent.len());
        let reading = ResponseSlice::default();
        for _ in 0..100 {
            assert_eq!(lease(&budget, &reading, 50 * MIB).await.unwrap().bytes(), SLICE_BYTES);
        }
        assert!(budget.is_short(), "clients that don't read can be disconnected");
    }

    #[tokio::test(start_paused = true)]
    async fn a_batch_larger_than_a_lease_gets_its_memory_or_waits_for_it() {
        let (budget, slice) = (ResponseBudget::new(4 * MIB), ResponseSlice::default());
        let mut small = budget.lease(&slice, 1).await;
        assert!(small.cover(&budget, MIB) && small.cover(&budget, 1));
        assert_eq!(small.bytes(), MIB);
        let others = [budget.lease(&slice, MIB).await, budget.lease(&slice, MIB).await];
        let mut from_slice = budget.lease(&slice, MIB).await;
        assert!(from_slice.cover(&budget, MIB), "from the reserved memory");
        assert!(!from_slice.cover(&budget, MIB + 1));
        assert!(budget.lease_all(MIB).now_or_never().is_none());
        drop(others);
        assert_eq!(budget.lease_all(MIB).await.bytes(), MIB);
        drop((small, from_slice));
        assert_eq!(budget.lease_all(100 * MIB).await.bytes(), 3 * MIB, "all memory that is not reserved");
        assert!(budget.is_short());
        tokio::time::advance(SHORT_TIME).await;
        assert!(!budget.is_short());
    }

    #[tokio::test]
    async fn a_response_holds_its_memory_until_it_is_dropped() {
        let (budget, slice) = (ResponseBudget::new(4 * MIB), ResponseSlice::default());
        let free = || (budget.units.available_permits() + budget.slices.available_permits()) * UNIT_BYTES;
        for _ in 0..4 {
            let lease = budget.lease(&slice, MIB).await;
            let last_chunk = lease.shrunk_to(10 * UNIT_BYTES).attach_to(Bytes::from_static(b"end"));
            assert_eq!(last_chunk, b"end"[..]);
            assert_eq!(free(), 4 * MIB - 10 * UNIT_BYTES);
            drop(last_chunk);
            assert_eq!(free(), 4 * MIB);
        }
    }
}
