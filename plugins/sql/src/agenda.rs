//! The deadlines of a partition, in the order of event time. They share pages of the state, and two timers.

use millstream_sdk::prelude::*;
use millstream_value::search::is_equal;
use serde::{Deserialize, Serialize};

use crate::bags::{Bags, Entry};
use crate::rows::{ONLY_KEY, first_number, ordered};

const TIMER: &[u8] = b"\0due";
/// Deadlines of one time are sorted by name only within runs of this length. Otherwise each new one would change another page.
const RUN_LENGTH: i64 = if cfg!(test) { 4 } else { 256 };
/// A member has a time and the number of its run before its name.
const NAME_START: usize = size_of::<i64>() + size_of::<u32>();

/// The stored summary of an agenda.
#[derive(Clone, Copy, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct Span {
    first: Option<i64>,
    /// A flush moves event time to the last timer.
    last: Option<i64>,
    /// The latest deadline that was handled.
    pub(crate) passed: i64,
    /// The number of deadlines that were added.
    added: i64,
}

pub(crate) struct Agenda {
    entries: Bags,
    pub(crate) span: Span,
}

pub(crate) struct Due {
    pub(crate) at: i64,
    member: Vec<u8>,
    pub(crate) payload: Vec<u8>,
}

impl Due {
    pub(crate) fn name(&self) -> &[u8] {
        &self.member[NAME_START..]
    }
}

impl Agenda {
    pub(crate) fn open() -> Result<Self> {
        Ok(Self { entries: Bags::open("deadlines")?, span: Span::default() })
    }

    /// Adds a deadline. If it exists with this time and name, it may be due once more.
    pub(crate) fn add(&mut self, at: i64, name: &[u8], payload: &[u8]) -> Result<()> {
        self.add_to_run(at, (self.span.added / RUN_LENGTH) as u32 % u32::MAX, name, payload)
    }

    /// Adds a deadline behind all others of its time.
    pub(crate) fn add_last(&mut self, at: i64, name: &[u8]) -> Result<()> {
        self.add_to_run(at, u32::MAX, name, &[])
    }

    fn add_to_run(&mut self, at: i64, run: u32, name: &[u8], payload: &[u8]) -> Result<()> {
        self.span.first = Some(self.span.first.map_or(at, |first| first.min(at)));
        self.expect(at);
        let member = [&ordered(at)[..], &run.to_be_bytes(), name].concat();
        self.span.added += i64::from(self.entries.add(ONLY_KEY, Entry::once(&member, payload))? == 0);
        Ok(())
    }

    /// Returns the names of some deadlines that are due, from this one on.
    pub(crate) fn upcoming(&mut self, from: &Due, time_ms: i64, most: usize) -> Result<Vec<Vec<u8>>> {
        let mut names = Vec::new();
        self.entries.walk(ONLY_KEY, &from.member, |entry| {
            let is_due = first_number(entry.member)? <= time_ms;
            names.extend(is_due.then(|| entry.member[NAME_START..].to_vec()));
            Ok(is_due && names.len() < most)
        })?;
        Ok(names)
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
            if is_equal(entry.member, from) {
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
