//! Makes a damaged log dir usable again, with every live batch whose checksum holds.
//!
//! ```text
//! each file ─> Remains (rows, pieces) ─> History (states of the logs), Parts (batches of each log)
//! each file ─> SalvagedLog (keeps or replaces each live batch) ─> NewFiles, if anything changes
//! ```
//!
//! Damaged segments and the newest one are rewritten under their numbers. A new segment after them has the checkpoint.
//!
//! **Invariant**: no original file is written or deleted.
//! **Invariant**: batches are live by the same rules as at a start, so deleted and truncated ones stay dead.

mod blocks;
mod files;
mod history;
mod log;
mod parts;
mod remains;
mod report;

use std::collections::{BTreeMap, HashSet};
use std::fs::{self, File};
use std::io;
use std::ops::{Bound, Range};
use std::path::Path;
use std::sync::Arc;

use millstream_base::gather::Gather as _;
use millstream_base::ids::TopicIdPartition;
use redb::StorageBackend;
use redb::backends::FileBackend;

use self::files::NewFiles;
use self::history::History;
use self::log::{SalvagedLog, Source};
use self::parts::Parts;
use self::remains::{Packed, Remains};
pub use self::report::{Corrected, Loss, LossKind, Salvaged};
use super::LogNumber;
use super::disk::{Disk, FileDisk};
use super::error::{OpenError, StorageError};
use super::inspect::is_refused;
use super::pages::{PageFile, Tables};
use super::recovery;
use super::roll::{SEGMENT_NUMBER_STEP, write_checkpoint};
use super::schema::{self, Entry, FORMAT_VERSION, SegmentHeader, SegmentKind};
use super::state::Change;

pub struct SalvageOptions {
    /// True if nothing is written.
    pub is_dry_run: bool,
    /// Partitions that another broker has in sync. If one has a loss, the broker copies it again after its start.
    pub replicated: HashSet<TopicIdPartition>,
    pub now_ms: i64,
}

/// Salvages the log dir of a stopped node. Changes nothing in an intact one.
pub fn salvage(dir: &Path, options: &SalvageOptions) -> Result<Salvaged, OpenError> {
    salvage_from(&(Arc::new(FileDisk) as Arc<dyn Disk>), dir, options)
}

/// Like [`salvage`], but reads from any disk.
pub(crate) fn salvage_from(
    disk: &Arc<dyn Disk>,
    dir: &Path,
    options: &SalvageOptions,
) -> Result<Salvaged, OpenError> {
    let _lock = recovery::lock(dir, &**disk)?;
    let survey = Survey::of(disk, dir, options.now_ms)?;
    survey
        .rebuild(&**disk, dir, options)
        .map_err(|source| OpenError::Storage { path: dir.to_owned(), source })
}

/// Corrects the wrong bytes of another redb file, if no page has more than one.
pub fn correct_file(dir: &Path, name: &str, options: &SalvageOptions) -> Result<Corrected, StorageError> {
    let path = dir.join(name);
    // redb locks ranges of a file while it writes that file.
    let lock = FileBackend::new(File::open(&path).map_err(StorageError::io("open", &path))?);
    if matches!(lock.try_lock_shared_range(Bound::Included(0), Bound::Unbounded), Ok(false)) {
        return Err(StorageError::io("lock", &path)(io::Error::other("another process uses it")));
    }
    let (file, tree) = PageFile::salvage(&FileDisk, &path, Tables::All)?;
    if file.corrections.is_empty() {
        let is_damaged = is_refused(Arc::new(FileDisk), &path)?;
        return Ok(if is_damaged { Corrected::Impossible } else { Corrected::Intact });
    }
    if !tree.bad_pages.is_empty() {
        return Ok(Corrected::Impossible);
    }
    if options.is_dry_run {
        return Ok(Corrected::Whole(None));
    }
    let mut files = NewFiles::new(dir);
    let new = files.add(name);
    fs::write(&new, file.read(0..file.length)?).map_err(StorageError::io("write", &new))?;
    files.install(options.now_ms).map(|originals| Corrected::Whole(Some(originals)))
}

/// The result of the first pass over the files.
#[derive(Default)]
struct Survey {
    history: History,
    /// The contents of each segment. `None` for an intact, sealed one, which is read again to save memory.
    segments: BTreeMap<u32, Option<(Remains, Parts)>>,
    missing: Vec<u32>,
    /// The offsets of each log in each segment.
    ranges: BTreeMap<LogNumber, Vec<(u32, Range<i64>)>>,
    /// The last segment whose ranges may be incomplete.
    last_without_ranges: Option<u32>,
}

impl Survey {
    fn of(disk: &Arc<dyn Disk>, dir: &Path, now_ms: i64) -> Result<Self, OpenError> {
        let failed = |source| OpenError::Storage { path: dir.to_owned(), source };
        let names = disk.list(dir).map_err(StorageError::io("list", dir)).map_err(failed)?;
        let numbers = recovery::segment_numbers(dir, &names);
        let newest = *numbers.last().ok_or_else(|| OpenError::NoSegments { path: dir.to_owned() })?;
        let mut survey = Self::default();
        for number in numbers {
            let path = dir.join(schema::segment_file_name(number));
            let mut remains = Remains::read(&**disk, &path).map_err(failed)?;
            if let Some(found) = remains.rows.format_version.filter(|found| *found > FORMAT_VERSION) {
                return Err(OpenError::NewerFormat { path, found, supported: FORMAT_VERSION });
            }
            if let Some(header) = remains.rows.header.as_ref().filter(|header| header.number != number) {
                let what = format!("it was segment {}: move it away", header.number);
                return Err(OpenError::NotASegment { path, what });
            }
            remains.is_damaged = remains.is_damaged
                || remains.rows.header.is_none()
                || is_refused(disk.clone(), &path).map_err(failed)?;
            let parts = survey.history.replay(number, &remains, now_ms).map_err(failed)?;
            let parts = parts::with_index(parts, &remains).map_err(failed)?;
            for (log, part) in &parts {
                survey.history.reserve(*log);
                survey.ranges.entry(*log).or_default().push((number, part.offsets.clone()));
            }
            if !remains.has_all(Packed::Ranges) {
                survey.last_without_ranges = Some(number);
            }
            if number == newest && remains.is_sealed() {
                // The segment after it is missing.
                survey.history.lose_commits(true);
                remains.is_damaged = true;
            }
            let is_kept = remains.is_damaged || !remains.is_sealed();
            survey.segments.insert(number, is_kept.then_some((remains, parts)));
        }
        if let Some(known) = &survey.history.segments {
            survey.missing.extend(known.iter().filter(|number| !survey.segments.contains_key(number)));
            survey.last_without_ranges = survey.last_without_ranges.max(survey.missing.last().copied());
            survey.segments.retain(|number, _| known.contains(number));
            survey.ranges.values_mut().for_each(|ranges| ranges.retain(|(number, _)| known.contains(number)));
        }
        Ok(survey)
    }

    /// Returns the last log of each partition. The deletion of an earlier one may be lost.
    fn take_logs(&mut self, now_ms: i64) -> BTreeMap<LogNumber, SalvagedLog> {
        let mut partitions = HashSet::new();
        let logs = std::mem::take(&mut self.history.logs).into_iter().rev().filter_map(|(number, log)| {
            let partition = log.partition.filter(|partition| partitions.insert(*partition))?;
            let ranges = self.ranges.remove(&number).unwrap_or_default();
            Some((number, SalvagedLog::new(partition, log, &ranges, now_ms)))
        });
        logs.gather()
    }

    fn rebuild(
        mut self,
        disk: &dyn Disk,
        dir: &Path,
        options: &SalvageOptions,
    ) -> Result<Salvaged, StorageError> {
        let path = |number| dir.join(schema::segment_file_name(number));
        let mut salvaged = Salvaged {
            segments: self.missing.iter().copied().map(path).collect(),
            lacks_changes: self.history.may_lack_logs
                || self.history.segments.is_none()
                || self.history.logs.values().any(|log| log.lacks_changes),
            ..Salvaged::default()
        };
        let mut logs = self.take_logs(options.now_ms);
        let mut files = NewFiles::new(dir);
        let older: Vec<u32> = self.segments.keys().copied().collect();
        let newest = older.last().copied().unwrap_or_default();
        while let Some((number, kept)) = self.segments.pop_first() {
            let (remains, parts) = kept.map_or_else(|| read_sealed(disk, &path(number)), Ok)?;
            let source = self.source(number, &remains, number == newest);
            let mut new_parts = Vec::new();
            for (log_number, log) in &mut logs {
                new_parts.push((*log_number, log.next_part(&source, parts.get(log_number))?));
            }
            new_parts.retain(|(_, part)| !part.offsets.is_empty());
            let is_changed = remains.is_damaged
                || (source.is_newest && salvaged.lacks_changes)
                || new_parts.iter().any(|(_, part)| part.is_changed);
            salvaged.segments.extend(is_changed.then(|| path(number)));
            if !options.is_dry_run && !salvaged.segments.is_empty() && (is_changed || source.is_newest) {
                let kind = match remains.kind() {
                    Some(SegmentKind::Appended | SegmentKind::Rewritten) => SegmentKind::Rewritten,
                    Some(SegmentKind::Compacted) | None => SegmentKind::Compacted,
                };
                files.add_sealed(&self.header(number, kind, Vec::new()), &remains.blocks, new_parts)?;
            } else if salvaged.lacks_changes {
                // It may have batches whose partition is unknown, which the broker would reclaim.
                files.keep_segment(number);
            }
        }
        if !options.is_dry_run && !salvaged.segments.is_empty() {
            let header =
                self.header(newest.saturating_add(SEGMENT_NUMBER_STEP), SegmentKind::Appended, older);
            let rows = logs.iter().map(|(number, log)| {
                let mut state = log.final_state();
                let may_differ = salvaged.lacks_changes || !log.losses.is_empty();
                state.lacks_transactions |= may_differ && options.replicated.contains(&log.partition);
                (*number, schema::encode_checkpoint(&log.partition, &state))
            });
            files.add_segment(header.number, |database, path| {
                write_checkpoint(database, path, &header, rows)
            })?;
            salvaged.originals = Some(files.install(options.now_ms)?);
        }
        for log in logs.into_values() {
            salvaged.partitions.insert(log.partition);
            salvaged.kept_batches += log.kept_batches;
            salvaged.losses.extend(log.losses);
        }
        Ok(salvaged)
    }

    fn source<'a>(&self, number: u32, remains: &'a Remains, is_newest: bool) -> Source<'a> {
        let entries = remains.rows.commits.values().flat_map(|commit| &commit.entries);
        let appended = entries.filter_map(|(entry, position)| match entry {
            Entry::Change(_, Change::Append(batch)) => Some((*position, batch)),
            _ => None,
        });
        let may_be_outdated = Some(number) < self.last_without_ranges;
        Source { number, remains, appended: appended.collect(), is_newest, may_be_outdated }
    }

    fn header(&self, number: u32, kind: SegmentKind, older: Vec<u32>) -> SegmentHeader {
        SegmentHeader {
            format_version: FORMAT_VERSION,
            number,
            first_commit: self.history.next_commit,
            next_log_number: self.history.next_log_number,
            kind,
            older,
        }
    }
}

fn read_sealed(disk: &dyn Disk, path: &Path) -> Result<(Remains, Parts), StorageError> {
    let remains = Remains::read(disk, path)?;
    let parts = parts::with_index(Parts::new(), &remains)?;
    Ok((remains, parts))
}
