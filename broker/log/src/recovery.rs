//! Opens a log dir and recovers the state of its logs.
//!
//! The state comes only from the newest segment: its checkpoint, with its entries applied. Older segments have the
//! ranges of their logs. If a crash prevented the seal of an older segment, it is sealed here. Only the batches of
//! the last commit are read, to verify their checksums.

mod old_transactions;
mod segments;

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use millstream_base::gather::Gather as _;
use millstream_base::ids::TopicIdPartition;

use self::old_transactions::OldTransactions;
pub(super) use self::old_transactions::restore_marker;
pub(super) use self::segments::{batch_is_intact, read_header, segment_numbers};
use self::segments::{has_lost_segments, load_old_segment, remove_unfinished};
use super::LogNumber;
use super::batch::IndexEntry;
use super::disk::{Access, DirLock, Disk};
use super::error::{OpenError, StorageError};
use super::pages::{self, Tables};
use super::partition::{DirShared, Log, LogInner};
use super::roll::{SEGMENT_NUMBER_STEP, create_segment};
use super::schema::{self, Entry, FORMAT_VERSION, TRANSACTIONS_VERSION, decode_entries};
use super::segment::{Segment, SegmentReader, WasRepaired, open_and_repair};
use super::span::Span;
use super::state::{Change, LogState};
use super::writer::Active;

/// The newest segment, and all logs.
type Recovered = (Active, BTreeMap<LogNumber, Arc<Log>>);

/// Creates the directory if necessary, and locks it against other processes.
pub(crate) fn lock(path: &Path, disk: &dyn Disk) -> Result<Box<dyn DirLock>, OpenError> {
    let not_writable = |source| OpenError::NotWritable { path: path.to_owned(), source };
    disk.create_dir_all(path).map_err(not_writable)?;
    disk.lock(path).map_err(not_writable)?.ok_or_else(|| OpenError::Locked { path: path.to_owned() })
}

pub(crate) fn recover(shared: &Arc<DirShared>) -> Result<Recovered, OpenError> {
    let started = shared.clock.monotonic();
    let failed = |source| OpenError::Storage { path: shared.path.clone(), source };
    let names = shared.disk.list(&shared.path).map_err(StorageError::io("list", &shared.path));
    let names = names.map_err(failed)?;
    remove_unfinished(shared, &names).map_err(failed)?;
    let numbers = segment_numbers(&shared.path, &names);
    drop_page_cache(shared, &numbers).map_err(failed)?;

    let Some((&newest, older)) = numbers.split_last() else {
        if has_lost_segments(&names) {
            return Err(OpenError::NoSegments { path: shared.path.clone() });
        }
        let logs = BTreeMap::new();
        let segment = create_segment(shared, 1, 0, &logs).map_err(failed)?;
        let active = Active { segment, is_older_format: false, position: 0, entries: 0, next_commit: 0 };
        return Ok((active, logs));
    };
    let newest = NewestSegment::open(shared, newest)?;
    let removed = newest.check_older(shared, older)?;
    let mut spans: HashMap<LogNumber, Vec<Span>> = HashMap::new();
    // This reads the entries of all segments, but only until this release has begun a segment.
    let is_older = newest.format_version < TRANSACTIONS_VERSION;
    let mut old_transactions = OldTransactions::default();
    for number in older.iter().filter(|number| !removed.contains(number)) {
        let (segment, ranges) = load_old_segment(shared, *number)?;
        assert!(segment.is_sealed(), "compaction and reclaiming wait for the seals of all older segments");
        for (log, range) in ranges {
            spans.entry(log).or_default().push(Span::sealed(segment.clone(), &range));
        }
        if is_older {
            old_transactions.add_segment(shared, &segment)?;
        }
        shared.segments_mut().insert(*number, segment);
    }
    if is_older {
        newest.entries.iter().for_each(|(entry, _)| old_transactions.add(entry));
    }
    let WasRepaired(was_repaired) = newest.was_repaired;
    let (active, logs) = newest.into_recovered(shared, spans, &old_transactions)?;
    if was_repaired {
        let (partitions, took) = (logs.len(), shared.clock.monotonic() - started);
        tracing::info!(target: crate::TARGET, dir = %shared.path.display(), partitions, ?took, "log dir recovered after a crash");
    }
    Ok((active, logs))
}

/// Removes the newest segments from the page cache. If the last run ended with a failed sync, the cache may have a
/// commit or a seal that the disk lacks. Older segments were synced before the newest one was begun.
fn drop_page_cache(shared: &DirShared, numbers: &[u32]) -> Result<(), StorageError> {
    let newest = numbers.last().copied().unwrap_or_default();
    for number in numbers.iter().filter(|number| **number >= newest.saturating_sub(SEGMENT_NUMBER_STEP)) {
        let path = shared.path.join(schema::segment_file_name(*number));
        shared.disk.drop_page_cache(&path).map_err(StorageError::io("read", &path))?;
    }
    Ok(())
}

/// Contents of the newest segment.
struct NewestSegment {
    segment: Arc<Segment>,
    format_version: u16,
    was_repaired: WasRepaired,
    position: u64,
    next_commit: u64,
    next_log_number: u32,
    older: Vec<u32>,
    checkpoint: BTreeMap<LogNumber, (TopicIdPartition, LogState)>,
    entries: Vec<(Entry, u64)>,
    /// Index in `entries` at which the last commit begins.
    last_commit: usize,
}

impl NewestSegment {
    fn open(shared: &DirShared, number: u32) -> Result<Self, OpenError> {
        let path = shared.path.join(schema::segment_file_name(number));
        let failed = |source| OpenError::Storage { path: shared.path.clone(), source };
        pages::check(&*shared.disk, &path, Tables::WithoutBlocks).map_err(failed)?;
        let opened = open_and_repair(&*shared.disk, &path, Access::Write);
        let (database, was_repaired) = opened.map_err(failed)?;
        let segment = Arc::new(Segment::writable(number, shared.next_segment_id(), path, database));
        let read = segment.read(&*shared.disk, |reader| {
            let header = match read_header(reader, number)? {
                Ok(header) => header,
                Err(error) => return Ok(Err(error)),
            };
            if reader.segment_row(schema::SEGMENT_SEAL)?.is_some() {
                let what = "it was sealed, so the one after it is missing".to_owned();
                return Ok(Err(OpenError::NotASegment { path: reader.path.to_owned(), what }));
            }
            let mut newest = Self {
                segment: segment.clone(),
                format_version: header.format_version,
                was_repaired,
                position: 0,
                next_commit: header.first_commit,
                next_log_number: header.next_log_number,
                older: header.older,
                checkpoint: reader.checkpoint()?,
                entries: Vec::new(),
                last_commit: 0,
            };
            newest.read_commits(reader)?;
            Ok(Ok(newest))
        });
        let (newest, _) = read.map_err(failed)?.expect("no thread retires a segment during recovery");
        newest
    }

    fn read_commits(&mut self, reader: &SegmentReader<'_>) -> Result<(), StorageError> {
        let path = reader.path;
        reader.each_commit(|commit, row| {
            if commit != self.next_commit {
                let what = format!("commit {commit} follows {}", self.next_commit);
                return Err(StorageError::inconsistent(path, what));
            }
            self.next_commit += 1;
            self.last_commit = self.entries.len();
            let mut first_position = None;
            let entries = &mut self.entries;
            let end = decode_entries(row, |entry, position| {
                first_position.get_or_insert(position);
                entries.push((entry, position));
            });
            let end = end.map_err(StorageError::row(path))?;
            for (entry, position) in &mut entries[self.last_commit..] {
                if let Entry::Change(_, Change::Append(batch)) = entry {
                    restore_marker(reader, batch, *position)?;
                }
            }
            if first_position.is_some_and(|first| first != self.position) {
                let what = format!("commit {commit} doesn't begin at {}", self.position);
                return Err(StorageError::inconsistent(path, what));
            }
            self.position = end;
            Ok(())
        })
    }

    /// Checks that all older segments exist that the newest one refers to. A crash in the middle of a removal may
    /// have left others: deletes them, and returns their numbers.
    fn check_older(&self, shared: &DirShared, found: &[u32]) -> Result<Vec<u32>, OpenError> {
        // The order matters: the number of a removed segment may be reused.
        let mut known: BTreeSet<u32> = self.older.iter().copied().collect();
        for (entry, _) in &self.entries {
            match entry {
                Entry::RemoveSegment(number) => drop(known.remove(number)),
                Entry::AddSegment(number) => drop(known.insert(*number)),
                _ => {}
            }
        }
        if let Some(number) = known.iter().find(|number| !found.contains(number)) {
            let path = shared.path.join(schema::segment_file_name(*number));
            return Err(OpenError::MissingSegment { path });
        }
        let leftover: Vec<u32> = found.iter().copied().filter(|number| !known.contains(number)).collect();
        for number in &leftover {
            let path = shared.path.join(schema::segment_file_name(*number));
            tracing::info!(target: crate::TARGET, segment = %path.display(), "removing an unreferenced segment");
            let result = shared.disk.remove(&path).map_err(StorageError::io("remove", &path));
            result.map_err(|source| OpenError::Storage { path: shared.path.clone(), source })?;
        }
        Ok(leftover)
    }

    fn into_recovered(
        self,
        shared: &Arc<DirShared>,
        mut spans: HashMap<LogNumber, Vec<Span>>,
        old_transactions: &OldTransactions,
    ) -> Result<Recovered, OpenError> {
        let mut logs: BTreeMap<LogNumber, (TopicIdPartition, LogInner)> = BTreeMap::new();
        for (number, (tp, state)) in self.checkpoint {
            let mut inner = LogInner::new(state);
            for span in spans.remove(&number).unwrap_or_default() {
                inner.push_span(span);
            }
            inner.clip();
            inner.first_dirty_offset = inner.compacted_end();
            logs.insert(number, (tp, inner));
        }
        let mut next_log_number = self.next_log_number;
        let mut last_batches = Vec::new();
        let mut batches = 0;
        let now_ms = shared.clock.wall_ms();
        for (index, (entry, position)) in self.entries.into_iter().enumerate() {
            match entry {
                Entry::Create(number, tp) => {
                    logs.insert(number, (tp, LogInner::default()));
                    next_log_number = next_log_number.max(number.0 + 1);
                }
                Entry::Delete(number) => drop(logs.remove(&number)),
                Entry::RemoveSegment(_) | Entry::AddSegment(_) => {}
                Entry::Change(number, change) => {
                    let unknown = || unknown_log(shared, &self.segment, number);
                    let (tp, inner) = logs.get_mut(&number).ok_or_else(unknown)?;
                    if let Change::Append(batch) = &change {
                        batches += 1;
                        if index >= self.last_commit {
                            last_batches.push((*tp, IndexEntry::new(batch, position)));
                        }
                    }
                    inner.apply(&self.segment, &change, position, now_ms);
                }
            }
        }
        old_transactions.mark(&shared.path, &mut logs);
        segments::check_batches(shared, &self.segment, &last_batches)?;
        shared.next_log_number.store(next_log_number, Ordering::Release);
        shared.segments_mut().insert(self.segment.number, self.segment.clone());
        let logs = logs
            .into_iter()
            .map(|(number, (tp, inner))| (number, Arc::new(Log::new(tp, number, shared.clone(), inner))));
        self.segment.set_bytes(self.position);
        let active = Active {
            segment: self.segment,
            is_older_format: self.format_version < FORMAT_VERSION,
            position: self.position,
            entries: batches,
            next_commit: self.next_commit,
        };
        Ok((active, logs.gather()))
    }
}

fn unknown_log(shared: &DirShared, segment: &Segment, number: LogNumber) -> OpenError {
    let what = format!("an entry is of log {}, which doesn't exist", number.0);
    let source = StorageError::inconsistent(&segment.path, what);
    OpenError::Storage { path: shared.path.clone(), source }
}
