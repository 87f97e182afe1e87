//! The clock of the producers that write to a partition beside a stage. It counts like that of one more origin.

use std::time::Duration;

use millstream_port::PortRequest;
use serde::{Deserialize, Serialize};

use super::IDLE;
use super::flow::Reading;

/// Marks the batches that a stage writes without a transaction. Clients begin at 0, and add 1 only after an error.
pub(crate) const STAGE_EPOCH: i16 = 0x4d53;

/// Returns the epoch that marks the batches of a port. A source reads nothing, and counts as a producer.
pub fn producer_epoch_of(request: &PortRequest) -> Option<i16> {
    (!request.from.is_empty()).then_some(STAGE_EPOCH)
}

/// See the module's documentation.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Beside {
    pub(crate) clock: Option<i64>,
    /// The node's time at their first record after they were idle, and at their last one.
    first_ms: i64,
    last_ms: i64,
}

/// Returns the time after which a sender without a partition of its own is idle. A single record would stop event time for
/// good with `idle: never`, so the default holds then.
pub(super) fn idle_ms(idle: Duration) -> i64 {
    i64::try_from(if idle == Duration::MAX { IDLE } else { idle }.as_millis()).unwrap_or(i64::MAX)
}

impl Beside {
    /// Notes that a batch of theirs was read.
    pub(crate) fn after(before: Option<Self>, clock: Option<i64>, idle: Duration, now_ms: i64) -> Self {
        let active = before.filter(|before| now_ms.saturating_sub(before.last_ms) < idle_ms(idle));
        Self { clock, first_ms: active.map_or(now_ms, |before| before.first_ms), last_ms: now_ms }
    }
}

/// Returns the lowest clock of a topic's producers that are not idle at `at_ms`: `i64::MIN` while one is unknown. No
/// partition was quiet before `watched_ms`.
pub(super) fn lowest_clock(partitions: &[Reading], idle: Duration, watched_ms: i64, at_ms: i64) -> i64 {
    let beside = |reading: &Reading| reading.note.as_ref()?.beside;
    let is_recent = |since_ms: i64| at_ms.saturating_sub(since_ms.max(watched_ms)) < idle_ms(idle);
    // A producer that begins to write reaches one partition first. The others get the time to follow.
    let active = partitions.iter().filter_map(beside).filter(|of| is_recent(of.last_ms));
    let is_waking = is_recent(active.map(|of| of.first_ms).min().unwrap_or(watched_ms));
    let clock = |reading: &Reading| match beside(reading) {
        Some(of) if is_waking || is_recent(of.last_ms) => of.clock.unwrap_or(i64::MIN),
        None if is_waking => i64::MIN,
        _ => i64::MAX,
    };
    partitions.iter().map(clock).min().unwrap_or(i64::MAX)
}
