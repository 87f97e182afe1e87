//! The partitions of a topic, and its limits on records.

const BATCH_BYTES_MAX: &str = "max.message.bytes";
const CLEANUP_POLICY: &str = "cleanup.policy";
const TIMESTAMP_TYPE: &str = "message.timestamp.type";
const TIMESTAMP_BEFORE_MAX: &str = "message.timestamp.before.max.ms";
const TIMESTAMP_AFTER_MAX: &str = "message.timestamp.after.max.ms";
/// The limit in both directions, in Apache Kafka before 3.6.
const TIMESTAMP_DIFFERENCE_MAX: &str = "message.timestamp.difference.max.ms";

/// A new reader has at least this long to read a compacted topic to its end, even if `delete.retention.ms` is shorter.
/// Otherwise no reader could ever load a topic whose tombstones expire at once.
pub const LOAD_TIME_MIN_MS: i64 = 60_000;

/// A topic that exists.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TopicInfo {
    pub partitions: i32,
    pub rules: TopicRules,
}

impl TopicInfo {
    /// Returns the description of a topic, or an error if the topic does not exist.
    pub fn require(topic: &str, info: Option<Self>) -> Result<Self, String> {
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
    /// The keys of a topic's configuration that the rules follow from.
    pub const KEYS: [&str; 6] = [
        BATCH_BYTES_MAX,
        CLEANUP_POLICY,
        TIMESTAMP_TYPE,
        TIMESTAMP_BEFORE_MAX,
        TIMESTAMP_AFTER_MAX,
        TIMESTAMP_DIFFERENCE_MAX,
    ];

    /// Returns the rules of a topic. `value` looks up a key of its configuration.
    pub fn of_config<'a>(value: impl Fn(&str) -> Option<&'a str>) -> Self {
        let mut rules = Self::default();
        if let Some(max) = value(BATCH_BYTES_MAX).and_then(|max| max.parse().ok()) {
            rules.batch_bytes_max = max;
        }
        rules.needs_keys = value(CLEANUP_POLICY).is_some_and(|policy| policy.contains("compact"));
        if let Some((before, after)) = &mut rules.timestamp_ms_max {
            let limit = |name: &str| value(name).or_else(|| value(TIMESTAMP_DIFFERENCE_MAX));
            *before = limit(TIMESTAMP_BEFORE_MAX).and_then(|max| max.parse().ok()).unwrap_or(*before);
            *after = limit(TIMESTAMP_AFTER_MAX).and_then(|max| max.parse().ok()).unwrap_or(*after);
        }
        if value(TIMESTAMP_TYPE) == Some("LogAppendTime") {
            rules.timestamp_ms_max = None;
        }
        rules
    }

    /// True if the topic accepts a record with this timestamp at the time `now_ms`.
    pub fn takes_timestamp(&self, timestamp: i64, now_ms: i64) -> bool {
        let Some((before, after)) = self.timestamp_ms_max else { return true };
        // A negative timestamp means that the record has none.
        timestamp < 0
            || (now_ms.saturating_sub(timestamp) <= before && timestamp.saturating_sub(now_ms) <= after)
    }
}
