//! The interface between a stage and a Kafka cluster. A Kafka client implements it, and so does a cluster in memory.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::BoxFuture;

use crate::topic::TopicInfo;

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct TopicPartition {
    pub topic: Arc<str>,
    pub partition: i32,
}

/// The result of a poll. Any part may be empty.
#[derive(Debug, Default)]
pub struct Polled {
    /// Partitions that the group revokes. The member owns them until the next poll, so that the stage can commit what
    /// is in flight.
    pub revoked: Vec<TopicPartition>,
    pub assigned: Vec<TopicPartition>,
    pub fetched: Vec<FetchedPartition>,
}

/// Record batches of one partition.
#[derive(Debug, Clone)]
pub struct FetchedPartition {
    pub topic: Arc<str>,
    pub partition: i32,
    /// The first offset that was not processed. The first batch may begin below it.
    pub position: i64,
    /// The partition's first offset, and the end of the records that can be read now (exclusive): records of open
    /// transactions come later. The lag is computed from both.
    pub log_start_offset: i64,
    pub last_stable_offset: i64,
    /// Whole batches of version 2, without gaps, at least one. The port's position is then the offset after the last
    /// one. Markers of transactions are among them, and records of aborted transactions are not.
    pub batches: Bytes,
}

/// One record batch to be written.
#[derive(Debug, Clone)]
pub struct OutputBatch {
    pub topic: Arc<str>,
    pub partition: i32,
    pub records: u32,
    /// The batch, with base offset 0.
    pub bytes: Bytes,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CommittedOffset {
    pub topic: Arc<str>,
    pub partition: i32,
    /// The next offset to read (exclusive end of the processed records).
    pub next_offset: i64,
    /// The versions of the plugins that processed the records.
    pub metadata: Arc<str>,
}

/// Outputs, and the progress that they belong to: offsets of the input, or the position of a source.
#[derive(Debug, Default)]
pub struct Commit {
    pub outputs: Vec<OutputBatch>,
    /// A record for the topic of the sources' positions.
    pub position: Option<OutputBatch>,
    pub offsets: Vec<CommittedOffset>,
}

/// The error of a port.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum PortError {
    /// The group has fenced this member, and other members process its batches in flight. Or another producer has taken
    /// over its transactions.
    #[error("fenced: {0}")]
    Fenced(String),
    /// It is not known whether the commit took effect. The committed offsets, or the position, show the outcome.
    #[error("undecided: {0}")]
    Undecided(String),
    /// Another attempt may succeed.
    #[error("unavailable: {0}")]
    Unavailable(String),
    /// Another attempt will fail too: a record is too large, for example, or a permission is missing.
    #[error("{0}")]
    Fatal(String),
}

/// One member of the stage's group.
///
/// `poll` and `commit` may be in flight at the same time, one of each. Both are dropped without notice when the
/// stage stops.
pub trait StagePort: Send + Sync + 'static {
    /// Waits at most `max_wait` for records or a change of assignment.
    fn poll(&self, max_wait: Duration) -> BoxFuture<'_, Result<Polled, PortError>>;

    /// A poll of a member that has no room for records. It returns only [`Polled::revoked`], and waits for that. Nothing is lost
    /// if it is dropped.
    fn poll_revoked(&self) -> BoxFuture<'_, Vec<TopicPartition>>;

    /// Writes the outputs and the position, and commits the offsets.
    ///
    /// With `Delivery::ExactlyOnce`, readers of committed records see all of this or nothing. After an error, they
    /// see nothing, unless it is [`PortError::Undecided`] or [`PortError::Fenced`]. With `Delivery::AtLeastOnce`,
    /// outputs may have been written in spite of an error.
    fn commit(&self, commit: Commit) -> BoxFuture<'_, Result<(), PortError>>;

    /// Returns partitions and limits of each topic; none for a topic that does not exist.
    fn describe_topics<'a>(
        &'a self,
        topics: &'a [Arc<str>],
    ) -> BoxFuture<'a, Result<Vec<Option<TopicInfo>>, PortError>>;

    /// Moves the position of an assigned partition. Later polls return records from there. Does nothing if the
    /// partition is not assigned.
    fn seek(&self, partition: &TopicPartition, to: SeekTo);

    /// Returns the group's committed offset of each partition, in their order.
    fn committed<'a>(
        &'a self,
        partitions: &'a [TopicPartition],
    ) -> BoxFuture<'a, Result<Vec<Option<i64>>, PortError>>;

    /// Does the same, with the metadata of the offsets. It does not wait for open transactions.
    fn last_commits<'a>(
        &'a self,
        partitions: &'a [TopicPartition],
    ) -> BoxFuture<'a, Result<Vec<Option<CommittedOffset>>, PortError>>;

    /// Returns the value of the partition's last record with this key.
    fn last_value<'a>(
        &'a self,
        partition: &'a TopicPartition,
        key: &'a [u8],
    ) -> BoxFuture<'a, Result<Option<Bytes>, PortError>>;

    /// Leaves the group.
    fn close(self: Box<Self>) -> BoxFuture<'static, ()>;
}

pub type AnyPort = Box<dyn StagePort>;

/// The next position of a member in a partition.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SeekTo {
    /// The next offset to read.
    Offset(i64),
    /// The first record with at least this timestamp, or the end if there is none.
    Timestamp(i64),
    Beginning,
    End,
    /// No records are read until the next seek.
    Paused,
}
