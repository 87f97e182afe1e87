//! Replaces batches that have no record for the reader. Ingest hooks, views and compaction drop records, so a batch may
//! have none from the requested offset on.
//!
//! Some clients advance only when they get records. If the last records of a batch are dropped, a client that has read
//! the others requests the offset after them, and gets the same batch again. sarama then requests the next offset, and
//! the next. librdkafka assumes that its limit cut off the first record. It doubles its limit each time, and at 1 GiB
//! it reports to the application that the message is too large. So such a batch is left out. If nothing else is left, a
//! transaction marker takes its place, which every client skips.
//!
//! **Invariant**: the markers of real transactions are returned unchanged. They have a record, so they are neither left
//! out nor replaced. A marker that is made here has no producer: it ends no transaction, also if the batches in its
//! place belong to one.

use bytes::Bytes;
use millstream_record::{
    Compression, EndTransactionMarker, HEADER_BYTES, NO_PRODUCER_EPOCH, NO_PRODUCER_ID, RecordBatch,
    RecordBatchMut, RecordIter,
};

use crate::ids::Offset;
use crate::log::batch::OPENED_BYTES_MAX;
use crate::log::whole_batches;
use crate::memory::Decompression;

/// Returns the batches that were read from `offset` on. Leaves out the first one, which begins at `first_offset`, if it
/// has no record from `offset` on. If no batch has a record, returns a transaction marker at the last of their offsets.
pub(in crate::api) async fn readable_from(
    offset: Offset,
    first_offset: Offset,
    chunks: Vec<Bytes>,
    decompression: &Decompression,
) -> Vec<Bytes> {
    // Nearly always, a reader requests a batch from its first offset.
    if first_offset >= offset {
        return marked_if_empty(chunks);
    }
    let Ok(mut batches) = whole_batches(chunks.clone()) else { return chunks };
    let Some(first) = batches.first().cloned().filter(|first| has_gaps(first)) else { return chunks };
    let opened = first.clone();
    let has_records = match is_compressed(&first) {
        true => decompression.run(move || has_records_from(&opened, offset)).await,
        false => has_records_from(&opened, offset),
    };
    if has_records {
        return chunks;
    }
    batches.remove(0);
    match RecordBatch::new(&first) {
        Ok(first) if batches.is_empty() => vec![marker_at(&first).into()],
        _ => marked_if_empty(batches),
    }
}

/// True if some of the batch's offsets have no record.
fn has_gaps(batch: &[u8]) -> bool {
    RecordBatch::new(batch).is_ok_and(|batch| batch.records_count() <= batch.last_offset_delta())
}

fn is_compressed(batch: &[u8]) -> bool {
    RecordBatch::new(batch).is_ok_and(|batch| batch.compression() != Ok(Compression::None))
}

/// True if the batch has a record at `offset` or behind it. Also true if the batch can't be decompressed, so that the
/// reader gets the error.
fn has_records_from(batch: &[u8], offset: Offset) -> bool {
    let Ok(batch) = RecordBatch::new(batch) else { return true };
    let Ok(section) = batch.uncompressed_records(OPENED_BYTES_MAX) else { return true };
    RecordIter::new(&section).any(|record| record.is_ok_and(|record| batch.offset_of(&record) >= offset.0))
}

/// Returns the batches. If none has a record, returns a transaction marker at the last of their offsets.
fn marked_if_empty(chunks: Vec<Bytes>) -> Vec<Bytes> {
    // Nearly always, the first batch has records.
    let has_records = |chunk: &Bytes| RecordBatch::size_of_first(chunk).is_ok_and(|size| size > HEADER_BYTES);
    if chunks.first().is_none_or(has_records) {
        return chunks;
    }
    let Ok(batches) = whole_batches(chunks.clone()) else { return chunks };
    let mut last = None;
    for batch in &batches {
        match RecordBatch::new(batch) {
            Ok(batch) if batch.records_count() == 0 => last = Some(batch),
            _ => return chunks,
        }
    }
    last.map_or(chunks, |last| vec![marker_at(&last).into()])
}

fn marker_at(last: &RecordBatch<'_>) -> Vec<u8> {
    let marker = EndTransactionMarker { committed: true, coordinator_epoch: 0 };
    let mut bytes = marker.to_batch(last.max_timestamp(), NO_PRODUCER_ID, NO_PRODUCER_EPOCH);
    let mut batch = RecordBatchMut::new(&mut bytes).expect("it was just built");
    batch.set_base_offset(last.last_offset());
    batch.set_partition_leader_epoch(last.partition_leader_epoch());
    bytes
}

#[cfg(test)]
mod tests {
    use super::*;
    use millstream_record::BatchBuilder;

    fn batch(base_offset: i64, records: i32) -> Bytes {
        let mut builder = BatchBuilder::new(1000).base_offset(base_offset).partition_leader_epoch(3);
        for _ in 0..records {
            builder.append(7, None, Some(b"value"), []).unwrap();
        }
        builder.last_offset_delta(9).finish().unwrap().into()
    }

    #[test]
    fn a_response_without_records_is_a_marker_at_its_last_offset() {
        let marked = marked_if_empty(vec![batch(100, 0), batch(110, 0)]);
        let [marker] = &marked[..] else { panic!("{marked:?}") };
        let marker = RecordBatch::new(marker).unwrap();
        marker.verify_crc().unwrap();
        assert!(marker.is_control());
        assert_eq!((marker.base_offset(), marker.next_offset(), marker.records_count()), (119, 120, 1));
        assert_eq!((marker.partition_leader_epoch(), marker.producer_id()), (3, -1));
        // In pieces, as a log returns them.
        let all = [batch(100, 0), batch(110, 0)].concat();
        let pieces = all.chunks(10).map(Bytes::copy_from_slice).collect();
        assert_eq!(marked_if_empty(pieces), marked);
    }

    /// Returns a batch of a transaction, with this number of records in its ten offsets.
    fn transactional(base_offset: i64, records: i32) -> Bytes {
        let mut builder =
            BatchBuilder::new(1000).base_offset(base_offset).producer(7, 0, 0).transactional(true);
        for _ in 0..records {
            builder.append(7, None, Some(b"value"), []).unwrap();
        }
        builder.last_offset_delta(9).finish().unwrap().into()
    }

    /// Returns the marker that ends that transaction.
    fn end(offset: i64, committed: bool) -> Bytes {
        let mut bytes = EndTransactionMarker { committed, coordinator_epoch: 2 }.to_batch(7, 7, 0);
        RecordBatchMut::new(&mut bytes).unwrap().set_base_offset(offset);
        bytes.into()
    }

    /// An ingest hook may drop the records of a transaction. Readers still get its end: without it, a reader of
    /// committed records would take the producer's next transaction for aborted, too.
    #[tokio::test]
    async fn the_markers_of_transactions_are_unchanged() {
        let read = async |offset: i64, batches: &[Bytes]| {
            let first_offset = Offset(RecordBatch::new(&batches[0]).unwrap().base_offset());
            readable_from(Offset(offset), first_offset, batches.to_vec(), &Decompression::default()).await
        };
        for committed in [true, false] {
            for batches in [
                vec![end(100, committed)],
                vec![transactional(100, 0), end(110, committed)],
                vec![transactional(100, 0), transactional(110, 0), end(120, committed), batch(121, 0)],
            ] {
                assert_eq!(read(100, &batches).await, batches);
            }
            // The reader has read the only record, and nine others were dropped.
            let batches = [transactional(100, 1), end(110, committed)];
            assert_eq!(read(101, &batches).await, batches[1..]);
            assert_eq!(read(110, &batches[1..]).await, batches[1..]);
        }
        // The transaction is still open.
        let made = read(101, &[transactional(100, 1), transactional(110, 0)]).await;
        let marker = RecordBatch::new(&made[0]).unwrap();
        assert_eq!((made.len(), marker.is_control(), marker.base_offset()), (1, true, 119));
        assert_eq!(marker.producer_id(), NO_PRODUCER_ID);
    }

    #[test]
    fn batches_with_any_record_are_unchanged() {
        for batches in [
            vec![],
            vec![batch(100, 1)],
            vec![batch(100, 0), batch(110, 1)],
            vec![batch(100, 1), batch(110, 0)],
            vec![Bytes::from_static(b"damaged")],
        ] {
            assert_eq!(marked_if_empty(batches.clone()), batches);
        }
    }
}
