//! Scrubbing: reads batches that no consumer reads, to find data that a disk has lost while it can still be repaired.
//!
//! redb doesn't verify its checksums when it reads. Consumers verify the batches that they read, but nobody may ever
//! read an old one. So a scrub regularly reads each batch of all segments, a few at a time and in the order of
//! their positions. It checks each batch against its index entry and its own CRC-32C. It reports a damaged batch and
//! marks its log.

use std::ops::ControlFlow;
use std::sync::Arc;

use millstream_base::ids::TopicIdPartition;

use super::LogNumber;
use super::batch::IndexEntry;
use super::dir::LogDir;
use super::error::StorageError;
use super::partition::Command;
use super::recovery::batch_is_intact;
use super::segment::Segment;

/// Progress of a pass over the segments of a log dir.
#[derive(Debug, Default)]
pub struct Scrub {
    /// The lowest number that the next segment may have.
    next_segment: u32,
    current: Option<Current>,
}

/// The batches of a segment that are still to be read. Takes at most 40 bytes of memory for each batch.
#[derive(Debug)]
struct Current {
    segment: Arc<Segment>,
    /// By descending position: the last one is read next.
    batches: Vec<(LogNumber, IndexEntry)>,
}

impl Current {
    fn new(segment: Arc<Segment>, mut batches: Vec<(LogNumber, IndexEntry)>) -> Self {
        batches.sort_by_key(|(_, entry)| std::cmp::Reverse(entry.position));
        Self { segment, batches }
    }
}

/// Result of one step of a scrub.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Scrubbed {
    pub batches: u64,
    pub bytes: u64,
    /// Damaged batches, and segments that can't be read.
    pub damaged: u64,
    /// True if the pass is complete.
    pub is_done: bool,
}

impl LogDir {
    /// Returns the partitions that are known to have lost data. Must be called regularly, because it also lets later
    /// damage show: readers verify batches again, and an idle writer confirms its last commit.
    pub fn watch_for_damage(&self) -> Vec<TopicIdPartition> {
        let shared = &self.shared;
        shared.segments().values().for_each(|segment| segment.places.forget_intact());
        // A log dir that has failed has nothing to confirm.
        let _ = shared.enqueue(Command::Confirm);
        let logs = shared.logs();
        let damaged: Vec<_> = logs.iter().filter(|(_, log)| log.has_lost_data()).map(|(id, _)| *id).collect();
        shared.metrics.damage_checked(&shared.path, damaged.len());
        damaged
    }

    /// Continues a pass until about `bytes_max` bytes were read. Blocks.
    pub fn scrub(&self, scrub: &mut Scrub, bytes_max: u64) -> Scrubbed {
        let mut scrubbed = Scrubbed::default();
        while scrubbed.bytes < bytes_max {
            let current = scrub.current.take().map(Ok).or_else(|| self.next_to_scrub(scrub).transpose());
            let Some(current) = current else {
                scrubbed.is_done = true;
                break;
            };
            let step = current.and_then(|mut current| {
                self.scrub_segment(&mut current, bytes_max, &mut scrubbed)?;
                scrub.current = Some(current).filter(|current| !current.batches.is_empty());
                Ok(())
            });
            if let Err(error) = step {
                scrubbed.damaged += 1;
                let error = &error as &dyn std::error::Error;
                tracing::error!(target: crate::TARGET, dir = %self.path().display(), error, "the scrub can't read a segment");
            }
        }
        self.shared.metrics.scrubbed(scrubbed.bytes, scrubbed.damaged);
        scrubbed
    }

    /// Returns the next segment with the batches in its index.
    fn next_to_scrub(&self, scrub: &mut Scrub) -> Result<Option<Current>, StorageError> {
        loop {
            let shared = &self.shared;
            let next = shared.segments().range(scrub.next_segment..).next().map(|(_, next)| next.clone());
            let Some(segment) = next else { return Ok(None) };
            scrub.next_segment = segment.number + 1;
            if !segment.is_sealed() {
                let batches = self.unsealed_batches(&segment)?;
                return Ok(Some(Current::new(segment, batches)));
            }
            segment.forget_index_check();
            let read = segment.read(&*shared.disk, |reader| {
                segment.check_index(&*shared.disk)?;
                let mut batches = Vec::new();
                reader.each_index_row(|log, entries| {
                    batches.extend(entries.iter().map(|entry| (log, *entry)));
                })?;
                Ok(batches)
            });
            let read = read.inspect_err(|error| self.mark_unreadable_logs(&segment, error))?;
            // A segment that was removed or rewritten meanwhile is skipped: its live batches were read for that.
            if let Some((batches, was_opened)) = read {
                if was_opened.0 {
                    shared.opened(&segment);
                }
                return Ok(Some(Current::new(segment, batches)));
            }
        }
    }

    /// Returns the batches that a segment has so far.
    fn unsealed_batches(&self, segment: &Arc<Segment>) -> Result<Vec<(LogNumber, IndexEntry)>, StorageError> {
        let mut batches = Vec::new();
        for log in self.logs() {
            log.each_entry(segment, 0, &mut |_, entry| {
                batches.push((log.number, *entry));
                Ok(ControlFlow::Continue(()))
            })?;
        }
        Ok(batches)
    }

    fn scrub_segment(
        &self,
        current: &mut Current,
        bytes_max: u64,
        scrubbed: &mut Scrubbed,
    ) -> Result<(), StorageError> {
        let shared = &self.shared;
        // The last element is the batch that is being read. It remains if the read fails.
        let mut damaged = Vec::new();
        let Current { segment, batches } = current;
        let read = segment.read(&*shared.disk, |reader| {
            while scrubbed.bytes < bytes_max
                && let Some((log, entry)) = batches.pop()
            {
                scrubbed.batches += 1;
                scrubbed.bytes += u64::from(entry.length);
                damaged.push((log, entry));
                let bytes = reader.bytes(entry.position, entry.length as usize)?;
                if bytes.is_some_and(|bytes| batch_is_intact(&[&bytes], &entry)) {
                    damaged.pop();
                }
            }
            Ok(())
        });
        match read {
            Ok(Some(_)) => {}
            Ok(None) => batches.clear(),
            // The batch is lost. The next step continues after it.
            Err(error) if error.is_loss() => {}
            Err(error) => return Err(error),
        }
        for (log, entry) in damaged {
            scrubbed.damaged += u64::from(self.report_damage(segment, log, &entry));
        }
        Ok(())
    }

    /// Marks the logs whose part of a segment's index can't be read.
    fn mark_unreadable_logs(&self, segment: &Arc<Segment>, error: &StorageError) {
        if !error.is_loss() {
            return;
        }
        for log in self.logs() {
            let read = log.each_entry(segment, 0, &mut |_, _| Ok(ControlFlow::Continue(())));
            if read.is_err_and(|error| error.is_loss()) {
                log.mark_damaged();
            }
        }
    }

    /// Reports a damaged batch and marks its log. Returns false if the batch isn't live.
    fn report_damage(&self, segment: &Arc<Segment>, log: LogNumber, entry: &IndexEntry) -> bool {
        let Some(log) = self.logs().into_iter().find(|candidate| candidate.number == log) else {
            return false;
        };
        let start = log.log_start_offset().0;
        let live = log.inner().offsets_in(segment);
        let is_live = entry.last_offset >= start
            && live.is_some_and(|live| entry.base_offset >= live.start && entry.end_offset() <= live.end);
        if is_live && log.mark_damaged() {
            tracing::error!(
                target: crate::TARGET,
                partition = %log.topic_id_partition(),
                offset = entry.base_offset,
                segment = %segment.path.display(),
                "a record batch of the partition is damaged on disk"
            );
        }
        is_live
    }
}
