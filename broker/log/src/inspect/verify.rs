//! Verifies a log dir: checks its batches, entries, indexes and logs against each other.

use std::collections::{BTreeMap, HashMap};
use std::ops::ControlFlow;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use derive_more::Display;
use millstream_base::clock::SharedClock;
use millstream_base::ids::{LeaderEpoch, Offset, ProducerId};
use millstream_record::RecordBatch;

use super::{OverlayDisk, open_segment};
use crate::LogNumber;
use crate::aborted::AbortedSummary;
use crate::batch::{BatchMeta, IndexEntry, Marker};
use crate::config::LogDirConfig;
use crate::dir::{LogDir, LogDirContext};
use crate::disk::Disk;
use crate::error::{OpenError, StorageError, with_causes};
use crate::metrics::NoMetrics;
use crate::pages::{self, Tables};
use crate::partition::Log;
use crate::recovery::{self, batch_is_intact};
use crate::schema::{self, Entry, SegmentKind, decode_entries};
use crate::segment::SegmentReader;
use crate::state::Change;

/// Most findings that are reported for one segment. A completely damaged file would produce very many.
const FINDINGS_PER_SEGMENT_MAX: usize = 100;

/// Result of a verification.
#[derive(Debug, Default)]
pub struct Verification {
    pub segments: usize,
    /// Batches whose checksum was computed. A batch that is checked several times counts each time.
    pub batches: u64,
    pub bytes: u64,
    pub findings: Vec<Finding>,
}

/// A problem in a log dir.
#[derive(Debug, Clone, PartialEq, Eq, Display)]
#[display("{}: {}", path.display(), what)]
pub struct Finding {
    /// Path of the segment, or of the log dir.
    pub path: PathBuf,
    pub what: String,
}

/// Checks each segment by itself: its pieces, its entries, its index, its aborted transactions, and each batch that
/// they refer to. Then recovers the log dir in memory, and reads each log from end to end.
pub fn verify(dir: &Path, disk: &Arc<dyn Disk>, clock: SharedClock) -> Result<Verification, OpenError> {
    let mut verification = Verification::default();
    {
        let overlay = OverlayDisk::new(disk.clone());
        let _lock = recovery::lock(dir, &overlay)?;
        let names = overlay.list(dir).map_err(StorageError::io("list", dir));
        let names = names.map_err(|source| OpenError::Storage { path: dir.to_owned(), source })?;
        for number in recovery::segment_numbers(dir, &names) {
            let path = dir.join(schema::segment_file_name(number));
            let mut segment = SegmentCheck { path: path.clone(), verification: &mut verification, found: 0 };
            if let Err(error) = check_segment(&overlay, number, &mut segment) {
                segment.found(with_causes(&error));
            }
            if segment.found == 0
                && let Err(error) = pages::check(&**disk, &path, Tables::All)
            {
                segment.found(with_causes(&error));
            }
            verification.segments += 1;
        }
    }
    let overlay = Arc::new(OverlayDisk::new(disk.clone()));
    let context = LogDirContext { clock, disk: overlay, metrics: Arc::new(NoMetrics) };
    match LogDir::open(dir, LogDirConfig::default(), context) {
        Ok(log_dir) => {
            let mut logs = log_dir.logs();
            logs.sort_by_key(|log| log.number);
            for log in logs {
                if let Err(what) = check_log(&log, &mut verification) {
                    let what = format!("partition {}: {what}", log.topic_id_partition());
                    verification.findings.push(Finding { path: dir.to_owned(), what });
                }
            }
        }
        Err(error) => {
            verification.findings.push(Finding { path: dir.to_owned(), what: with_causes(&error) });
        }
    }
    Ok(verification)
}

/// The segment that is being checked, and the findings so far.
struct SegmentCheck<'a> {
    path: PathBuf,
    verification: &'a mut Verification,
    found: usize,
}

impl SegmentCheck<'_> {
    fn found(&mut self, what: impl Into<String>) {
        self.found += 1;
        if self.found <= FINDINGS_PER_SEGMENT_MAX {
            self.verification.findings.push(Finding { path: self.path.clone(), what: what.into() });
        }
    }

    /// Checks the batch that an entry refers to. Returns its bytes if it is intact.
    fn batch(
        &mut self,
        reader: &SegmentReader<'_>,
        log: LogNumber,
        entry: &IndexEntry,
    ) -> Result<Option<Vec<u8>>, StorageError> {
        self.verification.batches += 1;
        self.verification.bytes += u64::from(entry.length);
        let bytes = reader.bytes(entry.position, entry.length as usize)?;
        let bytes = bytes.filter(|bytes| batch_is_intact(&[bytes], entry));
        if bytes.is_none() {
            let (log, offset, position) = (log.0, entry.base_offset, entry.position);
            self.found(format!("log {log}: the batch at offset {offset}, position {position}, is damaged"));
        }
        Ok(bytes)
    }
}

type EntriesByPosition = HashMap<(LogNumber, u64), IndexEntry>;

/// The producer of each marker that aborts a transaction, by log and offset.
#[derive(Debug, Default)]
struct AbortMarkers(HashMap<(LogNumber, Offset), ProducerId>);

impl AbortMarkers {
    fn add(&mut self, log: LogNumber, batch: &BatchMeta) {
        if let (Some(Marker { is_commit: false, .. }), Some(producer)) = (batch.marker, batch.producer) {
            self.0.insert((log, batch.base_offset), producer.id);
        }
    }
}

fn check_segment(disk: &OverlayDisk, number: u32, check: &mut SegmentCheck<'_>) -> Result<(), StorageError> {
    let segment = open_segment(disk, &check.path, number)?;
    let read = segment.read(disk, |reader| {
        let header = match recovery::read_header(reader, number)? {
            Ok(header) => header,
            Err(error) => {
                check.found(with_causes(&error));
                return Ok(());
            }
        };
        check_blocks(reader, check)?;
        let mut markers = AbortMarkers::default();
        let appended = match header.kind {
            SegmentKind::Appended => Some(check_entries(reader, header.first_commit, &mut markers, check)?),
            SegmentKind::Rewritten | SegmentKind::Compacted => None,
        };
        check_index(reader, appended.as_ref(), &mut markers, check)?;
        check_aborted(reader, &markers, check)
    })?;
    read.expect("no thread retires a segment that is verified");
    Ok(())
}

fn check_blocks(reader: &SegmentReader<'_>, check: &mut SegmentCheck<'_>) -> Result<(), StorageError> {
    let mut end = 0;
    reader.each_row(schema::BLOCKS, |position, bytes| {
        if position != end {
            check.found(format!("the piece at position {position} should be at {end}"));
        }
        end = position + bytes.len() as u64;
        Ok(())
    })
}

/// Checks the entries against their batches. Returns the index entry of each batch, and adds the markers.
fn check_entries(
    reader: &SegmentReader<'_>,
    first_commit: u64,
    markers: &mut AbortMarkers,
    check: &mut SegmentCheck<'_>,
) -> Result<EntriesByPosition, StorageError> {
    let mut appended = EntriesByPosition::new();
    let (mut next_commit, mut next_position) = (first_commit, 0);
    reader.each_commit(|commit, row| {
        if commit != next_commit {
            check.found(format!("commit {commit} is where {next_commit} should be"));
        }
        next_commit = commit + 1;
        let mut batches: Vec<(LogNumber, BatchMeta, u64)> = Vec::new();
        let end = decode_entries(row, |entry, position| {
            if let Entry::Change(log, Change::Append(batch)) = entry {
                batches.push((log, batch, position));
            }
        });
        if batches.first().is_some_and(|(_, _, position)| *position != next_position) {
            check.found(format!("commit {commit} doesn't begin at position {next_position}"));
        }
        next_position = end.map_err(StorageError::row(reader.path))?;
        for (log, mut meta, position) in batches {
            recovery::restore_marker(reader, &mut meta, position)?;
            let entry = IndexEntry::new(&meta, position);
            markers.add(log, &meta);
            if let Some(bytes) = check.batch(reader, log, &entry)? {
                let batch = RecordBatch::new(&bytes).expect("it is intact");
                let mut expected = BatchMeta::new(&batch, meta.base_offset, meta.leader_epoch);
                if expected.max_timestamp < 0 {
                    // If the records have no timestamp, the entry has the time of the append.
                    expected.max_timestamp = meta.max_timestamp;
                }
                if expected != meta || batch.partition_leader_epoch() != meta.leader_epoch.0 {
                    let offset = entry.base_offset;
                    check.found(format!("log {}: the entry of offset {offset} isn't its batch's", log.0));
                }
            }
            appended.insert((log, position), entry);
        }
        Ok(())
    })?;
    Ok(appended)
}

/// Checks the index of a sealed segment against the ranges and the entries. If there are no entries, checks it
/// against the batches, and adds their markers.
fn check_index(
    reader: &SegmentReader<'_>,
    appended: Option<&EntriesByPosition>,
    markers: &mut AbortMarkers,
    check: &mut SegmentCheck<'_>,
) -> Result<(), StorageError> {
    for (log, range) in reader.ranges()? {
        let (mut batches, mut bytes, mut next) = (0, 0, range.first_offset);
        reader.each_index_entry(log, i64::MIN, |entry| {
            if entry.base_offset < next || entry.end_offset() > range.end_offset {
                let offset = entry.base_offset;
                check.found(format!("log {}: the index has offset {offset} out of order", log.0));
            }
            next = entry.end_offset();
            batches += 1;
            bytes += u64::from(entry.length);
            match appended {
                None => {
                    if let Some(batch) = check.batch(reader, log, entry)? {
                        let batch = RecordBatch::new(&batch).expect("it is intact");
                        markers.add(log, &BatchMeta::new(&batch, Offset(entry.base_offset), LeaderEpoch(0)));
                    }
                }
                Some(appended) if appended.get(&(log, entry.position)) == Some(entry) => {}
                Some(_) => {
                    let offset = entry.base_offset;
                    check.found(format!("log {}: no entry is like the index at offset {offset}", log.0));
                }
            }
            Ok(ControlFlow::Continue(()))
        })?;
        if (batches, bytes) != (range.batches, range.bytes) {
            let (log, expected) = (log.0, range.batches);
            check.found(format!("log {log}: the index has {batches} batches, the range says {expected}"));
        }
    }
    Ok(())
}

/// Checks the aborted transactions of a sealed segment against the ranges and the markers.
fn check_aborted(
    reader: &SegmentReader<'_>,
    markers: &AbortMarkers,
    check: &mut SegmentCheck<'_>,
) -> Result<(), StorageError> {
    for (log, range) in reader.ranges()? {
        let mut aborted = Vec::new();
        reader.each_aborted(log, i64::MIN, |transaction| {
            aborted.push(*transaction);
            ControlFlow::Continue(())
        })?;
        for transaction in &aborted {
            let offset = transaction.last_offset;
            if markers.0.get(&(log, offset)) != Some(&transaction.producer_id) {
                check.found(format!("log {}: no marker at offset {offset} aborts a transaction", log.0));
            }
        }
        if !aborted.is_sorted_by_key(|transaction| transaction.last_offset) {
            check.found(format!("log {}: the aborted transactions are out of order", log.0));
        }
        if AbortedSummary::of(&aborted) != range.aborted {
            check.found(format!("log {}: the range doesn't match the aborted transactions", log.0));
        }
    }
    Ok(())
}

/// Reads a log from end to end.
fn check_log(log: &Log, verification: &mut Verification) -> Result<(), String> {
    let (start, end) = (log.log_start_offset().0, log.log_end_offset().0);
    let mut next = start;
    let mut gaps = BTreeMap::new();
    let segments: Vec<_> = log.inner().spans.iter().map(|span| span.segment.clone()).collect();
    for segment in segments {
        log.each_entry(&segment, start, &mut |reader, entry| {
            if entry.last_offset < start {
                return Ok(ControlFlow::Continue(()));
            }
            if entry.base_offset > next && segment.kind() != SegmentKind::Compacted {
                gaps.insert(next, entry.base_offset);
            }
            next = entry.end_offset();
            verification.batches += 1;
            verification.bytes += u64::from(entry.length);
            let bytes = reader.bytes(entry.position, entry.length as usize)?;
            if bytes.is_none_or(|bytes| !batch_is_intact(&[&bytes], entry)) {
                let what = format!("the batch at offset {} is damaged", entry.base_offset);
                return Err(StorageError::inconsistent(reader.path, what));
            }
            Ok(ControlFlow::Continue(()))
        })
        .map_err(|error| with_causes(&error))?;
    }
    let last = log.inner().spans.last().map(|span| (span.end_offset, span.segment.kind()));
    if next < end && last != Some((end, SegmentKind::Compacted)) {
        gaps.insert(next, end);
    }
    match gaps.pop_first() {
        None => Ok(()),
        Some((from, to)) => Err(format!("offsets {from} to {to} are missing")),
    }
}
