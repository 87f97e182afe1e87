//! Which windows a time belongs to.

use std::time::Duration;

use serde::{Deserialize, Serialize};

#[cfg(feature = "calendar")]
use super::calendar::Calendar;
use crate::Result;

/// The windows of a record may be this many.
const WINDOWS_MAX: i64 = 1000;

/// Longer times and later ends count as this one, so that the sum of two fits a timestamp.
pub(super) const TIME_MAX: i64 = i64::MAX / 2;

/// How windows follow each other. Times are in milliseconds.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(super) enum Span {
    Fixed {
        size: i64,
        every: i64,
    },
    #[cfg(feature = "calendar")]
    Calendar(Calendar),
    Session {
        gap: i64,
    },
}

pub(super) fn millis(time: Duration) -> i64 {
    i64::try_from(time.as_millis()).unwrap_or(TIME_MAX).min(TIME_MAX)
}

impl Span {
    /// Returns the span, or the reason why it is useless.
    pub(super) fn checked(self) -> Result<Self, &'static str> {
        let (size, every) = self.size_and_every();
        if size == 0 || every == 0 {
            Err("a window is at least a millisecond long")
        } else if every > size {
            Err("windows that begin less often than they end leave records out: use a shorter `every`")
        } else if size / every > WINDOWS_MAX {
            Err("a record would belong to more than 1000 windows: use a longer `every`")
        } else {
            Ok(self)
        }
    }

    fn size_and_every(&self) -> (i64, i64) {
        match self {
            Self::Fixed { size, every } => (*size, *every),
            #[cfg(feature = "calendar")]
            Self::Calendar(calendar) => (calendar.size, calendar.every),
            Self::Session { gap } => (*gap, *gap),
        }
    }

    /// True if a record belongs to several windows.
    pub(super) fn is_hopping(&self) -> bool {
        let (size, every) = self.size_and_every();
        size > every
    }

    pub(super) fn is_session(&self) -> bool {
        matches!(self, Self::Session { .. })
    }

    /// Passes the start and the end of each window that has this time to `each`, the last one first. Sessions have no
    /// fixed bounds, and are left out. The time is not negative.
    pub(super) fn windows(&self, time: i64, mut each: impl FnMut(i64, i64)) -> Result<()> {
        match self {
            Self::Fixed { size, every } => {
                let mut start = time - time % every;
                while start >= 0 && time - start < *size {
                    each(start, start.saturating_add(*size));
                    start -= every;
                }
            }
            #[cfg(feature = "calendar")]
            Self::Calendar(calendar) => calendar.windows(time, &mut each)?,
            Self::Session { .. } => {}
        }
        Ok(())
    }

    /// Returns the start of the first window that begins at this time or later. The time is not negative.
    pub(super) fn first_start(&self, time: i64) -> i64 {
        match self {
            Self::Fixed { every, .. } => time.saturating_add((every - time % every) % every),
            #[cfg(feature = "calendar")]
            Self::Calendar(calendar) => calendar.first_start(time).unwrap_or(i64::MAX),
            Self::Session { .. } => time,
        }
    }
}
