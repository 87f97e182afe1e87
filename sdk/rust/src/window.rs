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
//!         // A window closes when event time has passed its end and the grace. Then the transform gets a timer.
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
//!
//! With the crate's feature `calendar`, windows can be days, weeks and months, in any time zone: see
//! `Windows::calendar` and `Builder::zone`.
//!
//! # Changes of the settings
//!
//! The state knows the settings that it was made with, and a new version of a plugin may have others.
//!
//! - After a change of the size, the zone or the kind of windows, the old windows go on until the last one that has a
//!   record ends. The first new window begins there or later. So each window gets all of its records.
//! - A new grace applies to all open windows. A closed window stays closed.
//! - A new gap of sessions applies to the records that come after the change.

mod builder;
#[cfg(feature = "calendar")]
mod calendar;
mod review;
mod sessions;
mod settings;
mod span;
mod stored;

use std::rc::Rc;
use std::time::Duration;

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

pub use self::builder::Builder;
#[cfg(feature = "calendar")]
pub use self::calendar::{Period, Zone, configured_period};
use self::sessions::Pages;
use self::settings::Settings;
use self::span::Span;
use self::stored::{EntryKeys, Stored};
use crate::description::Partial;
use crate::state::{Key, required};
use crate::{Clock, Error, Record, Result, State, Timers, metrics};

/// The counter of late records.
const LATE_RECORDS: &str = "late_records";

/// The key of the settings in their store.
const SETTINGS: &str = "settings";

/// A window with its value.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Window<T> {
    /// The first time that belongs to it, in milliseconds since the Unix epoch.
    pub start: i64,
    /// The first time that no longer belongs to it.
    pub end: i64,
    /// The value that [`Windows::update`] has computed from the window's records.
    pub value: T,
}

/// The open windows of each key, in a [`State`]. See [the module](self).
pub struct Windows<T> {
    span: Span,
    grace_ms: i64,
    join: Option<Join<T>>,
    drops_late: bool,
    entries: State<Stored<T>>,
    pages: Pages<T>,
    /// Each record reads the settings, so clones share their memory.
    settings: State<Rc<Settings>>,
    timers: Timers,
    /// The number of the last call that has reviewed entries.
    reviewed_in: u64,
    /// Memory that each record uses again: the bounds of its windows, and the key of an entry.
    bounds: Vec<(i64, i64)>,
    entry_keys: EntryKeys,
}

/// Makes one value of those of two sessions.
type Join<T> = Box<dyn Fn(T, T) -> T>;

impl<T: Serialize + DeserializeOwned + Clone + 'static> Windows<T> {
    /// Changes the windows of a key that a time belongs to, and returns them with their new values. `change` gets
    /// `None` for a new window.
    ///
    /// If one of them is closed, the record is late, and counted in the plugin's [metric](metrics) `late_records`. If
    /// all are closed, it is rejected, too: see [`Builder::count_late`].
    pub fn update(
        &mut self,
        key: impl Key,
        timestamp: i64,
        change: impl FnMut(Option<T>) -> T,
    ) -> Result<Vec<Window<T>>> {
        self.update_partial(key, timestamp, None, change)
    }

    /// Does the same as [`update`](Self::update) for a record that may carry a partial. All records of a late one are
    /// counted. It is rejected if they belong to sessions or to different windows, so that the host passes them one by one.
    pub fn update_partial(
        &mut self,
        key: impl Key,
        timestamp: i64,
        partial: Option<&Partial>,
        mut change: impl FnMut(Option<T>) -> T,
    ) -> Result<Vec<Window<T>>> {
        if timestamp < 0 {
            return Err(Error::reject("it has no timestamp, so it belongs to no window"));
        }
        let key = required(&key)?;
        let settings = self.settings_for(key)?;
        if let Some(partial) = partial
            && !settings.have_same_windows(partial.earliest, timestamp)?
        {
            return Err(Error::reject("the records of the partial belong to different windows"));
        }
        let now = self.timers.event_time()?.unwrap_or(i64::MIN);
        if settings.has_fixed_windows() {
            self.entries.read_ahead(key, timestamp, |key, time, wanted| {
                // An error is reported when its record is processed.
                if settings.fixed_windows(time.max(0), &mut self.bounds).is_ok() {
                    for (_, end) in &self.bounds {
                        wanted(self.entry_keys.of(key, *end));
                    }
                }
            })?;
        }
        let mut changed = Vec::new();
        let mut is_late = false;
        settings.fixed_windows(timestamp, &mut self.bounds)?;
        for index in 0..self.bounds.len() {
            let (start, end) = self.bounds[index];
            if settings.is_open(end, now) {
                changed.push(self.update_fixed(key, start, end, &settings, &mut change)?);
            } else {
                is_late = true;
            }
        }
        if let Some(reach) = settings.session_reach(timestamp) {
            let session = self.update_session(key, reach, now, &settings, &mut change)?;
            is_late |= session.is_none();
            changed.extend(session);
        }
        if let Some(end) = changed.iter().map(|window| window.end).max() {
            self.note_end(end, &settings)?;
        }
        if is_late {
            metrics::counter(LATE_RECORDS, partial.map_or(1, |partial| partial.count))?;
        }
        if changed.is_empty() && !self.drops_late {
            let behind = now.saturating_sub(timestamp);
            return Err(Error::reject(format!(
                "late: its windows are closed, because other records are {behind} ms ahead"
            )));
        }
        Ok(changed)
    }

    /// Returns the open window of a key that has these bounds.
    pub fn get(&mut self, key: impl Key, start: i64, end: i64) -> Result<Option<Window<T>>> {
        let key = required(&key)?;
        let windows = match self.entries.get(self.entry_keys.of(key, end))? {
            Some(Stored::Fixed(windows)) => windows,
            _ if self.join.is_some() => self.sessions_around(key, end)?,
            _ => return Ok(None),
        };
        Ok(windows.into_iter().find(|window| window.start == start && window.end == end))
    }

    /// Deletes and returns the windows that are closed, if the record is their timer. Otherwise, returns nothing.
    pub fn closed(&mut self, record: &Record<'_>) -> Result<Vec<Window<T>>> {
        let Some(timer) = record.timer().filter(|timer| timer.clock == Clock::Event) else {
            return Ok(Vec::new());
        };
        let key = record.key().unwrap_or_default();
        let settings = self.settings_for(key)?;
        let mut closed = Vec::new();
        if settings.has_sessions() {
            closed = self.close_sessions(key, timer.at, &settings)?;
        }
        if settings.has_fixed_windows() {
            let end = timer.at.saturating_sub(settings.grace_ms);
            self.entries.read_ahead(key, end, |key, end, wanted| {
                wanted(self.entry_keys.of(key, end));
            })?;
            let entry_key = self.entry_keys.of(key, end);
            if let Some(Stored::Fixed(windows)) = self.entries.get(entry_key)? {
                self.entries.delete(entry_key)?;
                closed.extend(windows);
            }
        }
        Ok(closed)
    }

    /// Changes one window that is not a session.
    fn update_fixed(
        &mut self,
        key: &[u8],
        start: i64,
        end: i64,
        settings: &Settings,
        change: &mut impl FnMut(Option<T>) -> T,
    ) -> Result<Window<T>> {
        let (window, is_new) = self.entries.modify(self.entry_keys.of(key, end), |entry| {
            let mut windows = match entry.take() {
                Some(Stored::Fixed(windows)) => windows,
                None => Vec::with_capacity(1),
                Some(_) => return Err(stored::taken(key)),
            };
            let is_new = windows.is_empty();
            let index = windows.iter().position(|window| window.start == start);
            let window = Window { start, end, value: change(index.map(|index| windows.remove(index).value)) };
            windows.push(window.clone());
            *entry = Some(Stored::Fixed(windows));
            Ok((window, is_new))
        })??;
        if is_new {
            self.timers.set(Clock::Event, key, settings.closes(end))?;
        }
        Ok(window)
    }

    /// Notes that a window with this end has a record.
    fn note_end(&mut self, end: i64, settings: &Settings) -> Result<()> {
        if end <= settings.latest_end {
            return Ok(());
        }
        let mut settings = settings.clone();
        settings.latest_end = end;
        self.settings.put(SETTINGS, Rc::new(settings))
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
    /// With 32 bits of days, sums of times fit a timestamp.
    const TIME_MAX: Duration = Duration::from_hours(24 * u32::MAX as u64);
    let time = millstream_units::duration(value.as_str().unwrap_or_default());
    time.and_then(|time| if time <= TIME_MAX { Ok(time) } else { Err(millstream_units::UnitError::TooLarge) })
        .map_err(|error| format!("`{key}` is {value}: {error}"))
}

#[cfg(test)]
mod tests;
