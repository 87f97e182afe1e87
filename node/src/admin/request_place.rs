//! The place of a request among those that the listener answers at a time.

use std::sync::Arc;

use millstream_broker::ids::Principal;
use parking_lot::Mutex;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use super::connection_slots::{ActiveRequest, ConnectionSlot};
use super::slots::Shares;

/// The server adds it to each request, and keeps it until the answer is sent. No lock is held across an await.
pub(super) struct RequestPlace {
    connection: Arc<ConnectionSlot>,
    /// `None` for probes, which never wait.
    places: Option<Arc<Semaphore>>,
    held: Mutex<Option<(ActiveRequest, Option<OwnedSemaphorePermit>)>>,
    shares: Mutex<Vec<OwnedSemaphorePermit>>,
}

impl RequestPlace {
    pub(super) fn new(connection: Arc<ConnectionSlot>, places: Option<Arc<Semaphore>>) -> Arc<Self> {
        Arc::new(Self { connection, places, held: Mutex::default(), shares: Mutex::default() })
    }

    pub(super) fn is_probe(&self) -> bool {
        self.places.is_none()
    }

    pub(super) async fn enter(&self) {
        let permit = match self.places.clone() {
            Some(places) => Some(places.acquire_owned().await.expect("the semaphore is never closed")),
            None => None,
        };
        *self.held.lock() = Some((self.connection.begin_request(), permit));
    }

    pub(super) fn leave(&self) {
        *self.held.lock() = None;
    }

    /// Counts the request against a limit of its team. While it waits for that, another request gets its place.
    pub(super) async fn take_share(&self, shares: &Shares, team: Option<&Principal>) {
        if self.is_probe() || team.is_none() {
            return;
        }
        let share = match shares.try_take(team) {
            Some(share) => share,
            None => {
                self.leave();
                let share = shares.take(team).await;
                self.enter().await;
                share
            }
        };
        self.shares.lock().push(share);
    }
}
