//! How far the records of each topic have expired in a partition. They count as deleted, even if a page has them.
//!
//! A record whose partners may lie before that time is late. Event time alone would not tell this after `within` or
//! `grace` has grown.

use millstream_sdk::prelude::*;

/// By topic, the time behind the latest record that was deleted.
pub(crate) struct Deleted(State<i64>);

impl Deleted {
    pub(crate) fn open() -> Result<Self> {
        State::open("deleted-before").map(Self)
    }

    pub(crate) fn noted(&self, topic: &str) -> Result<Option<i64>> {
        self.0.get(topic)
    }

    /// Returns the time from which no record of a topic has been deleted. Without a note, this is `waits_from`, the
    /// earliest time that still waits: older releases deleted records without a note.
    pub(crate) fn before(&mut self, topic: &str, waits_from: i64) -> Result<i64> {
        match self.noted(topic)? {
            Some(time) => Ok(time),
            None => self.0.put(topic, waits_from).map(|()| waits_from),
        }
    }

    /// Notes that a record with the timestamp `at` was deleted.
    pub(crate) fn note(&mut self, topic: &str, at: i64, waits_from: i64) -> Result<()> {
        if at < self.before(topic, waits_from)? { Ok(()) } else { self.0.put(topic, at.saturating_add(1)) }
    }
}
