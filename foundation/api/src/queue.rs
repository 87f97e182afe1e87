//! The records that wait in the queue of a sink, and the orders that an operator gives for them.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The store of a sink's state that has a [`WaitingRecord`] for each parked record. Its keys are their ids.
pub const WAITING_STORE: &str = "waiting";
/// The most records of one order.
pub const ORDER_RECORDS_MAX: usize = 1000;

/// A record that waits for its time, for another attempt, or for an earlier record of its key.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct WaitingRecord {
    pub topic: String,
    pub offset: i64,
    pub timestamp: i64,
    /// The beginning of its key, as text.
    pub key: Option<String>,
    /// The failures that count towards the limit.
    pub attempts: u32,
    /// The time before which it is not tried, in milliseconds since the Unix epoch.
    pub due_ms: i64,
    /// The reason of the last failure.
    pub error: Option<String>,
}

/// The thing that happens to a record as soon as no earlier one of its key waits.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum QueueAction {
    /// It is tried without its delay.
    Retry,
    /// It goes to the sink's `on_error`.
    Reject,
}

/// An order for waiting records.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct QueueOrder {
    pub action: QueueAction,
    /// At most 1,000.
    pub records: Vec<WaitingId>,
}

/// An entry of the store `waiting`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct WaitingId {
    pub partition: i32,
    /// The entry's key.
    pub id: u64,
}

/// The answer to an order.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct QueueOrderOutcome {
    /// The records whose partition has a running owner. Only a crash or a failed commit can lose the order.
    pub accepted: usize,
}
