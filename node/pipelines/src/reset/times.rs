//! Finds the first record at or after a time.
//!
//! A broker's search also finds the markers of transactions, as Kafka's does. These have the time of their commit, so among
//! records with earlier event times, it stops at the first marker.

use std::ops::{ControlFlow, Range};
use std::sync::Arc;
use std::time::Duration;

use millstream_client::{ClientError, Cluster, TIMESTAMP_LATEST, each_batch_in, offsets_at, retry};
use millstream_record::{RecordBatch, RecordIter};
use millstream_runtime::stage::{PortError, TopicPartition};
use tokio::time::timeout;

use crate::offsets::RETRY_TIME_MAX;

const SEARCH_TIME_MAX: Duration = Duration::from_secs(30);
const BATCH_BYTES_MAX: usize = 64 << 20;

/// Moves the offsets that the brokers have found for a time on to the first records that have it.
pub(super) async fn skip_markers(
    cluster: &Arc<Cluster>,
    partitions: &[TopicPartition],
    offsets: &mut [i64],
    time_ms: i64,
) -> Result<(), PortError> {
    let ends = retry(RETRY_TIME_MAX, || offsets_at(cluster, partitions, TIMESTAMP_LATEST)).await;
    let ends = ends.map_err(|error| error.to_port_error())?;
    for (partition, offset) in partitions.iter().zip(offsets) {
        let search = first_record(cluster, partition, *offset..ends[partition], time_ms);
        let Ok(found) = timeout(SEARCH_TIME_MAX, search).await else {
            return Err(PortError::Unavailable(format!(
                "the search for that time in {}-{} took over {SEARCH_TIME_MAX:?}; name an offset instead",
                partition.topic, partition.partition
            )));
        };
        *offset = found.map_err(|error| error.to_port_error())?;
    }
    Ok(())
}

/// Returns the end of the range if no record in it is that late.
async fn first_record(
    cluster: &Arc<Cluster>,
    partition: &TopicPartition,
    range: Range<i64>,
    time_ms: i64,
) -> Result<i64, ClientError> {
    let (from, mut found) = (range.start, range.end.max(range.start));
    let mut visit = |batch: &RecordBatch<'_>| {
        if batch.base_offset() <= from {
            // The broker has found a record.
            found = from;
        } else if batch.max_timestamp() >= time_ms {
            found = found.min(first_in(batch, time_ms).unwrap_or(batch.base_offset()));
        } else {
            return Ok(ControlFlow::Continue(()));
        }
        Ok(ControlFlow::Break(()))
    };
    each_batch_in(cluster, partition, range, &mut visit).await?;
    Ok(found)
}

fn first_in(batch: &RecordBatch<'_>, time_ms: i64) -> Option<i64> {
    let section = batch.uncompressed_records(BATCH_BYTES_MAX).ok()?;
    let mut records = RecordIter::new(&section).map_while(Result::ok);
    records.find(|record| batch.timestamp_of(record) >= time_ms).map(|record| batch.offset_of(&record))
}
