//! Limits for work at a time that no single team can use up. All clients of a listener without logins are one team.

use std::collections::HashMap;
use std::sync::{Arc, Weak};

use millstream_broker::ids::Principal;
use parking_lot::Mutex;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

/// A limit for each team.
pub(super) struct Shares {
    per_team: usize,
    /// A team's semaphore lives as long as a request holds or awaits a permit. Never held across an await.
    teams: Mutex<HashMap<Option<Principal>, Weak<Semaphore>>>,
}

impl Shares {
    pub(super) fn new(per_team: usize) -> Self {
        Self { per_team, teams: Mutex::default() }
    }

    pub(super) fn try_take(&self, team: Option<&Principal>) -> Option<OwnedSemaphorePermit> {
        self.of(team).try_acquire_owned().ok()
    }

    pub(super) async fn take(&self, team: Option<&Principal>) -> OwnedSemaphorePermit {
        self.of(team).acquire_owned().await.expect("the semaphore is never closed")
    }

    fn of(&self, team: Option<&Principal>) -> Arc<Semaphore> {
        let mut teams = self.teams.lock();
        teams.retain(|_, share| share.strong_count() > 0);
        let known = teams.entry(team.cloned()).or_default();
        let share = known.upgrade().unwrap_or_else(|| Arc::new(Semaphore::new(self.per_team)));
        *known = Arc::downgrade(&share);
        share
    }
}

/// A limit for each team, and one for the node that is a quarter higher.
pub(super) struct Slots {
    shares: Shares,
    all: Arc<Semaphore>,
}

/// Frees its slot when it is dropped.
pub(super) struct Slot {
    _of_team: OwnedSemaphorePermit,
    _of_node: OwnedSemaphorePermit,
}

impl Slots {
    pub(super) fn new(per_team: usize) -> Self {
        Self { shares: Shares::new(per_team), all: Semaphore::new(per_team + per_team.div_ceil(4)).into() }
    }

    pub(super) fn try_take(&self, team: Option<&Principal>) -> Option<Slot> {
        let of_team = self.shares.try_take(team)?;
        Some(Slot { _of_team: of_team, _of_node: Arc::clone(&self.all).try_acquire_owned().ok()? })
    }

    pub(super) async fn take(&self, team: Option<&Principal>) -> Slot {
        // The team's limit comes first, so that its further requests don't queue in front of other teams.
        let of_team = self.shares.take(team).await;
        let of_node = Arc::clone(&self.all).acquire_owned().await.expect("the semaphore is never closed");
        Slot { _of_team: of_team, _of_node: of_node }
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt as _;

    use super::*;

    #[test]
    fn a_team_with_all_its_slots_and_a_queue_leaves_one_for_others() {
        let slots = Slots::new(2);
        let [shop, bank, third] = ["shop", "bank", "third"].map(Principal::user);
        let [first, _second] = [(); 2].map(|()| slots.try_take(Some(&shop)).unwrap());
        let mut queued = Box::pin(slots.take(Some(&shop)));
        assert!((&mut queued).now_or_never().is_none());
        let _other = slots.take(Some(&bank)).now_or_never().expect("a slot is left");
        assert!(slots.try_take(Some(&third)).is_none(), "the node has a limit, too");
        drop(first);
        assert!(queued.now_or_never().is_some());
    }
}
