//! Finds the batches of aborted transactions, as Kafka's consumer does.

use std::cmp::Reverse;
use std::collections::HashSet;

use millstream_record::{ControlRecordType, RecordBatch, RecordIter};
use millstream_wire::fetch_response::AbortedTransaction;

/// Tracks the aborted transactions of a fetched partition while its batches are read.
pub struct AbortedTransactions {
    /// Transactions not reached yet, by descending first offset.
    later: Vec<AbortedTransaction>,
    /// The producers of the aborted transactions that have begun and not ended.
    producers: HashSet<i64>,
}

impl AbortedTransactions {
    pub fn new(mut transactions: Vec<AbortedTransaction>) -> Self {
        transactions.sort_unstable_by_key(|transaction| Reverse(transaction.first_offset));
        Self { later: transactions, producers: HashSet::new() }
    }

    /// Moves to the next batch. Returns true if its transaction was aborted.
    pub fn include(&mut self, batch: &RecordBatch<'_>) -> bool {
        while let Some(begun) = self.later.pop_if(|next| next.first_offset <= batch.last_offset()) {
            self.producers.insert(begun.producer_id);
        }
        if is_abort_marker(batch) {
            self.producers.remove(&batch.producer_id());
        }
        batch.is_transactional() && !batch.is_control() && self.producers.contains(&batch.producer_id())
    }
}

fn is_abort_marker(batch: &RecordBatch<'_>) -> bool {
    if !batch.is_control() {
        return false;
    }
    let Some(Ok(record)) = RecordIter::new(batch.records_section()).next() else { return false };
    ControlRecordType::parse(record.key) == Ok(ControlRecordType::Abort)
}
