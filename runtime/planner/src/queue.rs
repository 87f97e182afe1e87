//! The settings with which the host schedules the records of a sink.

use std::time::Duration;

use crate::time::TimeField;

/// The default of `bytes_max`.
pub const PARKED_BYTES_MAX: u64 = 1 << 30;
/// The highest `concurrency`.
pub const CONCURRENCY_MAX: u32 = 4096;

/// The records of a partition that are processed one after the other.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Order {
    /// Those with equal keys. Records without a key have no order.
    #[default]
    Key,
    Partition,
    None,
}

impl Order {
    pub const ALL: [Self; 3] = [Self::Key, Self::Partition, Self::None];

    /// Returns the name in pipeline files.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Key => "key",
            Self::Partition => "partition",
            Self::None => "none",
        }
    }
}

/// The `queue:` of a sink.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct QueueSpec {
    pub order: Order,
    /// The most records that a task works on at a time. None lets it follow the concurrency of the plugin's calls.
    pub concurrency: Option<u32>,
    /// The delays after the first failure, the second, and so on. The last one is repeated, and there is at least one.
    pub retry: Vec<Duration>,
    /// None never gives a record up.
    pub attempts: Option<u32>,
    pub not_before: Option<TimeField>,
    /// The size of a partition's parked records at which the sink stops reading.
    pub bytes_max: u64,
}

impl Default for QueueSpec {
    fn default() -> Self {
        Self {
            order: Order::default(),
            concurrency: None,
            retry: doubling(Duration::from_secs(1), Duration::from_secs(600)),
            attempts: None,
            not_before: None,
            bytes_max: PARKED_BYTES_MAX,
        }
    }
}

impl QueueSpec {
    /// Returns the settings of a sink without the key. Its delays are short, because a failed record holds its partition up.
    pub fn implied() -> Self {
        Self { retry: doubling(Duration::from_millis(100), Duration::from_secs(30)), ..Self::default() }
    }
}

fn doubling(first: Duration, last: Duration) -> Vec<Duration> {
    std::iter::successors(Some(first), |delay| (*delay < last).then(|| last.min(*delay * 2))).collect()
}
