//! The places of fetch sessions (KIP-227), for all connections together.
//!
//! A session keeps the partitions that a consumer reads between its fetches, so clients determine its size. It belongs
//! to a connection, and ends with it at the latest. If no place is free, a new session evicts others, as in Kafka:
//! first those that were not used for a while, then smaller ones that have existed for a while. If that does not
//! suffice, the client gets no session. It then names all its partitions in each fetch.

use std::cmp::Reverse;
use std::collections::{BinaryHeap, HashMap};
use std::sync::{Arc, Weak};
use std::time::Duration;

use parking_lot::Mutex;

/// The most partitions of all sessions together. Each takes about 200 bytes, or 500 if it is the only one of its topic.
const PARTITIONS_MAX: usize = 200_000;

/// A session may be evicted if it was not used for longer than this. Kafka has the same constant.
const EVICTION_IDLE_MIN: Duration = Duration::from_secs(2 * 60);

/// Holds a session between two fetches.
pub(crate) trait SessionHolder: Send + Sync {
    /// Drops the session with this id, if it is here.
    fn evict(&self, id: i32);
}

#[derive(Clone)]
pub(crate) struct FetchSessions(Arc<Mutex<Places<Weak<dyn SessionHolder>>>>);

/// The place of one session. Dropping it frees it.
pub(crate) struct SessionPlace {
    /// The session's id, which is positive.
    pub(crate) id: i32,
    sessions: FetchSessions,
}

impl Drop for SessionPlace {
    fn drop(&mut self) {
        self.sessions.0.lock().remove(self.id);
    }
}

impl FetchSessions {
    pub(crate) fn new(sessions_max: usize) -> Self {
        Self(Arc::new(Mutex::new(Places::new(sessions_max, PARTITIONS_MAX, EVICTION_IDLE_MIN))))
    }

    /// Returns a place for a new session with this number of partitions, if there is one.
    pub(crate) fn enter(
        &self,
        partitions: usize,
        holder: Weak<dyn SessionHolder>,
        now: Duration,
    ) -> Option<SessionPlace> {
        let (id, evicted) = self.0.lock().enter(partitions, holder, now)?;
        evict(evicted);
        Some(SessionPlace { id, sessions: self.clone() })
    }

    /// Records that a session is used, and its present number of partitions. Returns false if it has lost its place.
    pub(crate) fn touch(&self, id: i32, partitions: usize, now: Duration) -> bool {
        let evicted = self.0.lock().touch(id, partitions, now);
        evicted.map(evict).is_some()
    }

    /// Returns the number of sessions, and that of their partitions.
    pub(crate) fn totals(&self) -> (usize, usize) {
        let places = self.0.lock();
        (places.sessions.len(), places.partitions)
    }
}

/// Must be called without the lock, because a dropped session frees its place.
fn evict(evicted: Evicted<Weak<dyn SessionHolder>>) {
    for (id, holder) in evicted {
        if let Some(holder) = holder.upgrade() {
            holder.evict(id);
        }
    }
}

/// The sessions that have lost their places: their ids and holders.
type Evicted<H> = Vec<(i32, H)>;

struct Places<H> {
    sessions_max: usize,
    partitions_max: usize,
    idle_min: Duration,
    sessions: HashMap<i32, Place<H>>,
    /// The number of partitions of all sessions together.
    partitions: usize,
    last_id: i32,
}

struct Place<H> {
    holder: H,
    partitions: usize,
    since: Duration,
    used: Duration,
}

/// The order in which sessions are evicted.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
enum Rank {
    /// The session was last used at this time.
    Idle(Duration),
    /// The session has this number of partitions, which is less than the new one has.
    Smaller(usize),
}

impl<H> Place<H> {
    /// Returns `None` if a session with this number of partitions may not evict this one.
    fn rank(&self, partitions: usize, idle_min: Duration, now: Duration) -> Option<Rank> {
        if now.saturating_sub(self.used) > idle_min {
            return Some(Rank::Idle(self.used));
        }
        let is_old = now.saturating_sub(self.since) > idle_min;
        (is_old && self.partitions < partitions).then_some(Rank::Smaller(self.partitions))
    }
}

impl<H> Places<H> {
    fn new(sessions_max: usize, partitions_max: usize, idle_min: Duration) -> Self {
        let sessions = HashMap::new();
        Self { sessions_max, partitions_max, idle_min, sessions, partitions: 0, last_id: 0 }
    }

    fn enter(&mut self, partitions: usize, holder: H, now: Duration) -> Option<(i32, Evicted<H>)> {
        let evicted = self.make_room(partitions, now)?;
        let id = self.free_id();
        self.insert(id, Place { holder, partitions, since: now, used: now });
        Some((id, evicted))
    }

    /// Returns `None` if the session has no place, or has outgrown it.
    fn touch(&mut self, id: i32, partitions: usize, now: Duration) -> Option<Evicted<H>> {
        let place = self.remove(id)?;
        let evicted = self.make_room(partitions, now)?;
        self.insert(id, Place { partitions, used: now, ..place });
        Some(evicted)
    }

    fn insert(&mut self, id: i32, place: Place<H>) {
        self.partitions += place.partitions;
        self.sessions.insert(id, place);
    }

    fn remove(&mut self, id: i32) -> Option<Place<H>> {
        let place = self.sessions.remove(&id)?;
        self.partitions -= place.partitions;
        Some(place)
    }

    fn free_id(&mut self) -> i32 {
        loop {
            self.last_id = self.last_id.checked_add(1).unwrap_or(1);
            if !self.sessions.contains_key(&self.last_id) {
                return self.last_id;
            }
        }
    }

    /// Evicts sessions until there is room for one with this number of partitions. Evicts none if there would still be
    /// too little.
    fn make_room(&mut self, partitions: usize, now: Duration) -> Option<Evicted<H>> {
        if self.has_room(partitions, 0, 0) {
            return Some(Vec::new());
        }
        let idle_min = self.idle_min;
        let mut evictable = BinaryHeap::new();
        let mut evictable_partitions = 0;
        for (id, place) in &self.sessions {
            if let Some(rank) = place.rank(partitions, idle_min, now) {
                evictable_partitions += place.partitions;
                evictable.push(Reverse((rank, *id)));
            }
        }
        if !self.has_room(partitions, evictable.len(), evictable_partitions) {
            return None;
        }
        let mut evicted = Vec::new();
        while !self.has_room(partitions, 0, 0) {
            let Reverse((_, id)) = evictable.pop()?;
            evicted.extend(self.remove(id).map(|place| (id, place.holder)));
        }
        Some(evicted)
    }

    /// True if there is room for another session with this number of partitions, when these are evicted.
    fn has_room(&self, partitions: usize, evicted: usize, evicted_partitions: usize) -> bool {
        self.sessions.len() - evicted < self.sessions_max
            && self.partitions - evicted_partitions + partitions <= self.partitions_max
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    const SESSIONS_MAX: usize = 4;
    const FEW_PARTITIONS: usize = 30;
    const IDLE_MIN: Duration = Duration::from_secs(10);

    #[derive(Debug, Clone)]
    enum Step {
        Enter(usize),
        /// Uses one of the sessions, which then has this number of partitions.
        Touch(usize, usize),
        End(usize),
        Wait(u64),
    }

    fn any_step() -> impl Strategy<Value = Step> {
        prop_oneof![
            4 => (0..20_usize).prop_map(Step::Enter),
            4 => (0..SESSIONS_MAX, 0..20_usize).prop_map(|(at, partitions)| Step::Touch(at, partitions)),
            1 => (0..SESSIONS_MAX).prop_map(Step::End),
            3 => (1..8_u64).prop_map(Step::Wait),
        ]
    }

    /// A session as the test knows it.
    #[derive(Debug, Clone, Copy, PartialEq)]
    struct Known {
        id: i32,
        partitions: usize,
        since: Duration,
        used: Duration,
    }

    fn fits(known: &[Known], partitions: usize) -> bool {
        let others: usize = known.iter().map(|session| session.partitions).sum();
        known.len() < SESSIONS_MAX && others + partitions <= FEW_PARTITIONS
    }

    /// Checks that a session with this number of partitions had to evict these, and removes them.
    fn check(known: &mut Vec<Known>, partitions: usize, now: Duration, evicted: Option<Evicted<()>>) {
        let is_idle = |session: &Known| now - session.used > IDLE_MIN;
        let may_go = |session: &Known| {
            is_idle(session) || now - session.since > IDLE_MIN && session.partitions < partitions
        };
        let Some(evicted) = evicted else {
            known.retain(|session| !may_go(session));
            assert!(!fits(known, partitions), "there was room, or could have been");
            return;
        };
        for (id, ()) in evicted {
            assert!(!fits(known, partitions), "session {id} was evicted although there was room");
            let gone = known.iter().position(|session| session.id == id).unwrap();
            let gone = known.remove(gone);
            assert!(may_go(&gone), "{gone:?}");
            assert!(is_idle(&gone) || !known.iter().any(is_idle), "idle sessions go first");
        }
        assert!(fits(known, partitions));
    }

    proptest! {
        #[test]
        fn sessions_have_their_places_until_others_need_them(
            steps in proptest::collection::vec(any_step(), 0..60),
        ) {
            let mut places = Places::new(SESSIONS_MAX, FEW_PARTITIONS, IDLE_MIN);
            let (mut known, mut now) = (Vec::<Known>::new(), Duration::ZERO);
            for step in steps {
                match step {
                    Step::Enter(partitions) => {
                        let (id, evicted) = places.enter(partitions, (), now).unzip();
                        let before = known.clone();
                        check(&mut known, partitions, now, evicted);
                        match id {
                            Some(id) => {
                                assert!(id > 0 && known.iter().all(|session| session.id != id));
                                known.push(Known { id, partitions, since: now, used: now });
                            }
                            // Nothing is evicted in vain.
                            None => known = before,
                        }
                    }
                    Step::Touch(at, partitions) if at < known.len() => {
                        let session = known.remove(at);
                        let evicted = places.touch(session.id, partitions, now);
                        let (is_kept, before) = (evicted.is_some(), known.clone());
                        check(&mut known, partitions, now, evicted);
                        match is_kept {
                            true => known.push(Known { partitions, used: now, ..session }),
                            false => known = before,
                        }
                    }
                    Step::End(at) if at < known.len() => {
                        places.remove(known.remove(at).id);
                    }
                    Step::Touch(..) | Step::End(_) => assert!(places.touch(i32::MAX, 1, now).is_none()),
                    Step::Wait(seconds) => now += Duration::from_secs(seconds),
                }
                assert_eq!(places.sessions.len(), known.len());
                assert_eq!(places.partitions, known.iter().map(|session| session.partitions).sum::<usize>());
            }
        }
    }

    #[derive(Default)]
    struct Holder(Mutex<Option<SessionPlace>>);

    impl SessionHolder for Holder {
        fn evict(&self, id: i32) {
            let mut held = self.0.lock();
            drop(held.take_if(|place| place.id == id));
        }
    }

    #[test]
    fn a_place_is_free_when_its_session_is_evicted_or_dropped() {
        let sessions = FetchSessions::new(1);
        let holders = [Arc::new(Holder::default()), Arc::new(Holder::default())];
        let enter = |holder: &Arc<Holder>, now| {
            let weak = Arc::downgrade(holder);
            let place = sessions.enter(3, weak, now);
            let has_place = place.is_some();
            *holder.0.lock() = place;
            has_place
        };
        assert!(enter(&holders[0], Duration::ZERO));
        assert!(!enter(&holders[1], EVICTION_IDLE_MIN));
        assert!(enter(&holders[1], 2 * EVICTION_IDLE_MIN));
        assert!(holders[0].0.lock().is_none(), "evicted");
        assert_eq!(sessions.totals(), (1, 3));
        drop(holders);
        assert_eq!(sessions.totals(), (0, 0));
    }
}
