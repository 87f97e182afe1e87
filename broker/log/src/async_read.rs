//! Reads logs without blocking the network threads.

use std::sync::Arc;

use millstream_base::blocking::blocking;
use millstream_base::ids::Offset;
use millstream_record::{Record, RecordBatch, RecordIter, TimestampType};

use super::batch::{IndexEntry, OPENED_BYTES_MAX};
use super::partition::Log;
use super::read::{ReadError, ReadOutcome, ReadRequest};
use super::read_committed::CommittedRead;
use super::stored_bytes::StoredBytes;
use crate::decompression::Decompression;

/// Most batches that one lookup by timestamp opens. It opens several only if clients wrote wrong headers.
const SEARCHED_BATCHES_MAX: usize = 8;

/// A record found by its timestamp.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct RecordAtTime {
    pub offset: Offset,
    pub timestamp: i64,
}

impl RecordAtTime {
    /// Returns the later of two records, or the first if their timestamps are equal.
    fn later(self, next: Self) -> Self {
        if next.timestamp > self.timestamp { next } else { self }
    }
}

impl Log {
    /// Reads whole batches: from memory if they are cached, otherwise from disk on a thread that may block.
    pub async fn read(self: &Arc<Self>, request: ReadRequest) -> Result<ReadOutcome, ReadError> {
        if let Some(outcome) = self.read_cached(&request)? {
            return Ok(outcome);
        }
        let log = Arc::clone(self);
        blocking(move || log.read_blocking(&request)).await
    }

    /// Does the same as `read` for a client. `takes_files` is that of `read_stored`.
    pub async fn fetch(
        self: &Arc<Self>,
        request: ReadRequest,
        takes_files: bool,
    ) -> Result<ReadOutcome<StoredBytes>, ReadError> {
        if let Some(outcome) = self.read_cached(&request)? {
            return Ok(outcome.into());
        }
        let log = Arc::clone(self);
        blocking(move || log.read_stored(&request, takes_files)).await
    }

    /// Like `fetch`, and returns the aborted transactions that have records in the result, by first offset. Both come
    /// from one state of the log.
    pub async fn fetch_committed(
        self: &Arc<Self>,
        request: ReadRequest,
        takes_files: bool,
    ) -> Result<CommittedRead<StoredBytes>, ReadError> {
        if let Some((outcome, aborted)) = self.read_committed_cached(&request)? {
            return Ok((outcome.into(), aborted));
        }
        let log = Arc::clone(self);
        blocking(move || log.read_committed_blocking(&request, takes_files)).await
    }

    /// Returns the first readable record between the bounds whose timestamp is at least `timestamp`.
    pub async fn record_at_time(
        self: &Arc<Self>,
        decompression: &Decompression,
        timestamp: i64,
        lower_bound: Offset,
        upper_bound: Offset,
    ) -> Result<Option<RecordAtTime>, ReadError> {
        let (mut from, mut last) = (self.log_start_offset().max(lower_bound), None);
        for _ in 0..SEARCHED_BATCHES_MAX {
            let searched = Arc::clone(self);
            let found = blocking(move || searched.offset_for_timestamp(timestamp, from)).await;
            let Some(batch) = found.map_err(ReadError::Storage)? else { return Ok(None) };
            let Some(opened) =
                self.open_batch(decompression, batch, from, upper_bound, Wanted::From(timestamp)).await?
            else {
                return Ok(None);
            };
            if opened.record.is_some() {
                return Ok(opened.record);
            }
            // The matching record was deleted, or the header is wrong.
            (from, last) = (Offset(batch.end_offset()), Some(opened.last));
        }
        Ok(last)
    }

    /// Returns the readable record with the largest timestamp between the bounds.
    pub async fn latest_record(
        self: &Arc<Self>,
        decompression: &Decompression,
        lower_bound: Offset,
        upper_bound: Offset,
    ) -> Result<Option<RecordAtTime>, ReadError> {
        let (mut from, mut latest): (_, Option<RecordAtTime>) =
            (self.log_start_offset().max(lower_bound), None);
        loop {
            let searched = Arc::clone(self);
            let found = blocking(move || searched.max_timestamp(from)).await;
            let Some(batch) = found.map_err(ReadError::Storage)? else { return Ok(latest) };
            let Some(opened) =
                self.open_batch(decompression, batch, from, upper_bound, Wanted::Latest).await?
            else {
                return Ok(latest);
            };
            let is_whole = batch.base_offset >= from.0;
            let record = opened.record.or(is_whole.then_some(opened.last));
            latest = [latest, record].into_iter().flatten().reduce(RecordAtTime::later);
            if is_whole {
                return Ok(latest);
            }
            // The log starts within this batch, perhaps after its latest record. So another batch may have the latest
            // one.
            from = Offset(batch.end_offset());
        }
    }

    /// Opens a batch that was found by its timestamp, and searches it for a record at or after offset `from`. Returns
    /// `None` if the batch ends after `upper_bound`.
    async fn open_batch(
        self: &Arc<Self>,
        decompression: &Decompression,
        batch: IndexEntry,
        from: Offset,
        upper_bound: Offset,
        wanted: Wanted,
    ) -> Result<Option<Opened>, ReadError> {
        let from = Offset(batch.base_offset).max(from);
        let request = ReadRequest { from, upper_bound, bytes_max: 0, min_one_batch: true };
        let outcome = self.read(request).await?;
        let appended = batch.max_timestamp;
        Ok(decompression.run(move || search_batch(&outcome.data.concat(), wanted, from, appended)).await)
    }
}

/// Returns the first record of a batch from offset `from` on whose timestamp is at least `timestamp`, or else the first
/// one with the largest timestamp. Decompresses the batch.
pub fn record_in(batch: &RecordBatch<'_>, from: Offset, timestamp: Option<i64>) -> Option<RecordAtTime> {
    search_batch(batch.bytes(), timestamp.map_or(Wanted::Latest, Wanted::From), from, batch.max_timestamp())?
        .record
}

/// The record to search for in a batch.
#[derive(Debug, Clone, Copy)]
enum Wanted {
    /// The first record whose timestamp is at least this.
    From(i64),
    /// The first record with the largest timestamp.
    Latest,
}

/// Result of searching a batch.
struct Opened {
    record: Option<RecordAtTime>,
    /// Last offset and largest timestamp from the header: a safe answer if no record matches.
    last: RecordAtTime,
}

/// Searches a batch for a record at or after offset `from`. Records without a timestamp count as appended at
/// `appended`.
fn search_batch(bytes: &[u8], wanted: Wanted, from: Offset, appended: i64) -> Option<Opened> {
    let (batch, _) = RecordBatch::split_first(bytes).ok()?;
    let last = RecordAtTime { offset: Offset(batch.last_offset()), timestamp: batch.max_timestamp() };
    let at_start = |timestamp| Some(Opened { record: Some(RecordAtTime { offset: from, timestamp }), last });
    if batch.timestamp_type() == TimestampType::LogAppendTime {
        return at_start(batch.max_timestamp());
    }
    if batch.max_timestamp() < 0 {
        return at_start(appended);
    }
    // The producer sent a batch that can't be opened: only its header is known.
    let Ok(section) = batch.uncompressed_records(OPENED_BYTES_MAX) else {
        return Some(Opened { record: Some(last), last });
    };
    let at = |record: Record<'_>| RecordAtTime {
        offset: Offset(batch.offset_of(&record)),
        timestamp: batch.timestamp_of(&record),
    };
    let mut records = RecordIter::new(&section).map_while(Result::ok).map(at);
    let record = match wanted {
        Wanted::From(timestamp) => {
            records.find(|record| record.offset >= from && record.timestamp >= timestamp)
        }
        Wanted::Latest => records.filter(|record| record.offset >= from).reduce(RecordAtTime::later),
    };
    Some(Opened { record, last })
}
