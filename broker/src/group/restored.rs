//! The records of `__consumer_offsets` for a cluster that is restored from a backup.

use bytes::Bytes;
use millstream_record::{RecordBatch, RecordIter};

use super::{GroupRecord, record_codec};
use crate::coordinator::LogRecord;
use crate::log::batch::{OPENED_BYTES_MAX, finish_replacement, replacement_builder};

/// Returns the batches with only their committed offsets: the members are gone, and open transactions are aborted.
/// The offsets count as committed at `now_ms`, so that those of an old backup don't expire at once.
pub(crate) fn only_offsets(batches: &[u8], now_ms: i64) -> Option<Vec<u8>> {
    let mut kept = Vec::new();
    for batch in RecordBatch::batches(batches) {
        let batch = batch.ok()?;
        let mut builder = replacement_builder(&batch, OPENED_BYTES_MAX).ok()?;
        for record in RecordIter::new(&batch.uncompressed_records(OPENED_BYTES_MAX).ok()?) {
            let record = record.ok()?;
            let key = Bytes::copy_from_slice(record.key.unwrap_or_default());
            let decoded =
                record_codec::decode(&LogRecord { key, value: record.value.map(Bytes::copy_from_slice) });
            let Ok(Some(GroupRecord::OffsetCommit { key, mut value })) = decoded else { continue };
            if let Some(offset) = &mut value {
                offset.commit_timestamp_ms = now_ms;
                offset.expire_timestamp_ms = None;
            }
            let LogRecord { key, value } = record_codec::encode(&GroupRecord::OffsetCommit { key, value });
            builder.append(batch.timestamp_of(&record), Some(&key), value.as_deref(), []).ok()?;
        }
        kept.extend(finish_replacement(builder).ok()?);
    }
    Some(kept)
}
