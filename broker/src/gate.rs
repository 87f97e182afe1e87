//! Lets requests wait for a moment, while a backup notes the ends of all logs.
//!
//! **Invariant**: a closed gate opens by itself after its deadline.

use std::time::Duration;

use tokio::sync::{RwLock, RwLockReadGuard, watch};
use tokio::time::{Instant, timeout_at};
use uuid::Uuid;

/// A closed gate opens by itself, so a broker that dies in a backup blocks no client for long.
#[derive(Default)]
pub(crate) struct Gate {
    /// The cut that has closed the gate, and the time at which it opens.
    closed: watch::Sender<Option<(Uuid, Instant)>>,
    inside: RwLock<()>,
}

impl Gate {
    fn closed_until(&self) -> Option<Instant> {
        self.closed.borrow().map(|(_, until)| until).filter(|until| Instant::now() < *until)
    }

    /// Waits while the gate is closed.
    pub(crate) async fn pass(&self) {
        while let Some(until) = self.closed_until() {
            let _ = timeout_at(until, self.closed.subscribe().wait_for(Option::is_none)).await;
        }
    }

    /// Passes, and lets [`drain`](Self::drain) wait until the result is dropped.
    pub(crate) async fn enter(&self) -> RwLockReadGuard<'_, ()> {
        loop {
            self.pass().await;
            let inside = self.inside.read().await;
            if self.closed_until().is_none() {
                return inside;
            }
        }
    }

    pub(crate) fn close(&self, cut: Uuid, time_max: Duration) {
        self.closed.send_replace(Some((cut, Instant::now() + time_max)));
    }

    /// Waits for the requests that have entered.
    pub(crate) async fn drain(&self) {
        drop(self.inside.write().await);
    }

    /// Returns true if the gate was closed ever since this cut closed it.
    pub(crate) fn open(&self, cut: Uuid) -> bool {
        self.closed.send_if_modified(|closed| {
            closed.take_if(|(of, _)| *of == cut).is_some_and(|(_, until)| Instant::now() < until)
        })
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt as _;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_cut_learns_that_its_gate_has_opened_by_itself() {
        let gate = Gate::default();
        let cut = Uuid::from_u128(1);
        let inside = gate.enter().await;
        gate.close(cut, Duration::from_secs(1));
        assert!(gate.drain().now_or_never().is_none());
        drop(inside);
        gate.drain().await;
        assert!(!gate.open(Uuid::from_u128(2)));
        assert!(gate.enter().now_or_never().is_none());
        assert!(gate.open(cut));

        gate.close(cut, Duration::from_secs(1));
        gate.pass().await;
        assert!(!gate.open(cut));
    }
}
