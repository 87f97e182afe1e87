//! Reads the committed records of a topic, and writes records, for the admin listener and for replays.
//!
//! ```text
//! select      decodes fetched batches on a blocking thread, and picks records
//!   lane      the unread offsets of a partition; fetches them forwards or backwards
//! send        writes records, and keeps the outcome of each
//! ```

pub mod lane;
pub mod refusal;
pub mod select;
pub mod send;

use axum::http::StatusCode;

use crate::refusal::{Refused, refused};

/// The client id of these requests, by which quotas can select them.
pub const CLIENT_ID: &str = "millstream-http";

pub fn no_record(partition: i32, offset: i64) -> Refused {
    let why = format!(
        "partition {partition} has no record at offset {offset}: it was compacted, dropped or aborted, or the offset \
         belongs to the marker of a transaction"
    );
    refused(StatusCode::NOT_FOUND, why)
}
