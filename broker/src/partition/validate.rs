//! Validation of a client's batch before it gets offsets (Kafka's LogValidator).
//!
//! The records of an uncompressed batch are checked one by one, which costs little. A compressed batch is checked by
//! its header only, unless the topic's configuration depends on its records (see [`must_decompress`]): decompressing
//! each batch would cost more than all the other work that the broker does for it. Consumers check it anyway.
//!
//! The records' own timestamps are authoritative. Some clients write a wrong maxTimestamp into the header. It is
//! corrected if the batch is uncompressed or decompressed, as those of kafkajs are; otherwise retention decompresses
//! the batch before deleting it (`broker/log/src/retention.rs`).
//!
//! A transactional batch is checked like any other, and must have a producer. Whether it may begin its transaction is
//! decided later (`partition/producers.rs`).
//!
//! A batch that goes through an ingest hook is checked twice: as the client sent it, before the hook receives it; and
//! as it will be stored, after the hook.

#[cfg(test)]
mod tests;

use bytes::Bytes;
use millstream_record::{
    BatchError, Compression, HEADER_BYTES, NO_TIMESTAMP, Record, RecordBatch, RecordIter,
};

use crate::config::{TimestampType, TopicConfig};
use crate::ids::{LeaderEpoch, Offset};
use crate::log::batch::{BatchMeta, OPENED_BYTES_MAX, latest_timestamp_within};

/// Limit of refused records reported for one batch.
pub(crate) const REFUSALS_MAX: usize = 100;

/// An invalid record, for which its whole batch is refused.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RecordRefusal {
    /// The record's index in the batch, from 0.
    pub index: i32,
    pub message: String,
}

#[derive(Debug, thiserror::Error)]
pub enum InvalidBatch {
    #[error("batch is damaged: {0}")]
    Corrupt(String),
    /// Kafka finds this before it looks at the log.
    #[error("{0}")]
    NotOneBatch(String),
    #[error("batch has {found} bytes, more than max.message.bytes = {limit}")]
    TooLarge { found: usize, limit: usize },
    #[error("{message}")]
    Record { message: String, refusals: Vec<RecordRefusal> },
    #[error("timestamp {timestamp} is outside the limits that message.timestamp.*.max.ms sets around {now}")]
    Timestamp { timestamp: i64, now: i64, refusals: Vec<RecordRefusal> },
}

impl InvalidBatch {
    pub(super) fn record(message: impl Into<String>) -> Self {
        Self::Record { message: message.into(), refusals: Vec::new() }
    }

    /// Returns the invalid records, if they are known.
    pub fn into_refusals(self) -> Vec<RecordRefusal> {
        match self {
            Self::Record { refusals, .. } | Self::Timestamp { refusals, .. } => refusals,
            _ => Vec::new(),
        }
    }
}

/// The component that appends a batch.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Origin {
    Client,
    /// An ingest hook, which has changed a client's batch: records may be missing from it.
    Ingest,
    /// A coordinator on this broker, whose state belongs to that leader epoch.
    Coordinator(LeaderEpoch),
}

/// A valid batch and its metadata for the log. Its offsets count from 0 until the leader assigns them.
#[derive(Debug)]
pub(super) struct ValidBatch {
    pub(super) bytes: Bytes,
    pub(super) meta: BatchMeta,
    /// Number of records.
    pub(super) records: i64,
    /// Set if the broker sets the records' timestamps (`LogAppendTime`).
    pub(super) append_time_ms: Option<i64>,
}

pub(super) fn validate(
    bytes: Bytes,
    config: &TopicConfig,
    origin: Origin,
    now_ms: i64,
) -> Result<ValidBatch, InvalidBatch> {
    let batch = check_batch(&bytes, config, origin)?;
    let latest = check_records(&batch, config, origin, now_ms)?;
    let records = i64::from(batch.records_count());
    let mut meta = BatchMeta::new(&batch, Offset::ZERO, LeaderEpoch(0));
    if config.message_timestamp_type == TimestampType::LogAppendTime {
        meta.max_timestamp = now_ms;
        // Offset and leader epoch are assigned later.
        let bytes = with_header(&batch, &batch.append_time_header(0, 0, now_ms));
        return Ok(ValidBatch { bytes, meta, records, append_time_ms: Some(now_ms) });
    }
    // Records without a timestamp count as appended now, or retention would delete them at once.
    meta.max_timestamp = if latest < 0 { now_ms } else { latest };
    let bytes = match latest == batch.max_timestamp() {
        true => bytes,
        false => with_header(&batch, &batch.max_timestamp_header(latest)),
    };
    Ok(ValidBatch { bytes, meta, records, append_time_ms: None })
}

/// Returns the batch with the latest timestamp of its records in its header, if that has another one. Decompresses it.
pub(crate) fn redated(bytes: &[u8]) -> Option<Bytes> {
    let batch = only_batch(bytes).ok()?;
    let latest = latest_timestamp_within(bytes, &(0..=i64::MAX))?;
    // The new checksum must not hide a wrong one.
    (latest != batch.max_timestamp() && batch.verify_crc().is_ok())
        .then(|| with_header(&batch, &batch.max_timestamp_header(latest)))
}

fn with_header(batch: &RecordBatch<'_>, header: &[u8; HEADER_BYTES]) -> Bytes {
    [&header[..], batch.records_section()].concat().into()
}

/// Checks a client's batch before an ingest hook receives it, except for rules that depend on the hook's changes.
pub(super) fn validate_sent(bytes: &Bytes, config: &TopicConfig) -> Result<BatchMeta, InvalidBatch> {
    let batch = check_batch(bytes, config, Origin::Client)?;
    if !is_compressed(&batch) {
        each_record(&batch, batch.records_section(), Origin::Client, |_| {})?;
    }
    Ok(BatchMeta::new(&batch, Offset::ZERO, LeaderEpoch(0)))
}

/// Returns the batch if its size, checksum and header are valid.
fn check_batch<'a>(
    bytes: &'a Bytes,
    config: &TopicConfig,
    origin: Origin,
) -> Result<RecordBatch<'a>, InvalidBatch> {
    let batch = only_batch(bytes)?;
    let limit = usize::try_from(config.max_message_bytes).unwrap_or(0);
    if bytes.len() > limit && !matches!(origin, Origin::Coordinator(_)) {
        return Err(InvalidBatch::TooLarge { found: bytes.len(), limit });
    }
    batch.verify_crc().map_err(|error| InvalidBatch::Corrupt(error.to_string()))?;
    let header = match origin {
        Origin::Client => batch.validate_client_header(),
        Origin::Ingest | Origin::Coordinator(_) => batch.validate_header(),
    };
    header.map_err(|error| InvalidBatch::record(error.to_string()))?;
    Ok(batch)
}

/// True if [`validate`] must decompress `bytes`. That takes more time and memory than network threads may spend.
pub(crate) fn must_decompress(bytes: &[u8], config: &TopicConfig) -> bool {
    needs_records(config) && RecordBatch::split_first(bytes).is_ok_and(|(batch, _)| is_compressed(&batch))
}

/// True if the topic's configuration restricts single records: they must have keys, or their age is limited.
fn needs_records(config: &TopicConfig) -> bool {
    let limits_age = config.message_timestamp_before_max_ms != i64::MAX
        && config.message_timestamp_type == TimestampType::CreateTime;
    config.cleanup_policy.compact || limits_age
}

pub(crate) fn is_compressed(batch: &RecordBatch<'_>) -> bool {
    batch.compression().is_ok_and(|compression| compression != Compression::None)
}

/// Since Produce v3 a partition's records are exactly one batch of magic 2.
fn only_batch(bytes: &[u8]) -> Result<RecordBatch<'_>, InvalidBatch> {
    let not_one = |message: &str| Err(InvalidBatch::NotOneBatch(message.to_owned()));
    match RecordBatch::split_first(bytes) {
        Ok((batch, [])) => Ok(batch),
        Ok(_) => not_one("produce carries more than one record batch for a partition"),
        Err(_) if bytes.is_empty() => not_one("produce carries no record batch for a partition"),
        Err(error @ BatchError::Incomplete { .. }) => Err(InvalidBatch::Corrupt(error.to_string())),
        Err(error) => not_one(&error.to_string()),
    }
}

/// Checks the batch's records, decompressed if necessary. Returns their latest timestamp, or the header's if the
/// batch stays compressed.
fn check_records(
    batch: &RecordBatch<'_>,
    config: &TopicConfig,
    origin: Origin,
    now_ms: i64,
) -> Result<i64, InvalidBatch> {
    if is_compressed(batch) && !needs_records(config) {
        let latest = batch.max_timestamp();
        return match Timestamps::of(latest).outside(config, now_ms) {
            Some(timestamp) => Err(InvalidBatch::Timestamp { timestamp, now: now_ms, refusals: Vec::new() }),
            None => Ok(latest),
        };
    }
    let section = batch
        .uncompressed_records(OPENED_BYTES_MAX)
        .map_err(|error| InvalidBatch::record(error.to_string()))?;
    let needs_keys = config.cleanup_policy.compact && !batch.is_control();
    let (mut timestamps, mut refusals) = (Timestamps::default(), Vec::new());
    each_record(batch, &section, origin, |record| {
        timestamps.add(batch.timestamp_of(record));
        if needs_keys && record.key.is_none() && refusals.len() < REFUSALS_MAX {
            refusals.push(RecordRefusal {
                index: record.offset_delta,
                message: "a compacted topic's record needs a key".to_owned(),
            });
        }
    })?;
    // Coordinators must be able to store their state, whatever the topic's configuration is, and even if the clock has
    // gone back.
    let has_limits = !matches!(origin, Origin::Coordinator(_));
    if let Some(timestamp) = timestamps.outside(config, now_ms).filter(|_| has_limits) {
        refusals.clear();
        each_record(batch, &section, origin, |record| {
            let outside = Timestamps::of(batch.timestamp_of(record)).outside(config, now_ms);
            if let Some(timestamp) = outside.filter(|_| refusals.len() < REFUSALS_MAX) {
                let message = format!("timestamp {timestamp} is outside the limits");
                refusals.push(RecordRefusal { index: record.offset_delta, message });
            }
        })?;
        return Err(InvalidBatch::Timestamp { timestamp, now: now_ms, refusals });
    }
    match refusals.is_empty() {
        true => Ok(timestamps.latest),
        false => Err(InvalidBatch::Record {
            message: "one or more records have been rejected".to_owned(),
            refusals,
        }),
    }
}

/// Calls `each` for every record of an uncompressed section; fails if the records contradict the header.
fn each_record<'a>(
    batch: &RecordBatch<'a>,
    section: &'a [u8],
    origin: Origin,
    mut each: impl FnMut(&Record<'a>),
) -> Result<(), InvalidBatch> {
    if origin != Origin::Ingest {
        let checked = batch.validate_each_record(section, each);
        return checked.map_err(|error| InvalidBatch::record(error.to_string()));
    }
    // This broker has built the batch from the hook's output. Its offsets may have gaps, which the header check would
    // refuse.
    for record in RecordIter::new(section) {
        each(&record.map_err(|error| InvalidBatch::record(error.to_string()))?);
    }
    Ok(())
}

/// The range of a batch's timestamps. Negative timestamps mean "none".
struct Timestamps {
    earliest: i64,
    latest: i64,
}

impl Default for Timestamps {
    fn default() -> Self {
        Self { earliest: i64::MAX, latest: NO_TIMESTAMP }
    }
}

impl Timestamps {
    fn of(timestamp: i64) -> Self {
        Self { earliest: timestamp, latest: timestamp }
    }

    fn add(&mut self, timestamp: i64) {
        if timestamp >= 0 {
            self.earliest = self.earliest.min(timestamp);
        }
        self.latest = self.latest.max(timestamp);
    }

    /// Returns a timestamp that `message.timestamp.before.max.ms` or `message.timestamp.after.max.ms` forbids.
    fn outside(&self, config: &TopicConfig, now: i64) -> Option<i64> {
        if self.latest < 0 || config.message_timestamp_type == TimestampType::LogAppendTime {
            return None;
        }
        let is_too_old = now.saturating_sub(self.earliest) > config.message_timestamp_before_max_ms;
        let is_too_new = self.latest.saturating_sub(now) > config.message_timestamp_after_max_ms;
        match (is_too_old, is_too_new) {
            (false, false) => None,
            (true, _) => Some(self.earliest),
            (false, true) => Some(self.latest),
        }
    }
}
