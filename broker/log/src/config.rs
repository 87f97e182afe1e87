//! Sizes and limits of a log dir.

/// Default of [`LogDirConfig::commit_bytes_max`]. redb's cache has room for such a commit.
pub(crate) const COMMIT_BYTES_MAX: usize = 16 << 20;

/// Configuration of a log dir. Fields have Kafka's names if Kafka has the setting.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LogDirConfig {
    /// A segment is full at this size (`log.segment.bytes`). After a crash, opening a log dir reads a whole segment,
    /// so this also limits the restart time.
    pub segment_bytes: u64,
    /// A segment is full at this many batches. Until it is sealed, its index takes 40 bytes of memory for each batch.
    pub segment_entries_max: usize,
    /// Most bytes that one commit takes from the queue.
    pub commit_bytes_max: usize,
    /// The next commit is prepared during the sync of the last one if that commit and the queue each have this many
    /// bytes. Smaller commits stay on one thread, and the next one collects commands until the sync ends.
    pub overlap_bytes_min: usize,
    /// Most bytes in the queue. A second limit: the broker's request memory already limits them.
    pub queue_bytes_max: usize,
    /// Memory for the batches of the latest commits.
    pub tail_cache_bytes: usize,
    /// Memory for the batches that lagging consumers read.
    pub block_cache_bytes: usize,
    /// Sealed segments kept open, each with a file handle, up to 1 MiB of redb's cache, and the places of its pieces.
    pub open_segments_max: usize,
    /// A producer that was idle for this long is forgotten (`producer.id.expiration.ms`).
    pub producer_id_expiration_ms: i64,
}

impl Default for LogDirConfig {
    fn default() -> Self {
        Self {
            segment_bytes: 512 << 20,
            segment_entries_max: 250_000,
            commit_bytes_max: COMMIT_BYTES_MAX,
            overlap_bytes_min: 1 << 20,
            queue_bytes_max: 256 << 20,
            tail_cache_bytes: 32 << 20,
            block_cache_bytes: 16 << 20,
            open_segments_max: 16,
            producer_id_expiration_ms: 86_400_000,
        }
    }
}
