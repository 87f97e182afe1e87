//! The result of a salvage.

use std::collections::BTreeSet;
use std::ops::Range;
use std::path::PathBuf;

use millstream_base::ids::{ProducerId, TopicIdPartition};

#[derive(Debug, Default, PartialEq, Eq)]
pub struct Salvaged {
    /// The segments that were damaged or missing, or had to change. Empty if the log dir is intact.
    pub segments: Vec<PathBuf>,
    pub kept_batches: u64,
    pub losses: Vec<Loss>,
    /// True if changes other than appends may be lost, too. Deleted records may be back, and a partition whose creation
    /// is lost begins again, empty.
    pub lacks_changes: bool,
    /// The partitions that have a log afterwards.
    pub partitions: BTreeSet<TopicIdPartition>,
    /// The directory with the files that were replaced. `None` if nothing was written.
    pub originals: Option<PathBuf>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Loss {
    pub partition: TopicIdPartition,
    pub offsets: Range<i64>,
    pub kind: LossKind,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum LossKind {
    /// The records at these offsets are lost.
    Records,
    /// The log may have had records at these offsets. It continues after them.
    UnknownEnd,
    /// The marker of this producer's transaction may be lost. Its records at these offsets count as aborted.
    TransactionOutcome(ProducerId),
}

/// The state of a file that is either corrected as a whole, or not at all.
#[derive(Debug, PartialEq, Eq)]
pub enum Corrected {
    Intact,
    /// The file is as it was written again. Has the directory with the original, unless nothing was written.
    Whole(Option<PathBuf>),
    Impossible,
}
