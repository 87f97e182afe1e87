//! Builds a batch, record by record.

use alloc::vec::Vec;
use core::mem;

use thiserror::Error;

use crate::batch::{Attributes, TimestampType};
#[cfg(feature = "codecs")]
use crate::compression::Compression;
use crate::crc::crc32c;
use crate::layout::{self, CRC_COVERS_FROM, HEADER_BYTES, LENGTH_PREFIX_BYTES, MAGIC, MAGIC_AT};
use crate::layout::{NO_LEADER_EPOCH, NO_PRODUCER_EPOCH, NO_PRODUCER_ID, NO_SEQUENCE, NO_TIMESTAMP};
use crate::record::{Header, NewBody, RecordBody};
use crate::varint::{clamped_i32, put_varint, put_varlong, varint_bytes, varlong_bytes};

/// The most bytes that the records of a batch take before compression, whatever `bytes_max` is. With this limit, the
/// batch fits its `i32` length, even with its header, and with a codec that makes random bytes longer.
const RECORDS_BYTES_MAX: usize = 1 << 30;

/// The reason why a record was not appended. The builder is unchanged.
#[derive(Clone, Copy, Debug, Error, PartialEq, Eq)]
pub enum AppendError {
    /// The batch would exceed its limit. Finish it, and append the record to the next one. If the batch is empty, the
    /// record fits into no batch.
    #[error("batch would take {needed} bytes of at most {limit}")]
    Full {
        /// The size with this record, uncompressed.
        needed: usize,
        /// The limit, uncompressed.
        limit: usize,
    },
    /// The offset is not above the one before, or exceeds an `i32`.
    #[error("offset delta {0} is out of order")]
    OffsetDelta(i32),
}

/// The reason why there is no batch.
#[derive(Debug, Error)]
pub enum BuildError {
    /// The batch has no record. Only compaction makes such batches, with `BatchBuilder::last_offset_delta`.
    #[error("batch has no records")]
    Empty,
    /// The codec failed.
    #[cfg(feature = "codecs")]
    #[error(transparent)]
    Compress(#[from] crate::codec::CompressError),
}

/// Builds a batch.
///
/// The `append` methods assign the offset deltas 0, 1, 2 and so on. `append_body_at` can leave gaps, for compaction and
/// for filters that keep the offsets of their source.
#[derive(Clone, Debug)]
pub struct BatchBuilder {
    /// Room for the header, then the records.
    batch: Vec<u8>,
    bytes_max: usize,
    base_offset: i64,
    partition_leader_epoch: i32,
    attributes: Attributes,
    #[cfg(feature = "codecs")]
    compression: Compression,
    #[cfg(feature = "codecs")]
    zstd_level: Option<i32>,
    /// `None` until a record or the caller sets it.
    base_timestamp: Option<i64>,
    max_timestamp: i64,
    append_time: Option<i64>,
    producer: (i64, i16, i32),
    next_offset_delta: i32,
    last_offset_delta: Option<i32>,
    records_count: i32,
}

impl BatchBuilder {
    /// Returns an empty batch of at most `bytes_max` bytes, header included, before compression.
    #[must_use]
    pub fn new(bytes_max: usize) -> Self {
        Self {
            batch: alloc::vec![0; HEADER_BYTES],
            bytes_max: bytes_max.min(HEADER_BYTES + RECORDS_BYTES_MAX),
            base_offset: 0,
            partition_leader_epoch: NO_LEADER_EPOCH,
            attributes: Attributes::default(),
            #[cfg(feature = "codecs")]
            compression: Compression::None,
            #[cfg(feature = "codecs")]
            zstd_level: None,
            base_timestamp: None,
            max_timestamp: NO_TIMESTAMP,
            append_time: None,
            producer: (NO_PRODUCER_ID, NO_PRODUCER_EPOCH, NO_SEQUENCE),
            next_offset_delta: 0,
            last_offset_delta: None,
            records_count: 0,
        }
    }

    /// Makes room for so many bytes, which spares the copies of a buffer that grows.
    #[must_use]
    pub fn expecting(mut self, bytes: usize) -> Self {
        self.batch.reserve(bytes.min(self.bytes_max));
        self
    }

    /// Sets the offset of the first record. The default is 0.
    #[must_use]
    pub fn base_offset(mut self, base_offset: i64) -> Self {
        self.base_offset = base_offset;
        self
    }

    /// Sets the epoch of the leader. By default, there is none.
    #[must_use]
    pub fn partition_leader_epoch(mut self, epoch: i32) -> Self {
        self.partition_leader_epoch = epoch;
        self
    }

    /// Sets the timestamp from which the records' deltas count. The default is that of the first record.
    #[must_use]
    pub fn base_timestamp(mut self, base_timestamp: i64) -> Self {
        self.base_timestamp = Some(base_timestamp);
        self
    }

    /// Sets the time from which compaction may drop the batch's tombstones (KIP-534). It replaces the base timestamp.
    #[must_use]
    pub fn delete_horizon(mut self, horizon: i64) -> Self {
        self.attributes = self.attributes.with_delete_horizon(true);
        self.base_timestamp = Some(horizon);
        self
    }

    /// Sets the broker's timestamp for every record.
    #[must_use]
    pub fn append_time(mut self, timestamp: i64) -> Self {
        self.append_time = Some(timestamp);
        self
    }

    /// Sets the idempotent producer, and the sequence number of the first record.
    #[must_use]
    pub fn producer(mut self, producer_id: i64, producer_epoch: i16, base_sequence: i32) -> Self {
        self.producer = (producer_id, producer_epoch, base_sequence);
        self
    }

    /// Sets whether the batch belongs to a transaction.
    #[must_use]
    pub fn transactional(mut self, transactional: bool) -> Self {
        self.attributes = self.attributes.with_transactional(transactional);
        self
    }

    /// Sets whether the batch has a marker instead of an application's records.
    #[must_use]
    pub fn control(mut self, control: bool) -> Self {
        self.attributes = self.attributes.with_control(control);
        self
    }

    /// Sets the codec of the records. By default, they are not compressed.
    #[cfg(feature = "codecs")]
    #[must_use]
    pub fn compression(mut self, compression: Compression) -> Self {
        self.compression = compression;
        self
    }

    /// Sets the level for [`Compression::Zstd`]. The default is 3, as in Kafka.
    #[cfg(feature = "codecs")]
    #[must_use]
    pub fn zstd_level(mut self, level: i32) -> Self {
        self.zstd_level = Some(level);
        self
    }

    /// Sets the last offset minus the first one, if it is beyond the last record. So the batch keeps the offsets of
    /// records that were removed.
    #[must_use]
    pub fn last_offset_delta(mut self, last_offset_delta: i32) -> Self {
        self.last_offset_delta = Some(last_offset_delta);
        self
    }

    /// Appends a record, unless the batch is full.
    pub fn append<'h>(
        &mut self,
        timestamp: i64,
        key: Option<&[u8]>,
        value: Option<&[u8]>,
        headers: impl IntoIterator<Item = Header<'h>, IntoIter: Clone>,
    ) -> Result<(), AppendError> {
        let body = NewBody::new(key, value, headers.into_iter());
        let offset_delta = self.next_offset_delta;
        self.put_record_head(offset_delta, timestamp, body.bytes)?;
        body.write(&mut self.batch);
        self.account(offset_delta, timestamp);
        Ok(())
    }

    /// Appends a record whose key, value and headers are copied as they are, unless the batch is full.
    #[inline]
    pub fn append_body(&mut self, timestamp: i64, body: RecordBody<'_>) -> Result<(), AppendError> {
        self.append_body_at(self.next_offset_delta, timestamp, body)
    }

    /// Does the same as `append_body`, at an offset that the caller chooses. It must be above the one before.
    pub fn append_body_at(
        &mut self,
        offset_delta: i32,
        timestamp: i64,
        body: RecordBody<'_>,
    ) -> Result<(), AppendError> {
        self.put_record_head(offset_delta, timestamp, body.as_bytes().len())?;
        self.batch.extend_from_slice(body.as_bytes());
        self.account(offset_delta, timestamp);
        Ok(())
    }

    /// Returns the size of the batch so far, header included, before compression.
    #[must_use]
    pub fn size_in_bytes(&self) -> usize {
        self.batch.len()
    }

    /// Returns the number of records so far.
    #[must_use]
    pub fn records_count(&self) -> i32 {
        self.records_count
    }

    /// True if there is no record yet.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.records_count == 0
    }

    /// Returns the batch, compressed and with its checksum.
    pub fn finish(mut self) -> Result<Vec<u8>, BuildError> {
        // Without a record, `next_offset_delta` is 0, and only the caller knows which offsets are kept.
        let last_record = self.next_offset_delta - 1;
        let last_offset_delta = self.last_offset_delta.unwrap_or(last_record);
        if last_offset_delta < 0 {
            return Err(BuildError::Empty);
        }
        assert!(last_offset_delta >= last_record, "a batch's last offset is before its last record");
        let (mut batch, attributes) = self.compressed()?;
        let length = i32::try_from(batch.len() - LENGTH_PREFIX_BYTES);
        let length = length.expect("a batch's records are bounded so that its length fits");
        let max_timestamp = self.append_time.unwrap_or(self.max_timestamp);
        let (producer_id, producer_epoch, base_sequence) = self.producer;
        batch[layout::BASE_OFFSET].copy_from_slice(&self.base_offset.to_be_bytes());
        batch[layout::BATCH_LENGTH].copy_from_slice(&length.to_be_bytes());
        batch[layout::PARTITION_LEADER_EPOCH].copy_from_slice(&self.partition_leader_epoch.to_be_bytes());
        batch[MAGIC_AT] = MAGIC.to_be_bytes()[0];
        batch[layout::ATTRIBUTES].copy_from_slice(&attributes.0.to_be_bytes());
        batch[layout::LAST_OFFSET_DELTA].copy_from_slice(&last_offset_delta.to_be_bytes());
        let base_timestamp = self.base_timestamp.unwrap_or(NO_TIMESTAMP);
        batch[layout::BASE_TIMESTAMP].copy_from_slice(&base_timestamp.to_be_bytes());
        batch[layout::MAX_TIMESTAMP].copy_from_slice(&max_timestamp.to_be_bytes());
        batch[layout::PRODUCER_ID].copy_from_slice(&producer_id.to_be_bytes());
        batch[layout::PRODUCER_EPOCH].copy_from_slice(&producer_epoch.to_be_bytes());
        batch[layout::BASE_SEQUENCE].copy_from_slice(&base_sequence.to_be_bytes());
        batch[layout::RECORDS_COUNT].copy_from_slice(&self.records_count.to_be_bytes());
        let crc = crc32c(&batch[CRC_COVERS_FROM..]);
        batch[layout::CRC].copy_from_slice(&crc.to_be_bytes());
        Ok(batch)
    }

    /// Writes the fields before a record's body, if there is room for both.
    #[inline(always)]
    fn put_record_head(
        &mut self,
        offset_delta: i32,
        timestamp: i64,
        body_bytes: usize,
    ) -> Result<(), AppendError> {
        if offset_delta < self.next_offset_delta || offset_delta == i32::MAX {
            return Err(AppendError::OffsetDelta(offset_delta));
        }
        // This wraps, as the addition in `RecordBatch::timestamp_of` does, so the result is right for any two
        // timestamps.
        let timestamp_delta = timestamp.wrapping_sub(self.base_timestamp.unwrap_or(timestamp));
        let fixed_bytes = 1 + varlong_bytes(timestamp_delta) + varint_bytes(offset_delta);
        let record_bytes = body_bytes.saturating_add(fixed_bytes);
        let length_bytes = varint_bytes(clamped_i32(record_bytes));
        let needed = record_bytes.saturating_add(self.batch.len() + length_bytes);
        if needed > self.bytes_max {
            return Err(AppendError::Full { needed, limit: self.bytes_max });
        }
        self.batch.reserve(needed - self.batch.len());
        put_varint(&mut self.batch, clamped_i32(record_bytes));
        self.batch.push(0);
        put_varlong(&mut self.batch, timestamp_delta);
        put_varint(&mut self.batch, offset_delta);
        Ok(())
    }

    fn account(&mut self, offset_delta: i32, timestamp: i64) {
        self.base_timestamp.get_or_insert(timestamp);
        self.max_timestamp = self.max_timestamp.max(timestamp);
        self.next_offset_delta = offset_delta + 1;
        self.records_count += 1;
    }

    /// Returns the batch with compressed records and an empty header, and the attributes for the header.
    #[cfg_attr(
        not(feature = "codecs"),
        expect(clippy::unnecessary_wraps, reason = "without codecs nothing can fail here")
    )]
    fn compressed(&mut self) -> Result<(Vec<u8>, Attributes), BuildError> {
        let attributes = match self.append_time {
            Some(_) => self.attributes.with_timestamp_type(TimestampType::LogAppendTime),
            None => self.attributes,
        };
        #[cfg(feature = "codecs")]
        if self.compression != Compression::None {
            let mut batch = alloc::vec![0; HEADER_BYTES];
            crate::codec::compress_at(
                self.compression,
                self.zstd_level,
                &self.batch[HEADER_BYTES..],
                &mut batch,
            )?;
            return Ok((batch, attributes.with_compression(self.compression)));
        }
        Ok((mem::take(&mut self.batch), attributes))
    }
}
