//! The borrowed view of one batch.

use thiserror::Error;

use super::attributes::{Attributes, TimestampType};
use super::iter::Batches;
use crate::compression::{Compression, UnknownCompression};
use crate::layout::{self, HEADER_BYTES, LENGTH_PREFIX_BYTES, MAGIC, MAGIC_AT, field};
use crate::record::Record;

/// The reason why the bytes don't begin with a batch.
#[derive(Clone, Copy, Debug, Error, PartialEq, Eq)]
pub enum BatchError {
    /// The bytes end inside the batch. This is allowed in a fetch response, but not in a produce request.
    #[error("batch is incomplete: {available} of at least {needed} bytes")]
    Incomplete {
        /// The number of bytes that are needed: the size of the batch, or that of its header if the size is unknown.
        needed: usize,
        /// The number of bytes that are available.
        available: usize,
    },
    /// The version of the format is not supported.
    #[error("unsupported magic {0}")]
    UnsupportedMagic(i8),
    /// `batch_length` is negative or less than a header.
    #[error("invalid batch length {0}")]
    InvalidLength(i32),
    /// Bytes follow where exactly one batch was expected.
    #[error("{0} bytes after the batch")]
    TrailingBytes(usize),
}

/// One whole batch. Copying it copies a slice.
///
/// Only the length and the magic have been checked: see the `validate_` methods.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RecordBatch<'a> {
    /// At least `HEADER_BYTES`, and exactly `size_in_bytes`.
    bytes: &'a [u8],
}

impl<'a> RecordBatch<'a> {
    /// Returns the batch that consists of all `bytes`.
    pub fn new(bytes: &'a [u8]) -> Result<Self, BatchError> {
        match Self::split_first(bytes)? {
            (batch, []) => Ok(batch),
            (_, rest) => Err(BatchError::TrailingBytes(rest.len())),
        }
    }

    /// Returns the first batch of `bytes`, and the bytes after it.
    pub fn split_first(bytes: &'a [u8]) -> Result<(Self, &'a [u8]), BatchError> {
        let size = Self::size_of_first(bytes)?;
        let Some((bytes, rest)) = bytes.split_at_checked(size) else {
            return Err(BatchError::Incomplete { needed: size, available: bytes.len() });
        };
        Ok((Self { bytes }, rest))
    }

    /// Returns the batches that lie end to end in `bytes`.
    #[must_use]
    pub fn batches(bytes: &'a [u8]) -> Batches<'a> {
        Batches::new(bytes)
    }

    /// Returns the size of the batch at the start of `bytes`. The batch may be incomplete.
    pub fn size_of_first(bytes: &[u8]) -> Result<usize, BatchError> {
        if bytes.len() <= MAGIC_AT {
            return Err(BatchError::Incomplete { needed: HEADER_BYTES, available: bytes.len() });
        }
        let magic = i8::from_be_bytes([bytes[MAGIC_AT]]);
        if magic != MAGIC {
            return Err(BatchError::UnsupportedMagic(magic));
        }
        let length = i32::from_be_bytes(field(bytes, layout::BATCH_LENGTH));
        usize::try_from(length)
            .ok()
            .and_then(|length| length.checked_add(LENGTH_PREFIX_BYTES))
            .filter(|&size| size >= HEADER_BYTES)
            .ok_or(BatchError::InvalidLength(length))
    }

    /// Returns the bytes of the batch.
    #[must_use]
    pub fn bytes(&self) -> &'a [u8] {
        self.bytes
    }

    /// Returns the bytes after the header: the records, compressed with the codec that `compression` returns.
    #[must_use]
    pub fn records_section(&self) -> &'a [u8] {
        &self.bytes[HEADER_BYTES..]
    }

    /// Returns the offset of the first record that the producer sent.
    #[must_use]
    pub fn base_offset(&self) -> i64 {
        i64::from_be_bytes(field(self.bytes, layout::BASE_OFFSET))
    }

    /// Returns the number of bytes after the length field itself.
    #[must_use]
    pub fn batch_length(&self) -> i32 {
        i32::from_be_bytes(field(self.bytes, layout::BATCH_LENGTH))
    }

    /// Returns the number of bytes of the whole batch.
    #[must_use]
    pub fn size_in_bytes(&self) -> usize {
        self.bytes.len()
    }

    /// Returns the epoch of the leader that appended the batch.
    #[must_use]
    pub fn partition_leader_epoch(&self) -> i32 {
        i32::from_be_bytes(field(self.bytes, layout::PARTITION_LEADER_EPOCH))
    }

    /// Returns the version of the format, which is always `MAGIC`.
    #[must_use]
    pub fn magic(&self) -> i8 {
        i8::from_be_bytes([self.bytes[MAGIC_AT]])
    }

    /// Returns the CRC-32C in the header.
    #[must_use]
    pub fn crc(&self) -> u32 {
        u32::from_be_bytes(field(self.bytes, layout::CRC))
    }

    /// Returns the flags.
    #[must_use]
    pub fn attributes(&self) -> Attributes {
        Attributes(i16::from_be_bytes(field(self.bytes, layout::ATTRIBUTES)))
    }

    /// Returns the codec of the records section.
    pub fn compression(&self) -> Result<Compression, UnknownCompression> {
        self.attributes().compression()
    }

    /// Returns the clock that set the timestamps.
    #[must_use]
    pub fn timestamp_type(&self) -> TimestampType {
        self.attributes().timestamp_type()
    }

    /// True if the batch belongs to a transaction.
    #[must_use]
    pub fn is_transactional(&self) -> bool {
        self.attributes().is_transactional()
    }

    /// True if the batch has a marker instead of an application's records.
    #[must_use]
    pub fn is_control(&self) -> bool {
        self.attributes().is_control()
    }

    /// True if `base_timestamp` is the time from which compaction may drop the batch's tombstones.
    #[must_use]
    pub fn has_delete_horizon(&self) -> bool {
        self.attributes().has_delete_horizon()
    }

    /// Returns the last offset of the batch, less `base_offset`.
    #[must_use]
    pub fn last_offset_delta(&self) -> i32 {
        i32::from_be_bytes(field(self.bytes, layout::LAST_OFFSET_DELTA))
    }

    /// Returns the offset of the last record. Compaction keeps this offset, even if it removes the record.
    #[must_use]
    pub fn last_offset(&self) -> i64 {
        self.base_offset().saturating_add(i64::from(self.last_offset_delta()))
    }

    /// Returns the offset of the next batch: `last_offset` plus one.
    #[must_use]
    pub fn next_offset(&self) -> i64 {
        self.last_offset().saturating_add(1)
    }

    /// Returns the timestamp from which the records' deltas count.
    #[must_use]
    pub fn base_timestamp(&self) -> i64 {
        i64::from_be_bytes(field(self.bytes, layout::BASE_TIMESTAMP))
    }

    /// Returns the largest timestamp, or the one timestamp of every record: see `timestamp_type`.
    #[must_use]
    pub fn max_timestamp(&self) -> i64 {
        i64::from_be_bytes(field(self.bytes, layout::MAX_TIMESTAMP))
    }

    /// Returns the producer, or `NO_PRODUCER_ID`.
    #[must_use]
    pub fn producer_id(&self) -> i64 {
        i64::from_be_bytes(field(self.bytes, layout::PRODUCER_ID))
    }

    /// Returns the producer's epoch, or `NO_PRODUCER_EPOCH`.
    #[must_use]
    pub fn producer_epoch(&self) -> i16 {
        i16::from_be_bytes(field(self.bytes, layout::PRODUCER_EPOCH))
    }

    /// Returns the sequence number of the first record, or `NO_SEQUENCE`.
    #[must_use]
    pub fn base_sequence(&self) -> i32 {
        i32::from_be_bytes(field(self.bytes, layout::BASE_SEQUENCE))
    }

    /// Returns the sequence number of the last record, or `NO_SEQUENCE`. After the largest `i32` comes 0.
    #[must_use]
    pub fn last_sequence(&self) -> i32 {
        match self.base_sequence() {
            base if base < 0 => layout::NO_SEQUENCE,
            base => base.wrapping_add(self.last_offset_delta()) & i32::MAX,
        }
    }

    /// Returns the number of records that the header declares. Don't allocate by it.
    #[must_use]
    pub fn records_count(&self) -> i32 {
        i32::from_be_bytes(field(self.bytes, layout::RECORDS_COUNT))
    }

    /// Returns the offset of one of this batch's records.
    #[must_use]
    #[inline]
    pub fn offset_of(&self, record: &Record<'_>) -> i64 {
        self.base_offset().saturating_add(i64::from(record.offset_delta))
    }

    /// Returns the timestamp of one of this batch's records.
    #[must_use]
    #[inline]
    pub fn timestamp_of(&self, record: &Record<'_>) -> i64 {
        match self.timestamp_type() {
            // This wraps, as the subtraction in the builder does, so the result is right for any two timestamps.
            TimestampType::CreateTime => self.base_timestamp().wrapping_add(record.timestamp_delta),
            TimestampType::LogAppendTime => self.max_timestamp(),
        }
    }
}
