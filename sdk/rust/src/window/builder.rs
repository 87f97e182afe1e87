//! Describes windows, and opens their stores.

use std::time::Duration;

use serde::Serialize;
use serde::de::DeserializeOwned;

#[cfg(feature = "calendar")]
use super::calendar::{self, Period, Zone};
use super::sessions::Pages;
use super::span::{Span, millis};
use super::stored::Stored;
use super::{Join, Window, Windows};
use crate::state::Format;
use crate::{Error, Result, State, Timers};

/// The format of the stores. Format 0 had all windows of a key in one value, and no settings.
const FORMAT: u32 = 1;

/// The characters of a store's name that leave room for a suffix.
const STEM_CHARS_MAX: usize = 90;

/// Windows that are not open yet.
#[must_use = "call `open`"]
pub struct Builder<T> {
    /// An error is the reason why `open` fails.
    span: Result<Span, &'static str>,
    grace_ms: i64,
    join: Option<Join<T>>,
    drops_late: bool,
}

impl<T: Serialize + DeserializeOwned + Clone + 'static> Windows<T> {
    /// Returns windows of this size, one after the other.
    pub fn tumbling(size: Duration) -> Builder<T> {
        Self::hopping(size, size)
    }

    /// Returns windows of this size, of which one begins `every` so often. So a record belongs to several.
    pub fn hopping(size: Duration, every: Duration) -> Builder<T> {
        Builder::new(Ok(Span::Fixed { size: millis(size), every: millis(every) }))
    }

    /// Returns windows that end when a key has had no record for this time. A record between two windows joins them,
    /// and `join` makes one value of theirs.
    pub fn sessions(gap: Duration, join: impl Fn(T, T) -> T + 'static) -> Builder<T> {
        Builder { join: Some(Box::new(join)), ..Builder::new(Ok(Span::Session { gap: millis(gap) })) }
    }

    /// Returns days, weeks or months, one after the other. They begin at midnight in UTC, or in the
    /// [`zone`](Builder::zone).
    ///
    /// ```
    /// use millstream_sdk::window::{Builder, Period, Windows, Zone};
    ///
    /// let months: Builder<u64> = Windows::calendar(Period::Months(1)).zone(Zone::parse("Asia/Tokyo")?);
    /// # Ok::<(), String>(())
    /// ```
    #[cfg(feature = "calendar")]
    pub fn calendar(size: Period) -> Builder<T> {
        Self::calendar_hopping(size, size)
    }

    /// Returns windows of some days, weeks or months, of which one begins `every` so often.
    #[cfg(feature = "calendar")]
    pub fn calendar_hopping(size: Period, every: Period) -> Builder<T> {
        Builder::new(calendar::span(size, every))
    }
}

impl<T: Serialize + DeserializeOwned + Clone + 'static> Builder<T> {
    fn new(span: Result<Span, &'static str>) -> Self {
        Self { span, grace_ms: 0, join: None, drops_late: false }
    }

    /// Lets windows wait for late records: they close when event time is so much behind their end.
    pub fn grace(self, grace: Duration) -> Self {
        Self { grace_ms: millis(grace), ..self }
    }

    /// Lets windows follow the clocks of a time zone. A day has 23 or 25 hours when daylight saving time changes.
    /// Windows that begin every hour or more often keep their length, so an hour that the clocks repeat has two.
    #[cfg(feature = "calendar")]
    pub fn zone(self, zone: Zone) -> Self {
        Self { span: self.span.and_then(|span| calendar::in_zone(span, zone)), ..self }
    }

    /// Drops late records, so that they are only counted. By default, they are also rejected, and the stage's
    /// `on_error` decides: they can go to a dead letter topic.
    pub fn count_late(self) -> Self {
        Self { drops_late: true, ..self }
    }

    /// Opens the store of the windows, in [`Transform::new`](crate::Transform::new). The stores `NAME.settings` and
    /// `NAME.pages` belong to it.
    pub fn open(self, name: &str) -> Result<Windows<T>> {
        let Self { span, grace_ms, join, drops_late } = self;
        let span = span.and_then(Span::checked).map_err(Error::stop)?;
        let format = Format::new(FORMAT).older(0, |windows: Vec<Window<T>>| Ok(Stored::Old(windows)));
        let stem: String = name.chars().take(STEM_CHARS_MAX).collect();
        Ok(Windows {
            span,
            grace_ms,
            join,
            drops_late,
            entries: State::open_format(name, format)?,
            pages: Pages(State::open_format(&format!("{stem}.pages"), Format::new(FORMAT))?),
            settings: State::open_format(&format!("{stem}.settings"), Format::new(FORMAT))?,
            timers: Timers::open()?,
            reviewed_in: 0,
            bounds: Vec::new(),
            entry_keys: super::EntryKeys::default(),
        })
    }
}
