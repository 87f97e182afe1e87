//! The fetch session of a connection (KIP-227). It keeps the partitions that the client reads between its fetches. So a
//! request names only the partitions that the client adds, removes, or has read from, and a response only those with
//! news.
//!
//! A session ends with its connection, and only this connection can use it. In Kafka, any connection can, but clients
//! keep to one. A client that has connected again gets FETCH_SESSION_ID_NOT_FOUND, and begins a new session.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use millstream_wire::ErrorCode;
use parking_lot::Mutex;

use super::wanted::WantedPartitions;
use crate::memory::{FetchSessions, SessionHolder, SessionPlace};

/// The epoch of a fetch that names all partitions and begins a session.
pub(super) const INITIAL_EPOCH: i32 = 0;
/// The epoch of a fetch that names all partitions and is not part of a session.
pub(super) const FINAL_EPOCH: i32 = -1;
/// The id in responses that belong to no session.
const NO_SESSION: i32 = 0;

pub(super) struct FetchSession {
    pub(super) wanted: WantedPartitions,
    has_topic_ids: bool,
    /// The epoch of the next fetch.
    next_epoch: i32,
    /// `None` until the first fetch is answered.
    place: Option<SessionPlace>,
}

impl FetchSession {
    fn new(has_topic_ids: bool) -> Self {
        let wanted = WantedPartitions::default();
        Self { wanted, has_topic_ids, next_epoch: next(INITIAL_EPOCH), place: None }
    }

    /// True if the client has got a response in this session before.
    pub(super) fn is_known(&self) -> bool {
        self.place.is_some()
    }

    fn has_id(&self, id: i32) -> bool {
        self.place.as_ref().is_some_and(|place| place.id == id)
    }
}

/// Returns the epoch after this one. The epochs 0 and below have a meaning of their own.
fn next(epoch: i32) -> i32 {
    epoch.checked_add(1).unwrap_or(1)
}

/// The place for the session of one connection. It is empty while a fetch of the session runs.
#[derive(Clone, Default)]
pub(crate) struct ConnectionSession(Arc<Holder>);

#[derive(Default)]
struct Holder(Mutex<Option<FetchSession>>);

impl ConnectionSession {
    /// Returns the session that a fetch belongs to, or a new one.
    pub(super) fn begin(&self, id: i32, epoch: i32, has_topic_ids: bool) -> Result<FetchSession, ErrorCode> {
        if matches!(epoch, INITIAL_EPOCH | FINAL_EPOCH) {
            // As in Kafka, such a fetch ends the session that it names.
            self.0.evict(id);
            return Ok(FetchSession::new(has_topic_ids));
        }
        let mut held = self.0.0.lock();
        let Some(session) = held.as_mut().filter(|session| session.has_id(id)) else {
            return Err(ErrorCode::FETCH_SESSION_ID_NOT_FOUND);
        };
        if session.next_epoch != epoch {
            return Err(ErrorCode::INVALID_FETCH_SESSION_EPOCH);
        }
        if session.has_topic_ids != has_topic_ids {
            return Err(ErrorCode::FETCH_SESSION_TOPIC_ID_ERROR);
        }
        session.next_epoch = next(epoch);
        held.take().ok_or(ErrorCode::FETCH_SESSION_ID_NOT_FOUND)
    }

    /// Keeps the session for the client's next fetch. Returns its id, or 0 if the session ends.
    pub(super) fn keep(&self, mut session: FetchSession, places: &FetchSessions, now: Duration) -> i32 {
        let partitions = session.wanted.queue.len();
        if partitions == 0 {
            return NO_SESSION;
        }
        let holder = Arc::downgrade(&self.0);
        let place = session.place.take().or_else(|| places.enter(partitions, holder, now));
        let Some(place) = place else { return NO_SESSION };
        let id = place.id;
        *self.0.0.lock() = Some(FetchSession { place: Some(place), ..session });
        // Only now, because a session that is not here can't be evicted.
        match places.touch(id, partitions, now) {
            true => id,
            false => {
                self.0.evict(id);
                NO_SESSION
            }
        }
    }
}

impl SessionHolder for Holder {
    fn evict(&self, id: i32) {
        drop(self.0.lock().take_if(|session| session.has_id(id)));
    }
}

impl fmt::Debug for ConnectionSession {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ConnectionSession").finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use uuid::Uuid;

    use super::super::partition_queue::Position;
    use super::super::topic::{Topic, TopicKey};
    use super::*;
    use crate::ids::Offset;

    /// Sessions that were not used for longer may be evicted.
    const IDLE_MIN: Duration = Duration::from_secs(120);
    const ERROR: ErrorCode = ErrorCode::NOT_LEADER_OR_FOLLOWER;

    fn key() -> TopicKey {
        TopicKey { name: "orders".to_owned(), id: Uuid::nil() }
    }

    /// Adds a partition. Whether it can be read does not matter here.
    fn add_partition(session: &mut FetchSession) {
        let topic = Arc::new(Topic { key: key(), name: None, view: None });
        let position = Position { offset: Offset::ZERO, epoch: None, last_fetched_epoch: None, bytes_max: 1 };
        session.wanted.queue.insert(&topic, 0, position, Err(ERROR));
    }

    /// Begins a session of one partition, and returns its id.
    fn begin(connection: &ConnectionSession, places: &FetchSessions, now: Duration) -> i32 {
        let mut session = connection.begin(NO_SESSION, INITIAL_EPOCH, false).unwrap();
        assert!(!session.is_known());
        add_partition(&mut session);
        connection.keep(session, places, now)
    }

    #[test]
    fn the_fetches_of_a_session_follow_each_other() {
        let (places, connection) = (FetchSessions::new(10), ConnectionSession::default());
        let id = begin(&connection, &places, Duration::ZERO);
        let check = |id: i32, epoch: i32, has_topic_ids: bool, expected: ErrorCode| {
            let begun = connection.begin(id, epoch, has_topic_ids);
            assert_eq!(begun.err(), Some(expected), "session {id}, epoch {epoch}");
        };
        check(id + 1, 1, false, ErrorCode::FETCH_SESSION_ID_NOT_FOUND);
        check(NO_SESSION, 1, false, ErrorCode::FETCH_SESSION_ID_NOT_FOUND);
        check(id, 2, false, ErrorCode::INVALID_FETCH_SESSION_EPOCH);
        check(id, 1, true, ErrorCode::FETCH_SESSION_TOPIC_ID_ERROR);
        for epoch in 1..4 {
            let session = connection.begin(id, epoch, false).unwrap();
            assert!(session.is_known());
            assert_eq!(connection.keep(session, &places, Duration::ZERO), id);
        }
        check(id, 3, false, ErrorCode::INVALID_FETCH_SESSION_EPOCH);
        let others = ConnectionSession::default().begin(id, 4, false);
        assert_eq!(others.err(), Some(ErrorCode::FETCH_SESSION_ID_NOT_FOUND), "it belongs to its connection");
        assert_eq!((next(i32::MAX), places.totals()), (1, (1, 1)));
        // A fetch of all partitions ends the session that it names.
        assert!(connection.begin(id, FINAL_EPOCH, false).is_ok());
        check(id, 4, false, ErrorCode::FETCH_SESSION_ID_NOT_FOUND);
        assert_eq!(places.totals(), (0, 0));
    }

    #[test]
    fn a_session_ends_without_partitions_or_without_a_place() {
        let (places, connection) = (FetchSessions::new(1), ConnectionSession::default());
        let id = begin(&connection, &places, Duration::ZERO);
        let other = ConnectionSession::default();
        assert_eq!(begin(&other, &places, IDLE_MIN), NO_SESSION, "the place is taken");
        // The session is evicted while one of its fetches runs.
        let session = connection.begin(id, 1, false).unwrap();
        let next_id = begin(&other, &places, 2 * IDLE_MIN);
        assert!(next_id != NO_SESSION);
        assert_eq!(connection.keep(session, &places, 2 * IDLE_MIN), NO_SESSION);
        assert_eq!(connection.begin(id, 2, false).err(), Some(ErrorCode::FETCH_SESSION_ID_NOT_FOUND));
        let mut session = other.begin(next_id, 1, false).unwrap();
        session.wanted.queue.forget(&key(), 0).unwrap();
        assert_eq!(other.keep(session, &places, 2 * IDLE_MIN), NO_SESSION);
        assert_eq!(places.totals(), (0, 0));
    }
}
