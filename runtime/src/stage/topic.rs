//! The partitions of a topic, and its limits on records.

use std::sync::Arc;

/// A topic that exists.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TopicInfo {
    pub partitions: i32,
    pub rules: TopicRules,
}

impl TopicInfo {
    /// Returns the description of a topic, or an error if the topic does not exist.
    pub(crate) fn require(topic: &str, info: Option<Self>) -> Result<Self, String> {
        info.filter(|info| info.partitions > 0).ok_or_else(|| format!("topic {topic:?} does not exist"))
    }
}

/// The limits of a topic on its records. A stage checks them before it writes: the broker would refuse a bad record
/// with every attempt, and block the partition that it was read from.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TopicRules {
    /// The largest batch in bytes, compressed: `max.message.bytes`.
    pub batch_bytes_max: usize,
    /// True if the topic is compacted.
    pub needs_keys: bool,
    /// How many milliseconds a timestamp may be before the present, and after it; none if the broker sets the
    /// timestamps.
    pub timestamp_ms_max: Option<(i64, i64)>,
}

impl Default for TopicRules {
    /// Kafka's defaults.
    fn default() -> Self {
        Self {
            batch_bytes_max: 1_048_588,
            needs_keys: false,
            timestamp_ms_max: Some((i64::MAX, 60 * 60 * 1000)),
        }
    }
}

impl TopicRules {
    pub(super) fn takes_timestamp(&self, timestamp: i64, now_ms: i64) -> bool {
        let Some((before, after)) = self.timestamp_ms_max else { return true };
        // A negative timestamp means that the record has none.
        timestamp < 0
            || (now_ms.saturating_sub(timestamp) <= before && timestamp.saturating_sub(now_ms) <= after)
    }
}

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
