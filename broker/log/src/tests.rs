//! Tests of the whole storage engine, on a disk in memory.

mod basics;
mod compaction;
mod crash;
mod failed_reads;
mod failed_syncs;
mod faults;
mod file_parts;
mod files;
mod identity;
mod inspect;
mod overlap;
mod places;
mod reclaim;
mod salvage;
mod scrub;
mod transactions;
mod upgrade;

use std::path::PathBuf;
use std::sync::{Arc, Mutex};

use bytes::Bytes;
use millstream_base::clock::ManualClock;
use millstream_base::ids::{LeaderEpoch, Offset, PartitionIndex, TopicId, TopicIdPartition};
use uuid::Uuid;

use super::batch::ProducerBatch;
use super::config::LogDirConfig;
use super::dir::{LogDir, LogDirContext};
use super::error::{AppendError, OpenError, StorageError};
use super::metrics::NoMetrics;
use super::partition::{Log, LogListener};
use super::read::{ReadError, ReadOutcome, ReadRequest};
use super::testing::{FaultyDisk, SeededRandom, batch_meta, client_batch};

fn tp(partition: i32) -> TopicIdPartition {
    TopicIdPartition { topic_id: TopicId(Uuid::from_u128(1)), partition: PartitionIndex(partition) }
}

/// Returns a configuration with small segments, in which small commits overlap, too.
fn small_segments() -> LogDirConfig {
    LogDirConfig {
        segment_bytes: 20_000,
        tail_cache_bytes: 8_000,
        open_segments_max: 2,
        overlap_bytes_min: 0,
        ..Default::default()
    }
}

fn dir_path() -> PathBuf {
    PathBuf::from("/logs")
}

fn context(disk: &FaultyDisk) -> LogDirContext {
    let clock = Arc::new(ManualClock::default());
    LogDirContext { clock, disk: Arc::new(disk.clone()), metrics: Arc::new(NoMetrics) }
}

fn open(disk: &FaultyDisk, config: &LogDirConfig) -> Result<LogDir, OpenError> {
    LogDir::open(&dir_path(), config.clone(), context(disk))
}

/// Appends a batch of `records` records with about `bytes`. Returns the batch as the log will have it.
fn append(log: &Arc<Log>, records: i32, bytes: usize, producer: Option<ProducerBatch>) -> Bytes {
    append_at(log, records, bytes, producer, 1_000).expect("the log dir works")
}

fn append_at(
    log: &Arc<Log>,
    records: i32,
    bytes: usize,
    producer: Option<ProducerBatch>,
    max_timestamp: i64,
) -> Result<Bytes, AppendError> {
    let batch = client_batch(records, max_timestamp, producer, &payload(log.next_offset(), bytes));
    append_batch(0, log, batch)
}

/// Returns bytes that differ from those of the batches before.
fn payload(base_offset: Offset, bytes: usize) -> Vec<u8> {
    (0..bytes).map(|at| (at as i64 + base_offset.0) as u8).collect()
}

/// Appends a batch after a gap of this many offsets, as a follower does when it replicates a compacted log. Returns the
/// batch as the log will have it.
fn append_batch(gap: i64, log: &Arc<Log>, batch: Bytes) -> Result<Bytes, AppendError> {
    let base_offset = Offset(log.next_offset().0 + gap);
    let epoch = LeaderEpoch(3);
    let meta = batch_meta(&batch, base_offset, epoch);
    match gap {
        0 => log.append(batch.clone(), vec![meta])?,
        _ => log.replicate(batch.clone(), vec![meta])?,
    }
    let mut stored = batch.to_vec();
    stored[..8].copy_from_slice(&base_offset.0.to_be_bytes());
    stored[12..16].copy_from_slice(&epoch.0.to_be_bytes());
    Ok(stored.into())
}

fn request(from: i64, bytes_max: usize) -> ReadRequest {
    ReadRequest { from: Offset(from), upper_bound: Offset(i64::MAX), bytes_max, min_one_batch: true }
}

fn read(log: &Log, from: i64, bytes_max: usize) -> ReadOutcome {
    log.read_blocking(&request(from, bytes_max)).unwrap()
}

/// Returns all batches of a log, read in steps of `bytes_max`.
fn read_all(log: &Log, bytes_max: usize) -> Vec<u8> {
    let mut all = Vec::new();
    let mut from = log.log_start_offset();
    while from < log.log_end_offset() {
        let outcome = read(log, from.0, bytes_max);
        let Some((_, next)) = outcome.offsets else { break };
        assert_eq!(outcome.data.iter().map(Bytes::len).sum::<usize>(), outcome.bytes);
        outcome.data.iter().for_each(|chunk| all.extend_from_slice(chunk));
        assert!(next > from, "each read makes progress");
        from = next;
    }
    all
}

/// A listener that records its calls.
#[derive(Default)]
struct RecordingListener {
    flushed: Mutex<Option<Offset>>,
    failed: Mutex<Option<Arc<StorageError>>>,
}

impl LogListener for RecordingListener {
    fn flushed(&self, log_end_offset: Offset) {
        assert!(self.failed.lock().unwrap().is_none(), "nothing is acknowledged after a failure");
        *self.flushed.lock().unwrap() = Some(log_end_offset);
    }

    fn failed(&self, error: &Arc<StorageError>) {
        let before = self.failed.lock().unwrap().replace(error.clone());
        assert!(before.is_none(), "a failure is reported once");
    }
}
