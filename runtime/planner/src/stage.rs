//! The settings and decisions of a stage that both a plan and the running stage name.

mod equal_keys;

pub use self::equal_keys::{EqualKeys, KeyNames, KeyWriter};

use std::time::Duration;

pub use millstream_port::{Delivery, StoredName};

/// The most topics that a stage may read, and the most that it may write.
pub const TOPICS_MAX: usize = 64;
/// The most plugins in a chain.
pub const PLUGINS_MAX: usize = 16;
const STORE_BYTES_MAX: usize = 100;
/// The age after which results are committed. A crash repeats at most this much of a slow plugin's work.
pub const COMMIT_INTERVAL_MAX: Duration = Duration::from_secs(1);

/// The header whose value is `TOPIC PARTITION OFFSET`.
pub const SOURCE_HEADER: &str = "__by.source";
/// The header whose value is the key that the record had before it was repartitioned.
pub const KEY_HEADER: &str = "__by.key";
/// Begins the names of all repartition topics.
pub const REPARTITION_PREFIX: &str = "__by.";
/// The largest batch in the shuffle of a query. A joined row can be larger than any record of its inputs.
pub const SHUFFLE_BYTES_MAX: usize = 2 * 1024 * 1024;

/// Returns the name of the topic through which the records of a stage with `by` go.
pub fn repartition_topic(pipeline: &str, stage: &str) -> String {
    format!("{REPARTITION_PREFIX}{pipeline}.{stage}")
}

/// The position of a transform in the path of the records.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, serde::Serialize)]
#[serde(rename_all = "lowercase")]
pub enum Position {
    /// Reads from a topic and writes to others.
    #[default]
    Stream,
    /// Transforms the records that producers send, before they are stored in the topic.
    Ingest,
    /// Transforms the records of a topic for its readers.
    View,
}

/// Handling of a batch if the plugin crashed, timed out or is not running.
#[derive(Debug, Clone, Copy, PartialEq, Eq, serde::Serialize)]
#[serde(rename_all = "lowercase")]
pub enum OnFailure {
    /// The producer gets an error and may retry.
    Refuse,
    /// The batch is stored unchanged. Not allowed for a view.
    Pass,
}

/// The number of retries that a plugin may ask for, and the waits between them.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RetryPolicy {
    /// Retries in a row of one batch. After the last one, its records are rejected.
    pub retries: u32,
    /// The wait before the first retry. It doubles with each retry.
    pub backoff: Duration,
    pub backoff_max: Duration,
}

impl RetryPolicy {
    /// Returns the wait before a retry. Retries are counted from 0.
    pub fn backoff(&self, retry: u32) -> Duration {
        let grown = self.backoff.saturating_mul(2_u32.saturating_pow(retry));
        grown.min(self.backoff_max.max(self.backoff))
    }
}

impl Default for RetryPolicy {
    /// Retries for about half a minute.
    fn default() -> Self {
        Self { retries: 10, backoff: Duration::from_millis(100), backoff_max: Duration::from_secs(10) }
    }
}

/// The handling of [`ORDER_HEADER`](millstream_description::ORDER_HEADER) in a stage.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Numbering {
    pub numbers: Numbers,
    /// A bit for each plugin that can't remove the header.
    pub keeping_plugins: u64,
    /// A bit for each output topic behind which no plugin needs it.
    pub other_topics: u64,
    /// A bit for each input in which the records without a number have lost their order.
    pub lost_inputs: u64,
    /// The most that is lost in these.
    pub lost: Option<LostOrder>,
}

/// The records of a topic whose order earlier stages may have changed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, serde::Serialize, serde::Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum LostOrder {
    BetweenPartitions,
    BetweenKeys,
    Everywhere,
}

/// The numbers of a stage's outputs.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Numbers {
    #[default]
    Ignored,
    /// They have none.
    Removed,
    /// They have those of their records.
    Kept,
    /// They get one if the stage can spread a partition's records.
    Added,
    /// They always get one, because other records of their partition take another way.
    Forked,
    /// They are results of its state, whose partition is their origin.
    Renewed,
}

impl Numbering {
    /// True if the stage numbers its outputs.
    pub fn adds(&self) -> bool {
        matches!(self.numbers, Numbers::Added | Numbers::Forked | Numbers::Renewed)
    }
}

/// The handling of the rows of a table that a plugin drops.
#[derive(
    Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, serde::Serialize, serde::Deserialize,
)]
#[serde(rename_all = "lowercase")]
pub enum Deletes {
    #[default]
    Ignored,
    /// The plugin drops none, and converts the keys of tombstones itself. Only a TRUNCATE that it rejects has to pass.
    Converted,
    /// The stage stops at a dropped update or delete, because totals behind it take captured rows as events.
    Refused,
    /// Each becomes a tombstone.
    Written,
    /// Also, the stage stops unless each row has at most one output, with its key.
    Checked,
}

pub fn has_bit(plugins: u64, index: usize) -> bool {
    index < u64::BITS as usize && plugins & (1 << index) != 0
}

/// Returns an error if no store of a plugin can have this name.
pub fn check_store(store: &str) -> Result<(), String> {
    let is_valid = |byte: u8| byte.is_ascii_alphanumeric() || matches!(byte, b'.' | b'_' | b'-');
    if (1..=STORE_BYTES_MAX).contains(&store.len()) && store.bytes().all(is_valid) {
        return Ok(());
    }
    let store: String = store.chars().take(STORE_BYTES_MAX).collect();
    Err(format!(
        "{store:?} is not a valid name for a store: use 1 to {STORE_BYTES_MAX} letters, digits, \"_\", \
         \"-\" and \".\""
    ))
}
