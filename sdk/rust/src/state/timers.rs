//! Timers: records that the transform gets at a later time.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::rc::Rc;

use super::instance::{Call, Part};
use super::key::required;
use super::{Key, host};
use crate::{Error, Result};

/// The clock that makes a timer due.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Clock {
    /// The stage's event time: see [`Timers::event_time`].
    Event,
    /// The clock of the node.
    Wall,
}

impl Clock {
    /// Returns the topic of records that are such timers. No topic can have this name.
    pub(crate) const fn topic(self) -> &'static str {
        match self {
            Self::Event => "timer:event",
            Self::Wall => "timer:wall",
        }
    }
}

/// A due timer: see [`Record::timer`](crate::Record::timer).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Timer {
    /// The clock that the timer has waited for.
    pub clock: Clock,
    /// Its time, in milliseconds since the Unix epoch.
    pub at: i64,
}

/// A timer with its key.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct KeyedTimer {
    pub(crate) clock: Clock,
    pub(crate) at: i64,
    pub(crate) key: Vec<u8>,
}

/// The timers of a partition. They survive a restart.
///
/// A due timer arrives as a record with its key, without a value, for which [`Record::timer`](crate::Record::timer)
/// returns the timer. What the transform emits for it is written like other outputs.
///
/// ```
/// use millstream_sdk::prelude::*;
///
/// /// Reports devices that have sent nothing for a minute.
/// #[transform]
/// fn silent(record: Record, out: &mut Output, last: &mut State<i64>, timers: &mut Timers) -> Result<()> {
///     let Some(timer) = record.timer() else {
///         let due = timers.wall_time() + 60_000;
///         last.put(record.key(), due)?;
///         return timers.set(Clock::Wall, record.key(), due);
///     };
///     // Each record has set a timer. Only the last one counts.
///     if last.get(record.key())? == Some(timer.at) {
///         out.record(&record).value("silent").emit()?;
///     }
///     Ok(())
/// }
/// # use std::time::Duration;
/// # use millstream_sdk::testing::{Harness, Input};
/// # let mut harness = Harness::<silent>::new("null").unwrap();
/// # harness.run([Input::value("ping").key("a")]).unwrap();
/// # assert_eq!(harness.advance_clock(Duration::from_secs(59)).unwrap().outputs.len(), 0);
/// # assert_eq!(harness.advance_clock(Duration::from_secs(1)).unwrap().outputs[0].key_text(), "a");
/// ```
pub struct Timers {
    queue: Rc<Queue>,
}

#[derive(Default)]
struct Queue {
    call: Rc<Call>,
    /// Timers to set (true) or to cancel, in the order of the calls.
    changes: RefCell<Vec<(KeyedTimer, bool)>>,
    /// The number of changes before those of the record `changed_by`.
    before: Cell<usize>,
    changed_by: Cell<u64>,
    event_time: Cell<Option<Option<i64>>>,
}

impl Timers {
    /// Opens the timers, in [`Transform::new`](crate::Transform::new).
    pub fn open() -> Result<Self> {
        let queue = Call::attach(|call| Queue { call, ..Queue::default() })?;
        Ok(Self { queue })
    }

    /// Sets a timer, in milliseconds since the Unix epoch. A key can have several, and each time has one: to set it
    /// again changes nothing. If its time has passed, the timer is due at once.
    pub fn set(&mut self, clock: Clock, key: impl Key, at: i64) -> Result<()> {
        if at < 0 {
            return Err(Error::reject(format!("a timer can't be set to {at}, which is before 1970")));
        }
        self.queue.change(clock, &key, at, true)
    }

    /// Removes the timer with this clock, key and time. If there is none, does nothing.
    pub fn cancel(&mut self, clock: Clock, key: impl Key, at: i64) -> Result<()> {
        if at < 0 { Ok(()) } else { self.queue.change(clock, &key, at, false) }
    }

    /// Returns the time that all partitions of producers upstream have reached, or `None` until it is known. It never goes
    /// back. Records can be far ahead of it.
    pub fn event_time(&self) -> Result<Option<i64>> {
        self.queue.call.record()?;
        let time = self.queue.event_time.get().map_or_else(host::event_time, Ok)?;
        self.queue.event_time.set(Some(time));
        Ok(time)
    }

    /// Returns the time of the node's clock, in milliseconds since the Unix epoch. In tests, it is the clock of the
    /// harness.
    #[must_use]
    pub fn wall_time(&self) -> i64 {
        host::wall_time()
    }
}

impl Queue {
    fn change(&self, clock: Clock, key: &impl Key, at: i64, is_set: bool) -> Result<()> {
        let (key, record) = (required(key)?.to_vec(), self.call.record()?);
        let mut changes = self.changes.borrow_mut();
        if self.changed_by.replace(record) != record {
            self.before.set(changes.len());
        }
        self.call.cached(size_of::<(KeyedTimer, bool)>() + key.len());
        changes.push((KeyedTimer { clock, at, key }, is_set));
        Ok(())
    }
}

impl Part for Queue {
    fn write(&self) -> Result<()> {
        let mut changes = self.changes.take();
        if changes.iter().any(|(_, is_set)| !is_set) {
            // The last change of a timer counts.
            changes = BTreeMap::from_iter(changes).into_iter().collect();
        }
        changes.dedup();
        let (set, cancelled): (Vec<_>, Vec<_>) = changes.into_iter().partition(|(_, is_set)| *is_set);
        let timers = |changes: Vec<(KeyedTimer, bool)>| changes.into_iter().map(|(timer, _)| timer).collect();
        if !set.is_empty() {
            host::set_timers(timers(set))?;
        }
        if !cancelled.is_empty() {
            host::cancel_timers(timers(cancelled))?;
        }
        Ok(())
    }

    fn clear(&self) {
        self.changes.take();
        self.event_time.take();
    }

    fn undo(&self) {
        if self.call.is_of_current_record(self.changed_by.get()) {
            self.changes.borrow_mut().truncate(self.before.get());
        }
    }
}
