//! The positions of sources: a source saves how far it has read its external system.

use millstream_record::BatchBuilder;

use crate::partitioner::partition_of_key;
use crate::stage::OutputBatch;

/// The topic of the sources' positions. It is compacted, and its keys are `PIPELINE/SOURCE/0`.
pub const POSITIONS_TOPIC: &str = "__plugin_positions";

/// Returns the key of a source's position.
pub(crate) fn position_key(pipeline: &str, source: &str, task: u32) -> String {
    format!("{pipeline}/{source}/{task}")
}

/// Returns the key that has a value while messages are written ahead of the position with this key, in its partition.
pub(super) fn ahead_key(position_key: &str) -> String {
    format!("{position_key}/ahead")
}

/// Returns the tombstone that deletes a source's position, so that the source starts from its beginning. `partitions`
/// is the number of partitions of the positions' topic. With `is_told`, the position is empty instead, so that the
/// source can tell a reset from its first start.
pub fn position_tombstone(
    pipeline: &str,
    source: &str,
    is_told: bool,
    partitions: i32,
    now_ms: i64,
) -> OutputBatch {
    // A source has one task.
    let key = position_key(pipeline, source, 0);
    let mut batch = BatchBuilder::new(usize::MAX);
    for (key, value) in [(&key, is_told.then_some(&b""[..])), (&ahead_key(&key), None)] {
        batch.append(now_ms, Some(key.as_bytes()), value, []).expect("the batch has no limit");
    }
    let partition = partition_of_key(key.as_bytes(), partitions);
    let bytes = batch.finish().expect("it has a record").into();
    OutputBatch { topic: POSITIONS_TOPIC.into(), partition, records: 2, bytes }
}

#[cfg(test)]
mod tests {
    use millstream_record::{RecordBatch, RecordIter};

    use super::*;

    #[test]
    fn a_tombstone_has_the_key_of_the_position_and_no_value() {
        let tombstone = position_tombstone("p", "s", false, 1, 7);
        let batch = RecordBatch::new(&tombstone.bytes).unwrap();
        let records: Vec<_> = RecordIter::new(batch.records_section()).map(Result::unwrap).collect();
        assert_eq!((records.len(), records[0].key, records[0].value), (2, Some(&b"p/s/0"[..]), None));
        assert_eq!((records[1].key, records[1].value), (Some(&b"p/s/0/ahead"[..]), None));
        assert_eq!((&*tombstone.topic, tombstone.partition), (POSITIONS_TOPIC, 0));
    }
}
