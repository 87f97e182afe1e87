//! Opens a port for one task of a stage.

use std::fmt;
use std::ops::Range;
use std::sync::Arc;

use futures_util::future::BoxFuture;

use crate::stage_port::{AnyPort, PortError, TopicPartition};
use crate::stored_name::StoredName;

/// Opens the ports of stages, sources and sinks.
pub trait PortFactory: Send + Sync + 'static {
    fn open(&self, request: PortRequest) -> BoxFuture<'_, Result<AnyPort, PortError>>;

    /// True if ports commit together as [`PortRequest::chain`] asks.
    fn shares_commits(&self) -> bool {
        false
    }
}

pub type AnyFactory = Arc<dyn PortFactory>;

/// The member that a port is opened for.
#[derive(Debug, Clone)]
pub struct PortRequest {
    pub pipeline: String,
    pub stage: String,
    /// Set if the stage was renamed.
    pub stored_as: Option<StoredName>,
    pub group: String,
    /// Empty for a source, which is a member of no group.
    pub from: Vec<Arc<str>>,
    /// The number of the task within the stage, on this node.
    pub task: u32,
    pub delivery: Delivery,
    /// The changelog of a stage with state. Each partition belongs on the nodes with the replicas of its changelog.
    pub changelog: Option<Arc<str>>,
    /// The principal that reads and commits, and the one that writes.
    pub reads_as: String,
    pub writes_as: String,
    /// Gets the offsets whose records were gone when the member came to read them.
    pub skips: SkipReporter,
    /// True if a view without `on_error` must fail at a rejected record, and not leave it out.
    pub is_strict: bool,
    /// The size limit of a fetch, if it is not the usual one.
    pub fetch_bytes_max: Option<i32>,
    /// None if the pipeline shares no commits.
    pub chain: Option<ChainRole>,
}

/// The place of a stage among those that may commit in one transaction.
#[derive(Debug, Clone, Copy)]
pub struct ChainRole {
    /// Stages with the same id should get the same partitions on each node.
    pub id: u32,
    /// True if the stage may process records before the stage that writes them has committed.
    pub follows: bool,
}

/// The delivery guarantee for the outputs of a stage or source.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Delivery {
    /// Each commit is a transaction. A crash repeats nothing.
    #[default]
    ExactlyOnce,
    /// A crash may repeat outputs. They can be read earlier, because there is no transaction to wait for.
    AtLeastOnce,
}

impl Delivery {
    pub const ALL: [Self; 2] = [Self::ExactlyOnce, Self::AtLeastOnce];

    /// Returns the name in pipeline files.
    pub const fn name(self) -> &'static str {
        match self {
            Self::ExactlyOnce => "exactly-once",
            Self::AtLeastOnce => "at-least-once",
        }
    }
}

/// Offsets that a reader passes without getting their records.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Skipped {
    /// The log starts behind them.
    Deleted(Range<i64>),
    /// Some of them have no record, including the first and the last. Compaction leaves such gaps, and so do ingests
    /// and views that drop records.
    Gaps(Range<i64>),
}

type ReportSkip = dyn Fn(&TopicPartition, Skipped) + Send + Sync;

/// Reports skipped offsets, before a poll returns the records behind them. The default reports nothing.
#[derive(Clone, Default)]
pub struct SkipReporter(Option<Arc<ReportSkip>>);

impl SkipReporter {
    pub fn new(report: impl Fn(&TopicPartition, Skipped) + Send + Sync + 'static) -> Self {
        Self(Some(Arc::new(report)))
    }

    pub fn report(&self, partition: &TopicPartition, skipped: Skipped) {
        if let Some(report) = &self.0 {
            report(partition, skipped);
        }
    }
}

impl fmt::Debug for SkipReporter {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("SkipReporter")
    }
}
