//! The queries that commands send to a broker through its Kafka listener. A query and its answer are JSON. The answer is
//! a `Result` of an `Option`, with a reason as its error.

use millstream_api::dead_letters::ReplayRequest;
use serde::{Deserialize, Serialize};

#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Query {
    /// The id of a subject's latest version.
    Latest(String),
    /// The description of a rule for writes in the settings of a subject.
    Rule(String),
    /// The texts of the schema with this id.
    Id(u32),
    /// The same for a GUID.
    Guid([u8; 16]),
    /// The columns and the kind of a topic, for SQL.
    Columns(String),
    /// The [`Refusal`] of the client's batch that began with this timestamp. Only the partition's leader has it.
    Refusal { topic: String, partition: i32, timestamp: i64 },
    /// Replays the dead letters of a topic, as the admin listener does. It writes, so a client never repeats it by itself.
    Replay { topic: String, request: Box<ReplayRequest> },
}

/// The reason why an ingest has refused a batch.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct Refusal {
    /// The place in the batch of the first record that is to blame; none if the reason is about the whole batch.
    pub index: Option<usize>,
    pub reason: String,
}
