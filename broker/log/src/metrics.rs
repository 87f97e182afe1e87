//! Metrics of storage.

use std::path::Path;
use std::time::Duration;

use super::disk::Space;

/// Figures of one commit.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct CommitStats {
    pub batches: usize,
    pub bytes: u64,
    /// Logs that the commit changed.
    pub logs: usize,
    /// Time to build, write and sync the commit.
    pub duration: Duration,
}

/// Result of a compaction.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Compacted {
    pub logs: usize,
    /// Batch bytes of these logs, before and after the compaction.
    pub bytes_before: u64,
    pub bytes_after: u64,
}

/// Receives the events of a log dir. Each call must be short and must never block.
pub trait LogMetrics: Send + Sync {
    fn committed(&self, _stats: &CommitStats) {}
    /// A segment was sealed.
    fn sealed(&self, _duration: Duration) {}
    /// A reader read a piece from disk because no cache had it.
    fn read_from_disk(&self, _bytes: usize) {}
    /// Segments were removed or rewritten, which freed this many bytes.
    fn reclaimed(&self, _bytes: u64) {}
    /// Logs were compacted.
    fn compacted(&self, _compacted: &Compacted) {}
    /// A log can't be read. It isn't compacted until the node restarts.
    fn uncleanable(&self) {}
    /// A step of a scrub has read this many bytes, and found this many damaged batches.
    fn scrubbed(&self, _bytes: u64, _damaged: u64) {}
    /// A read has found the first damaged batch of a log.
    fn read_failed(&self) {}
    /// This many logs of the log dir are known to have lost data.
    fn damage_checked(&self, _dir: &Path, _logs: usize) {}
    /// The log dir failed.
    fn fenced(&self) {}
    /// The free space of the disk was checked. The space is `None` if the disk didn't return it. `_is_writable` is
    /// false if the log dir refuses appends.
    fn space_checked(&self, _dir: &Path, _space: Option<Space>, _is_writable: bool) {}
    /// An append was refused because the disk is full.
    fn refused(&self, _dir: &Path) {}
}

/// Ignores all events.
#[derive(Debug, Clone, Copy, Default)]
pub struct NoMetrics;

impl LogMetrics for NoMetrics {}
