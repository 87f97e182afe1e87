//! Writes the segments of a compaction: as many as needed, one log after the other, each of the usual size.

use std::ops::Range;
use std::path::PathBuf;
use std::sync::Arc;

use parking_lot::Mutex;

use super::SpansByLog;
use crate::aborted::AbortedTransaction;
use crate::batch::IndexEntry;
use crate::disk::Access;
use crate::error::StorageError;
use crate::partition::{CompactedSegments, DirShared, Log};
use crate::roll::UNFINISHED_SUFFIX;
use crate::schema::{self, FORMAT_VERSION, SegmentHeader, SegmentKind};
use crate::segment::{Segment, open_writable};
use crate::segment_builder::SegmentBuilder;
use crate::span::Span;

/// Bytes that are written between two checks of the free space.
const SPACE_CHECK_BYTES: u64 = 4 << 20;

pub(super) struct Output<'a> {
    pub(super) shared: &'a DirShared,
    /// Free segment numbers below that of the newest segment.
    numbers: Range<u32>,
    current: Option<Current>,
    log: Option<CurrentLog>,
    finished: Vec<Arc<Segment>>,
    spans: SpansByLog,
    finished_bytes: u64,
    /// Size at which a segment is full, if there is a number for another one.
    segment_bytes: u64,
    /// Entries in the current segment.
    entries: usize,
    /// Bytes written since the last check of the free space.
    unchecked_bytes: u64,
    is_complete: bool,
}

/// The segment that is being written.
struct Current {
    segment: Segment,
    unfinished: PathBuf,
    builder: SegmentBuilder,
}

/// The log that is being written, and its part of the current segment.
struct CurrentLog {
    log: Arc<Log>,
    /// Offsets that the old segments have of the log.
    offsets: Range<i64>,
    compacted_end: i64,
    /// First offset of the log's part of the current segment.
    first_offset: i64,
    entries: Vec<IndexEntry>,
    /// The aborted transactions whose markers are still to be written, ascending by marker.
    aborted: Vec<AbortedTransaction>,
}

impl<'a> Output<'a> {
    /// Creates an output for logs with `bytes` in total. If there aren't enough `numbers` for segments of the usual
    /// size, the segments are larger.
    pub(super) fn new(shared: &'a DirShared, numbers: Range<u32>, bytes: u64) -> Self {
        let count = u64::from(numbers.end - numbers.start);
        let segment_bytes = shared.config.segment_bytes.max(bytes / count.max(1));
        Self {
            segment_bytes,
            shared,
            numbers,
            current: None,
            log: None,
            finished: Vec::new(),
            spans: SpansByLog::new(),
            finished_bytes: 0,
            entries: 0,
            unchecked_bytes: 0,
            is_complete: false,
        }
    }

    pub(super) fn newest_number(&self) -> u32 {
        self.numbers.end
    }

    pub(super) fn bytes(&self) -> u64 {
        self.finished_bytes + self.current.as_ref().map_or(0, |current| current.builder.bytes())
    }

    /// Begins a log. Below `compacted_end`, only the batches that are written here remain. So the aborted transactions
    /// that end there have no records any more.
    pub(super) fn begin_log(
        &mut self,
        log: &Arc<Log>,
        segments: &[Arc<Segment>],
        compacted_end: i64,
        aborted: &[AbortedTransaction],
    ) {
        let inner = log.inner();
        let parts: Vec<_> = segments.iter().filter_map(|segment| inner.offsets_in(segment)).collect();
        let start = parts.first().map_or(0, |first| first.start).max(inner.state.log_start_offset.0);
        let end = parts.last().map_or(start, |last| last.end);
        drop(inner);
        let left = aborted.iter().filter(|transaction| transaction.last_offset.0 >= compacted_end);
        let mut aborted: Vec<AbortedTransaction> = left.copied().collect();
        aborted.sort_unstable_by_key(|transaction| transaction.last_offset);
        let log = log.clone();
        let (offsets, entries) = (start..end, Vec::new());
        self.log = Some(CurrentLog { log, offsets, compacted_end, first_offset: start, entries, aborted });
    }

    pub(super) fn put(&mut self, entry: &IndexEntry, bytes: &[u8]) -> Result<(), StorageError> {
        self.check_room(bytes.len() as u64)?;
        if self.is_full() {
            self.end_part(entry.base_offset);
            self.finish_segment()?;
        }
        if self.current.is_none() {
            self.current = Some(self.open()?);
        }
        let current = self.current.as_mut().expect("it was opened if there was none");
        let position = current.builder.put(bytes)?;
        let log = self.log.as_mut().expect("a batch is put into a log that was begun");
        // The log start may lie within its first batch.
        if log.entries.is_empty() {
            log.first_offset = log.first_offset.min(entry.base_offset);
        }
        log.entries.push(IndexEntry { position, ..*entry });
        self.entries += 1;
        Ok(())
    }

    /// Returns true if the current segment has enough bytes or entries. Entries are limited because the whole index
    /// is held in memory: here, and later when all of it is read.
    fn is_full(&self) -> bool {
        let is_large = |current: &Current| {
            current.builder.bytes() >= self.segment_bytes
                || self.entries >= self.shared.config.segment_entries_max
        };
        self.current.as_ref().is_some_and(is_large) && !self.numbers.is_empty()
    }

    /// Returns an error if the disk is nearly full. Other writes may have filled it since the compaction began, and a
    /// full disk fails the log dir.
    fn check_room(&mut self, bytes: u64) -> Result<(), StorageError> {
        self.unchecked_bytes += bytes;
        if self.unchecked_bytes < SPACE_CHECK_BYTES {
            return Ok(());
        }
        self.unchecked_bytes = 0;
        match self.shared.space.has_room_for(SPACE_CHECK_BYTES, &*self.shared.disk, &self.shared.path) {
            true => Ok(()),
            false => Err(StorageError::NoRoom { path: self.shared.path.clone() }),
        }
    }

    pub(super) fn end_log(&mut self) {
        let end = self.log.as_ref().map_or(0, |log| log.offsets.end);
        self.end_part(end);
        self.log = None;
    }

    /// Ends the log's part of the current segment at offset `end`.
    fn end_part(&mut self, end: i64) {
        let (Some(current), Some(log)) = (&mut self.current, &mut self.log) else { return };
        if !log.entries.is_empty() {
            let offsets = log.first_offset..end;
            let marked = log.aborted.partition_point(|transaction| transaction.last_offset.0 < end);
            let aborted: Vec<AbortedTransaction> = log.aborted.drain(..marked).collect();
            let (number, compacted_end) = (log.log.number, log.compacted_end.min(end));
            current.builder.end_log(number, &log.entries, &aborted, offsets, compacted_end);
            log.entries.clear();
            log.first_offset = end;
            self.spans.entry(number).or_insert_with(|| (log.log.clone(), Vec::new()));
        }
    }

    fn open(&mut self) -> Result<Current, StorageError> {
        let number = self.numbers.next().expect("a segment is full only if a number is left");
        let name = schema::segment_file_name(number);
        let unfinished = self.shared.path.join(name + UNFINISHED_SUFFIX);
        let database = open_writable(&*self.shared.disk, &unfinished, Access::Create)?;
        let header = SegmentHeader {
            format_version: FORMAT_VERSION,
            number,
            first_commit: 0,
            next_log_number: 0,
            kind: SegmentKind::Compacted,
            older: Vec::new(),
        };
        let id = self.shared.next_segment_id();
        let segment = Segment::writable(number, id, unfinished.clone(), database);
        let builder = segment.write(|database| SegmentBuilder::begin(database, &unfinished, &header))?;
        Ok(Current { segment, unfinished, builder })
    }

    fn finish_segment(&mut self) -> Result<(), StorageError> {
        let Some(Current { segment: writable, unfinished, builder }) = self.current.take() else {
            return Ok(());
        };
        self.entries = 0;
        let (ranges, bytes) = builder.finish(0)?;
        writable.close_writable()?;
        let path = self.shared.path.join(schema::segment_file_name(writable.number));
        let segment = Arc::new(Segment::sealed(writable.number, writable.id, path.clone()));
        segment.set_bytes(bytes);
        segment.set_kind(SegmentKind::Compacted);
        self.shared.disk.rename(&unfinished, &path).map_err(StorageError::io("rename", &unfinished))?;
        for (log, range) in ranges {
            let (_, spans) = self.spans.get_mut(&log).expect("its part was ended");
            spans.push(Span::sealed(segment.clone(), &range));
        }
        self.finished.push(segment);
        self.finished_bytes += bytes;
        Ok(())
    }

    /// Completes the files. They take effect only after the writer has committed them.
    pub(super) fn finish(mut self) -> Result<CompactedSegments, StorageError> {
        self.finish_segment()?;
        let path = &self.shared.path;
        self.shared.disk.sync_dir(path).map_err(StorageError::io("sync", path))?;
        self.is_complete = true;
        let logs = std::mem::take(&mut self.spans).into_values().collect();
        Ok(CompactedSegments { segments: std::mem::take(&mut self.finished), logs: Mutex::new(logs) })
    }
}

impl Drop for Output<'_> {
    /// Removes the files of a failed compaction, to which nothing refers. If that fails, the next open removes them.
    fn drop(&mut self) {
        if self.is_complete {
            return;
        }
        if let Some(current) = self.current.take() {
            drop(current.builder);
            drop(current.segment);
            let _ = self.shared.disk.remove(&current.unfinished);
        }
        for segment in &self.finished {
            let _ = self.shared.disk.remove(&segment.path);
        }
    }
}
