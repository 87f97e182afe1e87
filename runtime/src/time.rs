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

mod beside;
mod flow;
mod lows;
mod missing_clocks;
mod note;
mod origin_clock;
mod tracker;

use std::time::Duration;

pub use beside::producer_epoch_of;
pub use flow::{Flow, FlowInput, FlowStage, Flows, Reading, Readings, Timing};
pub use millstream_planner::time::{IDLE, StageTime, TimeField};
pub use note::TimeNote;

pub(crate) use beside::{Beside, STAGE_EPOCH};
pub(crate) use note::Basis;
pub(crate) use origin_clock::OriginClock;
pub(crate) use tracker::{Now, Tracker, missing_clock};

/// Returns how long producers may need to deliver after an outage of this length. Clients and TCP double their waits
/// between attempts, until a request times out.
pub fn retry_time(outage: Duration) -> Duration {
    outage.saturating_mul(2).min(Duration::from_secs(30))
}

#[cfg(test)]
mod tests;
