//! Sequence numbers, by which a leader distinguishes a repeated batch from a new one.

use std::collections::HashMap;

use millstream_port::TopicPartition;

use super::pending_batch::PendingBatch;

/// Returns the sequence number after this many records. The largest number is followed by 0.
fn sequence_after(sequence: i32, records: i32) -> i32 {
    sequence.wrapping_add(records) & i32::MAX
}

/// Assigns the next sequence numbers to the batches that have none yet.
pub(super) fn assign_sequences(pending: &mut [PendingBatch], next: &mut HashMap<TopicPartition, i32>) {
    for batch in pending.iter_mut().filter(|batch| batch.base_sequence.is_none()) {
        // The clone of the key is cheap compared with the batch.
        let next = next.entry(batch.partition.clone()).or_insert(0);
        batch.base_sequence = Some(*next);
        *next = sequence_after(*next, batch.records);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sequences_wrap_to_zero() {
        assert_eq!(sequence_after(0, 5), 5);
        assert_eq!(sequence_after(i32::MAX, 1), 0);
        assert_eq!(sequence_after(i32::MAX - 1, 3), 1);
    }
}
