//! Frees disk space: removes segments without live batches, and rewrites segments that are mostly dead. If the newest
//! segment is mostly dead, it is sealed before it is full. Otherwise, a log dir with few appends would keep its
//! expired bytes forever.
//!
//! Keys are never deleted one by one: redb is slow at deletes, and a file shrinks only as a whole.

use std::collections::BTreeMap;
use std::ops::ControlFlow;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use super::LogNumber;
use super::batch::IndexEntry;
use super::dir::LogDir;
use super::disk::Access;
use super::error::StorageError;
use super::partition::{Command, DirShared, Log};
use super::roll::UNFINISHED_SUFFIX;
use super::schema::{self, FORMAT_VERSION, Range, SealRow, SegmentHeader, SegmentKind};
use super::segment::{Segment, open_writable};
use super::segment_builder::SegmentBuilder;

/// A segment is rewritten when less than this percentage of its bytes is live.
const LIVE_PERCENT_MIN: u64 = 50;

/// The newest segment is sealed early only if it has at least this many bytes. A new segment file takes less.
const ROLL_BYTES_MIN: u64 = 4 << 20;

/// Result of one call.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Reclaimed {
    pub removed_segments: usize,
    pub rewritten_segments: usize,
    /// Freed bytes of batches. The files shrink by a little more.
    pub bytes: u64,
}

impl LogDir {
    /// Removes dead segments, and rewrites at most one segment, so that the work of a call is limited. Blocks. Only
    /// one call runs at a time; readers and the writer continue meanwhile.
    pub fn reclaim(&self) -> Result<Reclaimed, Arc<StorageError>> {
        let shared = &self.shared;
        let _one = shared.reclaiming.lock();
        let mut reclaimed = Reclaimed::default();
        let segments: Vec<Arc<Segment>> = shared.segments().values().cloned().collect();
        let (sealed, unsealed): (Vec<_>, Vec<_>) =
            segments.into_iter().partition(|segment| segment.is_sealed());
        let mut logs: Vec<Arc<Log>> = shared.logs().values().cloned().collect();
        logs.sort_by_key(|log| log.number);
        // A log that isn't in `logs` was deleted. After this flush, the deletion is on disk, so its batches stay
        // dead. Other changes that make batches dead are visible here only after they were synced.
        shared.flush()?;
        let live = live_bytes(&logs);
        roll_if_mostly_dead(shared, &live)?;
        let newest = shared.segments().keys().next_back().copied();
        let has_skipped = unsealed.iter().any(|segment| Some(segment.number) != newest);
        shared.has_skipped_segments.store(has_skipped, Ordering::Release);

        // A segment may be needed without a live byte: see `Span::is_empty`.
        let (kept, dead): (Vec<_>, Vec<_>) =
            sealed.into_iter().partition(|segment| live.contains_key(&segment.number));
        remove(shared, &dead, &mut reclaimed)?;
        // Each rewrite at least halves the segment, so all of its rewrites together copy no more than its original
        // bytes.
        let has_room = |segment: &Arc<Segment>| {
            let bytes = live.get(&segment.number).copied().unwrap_or(0);
            shared.space.has_room_to_free(bytes, &*shared.disk, &shared.path)
        };
        if let Some(segment) = kept.iter().find(|segment| is_mostly_dead(segment, &live) && has_room(segment))
        {
            let written = rewrite(shared, &logs, segment).map_err(|error| {
                // Nothing refers to the new file yet: the log dir continues with the old one.
                let _ = shared.disk.remove(&unfinished_path(shared, segment));
                if error.is_loss() {
                    // The next attempt would fail again, and no other segment would be rewritten.
                    segment.set_reclaim_basis(0);
                }
                Arc::new(error)
            })?;
            let replaced = replace_file(shared, &logs, segment, written);
            let (rewritten, freed) = replaced.map_err(|error| shared.fence(error))?;
            rewritten.set_reclaim_basis(live_bytes(&logs).get(&rewritten.number).copied().unwrap_or(0));
            reclaimed.rewritten_segments += 1;
            reclaimed.bytes += freed;
        }
        shared.metrics.reclaimed(reclaimed.bytes);
        Ok(reclaimed)
    }
}

/// Seals the newest segment if it is mostly dead. A later call can then rewrite it.
fn roll_if_mostly_dead(shared: &DirShared, live: &BTreeMap<u32, u64>) -> Result<(), Arc<StorageError>> {
    let newest = shared.segments().values().next_back().cloned();
    let due = newest.is_some_and(|newest| {
        !newest.is_sealed() && newest.bytes() >= ROLL_BYTES_MIN && is_mostly_dead(&newest, live)
    });
    match due && shared.space.has_room_to_free(ROLL_BYTES_MIN, &*shared.disk, &shared.path) {
        true => shared.enqueue(Command::Roll).and_then(|()| shared.flush()),
        false => Ok(()),
    }
}

fn is_mostly_dead(segment: &Segment, live: &BTreeMap<u32, u64>) -> bool {
    segment.has_live_percent_below(LIVE_PERCENT_MIN, live.get(&segment.number).copied().unwrap_or(0))
}

/// Returns the live bytes by segment, without the segments to which no log refers.
fn live_bytes(logs: &[Arc<Log>]) -> BTreeMap<u32, u64> {
    let mut live: BTreeMap<u32, u64> = BTreeMap::new();
    for log in logs {
        let inner = log.inner();
        for span in &inner.spans {
            let bytes = span.live_bytes(inner.state.log_start_offset.0);
            *live.entry(span.segment.number).or_default() += bytes;
        }
    }
    live
}

/// Removes segments after an entry about their removal was synced. A missing segment without such an entry counts as
/// lost.
fn remove(
    shared: &DirShared,
    dead: &[Arc<Segment>],
    reclaimed: &mut Reclaimed,
) -> Result<(), Arc<StorageError>> {
    if dead.is_empty() {
        return Ok(());
    }
    for segment in dead {
        // This must come first: the header of a segment that is created meanwhile must not list this one.
        shared.segments_mut().remove(&segment.number);
        shared.enqueue(Command::RemoveSegment(segment.number))?;
    }
    shared.flush()?;
    for segment in dead {
        let removed = segment
            .retire(|| shared.disk.remove(&segment.path).map_err(StorageError::io("remove", &segment.path)));
        removed.map_err(|error| shared.fence(error))?;
        shared.block_cache.forget(segment.id);
        reclaimed.removed_segments += 1;
        reclaimed.bytes += segment.bytes();
    }
    Ok(())
}

fn unfinished_path(shared: &DirShared, segment: &Segment) -> PathBuf {
    shared.path.join(schema::segment_file_name(segment.number) + UNFINISHED_SUFFIX)
}

/// The live batches of a segment, in a file that hasn't replaced it yet.
type Rewritten = (Arc<Segment>, BTreeMap<LogNumber, Range>);

/// Copies the live batches of a sealed segment to a new file, one partition after the other. `logs` must ascend, and
/// must have all logs with live batches.
fn rewrite(shared: &DirShared, logs: &[Arc<Log>], old: &Arc<Segment>) -> Result<Rewritten, StorageError> {
    let unfinished = unfinished_path(shared, old);
    let database = open_writable(&*shared.disk, &unfinished, Access::Create)?;
    let segment = Segment::writable(old.number, shared.next_segment_id(), unfinished.clone(), database);
    let (header, seal) = header_and_seal(shared, old)?;
    let kind = match header.kind {
        SegmentKind::Compacted => SegmentKind::Compacted,
        SegmentKind::Appended | SegmentKind::Rewritten => SegmentKind::Rewritten,
    };
    // An older release may have written the old file.
    let header = SegmentHeader { format_version: FORMAT_VERSION, kind, ..header };
    let (ranges, bytes) = segment.write(|database| {
        let mut builder = SegmentBuilder::begin(database, &unfinished, &header)?;
        for log in logs {
            copy_log(&mut builder, log, old).inspect_err(|error| {
                if error.is_loss() {
                    log.set_damaged();
                }
            })?;
        }
        builder.finish(seal.end_commit)
    })?;
    segment.close_writable()?;
    let new = Arc::new(Segment::sealed(old.number, segment.id, old.path.clone()));
    new.set_bytes(bytes);
    new.set_kind(kind);
    Ok((new, ranges))
}

/// Replaces the old segment with the rewritten file. Returns the new segment and the number of freed bytes.
fn replace_file(
    shared: &DirShared,
    logs: &[Arc<Log>],
    old: &Arc<Segment>,
    (new, ranges): Rewritten,
) -> Result<(Arc<Segment>, u64), StorageError> {
    let unfinished = unfinished_path(shared, old);
    old.retire(|| {
        shared.disk.rename(&unfinished, &old.path).map_err(StorageError::io("rename", &unfinished))?;
        shared.disk.sync_dir(&shared.path).map_err(StorageError::io("sync", &shared.path))?;
        shared.segments_mut().insert(new.number, new.clone());
        shared.block_cache.forget(old.id);
        for log in logs {
            log.inner_mut().replace_segment(old, &new, ranges.get(&log.number));
        }
        Ok((new.clone(), old.bytes().saturating_sub(new.bytes())))
    })
}

fn header_and_seal(shared: &DirShared, segment: &Segment) -> Result<(SegmentHeader, SealRow), StorageError> {
    let read = segment.read(&*shared.disk, |reader| {
        let row = |key| {
            let missing = || StorageError::inconsistent(reader.path, "it has no header or seal");
            reader.segment_row(key)?.ok_or_else(missing)
        };
        let header = SegmentHeader::decode(&row(schema::SEGMENT_HEADER)?);
        let seal = SealRow::decode(&row(schema::SEGMENT_SEAL)?);
        let failed = StorageError::row(reader.path);
        Ok((header.map_err(&failed)?, seal.map_err(&failed)?))
    })?;
    Ok(read.expect("reclaiming alone retires segments, one at a time").0)
}

fn copy_log(builder: &mut SegmentBuilder, log: &Log, old: &Arc<Segment>) -> Result<(), StorageError> {
    let mut entries: Vec<IndexEntry> = Vec::new();
    let log_start = log.log_start_offset().0;
    each_live_batch(log, old, |entry, bytes| {
        entries.push(IndexEntry { position: builder.put(&bytes)?, ..*entry });
        Ok(())
    })?;
    let known = {
        let inner = log.inner();
        let span = inner.spans.iter().find(|span| Arc::ptr_eq(&span.segment, old));
        span.map(|span| (span.first_offset..span.end_offset, span.compacted_end))
    };
    if let Some((offsets, compacted_end)) = known {
        // Batches before the log start are gone, except the one that contains it.
        let first_kept = entries.first().map_or(offsets.end, |first| first.base_offset);
        let offsets = offsets.start.max(log_start.min(first_kept))..offsets.end;
        let mut aborted = Vec::new();
        let is_current = log.each_aborted(old, &offsets, &mut |transaction| {
            aborted.push(*transaction);
            ControlFlow::Continue(())
        })?;
        assert!(is_current, "reclaiming alone retires segments, one at a time");
        builder.end_log(log.number, &entries, &aborted, offsets, compacted_end);
    }
    Ok(())
}

/// Calls `each` with the log's live batches in a segment: index entry and bytes.
pub(crate) fn each_live_batch(
    log: &Log,
    segment: &Arc<Segment>,
    mut each: impl FnMut(&IndexEntry, Vec<u8>) -> Result<(), StorageError>,
) -> Result<(), StorageError> {
    let start = log.log_start_offset().0;
    log.each_entry(segment, start, &mut |reader, entry| {
        if entry.last_offset >= start {
            let bytes = reader.bytes(entry.position, entry.length as usize)?.ok_or_else(|| {
                let what = format!("there are no bytes at {}, which the index refers to", entry.position);
                StorageError::inconsistent(reader.path, what)
            })?;
            each(entry, bytes)?;
        }
        Ok(ControlFlow::Continue(()))
    })?;
    Ok(())
}
