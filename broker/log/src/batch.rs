//! The metadata of a record batch that storage needs (its offsets, its producer and its marker), and how to replace a
//! batch.

use std::ops::{Range, RangeInclusive};

use millstream_base::ids::{LeaderEpoch, Offset, ProducerEpoch, ProducerId};
use millstream_record::{
    BatchBuilder, BuildError, Compression, EndTransactionMarker, RecordBatch, RecordIter, TimestampType,
    UnknownCompression,
};

/// Most bytes that a batch may decompress to when its records are read, for their keys or their timestamps.
pub const OPENED_BYTES_MAX: usize = 64 * 1024 * 1024;

const LEADER_EPOCH_BYTES: Range<usize> = 12..16;

/// Metadata of a batch, taken from its validated header when it is appended.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct BatchMeta {
    pub base_offset: Offset,
    /// Inclusive.
    pub last_offset: Offset,
    pub leader_epoch: LeaderEpoch,
    pub max_timestamp: i64,
    /// Bytes of the whole batch, header included.
    pub length: u32,
    /// Absent for a producer that isn't idempotent.
    pub producer: Option<ProducerBatch>,
    pub is_transactional: bool,
    /// True for a transaction marker. It has a producer, but no sequence.
    pub is_control: bool,
    /// The end of a transaction, if this is a marker.
    pub marker: Option<Marker>,
}

impl BatchMeta {
    /// Returns the metadata of a batch that is to be appended at `base_offset`. Its header must have been validated.
    pub fn new(batch: &RecordBatch<'_>, base_offset: Offset, leader_epoch: LeaderEpoch) -> Self {
        Self {
            base_offset,
            last_offset: base_offset.plus(i64::from(batch.last_offset_delta())),
            leader_epoch,
            max_timestamp: batch.max_timestamp(),
            length: batch.size_in_bytes() as u32,
            producer: ProducerBatch::of(batch),
            is_transactional: batch.is_transactional(),
            is_control: batch.is_control(),
            marker: Marker::of(batch),
        }
    }

    /// Returns the offset after the batch.
    pub fn end_offset(&self) -> Offset {
        self.last_offset.plus(1)
    }
}

/// The end of a transaction, as a control batch has it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Marker {
    pub is_commit: bool,
    pub coordinator_epoch: i32,
}

impl Marker {
    /// Returns the marker in a control batch. `None` for other batches, and for control records that end no
    /// transaction.
    pub(crate) fn of(batch: &RecordBatch<'_>) -> Option<Self> {
        if !batch.is_control() {
            return None;
        }
        let section = batch.uncompressed_records(OPENED_BYTES_MAX).ok()?;
        let record = RecordIter::new(&section).next()?.ok()?;
        let marker = EndTransactionMarker::parse(&record).ok()?;
        Some(Self { is_commit: marker.committed, coordinator_epoch: marker.coordinator_epoch })
    }
}

/// The producer fields in the header of an idempotent producer's batch.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct ProducerBatch {
    pub id: ProducerId,
    pub epoch: ProducerEpoch,
    /// Sequence of the first record; -1 in a control batch.
    pub base_sequence: i32,
}

impl ProducerBatch {
    /// Returns the producer fields. `None` if the batch has none.
    pub fn of(batch: &RecordBatch<'_>) -> Option<Self> {
        (batch.producer_id() >= 0).then(|| Self {
            id: ProducerId(batch.producer_id()),
            epoch: ProducerEpoch(batch.producer_epoch()),
            base_sequence: batch.base_sequence(),
        })
    }

    /// Returns the producer fields of the first batch that a client has sent. `None` if it has none or can't be
    /// parsed.
    pub fn read(bytes: &[u8]) -> Option<Self> {
        let (batch, _) = RecordBatch::split_first(bytes).ok()?;
        Self::of(&batch)
    }

    /// Returns the sequence of the last record in a batch whose last offset is `last_offset_delta` after its first.
    /// After `i32::MAX`, sequences start again at 0.
    pub fn last_sequence(&self, last_offset_delta: i32) -> i32 {
        if self.base_sequence > i32::MAX - last_offset_delta {
            last_offset_delta - (i32::MAX - self.base_sequence) - 1
        } else {
            self.base_sequence + last_offset_delta
        }
    }
}

/// Begins a batch that replaces `batch` and has fewer records, but the same offsets, producer, sequences, flags and
/// timestamps.
pub fn replacement_builder(
    batch: &RecordBatch<'_>,
    bytes_max: usize,
) -> Result<BatchBuilder, UnknownCompression> {
    let mut builder = BatchBuilder::new(bytes_max)
        .base_offset(batch.base_offset())
        .partition_leader_epoch(batch.partition_leader_epoch())
        .producer(batch.producer_id(), batch.producer_epoch(), batch.base_sequence())
        .transactional(batch.is_transactional())
        .control(batch.is_control())
        .compression(batch.compression()?)
        .last_offset_delta(batch.last_offset_delta());
    builder = match batch.has_delete_horizon() {
        true => builder.delete_horizon(batch.base_timestamp()),
        false => builder.base_timestamp(batch.base_timestamp()),
    };
    if batch.timestamp_type() == TimestampType::LogAppendTime {
        builder = builder.append_time(batch.max_timestamp());
    }
    Ok(builder)
}

/// Completes a batch from [`replacement_builder`]. Without records, it isn't compressed: Kafka does the same, and
/// some clients can't read an empty compressed batch.
pub fn finish_replacement(builder: BatchBuilder) -> Result<Vec<u8>, BuildError> {
    match builder.is_empty() {
        true => builder.compression(Compression::None).finish(),
        false => builder.finish(),
    }
}

/// Sets the leader epoch in a batch's header. The batch's checksum doesn't cover it.
pub(crate) fn set_leader_epoch(batch: &mut [u8], epoch: LeaderEpoch) {
    batch[LEADER_EPOCH_BYTES].copy_from_slice(&epoch.0.to_be_bytes());
}

/// Returns true if the batch that consists of `parts` has this leader epoch.
pub(crate) fn has_leader_epoch<'a>(parts: impl Iterator<Item = &'a [u8]>, epoch: LeaderEpoch) -> bool {
    parts.flatten().take(LEADER_EPOCH_BYTES.end).skip(LEADER_EPOCH_BYTES.start).eq(&epoch.0.to_be_bytes())
}

/// Returns the latest record timestamp within `times`. `None` if there is none, or if the batch can't be opened.
pub fn latest_timestamp_within(bytes: &[u8], times: &RangeInclusive<i64>) -> Option<i64> {
    let batch = RecordBatch::new(bytes).ok()?;
    let section = batch.uncompressed_records(OPENED_BYTES_MAX).ok()?;
    let records = RecordIter::new(&section).map_while(Result::ok);
    records.map(|record| batch.timestamp_of(&record)).filter(|timestamp| times.contains(timestamp)).max()
}

/// Position of a batch in its segment, with the fields that lookups need. `position` counts the bytes of the
/// segment's batches.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct IndexEntry {
    pub(crate) base_offset: i64,
    /// Inclusive.
    pub(crate) last_offset: i64,
    pub(crate) position: u64,
    pub(crate) length: u32,
    pub(crate) max_timestamp: i64,
}

impl IndexEntry {
    pub(crate) fn new(batch: &BatchMeta, position: u64) -> Self {
        Self {
            base_offset: batch.base_offset.0,
            last_offset: batch.last_offset.0,
            position,
            length: batch.length,
            max_timestamp: batch.max_timestamp,
        }
    }

    pub(crate) fn end_offset(&self) -> i64 {
        self.last_offset + 1
    }

    pub(crate) fn end_position(&self) -> u64 {
        self.position + u64::from(self.length)
    }
}
