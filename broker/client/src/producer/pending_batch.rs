//! A batch that a stage has produced, before and after it is written.

use std::ops::Range;

use bytes::Bytes;
use millstream_port::{OutputBatch, TopicPartition};
use millstream_record::{HEADER_BYTES, RecordBatch, RecordBatchMut};
use millstream_wire::Records;

use super::writer::Identity;
use crate::error::ClientError;

#[derive(Debug, Clone)]
pub(crate) struct PendingBatch {
    pub(super) partition: TopicPartition,
    /// The number of records, which is also the number of sequence numbers.
    pub(super) records: i32,
    /// The sequence number of the first record. It is the same for all attempts of a producer.
    pub(super) base_sequence: Option<i32>,
    /// One complete batch, which was validated.
    bytes: Bytes,
}

impl PendingBatch {
    pub(super) fn new(output: OutputBatch) -> Result<Self, ClientError> {
        let OutputBatch { topic, partition, bytes, .. } = output;
        let partition = TopicPartition { topic, partition };
        let invalid = |reason: String| ClientError::OutputBatch { partition: partition.clone(), reason };
        let batch = RecordBatch::new(&bytes).map_err(|error| invalid(error.to_string()))?;
        batch.validate_client_header().map_err(|error| invalid(error.to_string()))?;
        let records = batch.records_count();
        Ok(Self { partition, records, base_sequence: None, bytes })
    }

    pub(crate) fn all(outputs: impl IntoIterator<Item = OutputBatch>) -> Result<Vec<Self>, ClientError> {
        outputs.into_iter().map(Self::new).collect()
    }

    pub(super) fn len(&self) -> usize {
        self.bytes.len()
    }

    /// Returns the batch with the identity of a producer. Only the header is written again.
    pub(super) fn records_from(&self, producer: &Identity, is_transactional: bool) -> Records<'static> {
        let base_sequence = self.base_sequence.expect("a batch has a sequence number before it is sent");
        let batch = RecordBatch::new(&self.bytes).expect("the batch was checked when it came");
        let (id, epoch) = (producer.producer_id, producer.producer_epoch);
        let header = batch.producer_header(id, epoch, base_sequence, is_transactional);
        Records::from_chunks(vec![Bytes::copy_from_slice(&header), self.bytes.slice(HEADER_BYTES..)])
    }
}

/// A batch of a transaction that its leader has stored as it was sent.
pub(crate) struct StoredBatch {
    batch: PendingBatch,
    producer: Identity,
    base_offset: i64,
}

impl StoredBatch {
    pub(super) fn new(batch: PendingBatch, producer: &Identity, base_offset: i64) -> Self {
        Self { batch, producer: Identity::new(producer.producer_id, producer.producer_epoch), base_offset }
    }

    pub(crate) fn partition(&self) -> &TopicPartition {
        &self.batch.partition
    }

    pub(crate) fn len(&self) -> usize {
        self.batch.len()
    }

    pub(crate) fn offsets(&self) -> Range<i64> {
        self.base_offset..self.base_offset + i64::from(self.batch.records)
    }

    /// Appends the batch as a fetch returns it, except for the leader's epoch.
    pub(crate) fn append_to(&self, bytes: &mut Vec<u8>) {
        let start = bytes.len();
        bytes.extend_from_slice(&self.batch.records_from(&self.producer, true).contiguous());
        RecordBatchMut::new(&mut bytes[start..])
            .expect("the batch was checked when it came")
            .set_base_offset(self.base_offset);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use millstream_record::{BatchBuilder, Compression};

    #[test]
    fn a_batch_gets_its_producer_and_its_transaction() {
        let mut batch = BatchBuilder::new(1024).compression(Compression::Lz4);
        batch.append(7, None, Some(b"value"), []).unwrap();
        let bytes = batch.finish().unwrap().into();
        let output = OutputBatch { topic: "t".into(), partition: 0, records: 1, bytes };
        let pending = PendingBatch { base_sequence: Some(4), ..PendingBatch::new(output).unwrap() };
        for is_transactional in [false, true] {
            let records = pending.records_from(&Identity::new(5, 2), is_transactional);
            let bytes = records.contiguous();
            let sent = RecordBatch::new(&bytes).unwrap();
            sent.verify_crc().unwrap();
            sent.validate_client_header().unwrap();
            assert_eq!((sent.producer_id(), sent.producer_epoch(), sent.base_sequence()), (5, 2, 4));
            assert_eq!(
                (sent.is_transactional(), sent.compression()),
                (is_transactional, Ok(Compression::Lz4))
            );
        }
    }
}
