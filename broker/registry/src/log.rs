//! The log in which the registry stores its records.

use futures_util::future::BoxFuture;

use crate::record::Record;

#[derive(Debug, Default, Clone, Copy, PartialEq, Eq)]
pub struct LogEnd {
    /// Another number stands for a log that was deleted and created again.
    pub log_id: u128,
    /// The offset after the last acknowledged record.
    pub offset: i64,
}

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum LogError {
    /// Nothing was appended.
    #[error("other brokers keep changing it")]
    OtherEnd,
    /// Nothing was appended.
    #[error("the change exceeds max.message.bytes of the topic _schemas: raise that setting")]
    TooLarge,
    /// A later attempt may succeed. An append may have happened.
    #[error("{0}")]
    Unavailable(String),
    #[error("{0}")]
    Refused(String),
}

/// Records with their offsets, and the offset after them.
pub(crate) type Fetched = (Vec<(i64, Record)>, i64);

/// A compacted log. One that does not exist is empty.
pub trait Log: Send + Sync {
    /// Returns an end that includes all records that were acknowledged before this call.
    fn end(&self) -> BoxFuture<'_, Result<LogEnd, LogError>>;

    /// Returns the next records from an offset below the end.
    fn read(&self, from: i64) -> BoxFuture<'_, Result<Fetched, LogError>>;

    /// Appends all records or none, and only if the first one gets the offset `at`.
    fn append<'a>(&'a self, at: i64, records: &'a [Record]) -> BoxFuture<'a, Result<(), LogError>>;
}
