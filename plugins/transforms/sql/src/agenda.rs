//! The deadlines of a partition, in the order of event time. They share pages of the state, and two timers.

use millstream_sdk::prelude::*;
use millstream_sql_value::append;
use millstream_value::search::is_equal;
use serde::{Deserialize, Serialize};

use crate::bags::{Bags, Entry};
use crate::rows::{ONLY_KEY, first_number, ordered};

const TIMER: &[u8] = b"\0due";
/// Deadlines of one time are sorted by name only within runs of this length. Otherwise each new one would change another page.
const RUN_LENGTH: i64 = if cfg!(test) { 4 } else { 256 };
/// A group of deadlines ends at this length, or at this size.
const GROUP_LENGTH: usize = if cfg!(test) { 4 } else { 64 };
const GROUP_BYTES: usize = 64 << 10;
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
    /// The earliest time that was added since the last group of deadlines was read.
    earliest_added: i64,
    member: Vec<u8>,
}

pub(crate) struct Due<'a> {
    pub(crate) at: i64,
    member: &'a [u8],
    pub(crate) payload: &'a [u8],
}

impl<'a> Due<'a> {
    pub(crate) fn name(&self) -> &'a [u8] {
        &self.member[NAME_START..]
    }
}

/// A copy of the first deadlines. Their state is read together, and they are removed together.
#[derive(Default)]
pub(crate) struct DueGroup {
    bytes: Vec<u8>,
    /// The time of each, and the lengths of its member and its payload.
    entries: Vec<(i64, usize, usize)>,
}

impl DueGroup {
    pub(crate) fn iter(&self) -> impl Iterator<Item = Due<'_>> {
        let mut rest = &self.bytes[..];
        self.entries.iter().map_while(move |&(at, member, payload)| {
            Some(Due { at, member: rest.split_off(..member)?, payload: rest.split_off(..payload)? })
        })
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.entries.is_empty()
    }
}

impl Agenda {
    pub(crate) fn open() -> Result<Self> {
        let entries = Bags::open("deadlines")?;
        Ok(Self { entries, span: Span::default(), earliest_added: i64::MAX, member: Vec::new() })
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
        self.earliest_added = self.earliest_added.min(at);
        self.member.clear();
        self.member.extend_from_slice(&ordered(at));
        self.member.extend_from_slice(&run.to_be_bytes());
        append(&mut self.member, name);
        self.span.added += i64::from(self.entries.add(ONLY_KEY, Entry::once(&self.member, payload))? == 0);
        Ok(())
    }

    /// True if a deadline may have been added before this one, since its group was read.
    pub(crate) fn is_overtaken(&self, due: &Due<'_>) -> bool {
        self.earliest_added <= due.at
    }

    /// Notes that a deadline will be moved to this time.
    pub(crate) fn expect(&mut self, at: i64) {
        self.span.last = self.span.last.max(Some(at));
    }

    /// Removes the first `handled` deadlines of the last group, and returns the next ones that are due.
    pub(crate) fn next(&mut self, last: &DueGroup, handled: usize, time_ms: i64) -> Result<DueGroup> {
        let from = last.iter().next().map_or(&[][..], |first| first.member);
        let mut handled = last.iter().take(handled).peekable();
        let mut next = DueGroup { bytes: Vec::with_capacity(last.bytes.len()), entries: Vec::new() };
        self.span.first = None;
        self.entries.walk(ONLY_KEY, from, |entry| {
            if let Some(done) = handled.next_if(|done| is_equal(done.member, entry.member)) {
                self.span.passed = self.span.passed.max(done.at);
                entry.count = 0;
                return Ok(true);
            }
            let at = first_number(entry.member)?;
            self.span.first.get_or_insert(at);
            if at <= time_ms {
                append(&mut next.bytes, entry.member);
                append(&mut next.bytes, entry.payload);
                next.entries.push((at, entry.member.len(), entry.payload.len()));
            }
            Ok(at <= time_ms && next.entries.len() < GROUP_LENGTH && next.bytes.len() < GROUP_BYTES)
        })?;
        self.earliest_added = i64::MAX;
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
