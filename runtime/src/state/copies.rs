//! The copies that a stage has open on this node.
//!
//! In a rebalance each task gives up all of its partitions, and gets most of them back a moment later. So a copy stays open
//! for a while after its last user has dropped it.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use millstream_port::{Changelog, ChangelogBounds, Changelogs, StateError};
use parking_lot::Mutex;

use super::blocking::blocking;
use super::changelog::Form;
use super::copy::{LocalCopy, Progress};
use super::local_store::StateBackend;
use crate::clock::SharedClock;

/// The time for which a copy without users stays open.
const UNUSED_TIME_MAX: Duration = Duration::from_secs(10);
/// The wait before it is checked again whether the other users have dropped something.
const RELEASE_INTERVAL: Duration = Duration::from_millis(2);

/// See the module's documentation.
pub(super) struct Copies {
    pub(super) backend: StateBackend,
    pub(super) clock: SharedClock,
    places: Mutex<HashMap<Changelog, Place>>,
}

/// The place of a copy. The thread that opens or closes the copy holds the lock, also if its caller has given up.
type Place = Arc<tokio::sync::Mutex<Option<OpenCopy>>>;

struct OpenCopy {
    copy: Arc<LocalCopy>,
    /// The last time at which it had a user, on the monotonic clock.
    used_at: Duration,
}

impl Copies {
    pub(super) fn new(backend: StateBackend, clock: SharedClock) -> Self {
        Self { backend, clock, places: Mutex::default() }
    }

    pub(super) fn changelogs(&self) -> &Arc<dyn Changelogs> {
        &self.backend.changelogs
    }

    /// Returns a copy with all records that were committed when this was called. Waits for open transactions to end.
    pub(super) async fn open(
        &self,
        of: &Changelog,
        form: Form,
        progress: &Progress,
    ) -> Result<Arc<LocalCopy>, StateError> {
        let (copy, bounds) = self.open_as_it_is(of, form).await?;
        copy.read_until(&**self.changelogs(), bounds.end_offset, progress).await?;
        Ok(copy)
    }

    /// Returns a copy that the rest of its topic completes, and the present bounds of the topic.
    pub(super) async fn open_as_it_is(
        &self,
        of: &Changelog,
        form: Form,
    ) -> Result<(Arc<LocalCopy>, ChangelogBounds), StateError> {
        let bounds = self.changelogs().bounds(of).await?;
        let mut place = self.place(of).lock_owned().await;
        let (stores, of, clock) = (Arc::clone(&self.backend.stores), of.clone(), Arc::clone(&self.clock));
        blocking(move || {
            let copy = match place.take() {
                Some(OpenCopy { copy, .. }) if copy.form == form && copy.can_continue(&bounds) => copy,
                outdated => {
                    if let Some(OpenCopy { copy, .. }) = outdated {
                        // Other partitions of the stage may still use a table's copy. They open it again.
                        copy.fail(StateError::Damaged(format!("the copy of {} is out of date", of.topic)));
                        stores.remove(&of)?;
                    }
                    let copy = Arc::new(LocalCopy::open(&*stores, &of, form, &bounds, &clock)?);
                    copy.account.set_copy(&copy);
                    copy
                }
            };
            *place = Some(OpenCopy { copy: Arc::clone(&copy), used_at: clock.monotonic() });
            Ok((copy, bounds))
        })
        .await
    }

    /// Closes the copies that have had no user for a while.
    pub(super) async fn close_unused(&self) {
        for place in self.places() {
            let Ok(mut place) = place.try_lock_owned() else { continue };
            let (Some(open), now) = (&mut *place, self.clock.monotonic()) else { continue };
            if Arc::strong_count(&open.copy) > 1 {
                open.used_at = now;
            } else if now.saturating_sub(open.used_at) >= UNUSED_TIME_MAX {
                close(place).await;
            }
        }
    }

    /// Deletes the local store of a partition, unless it is open.
    pub(super) async fn remove(&self, of: Changelog) -> Result<(), StateError> {
        let (place, stores) = (self.place(&of).lock_owned().await, Arc::clone(&self.backend.stores));
        blocking(move || {
            if place.is_none() {
                stores.remove(&of)?;
                stores.budget().forget(&of);
            }
            Ok(())
        })
        .await
    }

    fn place(&self, of: &Changelog) -> Place {
        Arc::clone(self.places.lock().entry(of.clone()).or_default())
    }

    /// Closes all copies, when their users have dropped them.
    pub(super) async fn close_all(&self) {
        for place in self.places() {
            let place = place.lock_owned().await;
            if let Some(OpenCopy { copy, .. }) = &*place {
                until_released(copy, 1).await;
                close(place).await;
            }
        }
    }

    fn places(&self) -> Vec<Place> {
        self.places.lock().values().cloned().collect()
    }
}

async fn close(mut place: tokio::sync::OwnedMutexGuard<Option<OpenCopy>>) {
    let closed = blocking(move || {
        if let Some(OpenCopy { copy, .. }) = place.take()
            && let Err(error) = copy.save()
        {
            log_unsaved(&copy.of, &error);
        }
        Ok(())
    });
    // This fails only if the node is stopping.
    let _ = closed.await;
}

/// Waits until `shared` has no more than this number of users.
pub(super) async fn until_released<T>(shared: &Arc<T>, users: usize) {
    while Arc::strong_count(shared) > users {
        tokio::time::sleep(RELEASE_INTERVAL).await;
    }
}

pub(super) fn log_unsaved(of: &Changelog, error: &StateError) {
    let Changelog { pipeline, stage, partition, .. } = of;
    tracing::warn!(
        pipeline, stage, partition, %error,
        "can't write the local copy of the state: a restart will read more of its changelog"
    );
}
