//! The log of a partition, with the transactions in it.

use std::collections::BTreeMap;

use bytes::Bytes;
use millstream_record::{EndTransactionMarker, RecordBatch, RecordBatchMut};
use millstream_wire::ErrorCode;
use millstream_wire::fetch_response::AbortedTransaction;

#[derive(Default)]
pub(super) struct Log {
    pub(super) start: i64,
    pub(super) end: i64,
    pub(super) batches: Vec<Bytes>,
    /// The next sequence number of each producer and epoch.
    sequences: BTreeMap<(i64, i16), i32>,
    /// The first offset of each open transaction, by producer.
    open: BTreeMap<i64, i64>,
    aborted: Vec<Aborted>,
}

struct Aborted {
    producer_id: i64,
    first_offset: i64,
    marker_offset: i64,
}

impl Log {
    pub(super) fn append(&mut self, batch: &Bytes) {
        let mut bytes = batch.to_vec();
        RecordBatchMut::new(&mut bytes).unwrap().set_base_offset(self.end);
        self.end = RecordBatch::new(&bytes).unwrap().next_offset();
        self.batches.push(bytes.into());
    }

    /// Appends the batch of an idempotent producer, which may be in a transaction.
    pub(super) fn produce(&mut self, bytes: &Bytes) -> ErrorCode {
        let batch = RecordBatch::new(bytes).unwrap();
        batch.verify_crc().unwrap();
        let next = self.sequences.entry((batch.producer_id(), batch.producer_epoch())).or_insert(0);
        let base = batch.base_sequence();
        if base < *next {
            return ErrorCode::DUPLICATE_SEQUENCE_NUMBER;
        }
        if base > *next {
            return ErrorCode::OUT_OF_ORDER_SEQUENCE_NUMBER;
        }
        *next += batch.records_count();
        if batch.is_transactional() {
            self.open.entry(batch.producer_id()).or_insert(self.end);
        }
        self.append(bytes);
        ErrorCode::NONE
    }

    pub(super) fn end_transaction(&mut self, producer_id: i64, epoch: i16, committed: bool) {
        let Some(first_offset) = self.open.remove(&producer_id) else { return };
        if !committed {
            self.aborted.push(Aborted { producer_id, first_offset, marker_offset: self.end });
        }
        let marker = EndTransactionMarker { committed, coordinator_epoch: 0 };
        self.append(&marker.to_batch(0, producer_id, epoch).into());
    }

    pub(super) fn last_stable_offset(&self) -> i64 {
        self.open.values().copied().min().unwrap_or(self.end)
    }

    /// Returns the batches from an offset on, up to the last stable offset.
    pub(super) fn read(&self, from: i64) -> Vec<Bytes> {
        let end = self.last_stable_offset();
        let is_read = |bytes: &&Bytes| {
            let batch = RecordBatch::new(bytes).unwrap();
            batch.next_offset() > from && batch.next_offset() <= end
        };
        self.batches.iter().filter(is_read).cloned().collect()
    }

    /// Returns the aborted transactions with records from an offset on.
    pub(super) fn aborted(&self, from: i64) -> Vec<AbortedTransaction> {
        let later = self.aborted.iter().filter(|aborted| aborted.marker_offset >= from);
        let transaction = |&Aborted { producer_id, first_offset, .. }: &Aborted| AbortedTransaction {
            producer_id,
            first_offset,
        };
        later.map(transaction).collect()
    }

    /// Returns the number of records of each batch whose transaction is committed.
    pub(super) fn committed_records(&self) -> Vec<i32> {
        let is_aborted = |batch: &RecordBatch<'_>| {
            self.aborted.iter().any(|aborted| {
                aborted.producer_id == batch.producer_id()
                    && (aborted.first_offset..aborted.marker_offset).contains(&batch.base_offset())
            })
        };
        let batches = self.read(0);
        let batches = batches.iter().map(|bytes| RecordBatch::new(bytes).unwrap());
        let committed = batches.filter(|batch| !batch.is_control() && !is_aborted(batch));
        committed.map(|batch| batch.records_count()).collect()
    }
}
