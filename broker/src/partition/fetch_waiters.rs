//! Fetches that wait for new records in a partition (Kafka's DelayedFetch).

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard};

use tokio::sync::Notify;

use super::Partition;

/// Lists with fewer waiters are not pruned.
const PRUNE_MIN: usize = 32;

/// One waiting fetch. It is registered with each of its partitions, and the first one that changes wakes it.
#[derive(Debug, Default)]
pub struct FetchWaiter {
    changed: Notify,
    gone: AtomicBool,
    /// The numbers of the partitions that have changed.
    numbers: Mutex<Vec<u32>>,
}

impl FetchWaiter {
    /// Waits for a change. Returns at once if there was one since the last wait.
    pub(crate) async fn changed(&self) {
        self.changed.notified().await;
    }

    /// Returns the numbers of the partitions that have changed since the last call, as [`Partition::watch`] got them.
    pub(crate) fn take_changed(&self) -> Vec<u32> {
        std::mem::take(&mut *self.numbers())
    }

    fn wake(&self, number: Option<u32>) {
        self.numbers().extend(number);
        self.changed.notify_one();
    }

    fn numbers(&self) -> MutexGuard<'_, Vec<u32>> {
        self.numbers.lock().expect("no code panics while it holds this lock")
    }
}

/// Owned by the fetch. Dropping it marks the waiter as gone, so that the partitions forget it.
#[derive(Debug, Default)]
pub struct FetchWait(pub Arc<FetchWaiter>);

impl Drop for FetchWait {
    fn drop(&mut self) {
        self.0.gone.store(true, Ordering::Release);
    }
}

/// For fetches of several partitions, which learn which of them has changed.
impl Partition {
    /// Reports the partition's next change to `waiter`, like [`wait`](Self::wait), with this number.
    pub(crate) fn watch(&self, waiter: &Arc<FetchWaiter>, number: u32) {
        self.state().waiters.add(waiter, Some(number));
    }

    /// Undoes [`watch`](Self::watch), if the partition has not changed since.
    pub(crate) fn unwatch(&self, waiter: &Arc<FetchWaiter>, number: u32) {
        self.state().waiters.remove(waiter, number);
    }
}

/// The waiters of one partition, with its numbers. A fetch of several partitions is woken by one of them and stays in
/// the lists of the others, which remove it when their list has doubled.
#[derive(Debug, Default)]
pub(super) struct FetchWaiters {
    waiters: Vec<(Arc<FetchWaiter>, Option<u32>)>,
    prune_at: usize,
}

impl FetchWaiters {
    pub(super) fn add(&mut self, waiter: &Arc<FetchWaiter>, number: Option<u32>) {
        if self.waiters.len() >= self.prune_at.max(PRUNE_MIN) {
            self.waiters.retain(|(waiter, _)| !waiter.gone.load(Ordering::Acquire));
            self.prune_at = self.waiters.len() * 2;
        }
        // A fetch that another partition woke may register again.
        if !self.waiters.iter().any(|(known, of)| Arc::ptr_eq(known, waiter) && *of == number) {
            self.waiters.push((Arc::clone(waiter), number));
        }
    }

    fn remove(&mut self, waiter: &Arc<FetchWaiter>, number: u32) {
        self.waiters.retain(|(known, of)| !Arc::ptr_eq(known, waiter) || *of != Some(number));
    }

    /// Wakes and removes all waiters. A fetch that keeps waiting registers again.
    pub(super) fn wake_all(&mut self) {
        for (waiter, number) in self.waiters.drain(..) {
            waiter.wake(number);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures_util::FutureExt;

    #[tokio::test]
    async fn a_change_before_the_wait_is_not_lost() {
        let wait = FetchWait::default();
        let mut waiters = FetchWaiters::default();
        waiters.add(&wait.0, None);
        assert!(wait.0.changed().now_or_never().is_none());
        waiters.wake_all();
        assert!(wait.0.changed().now_or_never().is_some());
        waiters.wake_all();
        assert!(wait.0.changed().now_or_never().is_none());
    }

    #[test]
    fn a_fetch_learns_which_partitions_have_changed() {
        let (wait, mut partitions) = (FetchWait::default(), [(); 4].map(|()| FetchWaiters::default()));
        for (partition, number) in partitions.iter_mut().zip(0..) {
            partition.add(&wait.0, Some(number));
            partition.add(&wait.0, Some(number));
        }
        partitions[3].remove(&wait.0, 3);
        for changed in [2, 0, 2, 3] {
            partitions[changed].wake_all();
        }
        assert_eq!(wait.0.take_changed(), [2, 0]);
        assert!(wait.0.take_changed().is_empty());
    }

    #[test]
    fn waiters_of_ended_fetches_are_removed() {
        let mut waiters = FetchWaiters::default();
        for _ in 0..10_000 {
            waiters.add(&FetchWait::default().0, None);
        }
        assert!(waiters.waiters.len() <= PRUNE_MIN);
    }
}
