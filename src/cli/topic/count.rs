//! Counts the committed records of a topic. Offsets don't tell their number: markers and aborted records have offsets,
//! too, and compaction and plugins leave gaps. So this fetches the batches, and reads their headers.

use std::collections::BTreeMap;
use std::ops::Range;

use millstream_client::AbortedTransactions;
use millstream_record::RecordBatch;
use millstream_wire::fetch_request::{FetchPartition, FetchRequest, FetchTopic};
use millstream_wire::fetch_response::AbortedTransaction;

use crate::kafka::connection::{Connection, Requests};
use crate::terminal::clock::Stopwatch;

/// A topic is not counted if it has more offsets or bytes, or if that takes longer.
const OFFSETS_MAX: i64 = 2_000_000;
const BYTES_MAX: usize = 64 << 20;
const SECONDS_MAX: f64 = 3.0;

/// The last version that names topics instead of their ids.
const FETCH_VERSION: i16 = 12;
const FETCH_BYTES_MAX: i32 = 4 << 20;
const READ_COMMITTED: i8 = 1;

/// The part of a partition that is not counted yet.
pub(super) struct Uncounted<'a> {
    pub(super) partition: i32,
    /// The leader's address.
    pub(super) leader: &'a str,
    pub(super) offsets: Range<i64>,
}

/// Returns the number of records. None if the topic is too large, or can't be read.
pub(super) fn count(connection: &Connection, topic: &str, partitions: Vec<Uncounted<'_>>) -> Option<i64> {
    let offsets = partitions.iter().map(|part| part.offsets.end.saturating_sub(part.offsets.start));
    if offsets.fold(0, i64::saturating_add) > OFFSETS_MAX {
        return None;
    }
    let counting = Stopwatch::start();
    let mut clients: BTreeMap<&str, Requests<'_>> = BTreeMap::new();
    let mut records = 0;
    let mut bytes = 0;
    for mut part in partitions {
        while !part.offsets.is_empty() {
            if bytes > BYTES_MAX || counting.seconds() > SECONDS_MAX {
                return None;
            }
            let client = clients.remove(part.leader).or_else(|| connection.requests_to(part.leader).ok())?;
            let request = request(topic, &part);
            records += client.call_any(&request, FETCH_VERSION, |response| {
                let found = response.responses.into_iter().next()?.partitions.into_iter().next()?;
                let aborted = found.aborted_transactions.unwrap_or_default();
                let batches = found.records?;
                bytes += batches.len();
                count_batches(&batches.contiguous(), aborted, &mut part.offsets)
            })?;
            clients.insert(part.leader, client);
        }
    }
    Some(records)
}

fn request<'a>(topic: &'a str, part: &Uncounted<'_>) -> FetchRequest<'a> {
    let partition = FetchPartition {
        partition: part.partition,
        fetch_offset: part.offsets.start,
        partition_max_bytes: FETCH_BYTES_MAX,
        ..Default::default()
    };
    FetchRequest {
        max_wait_ms: 1_000,
        min_bytes: 1,
        max_bytes: FETCH_BYTES_MAX,
        isolation_level: READ_COMMITTED,
        topics: vec![FetchTopic { topic: topic.into(), partitions: vec![partition], ..Default::default() }],
        ..Default::default()
    }
}

/// Counts the committed records at these offsets, and removes the batches from the range. None if there are no batches.
fn count_batches(batches: &[u8], aborted: Vec<AbortedTransaction>, offsets: &mut Range<i64>) -> Option<i64> {
    let mut aborted = AbortedTransactions::new(aborted);
    let first = offsets.start;
    let mut records = 0;
    // The last batch may be cut off.
    for batch in RecordBatch::batches(batches).map_while(Result::ok) {
        let within =
            batch.next_offset().min(offsets.end).saturating_sub(batch.base_offset().max(offsets.start));
        if !aborted.include(&batch) && !batch.is_control() {
            // The log may begin inside of a batch.
            records += i64::from(batch.records_count()).min(within).max(0);
        }
        offsets.start = offsets.start.max(batch.next_offset());
    }
    (offsets.start > first).then_some(records)
}
