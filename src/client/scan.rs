//! Reads all that a partition has.

use std::ops::ControlFlow;
use std::sync::Arc;

use bytes::Bytes;
use millstream_record::{RecordBatch, RecordIter};
use millstream_runtime::stage::{FetchedPartition, TopicPartition};

use super::cluster::Cluster;
use super::error::ClientError;
use super::fetcher::Fetcher;
use super::offsets::{TIMESTAMP_EARLIEST, high_watermarks, offsets_at};
use super::topic_ids::TopicIds;
use super::transport::Connector;

/// The size limit of an uncompressed batch whose records are read.
const BATCH_BYTES_MAX: usize = 64 << 20;

/// Passes the committed batches of a partition to `visit`, without markers. Returns the value with which `visit` ends
/// that early.
pub(crate) async fn each_batch<C: Connector, T>(
    cluster: &Arc<Cluster<C>>,
    partition: &TopicPartition,
    mut visit: impl FnMut(&RecordBatch<'_>) -> Result<ControlFlow<T>, String>,
) -> Result<Option<T>, ClientError> {
    let partitions = std::slice::from_ref(partition);
    let topics = Arc::new(TopicIds::find(cluster, partitions).await?);
    let start = offsets_at(cluster, partitions, TIMESTAMP_EARLIEST).await?;
    // Includes the records of open transactions. They may still count, so this waits until they are decided.
    let end = high_watermarks(cluster, partitions).await?[partition];
    let mut fetcher = Fetcher::new(Arc::clone(cluster), topics, partitions, &start);
    let mut at = start[partition];
    // The loop ends, because compaction never removes the last record: it is the newest one of its key.
    while at < end {
        for FetchedPartition { position, batches, .. } in fetcher.next().await? {
            let unreadable =
                |reason: String| ClientError::FetchedBatch { partition: partition.clone(), position, reason };
            for batch in RecordBatch::batches(&batches) {
                let batch = batch.map_err(|error| unreadable(error.to_string()))?;
                at = at.max(batch.next_offset());
                if !batch.is_control()
                    && let ControlFlow::Break(found) = visit(&batch).map_err(unreadable)?
                {
                    return Ok(Some(found));
                }
            }
        }
    }
    Ok(None)
}

/// Passes the key and the value of each committed record with a key to `visit`.
pub(crate) async fn each_keyed_record<C: Connector>(
    cluster: &Arc<Cluster<C>>,
    partition: &TopicPartition,
    mut visit: impl FnMut(&[u8], Option<&[u8]>),
) -> Result<(), ClientError> {
    let open = |batch: &RecordBatch<'_>| {
        let section = batch.uncompressed_records(BATCH_BYTES_MAX).map_err(|error| error.to_string())?;
        for record in RecordIter::new(&section) {
            let record = record.map_err(|error| error.to_string())?;
            if let Some(key) = record.key {
                visit(key, record.value);
            }
        }
        Ok(ControlFlow::<()>::Continue(()))
    };
    each_batch(cluster, partition, open).await.map(drop)
}

/// Returns the last value of a key, or None if it was deleted. Reads the whole partition, which compaction keeps
/// short.
pub(crate) async fn last_value<C: Connector>(
    cluster: &Arc<Cluster<C>>,
    partition: &TopicPartition,
    key: &[u8],
) -> Result<Option<Bytes>, ClientError> {
    let mut last = None;
    let take = |found: &[u8], value: Option<&[u8]>| {
        if found == key {
            last = value.map(Bytes::copy_from_slice);
        }
    };
    each_keyed_record(cluster, partition, take).await?;
    Ok(last)
}
