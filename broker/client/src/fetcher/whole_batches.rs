//! Finds the complete batches of a fetched partition whose transactions are committed. An answer that is cut at its
//! size limit may end within a batch.

use std::ops::Range;

use bytes::Bytes;
use millstream_record::{BatchError, EndTransactionMarker, RecordBatch, RecordBatchMut};
use millstream_wire::fetch_response::AbortedTransaction;

use super::aborted::AbortedTransactions;

/// Adjacent batches, and the offset after them.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct FetchedBatches {
    pub(crate) batches: Bytes,
    pub(crate) next_offset: i64,
}

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub(crate) enum WholeBatchesError {
    #[error(transparent)]
    Batch(#[from] BatchError),
    #[error("the batch ends too early, at offset {last_offset}")]
    Behind { last_offset: i64 },
}

/// Returns the complete batches from `position` on, without those of the aborted transactions. None if there are no
/// records.
pub(crate) fn whole_batches(
    records: &Bytes,
    position: i64,
    aborted: Vec<AbortedTransaction>,
) -> Result<Option<FetchedBatches>, WholeBatchesError> {
    let mut aborted = AbortedTransactions::new(aborted);
    let (mut start, mut end, mut next_offset) = (0, 0, position);
    // The batches of aborted transactions.
    let mut void = Vec::new();
    for batch in RecordBatch::batches(records) {
        let batch = match batch {
            Ok(batch) => batch,
            Err(BatchError::Incomplete { .. }) if end > 0 => break,
            Err(error) => return Err(error.into()),
        };
        let (from, is_aborted) = (end, aborted.include(&batch));
        end += batch.size_in_bytes();
        // A broker may return an earlier batch before the requested one, but never only earlier ones.
        if batch.next_offset() <= position {
            start = end;
            void.clear();
            continue;
        }
        // If offsets went back, the same records would be read for ever.
        if batch.next_offset() <= next_offset {
            return Err(WholeBatchesError::Behind { last_offset: batch.last_offset() });
        }
        next_offset = batch.next_offset();
        if is_aborted {
            void.push(from..end);
        }
    }
    if start < end {
        let batches = match void.is_empty() {
            true => records.slice(start..end),
            false => without(records, start..end, &void, next_offset),
        };
        return Ok(Some(FetchedBatches { batches, next_offset }));
    }
    match end {
        0 => Ok(None),
        _ => Err(WholeBatchesError::Behind { last_offset: position - 1 }),
    }
}

/// Copies the batches in a range, except aborted ones. If the last batch is aborted, an empty batch takes its place, so
/// that readers move past it.
fn without(records: &Bytes, all: Range<usize>, void: &[Range<usize>], next_offset: i64) -> Bytes {
    let mut kept = Vec::with_capacity(all.len());
    let mut from = all.start;
    for void in void {
        kept.extend_from_slice(&records[from..void.start]);
        from = void.end;
    }
    kept.extend_from_slice(&records[from..all.end]);
    if from == all.end {
        kept.append(&mut empty_batch(next_offset - 1));
    }
    kept.into()
}

/// Returns a batch that has an offset, and no record for a plugin.
fn empty_batch(offset: i64) -> Vec<u8> {
    let marker = EndTransactionMarker { committed: false, coordinator_epoch: 0 };
    let mut batch = marker.to_batch(0, 0, 0);
    RecordBatchMut::new(&mut batch).expect("a marker is a whole batch").set_base_offset(offset);
    batch
}

#[cfg(test)]
mod tests {
    use super::*;
    use millstream_record::BatchBuilder;

    fn batch(base_offset: i64, records: usize) -> Vec<u8> {
        built(BatchBuilder::new(1 << 20).base_offset(base_offset), records)
    }

    fn built(mut builder: BatchBuilder, records: usize) -> Vec<u8> {
        for _ in 0..records {
            builder.append(0, None, Some(b"value"), []).unwrap();
        }
        builder.finish().unwrap()
    }

    /// Returns the length of the complete batches, and the next offset.
    fn check(records: Vec<u8>, position: i64) -> Result<Option<(usize, i64)>, WholeBatchesError> {
        let found = whole_batches(&records.into(), position, Vec::new())?;
        Ok(found.map(|found| (found.batches.len(), found.next_offset)))
    }

    #[test]
    fn the_position_moves_behind_the_last_whole_batch() {
        let (first, second) = (batch(10, 5), batch(15, 3));
        let both = [first.clone(), second.clone()].concat();
        assert_eq!(check(both.clone(), 10), Ok(Some((both.len(), 18))));
        assert_eq!(check(both.clone(), 12), Ok(Some((both.len(), 18))), "position within the first");
        assert_eq!(check(both[..both.len() - 1].to_vec(), 10), Ok(Some((first.len(), 15))), "cut");
        assert_eq!(
            check(both[..first.len() + 3].to_vec(), 10),
            Ok(Some((first.len(), 15))),
            "cut in the header"
        );
        assert_eq!(check(both, 15), Ok(Some((second.len(), 18))), "one batch early");
        assert_eq!(check(Vec::new(), 10), Ok(None));
    }

    #[test]
    fn invalid_batches_are_an_error() {
        assert!(matches!(check(batch(10, 5)[..40].to_vec(), 10), Err(WholeBatchesError::Batch(_))));
        assert_eq!(check(batch(10, 5), 15), Err(WholeBatchesError::Behind { last_offset: 14 }));
        let back = [batch(10, 5), batch(12, 1)].concat();
        assert_eq!(check(back, 10), Err(WholeBatchesError::Behind { last_offset: 12 }));
    }

    /// Reads a log from a position. Its batches have two records each, and its markers one. A batch is the number of
    /// its producer and `d`, a marker the number and `c` or `a`; a batch of no transaction is `-`. `aborted` has the
    /// producers and the first offsets of the aborted transactions. Returns the offsets of the batches with records,
    /// and the next offset.
    fn read(log: &str, position: i64, aborted: &[(i64, i64)]) -> (Vec<i64>, i64) {
        let (mut records, mut next_offset) = (Vec::new(), 0);
        for word in log.split_whitespace() {
            let producer = word[..1].parse().unwrap_or(0);
            let mut batch = match &word[word.len() - 1..] {
                "d" => built(BatchBuilder::new(1024).producer(producer, 0, 0).transactional(true), 2),
                "-" => built(BatchBuilder::new(1024), 2),
                end => {
                    let marker = EndTransactionMarker { committed: end == "c", coordinator_epoch: 0 };
                    marker.to_batch(0, producer, 1)
                }
            };
            RecordBatchMut::new(&mut batch).unwrap().set_base_offset(next_offset);
            next_offset = RecordBatch::new(&batch).unwrap().next_offset();
            records.extend(batch);
        }
        // Brokers return whole batches.
        let is_before = |batch: &RecordBatch<'_>| batch.next_offset() <= position;
        let batches = RecordBatch::batches(&records).map(Result::unwrap);
        let skipped: usize = batches.take_while(is_before).map(|batch| batch.size_in_bytes()).sum();
        let aborted = aborted.iter().map(|(producer_id, first_offset)| AbortedTransaction {
            producer_id: *producer_id,
            first_offset: *first_offset,
        });
        let found = whole_batches(&records.split_off(skipped).into(), position, aborted.collect());
        let found = found.unwrap().unwrap();
        let batches = RecordBatch::batches(&found.batches).map(Result::unwrap);
        let last = batches.clone().last().unwrap();
        assert_eq!(last.next_offset(), found.next_offset, "readers move to the end");
        let with_records = batches.filter(|batch| !batch.is_control());
        (with_records.map(|batch| batch.base_offset()).collect(), found.next_offset)
    }

    #[test]
    fn records_of_aborted_transactions_are_left_out() {
        assert_eq!(read("1d 1c 1d 1a - 1d 1c", 0, &[(1, 3)]), (vec![0, 6, 8], 11));
        // Transactions of several producers overlap, and their order in the answer does not matter.
        assert_eq!(read("1d 2d - 3d 2a 3c 1a 1d 1c", 0, &[(2, 2), (1, 0)]), (vec![4, 6, 11], 14));
        // The transaction began before the position, which is inside a batch.
        assert_eq!(read("1d 1d 1a 1d 1c", 3, &[(1, 0)]), (vec![5], 8));
        // The answer ends before the marker.
        assert_eq!(read("- 1d", 0, &[(1, 2)]), (vec![0], 4));
        assert_eq!(read("1d 1d", 0, &[(1, 0)]), (vec![], 4));
    }
}
