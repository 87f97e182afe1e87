//! The interface to the internal topic in which a coordinator stores its state.

use bytes::Bytes;
use futures_util::future::BoxFuture;

use crate::ids::{LeaderEpoch, Offset, PartitionIndex};

/// The partitions of the topic that this broker leads.
pub trait TopicLog: Send + Sync + 'static {
    /// Appends the records as one batch and resolves when it is committed: when all replicas in sync have it on disk,
    /// and enough are in sync. That may take long. It fails only if this broker can no longer commit the batch, with
    /// [`AppendError::NotLeader`] unless the broker leads the partition in `leader_epoch`. Dropping the future does
    /// not remove the records.
    fn append(
        &self,
        partition: PartitionIndex,
        leader_epoch: LeaderEpoch,
        records: Vec<LogRecord>,
    ) -> BoxFuture<'static, Result<(), AppendError>>;

    /// Returns true if no later write of the cluster can be committed without the records that are queued now.
    fn has_total_order(&self) -> bool {
        false
    }

    /// Does the same as [`append`](Self::append), if the records can be queued at once. They are queued when this
    /// returns. `None` if nothing was appended.
    fn try_queue(
        &self,
        _partition: PartitionIndex,
        _leader_epoch: LeaderEpoch,
        _records: &[LogRecord],
    ) -> Option<BoxFuture<'static, Result<(), AppendError>>> {
        None
    }

    /// Reads a chunk of records from `from` on; 0 stands for the log start offset. The implementation chooses a chunk
    /// size that fits into memory.
    fn read(
        &self,
        partition: PartitionIndex,
        from: Offset,
    ) -> BoxFuture<'static, Result<LogChunk, ReadError>>;
}

/// A stored record of an internal topic. A record without a value is a tombstone.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LogRecord {
    pub key: Bytes,
    pub value: Option<Bytes>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LogChunk {
    pub records: Vec<LogRecord>,
    /// The offset of the next chunk, or `None` at the high watermark.
    pub next: Option<Offset>,
}

/// Why a partition could not be read.
#[derive(Debug, thiserror::Error)]
pub enum ReadError {
    #[error("this broker does not lead the partition")]
    NotLeader,
    #[error("can't read the partition")]
    Storage(#[source] Box<dyn std::error::Error + Send + Sync>),
}

/// Why records could not be made durable in the topic.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum AppendError {
    #[error("partition does not exist")]
    UnknownPartition,
    #[error("too few replicas are in sync")]
    NotEnoughReplicas,
    /// The records may still be committed if they are in the log.
    #[error("replicas did not confirm in time")]
    TimedOut,
    #[error("this broker does not lead the partition")]
    NotLeader,
    #[error("log dir has failed")]
    StorageFailed,
    #[error("batch is larger than the topic allows")]
    TooLarge,
}

impl AppendError {
    /// True if the same append may succeed a moment later.
    pub(crate) fn is_retriable(self) -> bool {
        matches!(self, Self::NotEnoughReplicas | Self::TimedOut)
    }
}
