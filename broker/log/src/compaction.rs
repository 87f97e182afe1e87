//! Compaction (`cleanup.policy=compact`): keeps only the last record of each key.
//!
//! A segment has batches of many logs, so logs aren't compacted in place. Compaction writes the records that it keeps
//! into new segments, one log after the other. These replace everything that older segments have of the compacted
//! logs. The older segments lose live bytes, and reclaiming frees their space. The cost depends on the bytes of the
//! compacted logs, not on the logs that share their segments.
//!
//! ```text
//! segments   64        128       192 (newest)            64        128       129         192
//! log a      a a       a a       a               ->      -         -         a a         a
//! log b      b         b b b     b b                     b         b b b                 b b
//! ```
//!
//! Offsets don't change, and gaps remain. As in Kafka, the newest segment isn't compacted. A log is due when its
//! dirty part, which was never compacted, is large enough (`min.cleanable.dirty.ratio`) or old enough.

mod due;
mod filter;
mod key_map;
mod needed_batches;
mod output;
mod transactions;

use std::sync::Arc;

use millstream_base::ids::Offset;
use millstream_record::RecordBatch;

use self::due::Due;
use self::filter::{Filter, Filtered, filter};
use self::key_map::KeyMap;
use self::needed_batches::NeededBatches;
use self::output::Output;
use self::transactions::Transactions;
use super::LogNumber;
use super::batch::{IndexEntry, latest_timestamp_within};
use super::dir::LogDir;
use super::error::StorageError;
use super::metrics::Compacted;
use super::partition::{Command, DirShared, Log, LogInner};
use super::reclaim::each_live_batch;
use super::recovery::batch_is_intact;
use super::segment::Segment;
use super::span::Span;

/// Most bytes that one call compacts, unless a single log has more. If the node stops during a call, this much work
/// is lost. Until the call ends, nothing else frees space.
const RUN_BYTES_MAX: u64 = 1 << 30;

/// Compaction settings of a topic, named after its configuration keys.
#[derive(Debug, Clone, PartialEq)]
pub struct CompactionPolicy {
    pub min_cleanable_dirty_ratio: f64,
    pub min_compaction_lag_ms: i64,
    pub max_compaction_lag_ms: i64,
    /// How long a tombstone is kept after the first compaction that reads it.
    pub delete_retention_ms: i64,
    /// Set if a reader may still need tombstones.
    pub tombstone_hold: Option<TombstoneHold>,
    /// The newest segment is sealed for compaction when it has this many bytes of the log.
    pub segment_bytes: u64,
    pub segment_ms: i64,
    /// Compaction also removes records that are older than this (`cleanup.policy=compact,delete`).
    pub retention_ms: Option<i64>,
    /// Exclusive end of the compacted records: the high watermark, or the last stable offset.
    pub upper_bound: Offset,
}

/// Keeps the tombstones that a reader has not passed yet beyond their delete horizon.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct TombstoneHold {
    /// The first offset that a reader still needs.
    pub from: Offset,
    /// The longest time for which a tombstone stays beyond its horizon.
    pub extra_ms: i64,
}

impl LogDir {
    /// Compacts some of the logs that are due. Call it again until it compacts none. `policy` returns the settings of
    /// a log, or `None` if the log isn't compacted. Keys take up to `keys_bytes_max` of memory. Blocks. Only one call
    /// runs at a time; readers and the writer continue meanwhile.
    ///
    /// An error comes from a read, or from a file that nothing refers to yet, so the log dir stays usable. A log that
    /// can't be read isn't compacted again. The call also ends with an error if `stop` returns true.
    pub fn compact(
        &self,
        now_ms: i64,
        keys_bytes_max: usize,
        policy: impl Fn(&Log) -> Option<CompactionPolicy>,
        stop: &dyn Fn() -> bool,
    ) -> Result<Compacted, Arc<StorageError>> {
        let shared = &self.shared;
        let _one = shared.reclaiming.lock();
        let mut segments: Vec<Arc<Segment>> = shared.segments().values().cloned().collect();
        let Some(newest) = segments.pop() else { return Ok(Compacted::default()) };
        // The compacted segments replace all older ones, so these must be complete. Sealing takes a moment.
        if newest.is_sealed() || segments.iter().any(|segment| !segment.is_sealed()) {
            return Ok(Compacted::default());
        }
        let mut logs = self.logs();
        logs.sort_by_key(|log| log.number);
        let (mut due, mut wants_seal) = (Vec::new(), false);
        for log in logs.into_iter().filter(|log| !log.is_uncleanable()) {
            let Some(policy) = policy(&log) else { continue };
            wants_seal |= log.inner().should_seal(&newest, &policy, now_ms);
            let found = Due::find(log.clone(), &newest, policy, now_ms);
            due.extend(found.map_err(|error| exclude_unreadable(shared, &log, error))?);
        }
        let first_free = segments.last().map_or(1, |last| last.number + 1);
        let numbers = first_free..newest.number;
        // The numbers between two segments can be used for only one compaction.
        if wants_seal || (!due.is_empty() && numbers.is_empty()) {
            shared.enqueue(Command::Roll)?;
        }
        let due = select_logs(shared, due);
        if due.is_empty() || numbers.is_empty() {
            return Ok(Compacted::default());
        }
        let mut output = Output::new(shared, numbers, due.iter().map(|due| due.bytes).sum());
        let run = Run { now_ms, keys_max: KeyMap::keys_in(keys_bytes_max), stop };
        let compacted = write_all(&mut output, due, &run)?;
        let segments = output.finish().map_err(Arc::new)?;
        shared.enqueue(Command::AddSegments(Arc::new(segments)))?;
        shared.flush()?;
        shared.metrics.compacted(&compacted);
        Ok(compacted)
    }
}

/// Selects the logs for one run. The old segments remain until they are reclaimed, so the disk needs room for the
/// compacted ones beside them.
fn select_logs(shared: &DirShared, due: Vec<Due>) -> Vec<Due> {
    let (mut taken, mut bytes) = (Vec::new(), 0);
    for due in due {
        let with_it = bytes + due.bytes;
        if !taken.is_empty() && with_it > RUN_BYTES_MAX {
            continue;
        }
        if shared.space.has_room_for(with_it, &*shared.disk, &shared.path) {
            bytes = with_it;
            taken.push(due);
        } else {
            let (log, needed) = (due.log.topic_id_partition(), due.bytes);
            tracing::warn!(
                target: crate::TARGET,
                dir = %shared.path.display(), %log, needed,
                "can't compact a log: the disk has too little room"
            );
        }
    }
    taken
}

/// Excludes a log that can't be read from compaction, so that it doesn't block the others.
fn exclude_unreadable(shared: &DirShared, log: &Log, error: StorageError) -> Arc<StorageError> {
    // A stop request or a lack of space doesn't mean that the log can't be read.
    if !matches!(error, StorageError::Closed { .. } | StorageError::NoRoom { .. }) {
        log.set_uncleanable();
        shared.metrics.uncleanable();
        if error.is_loss() {
            // Another replica may have the data, and this one must not lead.
            log.set_damaged();
        }
    }
    Arc::new(error)
}

/// Parameters of one compaction.
struct Run<'a> {
    now_ms: i64,
    keys_max: usize,
    stop: &'a dyn Fn() -> bool,
}

fn write_all(output: &mut Output<'_>, due: Vec<Due>, run: &Run<'_>) -> Result<Compacted, Arc<StorageError>> {
    let mut compacted = Compacted::default();
    for mut due in due {
        let before = output.bytes();
        let written = write_log(output, &mut due, run);
        written.map_err(|error| exclude_unreadable(output.shared, &due.log, error))?;
        compacted.logs += 1;
        compacted.bytes_before += due.bytes;
        compacted.bytes_after += output.bytes() - before;
    }
    Ok(compacted)
}

/// Writes the records of a log that compaction keeps. If the keys don't fit into memory, the rest of the log stays
/// dirty for the next run.
fn write_log(output: &mut Output<'_>, due: &mut Due, run: &Run<'_>) -> Result<(), StorageError> {
    let segments = due.log.inner().segments_before(output.newest_number());
    let aborted = due.log.aborted_transactions(0..i64::MAX)?;
    let aborted = aborted.expect("reclaiming alone retires segments, and it waits for the compaction");
    let transactions = Transactions::new(&aborted);
    let mut map = KeyMap::new(run.keys_max);
    let mut end = due.dirty.end;
    each_batch(due, &segments, run, |entry, bytes| {
        if entry.end_offset() <= due.dirty.start || entry.base_offset >= end {
            return Ok(());
        }
        // An aborted record doesn't supersede others.
        if transactions.is_aborted(&intact_batch(bytes)) {
            return Ok(());
        }
        filter::each_record(bytes, |offset, record| {
            if (due.dirty.start..end).contains(&offset)
                && let Some(key) = record.key
                && !map.insert(key, offset)
            {
                end = offset;
            }
        });
        Ok(())
    })?;
    due.dirty.end = end;
    output.begin_log(&due.log, &segments, end, &aborted);
    write_kept(output, due, &segments, &map, transactions, run)?;
    output.end_log();
    Ok(())
}

fn write_kept(
    output: &mut Output<'_>,
    due: &Due,
    segments: &[Arc<Segment>],
    map: &KeyMap,
    mut transactions: Transactions,
    run: &Run<'_>,
) -> Result<(), StorageError> {
    let needed = NeededBatches::of(&due.log, segments)?;
    let retained_from = due.policy.retention_ms.map_or(i64::MIN, |ms| run.now_ms.saturating_sub(ms));
    each_batch(due, segments, run, |entry, bytes| {
        let batch = intact_batch(bytes);
        let rules = Filter {
            now_ms: run.now_ms,
            delete_retention_ms: due.policy.delete_retention_ms,
            tombstone_hold: due.policy.tombstone_hold,
            end: due.dirty.end,
            is_needed: needed.contains(entry, &batch),
        };
        let filtered = transactions.filter(&batch, &rules).unwrap_or_else(|| {
            // The index has the timestamp from the header, which may be wrong.
            let has_expired = entry.max_timestamp < retained_from
                && latest_timestamp_within(bytes, &(retained_from..=i64::MAX)).is_none();
            filter(bytes, &rules, |offset, key| {
                has_expired || key.is_some_and(|key| map.supersedes(key, offset))
            })
        });
        match filtered {
            Filtered::Whole => output.put(entry, bytes)?,
            Filtered::Rebuilt { bytes, max_timestamp } => {
                let max_timestamp = max_timestamp.unwrap_or(entry.max_timestamp);
                output.put(&IndexEntry { length: bytes.len() as u32, max_timestamp, ..*entry }, &bytes)?;
            }
            Filtered::Dropped => return Ok(()),
        }
        transactions.kept(&batch);
        Ok(())
    })
}

fn intact_batch(bytes: &[u8]) -> RecordBatch<'_> {
    RecordBatch::new(bytes).expect("each batch is checked when it is read")
}

/// Calls `each` with the log's live batches. Returns an error if one is damaged: rewriting it would give wrong
/// records a valid checksum.
fn each_batch(
    due: &Due,
    segments: &[Arc<Segment>],
    run: &Run<'_>,
    mut each: impl FnMut(&IndexEntry, &[u8]) -> Result<(), StorageError>,
) -> Result<(), StorageError> {
    for segment in segments {
        each_live_batch(&due.log, segment, |entry, bytes| {
            if (run.stop)() {
                return Err(StorageError::Closed { path: segment.path.clone() });
            }
            if !batch_is_intact(&[&bytes], entry) {
                let log = due.log.topic_id_partition();
                let what = format!("the batch at offset {} of {log} is damaged", entry.base_offset);
                return Err(StorageError::inconsistent(&segment.path, what));
            }
            each(entry, &bytes)
        })?;
    }
    Ok(())
}

impl LogInner {
    fn segments_before(&self, number: u32) -> Vec<Arc<Segment>> {
        let before = self.spans.iter().filter(|span| span.segment.number < number);
        before.map(|span| span.segment.clone()).collect()
    }
}

/// Spans of the compacted segments, by log.
type SpansByLog = std::collections::BTreeMap<LogNumber, (Arc<Log>, Vec<Span>)>;
