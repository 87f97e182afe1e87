//! Windows: one value for each key and span of time.
//!
//! ```
//! use std::time::Duration;
//! use millstream_sdk::prelude::*;
//! use millstream_sdk::window::Windows;
//!
//! /// Counts the records of each key in each minute.
//! struct PerMinute { counts: Windows<u64> }
//!
//! #[transform]
//! impl Transform for PerMinute {
//!     type Config = NoConfig;
//!
//!     fn new(_: NoConfig) -> Result<Self> {
//!         let minutes = Windows::tumbling(Duration::from_secs(60)).grace(Duration::from_secs(10));
//!         Ok(Self { counts: minutes.open("counts")? })
//!     }
//!
//!     fn record(&mut self, record: Record, out: &mut Output) -> Result<()> {
//!         // Windows close when records of a later time have come. Then the transform gets a timer.
//!         for window in self.counts.closed(&record)? {
//!             out.record(&record).json(&window).emit()?;
//!         }
//!         if record.timer().is_none() {
//!             self.counts.update(record.key(), record.timestamp(), |count| count.unwrap_or(0) + 1)?;
//!         }
//!         Ok(())
//!     }
//! }
//! # use millstream_sdk::testing::{Harness, Input};
//! # let mut harness = Harness::<PerMinute>::new("null").unwrap();
//! # let at = |time| Input::null().key("a").timestamp(time);
//! # assert!(harness.run([at(1_000), at(61_000), at(59_999)]).unwrap().outputs.is_empty());
//! let outcome = harness.run([at(70_000)]).unwrap();
//! assert_eq!(outcome.outputs[0].text(), r#"{"start":0,"end":60000,"value":2}"#);
//! ```
//!
//! To emit each change instead, use the windows that [`update`](Windows::update) returns. Call
//! [`closed`](Windows::closed) in any case, because it deletes them.

mod span;

use std::time::Duration;

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use self::span::{Span, millis};
use crate::state::Key;
use crate::{Clock, Error, Record, Result, State, Timers, metrics};

/// The counter of late records, if they are not rejected.
const LATE_RECORDS: &str = "late_records";

/// A window with its value.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Window<T> {
    /// The first time that belongs to it, in milliseconds since the Unix epoch.
    pub start: i64,
    /// The first time that no longer belongs to it.
    pub end: i64,
    /// What [`Windows::update`] has made of its records.
    pub value: T,
}

/// The open windows of each key, in a [`State`]. See [the module](self).
pub struct Windows<T> {
    span: Span<T>,
    grace_ms: i64,
    counts_late: bool,
    windows: State<Vec<Window<T>>>,
    timers: Timers,
}

/// Windows that are not open yet.
#[must_use = "call `open`"]
pub struct Builder<T> {
    span: Span<T>,
    grace_ms: i64,
    counts_late: bool,
}

impl<T: Serialize + DeserializeOwned + Clone + 'static> Windows<T> {
    /// Returns windows of this size, one after the other.
    pub fn tumbling(size: Duration) -> Builder<T> {
        Self::hopping(size, size)
    }

    /// Returns windows of this size, of which one begins `every` so often. So a record belongs to several.
    pub fn hopping(size: Duration, every: Duration) -> Builder<T> {
        Builder::new(Span::Fixed { size: millis(size), every: millis(every) })
    }

    /// Returns windows that end when a key has had no record for this time. A record between two windows joins them,
    /// and `join` makes one value of theirs.
    pub fn sessions(gap: Duration, join: impl Fn(T, T) -> T + 'static) -> Builder<T> {
        Builder::new(Span::Session { gap: millis(gap), join: Box::new(join) })
    }

    /// Changes the windows of a key that a time belongs to, and returns them with their new values. `change` gets
    /// `None` for a new window.
    ///
    /// If all of them are closed, the record is late, and rejected: see [`Builder::count_late`].
    pub fn update(
        &mut self,
        key: impl Key,
        timestamp: i64,
        mut change: impl FnMut(Option<T>) -> T,
    ) -> Result<Vec<Window<T>>> {
        if timestamp < 0 {
            return Err(Error::reject("it has no timestamp, so it belongs to no window"));
        }
        let now = self.timers.event_time()?.unwrap_or(i64::MIN);
        let is_open = |end: i64| end.saturating_add(self.grace_ms) > now;
        let (span, key) = (&self.span, &key);
        let (changed, is_new) = self.windows.modify(key, |windows| {
            let mut all = windows.take().unwrap_or_default();
            let changed = span.update(&mut all, timestamp, is_open, &mut change);
            *windows = (!all.is_empty()).then_some(all);
            changed
        })?;
        if changed.is_empty() {
            return self.late(timestamp, now).map(|()| changed);
        }
        for window in changed.iter().zip(is_new).filter_map(|(window, is_new)| is_new.then_some(window)) {
            self.timers.set(Clock::Event, key, window.end.saturating_add(self.grace_ms))?;
        }
        Ok(changed)
    }

    /// Deletes and returns the windows that are closed, if the record is their timer. Otherwise, returns nothing.
    pub fn closed(&mut self, record: &Record<'_>) -> Result<Vec<Window<T>>> {
        let Some(timer) = record.timer().filter(|timer| timer.clock == Clock::Event) else {
            return Ok(Vec::new());
        };
        let Some(windows) = self.windows.get(record.key())? else { return Ok(Vec::new()) };
        let closes = |window: &Window<T>| window.end.saturating_add(self.grace_ms);
        let (closed, open): (Vec<_>, Vec<_>) =
            windows.into_iter().partition(|window| closes(window) <= timer.at);
        if matches!(self.span, Span::Session { .. }) {
            // A session that has become longer since it began needs a later timer.
            for window in &open {
                self.timers.set(Clock::Event, record.key(), closes(window))?;
            }
        }
        match (closed.is_empty(), open.is_empty()) {
            (true, _) => {}
            (false, true) => self.windows.delete(record.key())?,
            (false, false) => self.windows.put(record.key(), open)?,
        }
        Ok(closed)
    }

    fn late(&self, timestamp: i64, now: i64) -> Result<()> {
        if self.counts_late {
            return metrics::counter(LATE_RECORDS, 1);
        }
        let behind = now.saturating_sub(timestamp);
        Err(Error::reject(format!(
            "late: its windows are closed, because other records are {behind} ms ahead"
        )))
    }
}

impl<T: Serialize + DeserializeOwned + Clone + 'static> Builder<T> {
    fn new(span: Span<T>) -> Self {
        Self { span, grace_ms: 0, counts_late: false }
    }

    /// Lets windows wait for late records: they close when a record has come whose time is so much behind their end.
    pub fn grace(self, grace: Duration) -> Self {
        Self { grace_ms: millis(grace), ..self }
    }

    /// Drops late records, and counts them in the plugin's [metric](metrics) `late_records`. By default, they are
    /// rejected, and the stage's `on_error` decides: they can go to a dead letter topic.
    pub fn count_late(self) -> Self {
        Self { counts_late: true, ..self }
    }

    /// Opens the store of the windows, in [`Transform::new`](crate::Transform::new).
    pub fn open(self, name: &str) -> Result<Windows<T>> {
        self.span.check()?;
        let Self { span, grace_ms, counts_late } = self;
        Ok(Windows { span, grace_ms, counts_late, windows: State::open(name)?, timers: Timers::open()? })
    }
}

/// Reads a time like 500ms, 30s, 5m, 12h or 7d from a plugin's configuration. The error names the key.
///
/// ```
/// # use millstream_sdk::window::configured_time;
/// assert_eq!(configured_time("grace", &"5m".into()).unwrap().as_secs(), 300);
/// assert!(configured_time("grace", &5.into()).unwrap_err().starts_with("`grace` is 5: write a time like"));
/// ```
pub fn configured_time(key: &str, value: &serde_json::Value) -> Result<Duration, String> {
    let parse = |text: &str| {
        let number = text.trim_end_matches(|character: char| character.is_ascii_alphabetic());
        let unit_ms = match &text[number.len()..] {
            "ms" => 1,
            "s" => 1000,
            "m" => 60_000,
            "h" => 3_600_000,
            "d" => 86_400_000,
            _ => return None,
        };
        // With 32 bits, the product fits a timestamp.
        let count = number.trim_end().parse::<u32>().ok()?;
        Some(Duration::from_millis(u64::from(count) * unit_ms))
    };
    let time = value.as_str().and_then(parse);
    time.ok_or_else(|| format!("`{key}` is {value}: write a time like 500ms, 30s, 5m, 12h or 7d"))
}

#[cfg(test)]
mod tests;
