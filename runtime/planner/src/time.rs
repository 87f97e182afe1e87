//! The settings of a stage about event time.

mod field;

use std::time::Duration;

pub use field::TimeField;

/// The default of `idle`. To restart a producer takes less.
pub const IDLE: Duration = Duration::from_secs(30);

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
