//! Event time: how far the records that a stage can still get have come, by their own times.
//!
//! Records are in order only in the partitions that producers write: the *origins*. A stage's event time is the minimum of
//! the clocks of all origins upstream of it, as they were when the records that it has processed left them.
//!
//! ```text
//! each stage:        records ──> OriginClock ──> TimeNote, in the metadata of its committed offsets
//! a stage with timers: Flows::read ──> notes, offsets and ends of all stages upstream ──> Tracker ──> event time
//! ```
//!
//! Topics get no hidden records and no headers, and a stage commits nothing for the sake of those behind it.

mod field;
mod flow;
mod note;
mod origin_clock;
mod tracker;

use std::time::Duration;

pub use field::TimeField;
pub use flow::{Flow, FlowInput, FlowStage, Flows, Reading, Readings, Timing};
pub use note::TimeNote;

pub(crate) use note::Basis;
pub(crate) use origin_clock::OriginClock;
pub(crate) use tracker::{Now, Tracker, missing_clock};

/// The default of `idle`. To restart a producer takes less.
pub const IDLE: Duration = Duration::from_secs(30);

/// Returns how long producers may need to deliver after an outage of this length. Clients and TCP double their waits
/// between attempts, until a request times out.
pub fn retry_time(outage: Duration) -> Duration {
    outage.saturating_mul(2).min(Duration::from_secs(30))
}

/// The settings of a stage about time.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct StageTime {
    /// The field that gives records their timestamps.
    pub field: Option<TimeField>,
    /// The time after which an origin without new records no longer holds event time back.
    pub idle: Duration,
    /// True if records wait only for their order, so that they can pass when all origins are idle.
    pub waits_only_for_order: bool,
}

impl Default for StageTime {
    fn default() -> Self {
        Self { field: None, idle: IDLE, waits_only_for_order: false }
    }
}

#[cfg(test)]
mod tests;
