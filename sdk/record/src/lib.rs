//! Kafka's record batch, version 2 (magic 2). This is the only implementation of the format in Millstream.
//!
//! ```text
//! batch   base_offset i64 | batch_length i32 | partition_leader_epoch i32 | magic i8 | crc u32
//!         | attributes i16 | last_offset_delta i32 | base_timestamp i64 | max_timestamp i64
//!         | producer_id i64 | producer_epoch i16 | base_sequence i32 | records_count i32
//!         | records section: compressed as a whole, as the attributes say
//! record  length | attributes i8 | timestamp_delta | offset_delta
//!         | key_length | key | value_length | value | headers_count | headers      <- the record's body
//! header  key_length | key | value_length | value
//! ```
//!
//! The numbers of a batch are big-endian. Those of a record are zigzag varints, and a length of -1 means null. The
//! CRC-32C covers the bytes from `attributes` on, so a broker can assign `base_offset` and `partition_leader_epoch`
//! without a new checksum.
//!
//! The crate has no I/O and no `unsafe`, and reading allocates no memory. Without the features `std` and `codecs` it is
//! `no_std`, as guests compile it. Any input may be hostile: reading returns errors and never panics, and no memory is
//! allocated just because the input declares a size.

#![cfg_attr(not(feature = "std"), no_std)]
#![warn(missing_docs)]

extern crate alloc;

pub mod varint;

mod batch;
mod builder;
mod compression;
mod control;
mod crc;
mod layout;
mod record;

#[cfg(feature = "codecs")]
mod codec;

pub use batch::{
    Attributes, BatchError, Batches, CrcMismatch, HeaderError, RecordBatch, RecordBatchMut, RecordsError,
    TimestampType,
};
pub use builder::{AppendError, BatchBuilder, BuildError};
#[cfg(feature = "codecs")]
pub use codec::{CompressError, DecompressError, compress, decompress};
pub use compression::{Compression, UnknownCompression};
pub use control::{ControlRecordError, ControlRecordType, EndTransactionMarker};
pub use crc::{crc32c, crc32c_append};
pub use layout::{HEADER_BYTES, LENGTH_PREFIX_BYTES, MAGIC, NO_SEQUENCE, PATCHED_PREFIX_BYTES};
pub use layout::{NO_LEADER_EPOCH, NO_PRODUCER_EPOCH, NO_PRODUCER_ID, NO_TIMESTAMP};
pub use record::{Header, Headers, NewBody, Record, RecordBody, RecordError, RecordFault, RecordIter};
