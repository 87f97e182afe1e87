//! A topic that a stage writes to, and the reasons why it refuses a record.

use std::sync::Arc;

use millstream_port::TopicRules;

/// A topic that a stage writes to.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct OutputTopic {
    pub(crate) name: Arc<str>,
    pub(crate) partitions: i32,
    pub(crate) rules: TopicRules,
}

/// The reason why a topic does not take a record.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub(crate) enum Refusal {
    #[error("topic {topic:?} has no partition {partition}: it has {partitions} partitions")]
    NoPartition { topic: Arc<str>, partition: i32, partitions: i32 },
    #[error(
        "a record of {bytes} bytes is too large for topic {topic:?}, which takes {max} bytes, compressed \
         (max.message.bytes)"
    )]
    TooLarge { topic: Arc<str>, bytes: usize, max: usize },
    #[error("topic {0:?} is compacted, and takes no record without a key (cleanup.policy)")]
    NoKey(Arc<str>),
    #[error(
        "the timestamp {timestamp} is too far from now for topic {topic:?} (message.timestamp.before.max.ms, \
         message.timestamp.after.max.ms); if the record's time is wrong, let \"on_error\" skip such records"
    )]
    Timestamp { topic: Arc<str>, timestamp: i64 },
}
