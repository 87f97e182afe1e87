//! Decodes the fetched batches of a partition, and picks records. This runs on a blocking thread, in short turns.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use millstream_api::records::Direction;
use millstream_client::TopicClient;
use millstream_record::{Record, RecordBatch, RecordIter};
use tokio::sync::Semaphore;
use tokio::time::Instant;

use super::lane::{Chunk, Lane};
use crate::refusal::{Refused, unprocessable};

/// The size limit of an uncompressed batch whose records are read.
const BATCH_BYTES_MAX: usize = 128 << 20;
/// The number of records that are judged together.
const GROUP_RECORDS: usize = 256;
/// After this time, a turn ends with the next group.
const TURN_TIME: Duration = Duration::from_millis(500);
const PAGE_FETCH_BYTES: i32 = 128 << 10;
const SCAN_FETCH_BYTES: i32 = 1 << 20;

/// A record of a fetched batch.
pub struct Found<'a> {
    pub partition: i32,
    pub offset: i64,
    pub timestamp: i64,
    pub record: Record<'a>,
}

/// True to keep a record. An error is the reason why the record can't be judged.
pub type Verdict = Result<bool, String>;

/// Decides which records a request returns, and in which form.
pub trait Selector: Send + Sync + 'static {
    type Item: Send + 'static;

    /// Returns a verdict for each record. The records belong to one partition, and their offsets ascend.
    fn judge(&self, records: &[Found<'_>]) -> Result<Vec<Verdict>, Refused> {
        Ok(vec![Ok(true); records.len()])
    }

    /// Returns the item of a record that is kept, and about how many bytes it has.
    fn item(&self, found: &Found<'_>) -> (Self::Item, usize);
}

/// A step ends as soon as it has selected this many records or bytes.
#[derive(Debug, Clone, Copy)]
pub struct Room {
    pub records: usize,
    pub bytes: usize,
}

pub struct Selected<T> {
    pub offset: i64,
    pub timestamp: i64,
    pub bytes: usize,
    pub item: T,
}

/// The result of a step.
pub struct Selection<T> {
    /// In the direction of reading.
    pub items: VecDeque<Selected<T>>,
    item_bytes: usize,
    /// The position of the lane after the step.
    position: i64,
    /// The number of records that were judged, and the time of the last one.
    pub records: u64,
    pub last_timestamp: Option<i64>,
    pub fetched_bytes: usize,
    pub failed: u64,
    pub first_failure: Option<String>,
}

pub struct Reader {
    pub topic: TopicClient,
    threads: Arc<Semaphore>,
    fetch_bytes: i32,
}

impl Reader {
    pub fn for_pages(topic: TopicClient, threads: Arc<Semaphore>) -> Self {
        Self { topic, threads, fetch_bytes: PAGE_FETCH_BYTES }
    }

    pub fn for_scans(topic: TopicClient, threads: Arc<Semaphore>) -> Self {
        Self { topic, threads, fetch_bytes: SCAN_FETCH_BYTES }
    }

    /// Reads the next records of a lane that has unread offsets. The lane moves only if this returns them.
    pub async fn step<S: Selector>(
        &self,
        lane: &mut Lane,
        direction: Direction,
        selector: &Arc<S>,
        room: Room,
    ) -> Result<Selection<S::Item>, Refused> {
        let chunk = lane.fetch(&self.topic, direction, self.fetch_bytes).await?;
        let thread = Arc::clone(&self.threads).acquire_owned().await.expect("the semaphore is never closed");
        let selector = Arc::clone(selector);
        let selected = tokio::task::spawn_blocking(move || {
            let _thread = thread;
            let until = Instant::now() + TURN_TIME;
            Turn { chunk: &chunk, direction, selector: &*selector, room, until }.select()
        });
        let selection = selected.await??;
        lane.skip_to(direction, selection.position);
        Ok(selection)
    }
}

struct Turn<'a, S> {
    chunk: &'a Chunk,
    direction: Direction,
    selector: &'a S,
    room: Room,
    until: Instant,
}

impl<S: Selector> Turn<'_, S> {
    fn select(&self) -> Result<Selection<S::Item>, Refused> {
        let Chunk { offsets, batches, bytes, .. } = self.chunk;
        let mut selection = Selection {
            items: VecDeque::new(),
            item_bytes: 0,
            position: 0,
            records: 0,
            last_timestamp: None,
            fetched_bytes: *bytes,
            failed: 0,
            first_failure: None,
        };
        for bytes in self.in_order(batches.iter().collect()) {
            let batch = RecordBatch::new(bytes).map_err(|error| self.unreadable(offsets.start, &error))?;
            if !batch.is_control() && !self.select_in(&batch, &mut selection)? {
                return Ok(selection);
            }
        }
        selection.position = if self.direction == Direction::Older { offsets.start } else { offsets.end };
        Ok(selection)
    }

    /// Returns false if the turn ends within this batch.
    fn select_in(
        &self,
        batch: &RecordBatch<'_>,
        selection: &mut Selection<S::Item>,
    ) -> Result<bool, Refused> {
        let section = batch.uncompressed_records(BATCH_BYTES_MAX);
        let section = section.map_err(|error| self.unreadable(batch.base_offset(), &error))?;
        for group in self.in_order(self.groups(batch, &section)?) {
            let records =
                RecordIter::new(group).take(GROUP_RECORDS).map_while(Result::ok).map(|record| Found {
                    partition: self.chunk.partition,
                    offset: batch.offset_of(&record),
                    timestamp: batch.timestamp_of(&record),
                    record,
                });
            let found: Vec<_> = records.take_while(|found| found.offset < self.chunk.offsets.end).collect();
            let verdicts = self.selector.judge(&found)?;
            for (found, verdict) in self.in_order(found.iter().zip(verdicts).collect()) {
                self.add(found, verdict, selection);
                if selection.items.len() >= self.room.records || selection.item_bytes >= self.room.bytes {
                    return Ok(false);
                }
            }
            if selection.records > 0 && Instant::now() >= self.until {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// Returns the beginning of each group of the chunk's records. A list of all records could be many times larger
    /// than the batch.
    fn groups<'s>(&self, batch: &RecordBatch<'_>, section: &'s [u8]) -> Result<Vec<&'s [u8]>, Refused> {
        let (mut records, mut groups, mut count) = (RecordIter::new(section), Vec::new(), 0);
        loop {
            let rest = records.rest();
            let Some(record) = records.next() else { return Ok(groups) };
            let record = record.map_err(|error| self.unreadable(batch.base_offset(), &error))?;
            if self.chunk.offsets.contains(&batch.offset_of(&record)) {
                if count % GROUP_RECORDS == 0 {
                    groups.push(rest);
                }
                count += 1;
            }
        }
    }

    fn add(&self, found: &Found<'_>, verdict: Verdict, selection: &mut Selection<S::Item>) {
        let Found { partition, offset, timestamp, .. } = *found;
        selection.position = if self.direction == Direction::Older { offset } else { offset + 1 };
        selection.records += 1;
        selection.last_timestamp = Some(timestamp);
        match verdict {
            Ok(true) => {
                let (item, bytes) = self.selector.item(found);
                selection.item_bytes += bytes;
                selection.items.push_back(Selected { offset, timestamp, bytes, item });
            }
            Ok(false) => {}
            Err(reason) => {
                selection.failed += 1;
                let placed = || format!("partition {partition} offset {offset}: {reason}");
                selection.first_failure.get_or_insert_with(placed);
            }
        }
    }

    fn in_order<T>(&self, mut ascending: Vec<T>) -> Vec<T> {
        if self.direction == Direction::Older {
            ascending.reverse();
        }
        ascending
    }

    fn unreadable(&self, offset: i64, error: &dyn std::error::Error) -> Refused {
        let partition = self.chunk.partition;
        let why = format!("can't read the batch at offset {offset} of partition {partition}: {error}");
        unprocessable(why)
    }
}
