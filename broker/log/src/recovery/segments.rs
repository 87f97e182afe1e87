//! Opens the segments of a log dir, one by one.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;

use millstream_base::gather::Gather as _;
use millstream_base::ids::{Offset, TopicIdPartition};
use millstream_record::RecordBatch;
use redb::TableHandle;

use crate::batch::IndexEntry;
use crate::disk::Access;
use crate::error::{OpenError, StorageError};
use crate::pages::{self, Tables};
use crate::partition::{DirShared, LogInner};
use crate::roll::{LogIndex, UNFINISHED_SUFFIX, write_index};
use crate::schema::{self, Entry, FORMAT_VERSION, SealRow, SegmentHeader, decode_entries};
use crate::segment::{Segment, SegmentReader, open_writable};
use crate::{IDENTITY_FILE, LogNumber};

/// A file that Apache Kafka creates in each of its log dirs. Unlike `meta.properties`, our log dirs don't have it.
const KAFKA_FILE: &str = "recovery-point-offset-checkpoint";

/// Returns true if the files are those of Apache Kafka's logs.
fn has_kafka_logs(names: &[String]) -> bool {
    names.iter().any(|name| name == KAFKA_FILE)
}

/// Returns true if a log dir without segments had some. Its identity is written after its first segment, and from then
/// on there is always one. Apache Kafka writes an identity too, but other files beside it.
pub(super) fn has_lost_segments(names: &[String]) -> bool {
    let is_identity = |name: &String| name == IDENTITY_FILE;
    let is_expected = |name: &String| {
        is_identity(name)
            || name.starts_with('.')
            || name.ends_with(UNFINISHED_SUFFIX)
            || name == "lost+found"
    };
    names.iter().any(is_identity) && names.iter().all(is_expected)
}

/// Returns the numbers of the segments among the files, ascending.
pub(crate) fn segment_numbers(dir: &Path, names: &[String]) -> Vec<u32> {
    let mut numbers = Vec::new();
    let has_kafka_logs = has_kafka_logs(names);
    if has_kafka_logs {
        tracing::warn!(target: crate::TARGET, dir = %dir.display(), "ignoring Apache Kafka's logs: their records are not read");
    }
    for name in names {
        match schema::segment_number(name) {
            Some(number) => numbers.push(number),
            None if has_kafka_logs
                || name == IDENTITY_FILE
                || name.starts_with('.')
                || name.ends_with(UNFINISHED_SUFFIX) => {}
            None => {
                tracing::warn!(target: crate::TARGET, dir = %dir.display(), name, "ignoring a file that is not a segment")
            }
        }
    }
    numbers.sort_unstable();
    numbers
}

/// Removes segments that were unfinished when the node crashed.
pub(super) fn remove_unfinished(shared: &DirShared, names: &[String]) -> Result<(), StorageError> {
    let segment = |name: &String| name.strip_suffix(UNFINISHED_SUFFIX).and_then(schema::segment_number);
    for name in names.iter().filter(|name| segment(name).is_some()) {
        let path = shared.path.join(name);
        shared.disk.remove(&path).map_err(StorageError::io("remove", &path))?;
    }
    Ok(())
}

type Ranges = Vec<(LogNumber, schema::Range)>;

/// Reads the ranges of an old segment. If the node crashed before it was sealed, seals it. If the node crashed before
/// it was closed, redb repairs it.
pub(super) fn load_old_segment(shared: &DirShared, number: u32) -> Result<(Arc<Segment>, Ranges), OpenError> {
    let path = shared.path.join(schema::segment_file_name(number));
    let failed = |source| OpenError::Storage { path: shared.path.clone(), source };
    pages::check(&*shared.disk, &path, Tables::Named(&[schema::SEGMENT.name(), schema::RANGES.name()]))
        .map_err(failed)?;
    let id = shared.next_segment_id();
    let sealed = Segment::sealed(number, id, path.clone());
    match read_sealed(shared, &sealed) {
        Ok(Ok(ranges)) => {
            sealed.try_close();
            return Ok((Arc::new(sealed), ranges));
        }
        Ok(Err(error)) if !matches!(error, OpenError::NotASegment { .. }) => return Err(error),
        // The segment wasn't closed or wasn't sealed. If there is another problem, the writable open below returns
        // it.
        Ok(Err(_)) | Err(StorageError::Segment { .. }) => {}
        Err(error) => return Err(failed(error)),
    }
    tracing::info!(target: crate::TARGET, segment = %path.display(), "sealing a segment that the last run left open");
    drop(sealed);
    let database = open_writable(&*shared.disk, &path, Access::Write).map_err(failed)?;
    let segment = Arc::new(Segment::writable(number, id, path, database));
    let read = segment.read(&*shared.disk, |reader| {
        if let Err(error) = read_header(reader, number)? {
            return Ok(Err(error));
        }
        match reader.segment_row(schema::SEGMENT_SEAL)? {
            Some(_) => Ok(Ok(None)),
            None => rebuild_index(reader, &segment).map(|rebuilt| Ok(Some(rebuilt))),
        }
    });
    let (rebuilt, _) = read.map_err(failed)?.expect("no thread retires a segment during recovery");
    if let Some((logs, seal)) = rebuilt? {
        let indexes =
            logs.iter().filter_map(|(log, inner)| LogIndex::new(inner, &segment).map(|index| (*log, index)));
        segment.write(|database| write_index(database, &segment, indexes, &seal)).map_err(failed)?;
    }
    segment.close_writable().map_err(failed)?;
    segment.mark_sealed();
    read_sealed(shared, &segment).map_err(failed)?.map(|ranges| (segment, ranges))
}

/// Reads the ranges of a sealed segment.
fn read_sealed(shared: &DirShared, segment: &Segment) -> Result<Result<Ranges, OpenError>, StorageError> {
    let read = segment.read(&*shared.disk, |reader| {
        match read_header(reader, segment.number)? {
            Ok(header) => segment.set_kind(header.kind),
            Err(error) => return Ok(Err(error)),
        }
        let Some(seal) = reader.segment_row(schema::SEGMENT_SEAL)? else {
            let what = "it isn't sealed".to_owned();
            return Ok(Err(OpenError::NotASegment { path: reader.path.to_owned(), what }));
        };
        let seal = SealRow::decode(&seal).map_err(StorageError::row(reader.path))?;
        segment.set_bytes(seal.end_position);
        reader.ranges().map(Ok)
    })?;
    let (ranges, _) = read.expect("no thread retires a segment during recovery");
    Ok(ranges)
}

/// Reads a segment's header, and checks that this release supports its format.
pub(crate) fn read_header(
    reader: &SegmentReader<'_>,
    number: u32,
) -> Result<Result<SegmentHeader, OpenError>, StorageError> {
    let path = reader.path;
    let not_a_segment = |what: String| Ok(Err(OpenError::NotASegment { path: path.to_owned(), what }));
    let Some(row) = reader.segment_row(schema::SEGMENT_HEADER)? else {
        return not_a_segment("it has no header".to_owned());
    };
    let found = SegmentHeader::decode_format_version(&row).map_err(StorageError::row(path))?;
    if found > FORMAT_VERSION {
        let (path, supported) = (path.to_owned(), FORMAT_VERSION);
        return Ok(Err(OpenError::NewerFormat { path, found, supported }));
    }
    let header = SegmentHeader::decode(&row).map_err(StorageError::row(path))?;
    if header.number != number {
        return not_a_segment(format!("it was segment {}", header.number));
    }
    Ok(Ok(header))
}

type RebuiltIndex = (BTreeMap<LogNumber, LogInner>, SealRow);

/// Builds the index of a segment from its entries.
fn rebuild_index(reader: &SegmentReader<'_>, segment: &Arc<Segment>) -> Result<RebuiltIndex, StorageError> {
    // A log's part of this segment begins at its log end in the checkpoint.
    let states = reader.checkpoint()?.into_iter();
    let mut logs: BTreeMap<_, _> = states.map(|(log, (_, state))| (log, LogInner::new(state))).gather();
    let mut seal = SealRow { end_commit: 0, end_position: 0 };
    reader.each_commit(|commit, row| {
        seal.end_commit = commit + 1;
        let end = decode_entries(row, |entry, position| match entry {
            Entry::Delete(number) => drop(logs.remove(&number)),
            Entry::Create(..) | Entry::RemoveSegment(_) | Entry::AddSegment(_) => {}
            Entry::Change(number, change) => {
                // A log that was created in this segment begins empty.
                let inner = logs.entry(number).or_default();
                inner.apply(segment, &change, position, 0);
            }
        });
        seal.end_position = end.map_err(StorageError::row(reader.path))?;
        Ok(())
    })?;
    Ok((logs, seal))
}

/// Verifies the checksums of batches. A torn or lost write would have broken them.
pub(super) fn check_batches(
    shared: &DirShared,
    segment: &Segment,
    batches: &[(TopicIdPartition, IndexEntry)],
) -> Result<(), OpenError> {
    let read = segment.read(&*shared.disk, |reader| {
        for (partition, entry) in batches {
            let bytes = reader.bytes(entry.position, entry.length as usize)?;
            if bytes.is_none_or(|bytes| !batch_is_intact(&[&bytes], entry)) {
                let (path, offset) = (segment.path.clone(), Offset(entry.base_offset));
                return Ok(Err(OpenError::DamagedBatch { path, partition: *partition, offset }));
            }
        }
        Ok(Ok(()))
    });
    let read = read.map_err(|source| OpenError::Storage { path: shared.path.clone(), source })?;
    read.expect("no thread retires a segment during recovery").0
}

/// Returns true if `parts`, end to end, are the batch of an index entry, with a valid checksum.
pub(crate) fn batch_is_intact(parts: &[&[u8]], entry: &IndexEntry) -> bool {
    let length: usize = parts.iter().map(|part| part.len()).sum();
    let offsets = Some((entry.base_offset, entry.last_offset));
    length == entry.length as usize && RecordBatch::verify_parts(parts) == offsets
}

#[cfg(test)]
mod tests {
    use super::*;

    #[track_caller]
    fn check(names: &[&str], expected: bool) {
        let names: Vec<String> = names.iter().map(|name| (*name).to_owned()).collect();
        assert_eq!(has_kafka_logs(&names), expected, "{names:?}");
        assert_eq!(segment_numbers(Path::new("logs"), &names), [1]);
    }

    /// Symptom: a broker warned of Apache Kafka's logs whenever it opened one of its own log dirs again. Cause: it took
    /// `meta.properties` for a sign of Kafka, but writes that file itself. Fix: the sign is a checkpoint that only
    /// Kafka writes.
    #[test]
    fn our_own_log_dirs_are_not_taken_for_those_of_kafka() {
        let own = [".lock", IDENTITY_FILE, "0000000001.redb"];
        check(&own, false);
        let of_kafka = ["log-start-offset-checkpoint", "recovery-point-offset-checkpoint", "orders-0"];
        check(&[&own[..], &of_kafka].concat(), true);
    }
}
