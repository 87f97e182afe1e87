//! Rolls from one segment to the next: creates the new one with a checkpoint, and seals the old one.

use std::collections::BTreeMap;
use std::ops::Range;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use redb::{Database, WriteTransaction};

use super::LogNumber;
use super::aborted::{AbortedSummary, AbortedTransaction, SpanAborted};
use super::batch::IndexEntry;
use super::disk::Access;
use super::error::StorageError;
use super::partition::{DirShared, Log, LogInner};
use super::schema::{self, ABORTED, CHECKPOINT, INDEX, RANGES, SEGMENT, SealRow, SegmentHeader, SegmentKind};
use super::segment::{Segment, open_writable};
use super::span::SpanIndex;

/// Suffix of a file's name until its first commit is synced. So a file with a segment's name is always a segment.
pub(crate) const UNFINISHED_SUFFIX: &str = ".tmp";

/// Difference between the numbers of consecutive segments. The numbers between are for the compacted segments that
/// come before the newer one.
pub(crate) const SEGMENT_NUMBER_STEP: u32 = 64;

/// Creates a segment whose checkpoint has the state of `logs`.
pub(crate) fn create_segment(
    shared: &DirShared,
    number: u32,
    first_commit: u64,
    logs: &BTreeMap<LogNumber, Arc<Log>>,
) -> Result<Arc<Segment>, StorageError> {
    let name = schema::segment_file_name(number);
    let path = shared.path.join(&name);
    let unfinished = shared.path.join(name + UNFINISHED_SUFFIX);
    let database = open_writable(&*shared.disk, &unfinished, Access::Create)?;

    let header = SegmentHeader {
        format_version: schema::FORMAT_VERSION,
        number,
        first_commit,
        next_log_number: shared.next_log_number.load(Ordering::Acquire),
        kind: SegmentKind::Appended,
        older: shared.segments().keys().copied().collect(),
    };
    let now = shared.clock.wall_ms();
    let rows = logs.iter().map(|(number, log)| {
        let mut inner = log.inner_mut();
        inner.state.producer_states.expire(now, shared.config.producer_id_expiration_ms);
        inner.state.recent_markers.shrink();
        (*number, schema::encode_checkpoint(&log.topic_id_partition(), &inner.state))
    });
    write_checkpoint(&database, &path, &header, rows)?;
    shared.disk.rename(&unfinished, &path).map_err(StorageError::io("rename", &unfinished))?;
    shared.disk.sync_dir(&shared.path).map_err(StorageError::io("sync", &shared.path))?;

    let segment = Arc::new(Segment::writable(number, shared.next_segment_id(), path, database));
    segment.set_opened_ms(shared.clock.wall_ms());
    shared.segments_mut().insert(number, segment.clone());
    Ok(segment)
}

/// Writes the first commit of a segment: its header, and the encoded state of each log.
pub(crate) fn write_checkpoint(
    database: &Database,
    path: &Path,
    header: &SegmentHeader,
    states: impl Iterator<Item = (LogNumber, Vec<u8>)>,
) -> Result<(), StorageError> {
    let transaction = database.begin_write().map_err(StorageError::segment(path))?;
    {
        let mut rows = transaction.open_table(SEGMENT).map_err(StorageError::segment(path))?;
        let header = header.encode();
        rows.insert(schema::SEGMENT_HEADER, header.as_slice()).map_err(StorageError::segment(path))?;
        let mut rows = transaction.open_table(CHECKPOINT).map_err(StorageError::segment(path))?;
        for (log, state) in states {
            rows.insert(log.0, state.as_slice()).map_err(StorageError::segment(path))?;
        }
    }
    transaction.commit().map_err(StorageError::segment(path))
}

/// Seals a segment that gets no more appends: writes its index, closes it, and removes the index from memory. Readers
/// continue meanwhile.
pub(crate) fn write_seal(
    segment: &Arc<Segment>,
    logs: &[Arc<Log>],
    seal: &SealRow,
) -> Result<(), StorageError> {
    let indexes = logs.iter().filter_map(|log| {
        let index = LogIndex::new(&log.inner(), segment)?;
        Some((log.number, index))
    });
    segment.write(|database| write_index(database, segment, indexes, seal))?;
    segment.close_writable()?;
    for log in logs {
        log.inner_mut().forget_index(segment);
    }
    // This must come last: rewriting a sealed segment reads the index from its file.
    segment.mark_sealed();
    Ok(())
}

/// The index of a log in one segment, as rows for the seal.
pub(crate) struct LogIndex {
    pub(crate) range: schema::Range,
    chunks: Vec<(i64, Vec<u8>)>,
    aborted_chunks: Vec<(i64, Vec<u8>)>,
}

impl LogIndex {
    /// Builds the index of a log in a segment. `None` if the segment has nothing of the log.
    pub(crate) fn new(inner: &LogInner, segment: &Arc<Segment>) -> Option<Self> {
        let span = inner.spans.iter().find(|span| Arc::ptr_eq(&span.segment, segment))?;
        let (SpanIndex::Memory(entries), SpanAborted::Memory(aborted)) = (&span.index, &span.aborted) else {
            panic!("a segment is sealed once");
        };
        Some(Self::of_entries(entries, aborted, span.first_offset..span.end_offset, 0))
    }

    /// Builds the index from entries. They must ascend, and must be all batches within the offsets. `aborted` are the
    /// aborted transactions whose markers are among these batches, ascending by marker.
    pub(crate) fn of_entries(
        entries: &[IndexEntry],
        aborted: &[AbortedTransaction],
        offsets: Range<i64>,
        compacted_end: i64,
    ) -> Self {
        let range = schema::Range {
            first_offset: offsets.start,
            end_offset: offsets.end,
            bytes: entries.iter().map(|entry| u64::from(entry.length)).sum(),
            batches: entries.len() as u64,
            max_timestamp: entries.iter().map(|entry| entry.max_timestamp).max().unwrap_or(i64::MIN),
            compacted_end,
            aborted: AbortedSummary::of(aborted),
        };
        let chunks = entries.chunks(schema::INDEX_CHUNK_ENTRIES);
        let chunks = chunks.map(|chunk| (chunk[0].base_offset, schema::encode_index_chunk(chunk))).collect();
        let aborted_chunks = aborted.chunks(schema::ABORTED_CHUNK_TRANSACTIONS);
        let aborted_chunks =
            aborted_chunks.map(|chunk| (chunk[0].last_offset.0, schema::encode_aborted_chunk(chunk)));
        Self { range, chunks, aborted_chunks: aborted_chunks.collect() }
    }
}

/// Writes the indexes of logs and the seal in one commit. The logs must ascend.
pub(crate) fn write_index(
    database: &Database,
    segment: &Segment,
    indexes: impl Iterator<Item = (LogNumber, LogIndex)>,
    seal: &SealRow,
) -> Result<(), StorageError> {
    let path = &segment.path;
    let transaction = database.begin_write().map_err(StorageError::segment(path))?;
    write_index_rows(&transaction, path, indexes, seal)?;
    transaction.commit().map_err(StorageError::segment(path))
}

/// Writes the rows of [`write_index`] in the caller's transaction.
pub(crate) fn write_index_rows(
    transaction: &WriteTransaction,
    path: &Path,
    indexes: impl Iterator<Item = (LogNumber, LogIndex)>,
    seal: &SealRow,
) -> Result<(), StorageError> {
    let mut index_rows = transaction.open_table(INDEX).map_err(StorageError::segment(path))?;
    let mut range_rows = transaction.open_table(RANGES).map_err(StorageError::segment(path))?;
    for (log, index) in indexes {
        for (base_offset, chunk) in &index.chunks {
            let key = (log.0, *base_offset);
            index_rows.insert(key, chunk.as_slice()).map_err(StorageError::segment(path))?;
        }
        if !index.aborted_chunks.is_empty() {
            let mut aborted_rows = transaction.open_table(ABORTED).map_err(StorageError::segment(path))?;
            for (last_offset, chunk) in &index.aborted_chunks {
                let key = (log.0, *last_offset);
                aborted_rows.insert(key, chunk.as_slice()).map_err(StorageError::segment(path))?;
            }
        }
        let range = index.range.encode();
        range_rows.insert(log.0, range.as_slice()).map_err(StorageError::segment(path))?;
    }
    let mut rows = transaction.open_table(SEGMENT).map_err(StorageError::segment(path))?;
    let seal = seal.encode();
    rows.insert(schema::SEGMENT_SEAL, seal.as_slice()).map_err(StorageError::segment(path))?;
    Ok(())
}
