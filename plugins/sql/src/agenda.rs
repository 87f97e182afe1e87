//! The deadlines of a partition, in the order of event time. They share pages of the state, and two timers.

use millstream_sdk::prelude::*;
use serde::{Deserialize, Serialize};

use crate::bags::{Bags, Entry};
use crate::rows::{ONLY_KEY, first_number, ordered};

const TIMER: &[u8] = b"\0due";

/// The stored summary of an agenda.
#[derive(Clone, Copy, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct Span {
    first: Option<i64>,
    /// A flush moves event time to the last timer.
    last: Option<i64>,
    /// The latest deadline that was handled.
    pub(crate) passed: i64,
}

pub(crate) struct Agenda {
    entries: Bags,
    pub(crate) span: Span,
}

pub(crate) struct Due {
    pub(crate) at: i64,
    /// The time, and then the name.
    member: Vec<u8>,
    pub(crate) payload: Vec<u8>,
}

impl Due {
    pub(crate) fn name(&self) -> &[u8] {
        &self.member[size_of::<i64>()..]
    }
}

impl Agenda {
    pub(crate) fn open() -> Result<Self> {
        Ok(Self { entries: Bags::open("deadlines")?, span: Span::default() })
    }

    /// Adds a deadline, unless it exists with this time and name.
    pub(crate) fn add(&mut self, at: i64, name: &[u8], payload: &[u8]) -> Result<()> {
        self.span.first = Some(self.span.first.map_or(at, |first| first.min(at)));
        self.expect(at);
        self.entries.add(ONLY_KEY, Entry::once(&[&ordered(at), name].concat(), payload)).map(drop)
    }

    /// Notes that a deadline will be moved to this time.
    pub(crate) fn expect(&mut self, at: i64) {
        self.span.last = self.span.last.max(Some(at));
    }

    /// Removes the deadline that was handled, and returns the next one.
    pub(crate) fn next(&mut self, done: Option<&Due>) -> Result<Option<Due>> {
        let from = done.map_or(&[][..], |done| &done.member);
        let mut next = None;
        self.entries.walk(ONLY_KEY, from, |entry| {
            if entry.member == from {
                entry.count = 0;
            } else {
                let at = first_number(entry.member)?;
                next = Some(Due { at, member: entry.member.to_vec(), payload: entry.payload.to_vec() });
            }
            Ok(next.is_none())
        })?;
        self.span.passed = self.span.passed.max(done.map_or(0, |done| done.at));
        self.span.first = next.as_ref().map(|next| next.at);
        self.span.last = self.span.first.and(self.span.last);
        Ok(next)
    }

    /// Stores the changes since `before`. Returns the change in the number of bags.
    pub(crate) fn flush(&mut self, before: Span, has_fired: bool, timers: &mut Timers) -> Result<i64> {
        let old = [before.first, before.last];
        let new = [self.span.first, self.span.last];
        for at in old.iter().filter(|at| !new.contains(at)).flatten() {
            timers.cancel(Clock::Event, TIMER, *at)?;
        }
        for at in new.iter().filter(|at| has_fired || !old.contains(at)).flatten() {
            timers.set(Clock::Event, TIMER, *at)?;
        }
        self.entries.flush()
    }
}
