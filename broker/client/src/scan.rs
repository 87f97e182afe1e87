//! Reads a partition from its beginning to its end, or between two offsets.

use std::ops::{ControlFlow, Range};
use std::sync::Arc;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use millstream_port::{FetchedPartition, TopicPartition};
use millstream_record::{RecordBatch, RecordIter};

use super::cluster::Cluster;
use super::error::ClientError;
use super::fetcher::Fetcher;
use super::offsets::{Offsets, TIMESTAMP_EARLIEST, high_watermarks, offsets_at};
use super::topic_ids::TopicIds;

/// The size limit of an uncompressed batch whose records are read.
const BATCH_BYTES_MAX: usize = 64 << 20;

type VisitBatch<'a> = dyn FnMut(&RecordBatch<'_>) -> Result<ControlFlow<()>, String> + Send + 'a;
type VisitRecord<'a> = dyn FnMut(&[u8], Option<&[u8]>) + Send + 'a;

/// Passes the committed batches of a partition to `visit`, without markers. Returns true if `visit` has ended
/// the scan early.
pub fn each_batch<'a>(
    cluster: &'a Arc<Cluster>,
    partition: &'a TopicPartition,
    visit: &'a mut VisitBatch<'a>,
) -> BoxFuture<'a, Result<bool, ClientError>> {
    Box::pin(async move {
        let partitions = std::slice::from_ref(partition);
        let topics = Arc::new(TopicIds::find(cluster, partitions).await?);
        let start = offsets_at(cluster, partitions, TIMESTAMP_EARLIEST).await?[partition];
        // Includes the records of open transactions. They may still be committed, so this waits until the transactions
        // have ended.
        let end = high_watermarks(cluster, partitions).await?[partition];
        scan(cluster, topics, partition, start..end, visit).await
    })
}

/// Does the same from the first of these offsets on, until it has passed them. It may also pass some later batches.
pub fn each_batch_in<'a>(
    cluster: &'a Arc<Cluster>,
    partition: &'a TopicPartition,
    offsets: Range<i64>,
    visit: &'a mut VisitBatch<'a>,
) -> BoxFuture<'a, Result<bool, ClientError>> {
    Box::pin(async move {
        let topics = Arc::new(TopicIds::find(cluster, std::slice::from_ref(partition)).await?);
        scan(cluster, topics, partition, offsets, visit).await
    })
}

async fn scan(
    cluster: &Arc<Cluster>,
    topics: Arc<TopicIds>,
    partition: &TopicPartition,
    offsets: Range<i64>,
    visit: &mut VisitBatch<'_>,
) -> Result<bool, ClientError> {
    let start = Offsets::from_iter([(partition.clone(), offsets.start)]);
    let mut fetcher = Fetcher::new(Arc::clone(cluster), topics, std::slice::from_ref(partition), &start);
    let mut at = offsets.start;
    // The loop ends, because compaction never removes the last record: it is the newest one of its key.
    while at < offsets.end {
        for FetchedPartition { position, batches, .. } in fetcher.next().await? {
            let unreadable =
                |reason: String| ClientError::FetchedBatch { partition: partition.clone(), position, reason };
            for batch in RecordBatch::batches(&batches) {
                let batch = batch.map_err(|error| unreadable(error.to_string()))?;
                at = at.max(batch.next_offset());
                if !batch.is_control() && visit(&batch).map_err(unreadable)?.is_break() {
                    return Ok(true);
                }
            }
        }
    }
    Ok(false)
}

/// Passes the key and the value of each committed record with a key to `visit`.
pub fn each_keyed_record<'a>(
    cluster: &'a Arc<Cluster>,
    partition: &'a TopicPartition,
    visit: &'a mut VisitRecord<'a>,
) -> BoxFuture<'a, Result<(), ClientError>> {
    Box::pin(async move {
        let mut open = |batch: &RecordBatch<'_>| {
            let section = batch.uncompressed_records(BATCH_BYTES_MAX).map_err(|error| error.to_string())?;
            for record in RecordIter::new(&section) {
                let record = record.map_err(|error| error.to_string())?;
                if let Some(key) = record.key {
                    visit(key, record.value);
                }
            }
            Ok(ControlFlow::Continue(()))
        };
        each_batch(cluster, partition, &mut open).await.map(drop)
    })
}

/// Returns the last value of a key, or None if it was deleted. Reads the whole partition, which compaction keeps
/// short.
pub(crate) async fn last_value(
    cluster: &Arc<Cluster>,
    partition: &TopicPartition,
    key: &[u8],
) -> Result<Option<Bytes>, ClientError> {
    let mut last = None;
    let mut take = |found: &[u8], value: Option<&[u8]>| {
        if found == key {
            last = value.map(Bytes::copy_from_slice);
        }
    };
    each_keyed_record(cluster, partition, &mut take).await?;
    Ok(last)
}
