//! Finds the first record at or after a time.
//!
//! A broker's search also finds the markers of transactions, as Kafka's does. These have the time of their commit, so among
//! records with earlier event times, it stops at the first marker.

use std::ops::ControlFlow;
use std::sync::Arc;
use std::time::Duration;

use millstream_client::{ClientError, Cluster, TIMESTAMP_LATEST, each_batch_in, offsets_at, retry};
use millstream_record::{RecordBatch, RecordIter};
use millstream_runtime::stage::TopicPartition;
use tokio::time::timeout;

use crate::backend::Snapshot;
use crate::error::ResetError;
use crate::offsets::{RETRY_TIME_MAX, source_of};
use crate::reset::Planned;
use crate::reset::replay::Replay;

/// For one partition.
const SEARCH_TIME_MAX: Duration = Duration::from_secs(30);
const BATCH_BYTES_MAX: usize = 64 << 20;

/// Moves the offsets that the brokers have found for a time on to the first records that have it.
pub(super) async fn skip_markers(
    snapshot: &Snapshot,
    cluster: &Arc<Cluster>,
    time_ms: i64,
    planned: &mut [Planned],
    replay: &mut Replay,
) -> Result<(), ResetError> {
    for offset in planned.iter_mut().flat_map(|reset| &mut reset.offsets) {
        // Its readers skip to the end.
        if replay.rewritten.contains(&offset.topic) {
            continue;
        }
        // A view has the offsets of its source, which can be read without the view's plugin.
        let Some((source, _)) = source_of(snapshot, &offset.topic) else { continue };
        let partition = TopicPartition { topic: source.into(), partition: offset.partition };
        let from = offset.to;
        let search = retry(RETRY_TIME_MAX, || first_record(cluster, &partition, from, time_ms));
        let failure = match timeout(SEARCH_TIME_MAX, search).await {
            Ok(Ok(found)) => {
                offset.to = found;
                continue;
            }
            Ok(Err(error)) => format!("failed ({})", error.to_port_error()),
            Err(_) => format!("took over {SEARCH_TIME_MAX:?}"),
        };
        let message = format!(
            "the search for that time in {}-{} {failure}, so stages may begin with earlier records",
            offset.topic, offset.partition
        );
        return replay.refuse(message, "reset each stage to an offset".to_owned());
    }
    Ok(())
}

/// Searches from the broker's answer on. Returns the end of the partition if no record is that late.
async fn first_record(
    cluster: &Arc<Cluster>,
    partition: &TopicPartition,
    from: i64,
    time_ms: i64,
) -> Result<i64, ClientError> {
    let end = offsets_at(cluster, std::slice::from_ref(partition), TIMESTAMP_LATEST).await?[partition];
    let mut found = end.max(from);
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
    each_batch_in(cluster, partition, from..end, &mut visit).await?;
    Ok(found)
}

fn first_in(batch: &RecordBatch<'_>, time_ms: i64) -> Option<i64> {
    let section = batch.uncompressed_records(BATCH_BYTES_MAX).ok()?;
    let mut records = RecordIter::new(&section).map_while(Result::ok);
    records.find(|record| batch.timestamp_of(record) >= time_ms).map(|record| batch.offset_of(&record))
}
