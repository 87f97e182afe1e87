//! The notes that retention keeps in a log from one check to the next. They are only in memory.

use std::collections::VecDeque;

/// A batch at which retention has stopped.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct UnexpiredBatch {
    /// The log start offset that keeps the batch.
    pub(crate) offset: i64,
    /// Latest timestamp of its unexpired records.
    pub(crate) timestamp: i64,
}

/// Ends that a log has had, in ascending order.
#[derive(Debug, Default)]
pub(crate) struct PastEnds(pub(crate) VecDeque<PastEnd>);

#[derive(Debug, Clone, Copy)]
pub(crate) struct PastEnd {
    pub(crate) offset: i64,
    pub(crate) at_ms: i64,
}
