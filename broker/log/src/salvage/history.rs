//! Finds the state of each log by replaying the checkpoints and the entries of all segments, oldest first.
//!
//! An intact newest segment decides alone, as at a start. Older segments stand in for the rows that it has lost.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::path::PathBuf;
use std::sync::Arc;

use millstream_base::gather::Gather as _;
use millstream_base::ids::{Offset, TopicIdPartition};

use super::parts::{Part, Parts};
use super::remains::{Packed, Remains};
use crate::LogNumber;
use crate::batch::BatchMeta;
use crate::error::StorageError;
use crate::partition::LogInner;
use crate::schema::{Entry, SegmentKind};
use crate::segment::{Segment, SegmentId};
use crate::state::{Change, LogState};

pub(super) struct ReplayedLog {
    /// `None` if the rows that name the partition are lost.
    pub(super) partition: Option<TopicIdPartition>,
    pub(super) inner: LogInner,
    /// True if changes since the log's last checkpoint may be lost.
    pub(super) lacks_changes: bool,
    /// True if the lost changes may be the last ones, so that the log may have been longer.
    pub(super) lacks_end: bool,
}

impl ReplayedLog {
    fn new(partition: Option<TopicIdPartition>, state: LogState) -> Self {
        Self { partition, inner: LogInner::new(state), lacks_changes: partition.is_none(), lacks_end: false }
    }

    /// Returns true if the batch may be this log's, after a truncation for a new leader.
    fn may_be_truncated_to(&self, batch: &BatchMeta) -> bool {
        let state = &self.inner.state;
        (self.lacks_end || state.log_end_offset > batch.base_offset)
            && state.leader_epochs.latest() < Some(batch.leader_epoch)
    }
}

#[derive(Default)]
pub(super) struct History {
    pub(super) logs: BTreeMap<LogNumber, ReplayedLog>,
    pub(super) next_commit: u64,
    pub(super) next_log_number: u32,
    /// The segments that belong to the log dir. `None` if changes of the newest segment are lost.
    pub(super) segments: Option<BTreeSet<u32>>,
    /// True if logs may be missing, because rows of the last checkpoint are lost.
    pub(super) may_lack_logs: bool,
}

impl History {
    /// Replays the next segment. Returns the parts of logs that its entries describe.
    pub(super) fn replay(
        &mut self,
        number: u32,
        remains: &Remains,
        now_ms: i64,
    ) -> Result<Parts, StorageError> {
        let rows = &remains.rows;
        let has_history = remains.kind() == Some(SegmentKind::Appended)
            || !rows.checkpoint.is_empty()
            || !rows.commits.is_empty();
        if !has_history {
            self.lose_commits(true);
            return Ok(Parts::new());
        }
        self.begin(number, remains);
        let segment = Arc::new(Segment::sealed(number, SegmentId(0), PathBuf::new()));
        let mut replay = Replay { history: self, segment, remains, now_ms };
        let mut position = 0;
        for (number, commit) in &rows.commits {
            let start = commit.entries.first().map_or(commit.end_position, |(_, start)| *start);
            if start < position {
                continue;
            }
            if start > position || *number != replay.history.next_commit {
                replay.adopt(position..start)?;
            }
            commit.entries.iter().for_each(|(entry, position)| replay.apply(entry, *position));
            replay.history.next_commit = number + 1;
            position = commit.end_position;
        }
        match rows.seal {
            Some(seal) if seal.end_commit <= replay.history.next_commit => {}
            Some(seal) => replay.adopt(position..seal.end_position)?,
            None if remains.lacks_end => replay.adopt(position..u64::MAX)?,
            None if remains.has_all(Packed::Entries) => {}
            None => replay.adopt(position..remains.blocks.end())?,
        }
        let parts = self.logs.iter_mut().filter_map(|(number, log)| {
            Some((*number, Part::of_span(log.inner.spans.pop()?, !log.lacks_changes)))
        });
        Ok(parts.gather())
    }

    /// Notes that commits are missing here.
    pub(super) fn lose_commits(&mut self, may_have_batches: bool) {
        self.segments = None;
        for log in self.logs.values_mut() {
            log.lacks_changes = true;
            log.lacks_end |= may_have_batches;
        }
    }

    /// Applies a segment's header and checkpoint.
    fn begin(&mut self, number: u32, remains: &Remains) {
        let rows = &remains.rows;
        let first_commit = rows.header.as_ref().map(|header| header.first_commit);
        let first_commit = first_commit.or(rows.commits.keys().next().copied());
        if remains.has_all(Packed::Checkpoint) {
            self.logs.clear();
            self.may_lack_logs = false;
        } else if first_commit != Some(self.next_commit) {
            self.lose_commits(true);
            self.may_lack_logs = true;
        }
        self.next_commit = first_commit.unwrap_or(self.next_commit);
        self.segments =
            rows.header.as_ref().map(|header| header.older.iter().copied().chain([number]).collect());
        let unused = rows.header.as_ref().map_or(0, |header| header.next_log_number);
        self.next_log_number = self.next_log_number.max(unused);
        for (number, (partition, state)) in &rows.checkpoint {
            self.create(*number, ReplayedLog::new(Some(*partition), state.clone()));
        }
    }

    fn create(&mut self, number: LogNumber, log: ReplayedLog) {
        self.reserve(number);
        self.logs.insert(number, log);
    }

    /// Keeps a new log from getting this number, and with it the batches of the old log.
    pub(super) fn reserve(&mut self, number: LogNumber) {
        self.next_log_number = self.next_log_number.max(number.0.saturating_add(1));
    }
}

/// The replay of one segment.
struct Replay<'a> {
    history: &'a mut History,
    segment: Arc<Segment>,
    remains: &'a Remains,
    now_ms: i64,
}

impl Replay<'_> {
    fn apply(&mut self, entry: &Entry, position: u64) {
        let history = &mut *self.history;
        match (entry, &mut history.segments) {
            (Entry::Create(number, partition), _) => {
                history.create(*number, ReplayedLog::new(Some(*partition), LogState::default()));
            }
            (Entry::Delete(number), _) => drop(history.logs.remove(number)),
            (Entry::RemoveSegment(number), Some(segments)) => drop(segments.remove(number)),
            (Entry::AddSegment(number), Some(segments)) => drop(segments.insert(*number)),
            (Entry::RemoveSegment(_) | Entry::AddSegment(_), None) => {}
            (Entry::Change(number, change), _) => {
                let log = history
                    .logs
                    .entry(*number)
                    .or_insert_with(|| ReplayedLog::new(None, LogState::default()));
                if let Change::Append(batch) = change
                    && log.lacks_changes
                {
                    // The lost changes have led to this offset.
                    log.inner.apply(
                        &self.segment,
                        &Change::Truncate(batch.base_offset),
                        position,
                        self.now_ms,
                    );
                    log.inner.state.log_end_offset = batch.base_offset;
                    log.lacks_end = false;
                }
                log.inner.apply(&self.segment, change, position, self.now_ms);
            }
        }
    }

    /// Appends batches whose entries are lost. A batch doesn't name its log, so it is kept only if it can continue
    /// exactly one log.
    fn adopt(&mut self, positions: Range<u64>) -> Result<(), StorageError> {
        self.history.lose_commits(false);
        let mut end = positions.start;
        if self.history.logs.values().all(|log| !log.lacks_end) {
            // The ends of logs that can't be told apart. The lost entries may have created logs, which begin at 0.
            let mut unknown_ends = BTreeSet::from([Offset::ZERO]);
            for (batch, position) in self.remains.blocks.scan(positions.clone())? {
                end = position + u64::from(batch.length);
                let may_follow_truncation =
                    self.history.logs.values().any(|log| log.may_be_truncated_to(&batch));
                let logs = self.history.logs.iter();
                let logs: Vec<_> =
                    logs.filter(|(_, log)| log.inner.state.log_end_offset == batch.base_offset).collect();
                if let [(number, log)] = &logs[..]
                    && !log.lacks_end
                    && !may_follow_truncation
                    && log.inner.state.leader_epochs.latest() == Some(batch.leader_epoch)
                    && !unknown_ends.contains(&batch.base_offset)
                {
                    let entry = Entry::Change(**number, Change::Append(batch));
                    self.apply(&entry, position);
                } else {
                    unknown_ends.insert(batch.end_offset());
                    for log in self.history.logs.values_mut() {
                        let may_have_it = log.inner.state.log_end_offset == batch.base_offset
                            || log.may_be_truncated_to(&batch);
                        log.lacks_end |= may_have_it;
                    }
                }
            }
        }
        self.history.lose_commits(end < positions.end);
        Ok(())
    }
}
