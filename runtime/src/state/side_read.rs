//! Reads a partition beside the stage's port, about a MiB at a time.

use std::time::Duration;

use millstream_port::{Changelog, ChangelogPart, Changelogs, StateError};
use millstream_record::{Record, RecordBatch, RecordIter};

use crate::batch::UNCOMPRESSED_BYTES_MAX;

/// The bytes after which no more of a partition is read.
pub(super) const BYTES_MAX: usize = 1024 * 1024;
/// Partitions that are read at the same time.
pub(super) const READS_MAX: usize = 8;
/// A stage does not wait longer for a sample of partitions that can't be read.
pub(super) const READ_TIME_MAX: Duration = Duration::from_secs(5);
/// After this time without an answer for keys that a stage needs, its task starts again.
pub(super) const ANSWER_TIME_MAX: Duration = Duration::from_secs(30);

#[derive(Clone, Default)]
pub(super) struct Progress {
    topic_id: Option<String>,
    pub(super) next_offset: i64,
    pub(super) bytes: usize,
}

impl Progress {
    pub(super) fn from_offset(next_offset: i64) -> Self {
        Self { next_offset, ..Self::default() }
    }
}

/// The records that a partition has got since the last update.
pub(super) struct News {
    from: i64,
    pub(super) progress: Progress,
    parts: Vec<ChangelogPart>,
    pub(super) is_complete: bool,
}

impl News {
    pub(super) fn batches(&self) -> impl Iterator<Item = RecordBatch<'_>> {
        self.parts.iter().flat_map(|part| RecordBatch::batches(&part.batches).map_while(Result::ok))
    }

    /// Passes each record with its timestamp. Batches that can't be read are left to the stage, which reports them.
    pub(super) fn for_each(&self, mut each: impl FnMut(&Record<'_>, i64)) {
        self.for_each_at(i64::MAX, |record, _, timestamp| each(record, timestamp));
    }

    /// True if records from this offset on were deleted before they were read.
    pub(super) fn has_gaps(&self, asked: i64) -> bool {
        self.from > asked || self.parts.iter().any(|part| part.has_gaps)
    }

    /// Passes each record before `end` with its offset and its timestamp.
    pub(super) fn for_each_at(&self, end: i64, mut each: impl FnMut(&Record<'_>, i64, i64)) {
        for batch in self.batches().filter(|batch| !batch.is_control()) {
            let Ok(section) = batch.uncompressed_records(UNCOMPRESSED_BYTES_MAX) else { continue };
            let records = RecordIter::new(&section).map_while(Result::ok);
            for record in records.filter(|record| (self.from..end).contains(&batch.offset_of(record))) {
                each(&record, batch.offset_of(&record), batch.timestamp_of(&record));
            }
        }
    }
}

/// Reads on, until the end or until `progress` has about a MiB.
pub(super) async fn read(
    changelogs: &dyn Changelogs,
    of: &Changelog,
    mut progress: Progress,
) -> Result<News, StateError> {
    let bounds = changelogs.bounds(of).await?;
    if *progress.topic_id.get_or_insert_with(|| bounds.topic_id.clone()) != bounds.topic_id {
        return Err(StateError::Damaged(format!("topic {} was created again", of.topic)));
    }
    progress.next_offset = progress.next_offset.max(bounds.start_offset);
    let from = progress.next_offset;
    let mut parts = Vec::new();
    while progress.next_offset < bounds.stable_offset && progress.bytes < BYTES_MAX {
        let part = changelogs.read(of, progress.next_offset).await?;
        if part.next_offset <= progress.next_offset {
            break;
        }
        progress.next_offset = part.next_offset;
        progress.bytes += part.batches.len();
        parts.push(part);
    }
    Ok(News { from, is_complete: progress.next_offset >= bounds.stable_offset, progress, parts })
}
