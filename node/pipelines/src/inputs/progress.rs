//! The progress of one group in one topic, and its losses. Pure.
//!
//! No broker says that it has removed a tombstone, and timestamps come from the data. But a tombstone stays for a known
//! time after it was written. So we note the ends of the topic from time to time: a record behind such a *mark* was
//! written after the mark's time. A gap in the offsets may have had a tombstone only if the last mark before it is older
//! than tombstones are kept.

use std::collections::BTreeMap;
use std::ops::Range;

use millstream_runtime::stage::{LOAD_TIME_MIN_MS, REPARTITION_PREFIX, Skipped};
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use super::{Input, Key};

/// The number of marks within the time for which a topic keeps its records. Each costs a write of a document.
const MARKS_PER_RETENTION: i64 = 8;

/// The settings by which a topic deletes records.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Retention {
    pub(super) records_ms: Option<i64>,
    pub(super) is_limited_by_size: bool,
    /// `delete.retention.ms`; none unless the topic is compacted.
    pub(super) tombstones_ms: Option<i64>,
    /// The brokers keep an unread tombstone this much longer.
    pub(super) hold_ms: i64,
}

/// The offsets of a partition, and that of the group in it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Bounds {
    pub(super) start: i64,
    pub(super) end: i64,
    pub(super) committed: Option<i64>,
}

/// The partitions in which no task can hold records that it has fetched, but not committed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Halted {
    Nowhere,
    /// A task would begin there at the log start, and report no skipped offsets.
    WithoutCommit,
    Everywhere,
}

/// The tombstones that may be among the unread records of a group that has read rows.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum UnreadDeletes {
    None,
    Kept,
    MayHaveExpired,
}

/// A place that keeps the rows of a table, or results of them, after their pipeline is deleted.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Keeper {
    /// A changelog or an output, by its id.
    Topic(Uuid),
    /// The system that a sink writes. Nobody tells us when it is emptied.
    Outside,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Progress {
    pub(super) group: String,
    pub(super) topic: String,
    pub(super) source_id: Uuid,
    /// False while no applied stage has this input. The offsets of a deleted pipeline stay, and so does its progress.
    pub(super) is_applied: bool,
    /// The shortest time for which unread tombstones were kept since the group last had no lag. None if it needs none.
    pub(super) tombstones_kept_ms: Option<i64>,
    /// The last mark that the group has passed. If it has the time of `next`, it is the place where the group began.
    pub(super) passed: Mark,
    next: Mark,
    /// True if a task has ended while the group loaded the topic. The time to load is not meant for pauses and failures.
    is_interrupted: bool,
    /// The offsets that are lost if the topic is deleted, by partition. The group's offsets are deleted with it.
    pub(super) unread: BTreeMap<usize, Range<i64>>,
    /// True if the group has read rows that those offsets may delete.
    has_rows: bool,
    /// True if the group has read from a topic that is [its table](Input::is_table).
    has_table: bool,
    /// The places with the rows of that table, or of a lost one. They outlive their pipeline, so this entry must, too.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(super) keepers: Vec<Keeper>,
    /// The ends of the topic at the last acknowledgement, if the group [needs all versions](Input::needs_versions).
    #[serde(skip_serializing_if = "Vec::is_empty")]
    gaps_accepted_before: Vec<i64>,
    pub(super) loss: Loss,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Mark {
    pub(super) at_ms: i64,
    /// By partition. One that was added later has the offset 0.
    pub(super) offsets: Vec<i64>,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Loss {
    /// The lost offsets that nobody has acknowledged. Some may be markers of transactions.
    pub(super) records: i64,
    /// The partition and the offsets of the last loss.
    pub(super) last: Option<(usize, Range<i64>)>,
    /// The cause of the last loss.
    pub(super) cause: Cause,
    /// True if the results may keep deleted rows.
    pub(super) may_lack_deletes: bool,
    /// True if a reset has moved the group to the end since the last loss.
    is_skipped: bool,
    /// The end of the last loss, by partition. It outlasts an acknowledgement, so that no offset counts twice.
    counted_until: BTreeMap<usize, i64>,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Cause {
    #[default]
    Retention,
    Compaction,
    TopicDeletion,
}

impl Mark {
    fn offset(&self, partition: usize) -> i64 {
        self.offsets.get(partition).copied().unwrap_or(0)
    }
}

impl Bounds {
    pub(super) fn has_read(&self) -> bool {
        self.committed.is_some_and(|offset| offset > 0)
    }
}

impl Retention {
    fn unread_tombstones_ms(&self) -> Option<i64> {
        Some(self.tombstones_ms?.saturating_add(self.hold_ms))
    }
}

impl Progress {
    pub(super) fn new((group, topic): Key, source_id: Uuid) -> Self {
        Self { group, topic, source_id, is_applied: true, ..Self::default() }
    }

    /// Returns the stored progress if it belongs to this input's topic, and otherwise one without marks.
    pub(super) fn of(input: &Input, stored: Option<Self>) -> Self {
        let new = || Self::new(input.key.clone(), input.source_id);
        stored.map_or_else(new, |stored| stored.in_topic(input.source_id))
    }

    /// Returns the progress in the topic that has the name now. Of a deleted topic, only the losses remain.
    pub(super) fn in_topic(self, source_id: Uuid) -> Self {
        if self.source_id == source_id {
            return self;
        }
        let mut loss = Loss::default();
        // A pipeline replaces its own topics only when it fills them again.
        if (self.is_applied || !self.keepers.is_empty()) && !self.topic.starts_with(REPARTITION_PREFIX) {
            loss = Loss { counted_until: BTreeMap::new(), ..self.loss };
            // The rows of a table end with its topic, and no tombstone says so.
            if self.has_table {
                (loss.cause, loss.last) = (Cause::TopicDeletion, None);
                (loss.may_lack_deletes, loss.is_skipped) = (true, false);
            }
            for (partition, offsets) in self.unread {
                loss.add(partition, offsets, Cause::TopicDeletion, self.has_rows);
            }
        }
        let keepers = if loss.may_lack_deletes { self.keepers } else { Vec::new() };
        Self { keepers, loss, ..Self::new((self.group, self.topic), source_id) }
    }

    pub(super) fn key(&self) -> Key {
        (self.group.clone(), self.topic.clone())
    }

    /// True if the brokers keep the tombstones from `passed` on.
    pub(super) fn holds_tombstones(&self) -> bool {
        self.is_applied && self.tombstones_kept_ms.is_some()
    }

    /// Takes in the bounds of all partitions. They were read after `now_ms`.
    pub(super) fn observe(&mut self, now_ms: i64, bounds: &[Bounds], input: &Input, halted: Halted) {
        let has_expired = !self.is_applied && bounds.iter().all(|bounds| bounds.committed.is_none());
        if has_expired {
            *self = Self::of(input, None);
        }
        self.is_applied = true;
        // The group's offsets are deleted with the topic, so they may be gone before this node knows why.
        self.has_table = input.is_table && (self.has_table || bounds.iter().any(Bounds::has_read));
        let has_left_rows = self.has_table || self.loss.may_lack_deletes;
        self.keepers = if has_left_rows { input.keepers.clone() } else { Vec::new() };
        if input.ignores_deletes {
            (self.tombstones_kept_ms, self.loss.may_lack_deletes) = (None, false);
        }
        self.limit_tombstones(input.retention.unread_tombstones_ms().filter(|_| input.needs_deletes));
        let mut partitions = bounds.iter().enumerate();
        let went_back = partitions.any(|(at, bounds)| self.position(at, bounds) < self.passed.offset(at));
        if self.passed.offsets.is_empty() || went_back {
            let (before, kept_ms) = (self.passed.clone(), self.tombstones_kept_ms);
            self.begin(now_ms, bounds, input);
            // A copy keeps its rows when it goes back, so the tombstones that it has not read are as old as before.
            if went_back && self.next.offsets != before.offsets && kept_ms.is_some() {
                (self.passed.at_ms, self.tombstones_kept_ms) = (before.at_ms, kept_ms);
            }
        }
        for (at, bounds) in bounds.iter().enumerate() {
            if halted == Halted::Everywhere || (halted == Halted::WithoutCommit && bounds.committed.is_none())
            {
                let unread = self.position(at, bounds)..bounds.start;
                // A stage that has read nothing of a partition has none of its rows.
                self.note_deleted(at, unread, input.needs_deletes && bounds.committed.is_some());
            }
        }
        if self.is_mark_due(now_ms, bounds, &input.retention) {
            self.advance(now_ms, bounds, input);
        }
        for (at, bounds) in bounds.iter().enumerate() {
            self.note_read(at, self.position(at, bounds));
        }
    }

    /// Dates the unread records of a group that nobody has watched. Those before `young` may be of any age.
    pub(super) fn backdate(&mut self, young: &Mark) {
        let offsets =
            self.passed.offsets.iter().enumerate().map(|(at, offset)| young.offset(at).max(*offset));
        self.next = Mark { at_ms: young.at_ms, offsets: offsets.collect() };
        self.passed.at_ms = i64::MIN;
    }

    /// Notes the offsets of a partition that a deletion of the topic would cost.
    pub(super) fn note_unread(&mut self, partition: usize, bounds: &[Bounds], input: &Input) {
        let unread = self.position(partition, &bounds[partition])..bounds[partition].end;
        if !unread.is_empty() {
            self.unread.insert(partition, unread);
            self.has_rows = input.needs_deletes && bounds.iter().any(Bounds::has_read);
        }
    }

    pub(super) fn note_read(&mut self, partition: usize, next_offset: i64) {
        if let Some(unread) = self.unread.remove(&partition).filter(|unread| next_offset < unread.end) {
            self.unread.insert(partition, unread.start.max(next_offset)..unread.end);
        }
    }

    /// Goes back to the marks at a task's first fetch. They move on while the group has committed nothing, but that task
    /// has had rows since then.
    pub(super) fn load_since(&mut self, first_fetch: &Self) {
        let is_same_load = self.is_loading()
            && first_fetch.is_loading()
            && (self.source_id, &self.passed.offsets) == (first_fetch.source_id, &first_fetch.passed.offsets);
        if is_same_load {
            (self.passed.at_ms, self.next) = (first_fetch.passed.at_ms, first_fetch.next.clone());
        }
    }

    /// Notes the end of a task that has fetched records.
    pub(super) fn interrupt(&mut self, first_fetch: &Self) {
        if self.has_rows_to_load() {
            self.load_since(first_fetch);
            self.is_interrupted = self.tombstones_kept_ms < Some(LOAD_TIME_MIN_MS);
        }
    }

    pub(super) fn has_rows_to_load(&self) -> bool {
        self.tombstones_kept_ms.is_some() && self.is_loading() && self.passed.offsets != self.next.offsets
    }

    /// Notes that a reset has skipped all unread records. The stage may run, but its results are as they were.
    pub(super) fn skip_to_end(&mut self, now_ms: i64, bounds: &[Bounds], input: &Input) {
        self.begin(now_ms, bounds, input);
        self.unread.clear();
        self.loss.is_skipped = self.loss.may_lack_deletes;
    }

    /// Notes that no applied stage has this input, so that its tombstones stay only for `tombstones_ms`.
    pub(super) fn release(&mut self, tombstones_ms: Option<i64>) {
        self.is_applied = false;
        self.unread.clear();
        if self.tombstones_kept_ms.is_some() {
            self.limit_tombstones(tombstones_ms);
        }
    }

    /// Takes in the offsets that a task has skipped at `now_ms`.
    pub(super) fn note_skipped(&mut self, now_ms: i64, partition: usize, skipped: &Skipped, input: &Input) {
        match skipped {
            Skipped::Deleted(offsets) => self.note_deleted(partition, offsets.clone(), input.needs_deletes),
            Skipped::Gaps(offsets) => {
                // A sink may read old records again.
                let unread = offsets.start.max(self.passed.offset(partition))..offsets.end;
                let is_new = input.needs_deletes && !unread.is_empty() && !self.loss.stops_stage();
                // The setting may have been lowered since the last look.
                self.limit_tombstones(input.retention.unread_tombstones_ms().filter(|_| is_new));
                let has_expired =
                    |offset| self.tombstones_expire_ms(partition, offset).is_some_and(|at| at <= now_ms);
                // The last gap can expire first, because the time to load covers only older offsets.
                let may_lack_tombstones = has_expired(unread.start) || has_expired(unread.end - 1);
                // Compaction may remove the old version of a row at once.
                let may_lack_versions = input.needs_versions
                    && unread.end > self.gaps_accepted_before.get(partition).copied().unwrap_or(0);
                if is_new && (may_lack_tombstones || may_lack_versions) {
                    self.loss.add(partition, unread, Cause::Compaction, true);
                }
            }
        }
    }

    /// Accepts the losses. The gaps that the topic has now are accepted with them.
    pub(super) fn acknowledge(&mut self, now_ms: i64, bounds: &[Bounds], input: &Input) {
        if self.loss.stops_stage() {
            self.begin(now_ms, bounds, input);
            if input.needs_versions {
                self.gaps_accepted_before.clone_from(&self.next.offsets);
            }
        }
        self.loss = Loss { counted_until: std::mem::take(&mut self.loss.counted_until), ..Loss::default() };
    }

    /// Returns the earliest time at which a tombstone at this unread offset can be removed.
    pub(super) fn tombstones_expire_ms(&self, partition: usize, offset: i64) -> Option<i64> {
        let kept_ms = self.tombstones_kept_ms?;
        if offset >= self.next.offset(partition) {
            return Some(self.next.at_ms.saturating_add(kept_ms));
        }
        Some(self.passed.at_ms.saturating_add(if self.is_loading() && !self.is_interrupted {
            kept_ms.max(LOAD_TIME_MIN_MS)
        } else {
            kept_ms
        }))
    }

    pub(super) fn unread_deletes(&self, now_ms: i64, bounds: &[Bounds]) -> UnreadDeletes {
        let unread = |(at, bounds): (usize, &Bounds)| {
            let position = self.position(at, bounds);
            let expiry_ms = self.tombstones_expire_ms(at, position)?;
            let state = if expiry_ms <= now_ms { UnreadDeletes::MayHaveExpired } else { UnreadDeletes::Kept };
            (bounds.has_read() && position < bounds.end).then_some(state)
        };
        bounds.iter().enumerate().filter_map(unread).max().unwrap_or(UnreadDeletes::None)
    }

    /// Returns the earliest time at which one of the unread tombstones can be removed, once nobody holds it. That is the least
    /// time if one may be lost already.
    pub(super) fn unheld_expiry_ms(&self, bounds: &[Bounds], retention: &Retention) -> Option<i64> {
        if self.loss.may_lack_deletes {
            return Some(i64::MIN);
        }
        let kept_ms = self.tombstones_kept_ms?.min(retention.tombstones_ms.unwrap_or(i64::MAX));
        let expiry_ms = |(at, bounds): (usize, &Bounds)| {
            let position = self.position(at, bounds);
            let mark = if position >= self.next.offset(at) { &self.next } else { &self.passed };
            (bounds.has_read() && position < bounds.end).then(|| mark.at_ms.saturating_add(kept_ms))
        };
        bounds.iter().enumerate().filter_map(expiry_ms).min()
    }

    /// True if the offsets before `next` were there when the group began.
    fn is_loading(&self) -> bool {
        self.passed.at_ms == self.next.at_ms
    }

    /// Returns the next offset that the group needs.
    fn position(&self, partition: usize, bounds: &Bounds) -> i64 {
        let committed = bounds.committed.unwrap_or_else(|| self.passed.offset(partition));
        committed.max(self.loss.counted_until.get(&partition).copied().unwrap_or(0))
    }

    fn limit_tombstones(&mut self, kept_ms: Option<i64>) {
        self.tombstones_kept_ms = self.tombstones_kept_ms.into_iter().chain(kept_ms).min();
    }

    /// Lets the group begin at its offsets now. Records before the log start are no loss for a group without offsets.
    fn begin(&mut self, now_ms: i64, bounds: &[Bounds], input: &Input) {
        let offsets = bounds.iter().map(|bounds| bounds.committed.unwrap_or(bounds.start)).collect();
        self.is_interrupted = false;
        self.passed = Mark { at_ms: now_ms, offsets };
        self.next = Mark { at_ms: now_ms, offsets: bounds.iter().map(|bounds| bounds.end).collect() };
        self.tombstones_kept_ms = input.retention.unread_tombstones_ms().filter(|_| input.needs_deletes);
    }

    fn is_mark_due(&self, now_ms: i64, bounds: &[Bounds], retention: &Retention) -> bool {
        let has_waited = |kept_ms: i64| now_ms - self.next.at_ms >= kept_ms / MARKS_PER_RETENTION;
        let has_news = bounds.iter().enumerate().any(|(at, bounds)| bounds.end != self.passed.offset(at));
        // The brokers release the tombstones before `passed`, which must not delay their usual end for long.
        let releases_tombstones =
            self.holds_tombstones() && has_news && retention.tombstones_ms.is_some_and(has_waited);
        releases_tombstones || self.tombstones_kept_ms.into_iter().chain(retention.records_ms).any(has_waited)
    }

    fn advance(&mut self, now_ms: i64, bounds: &[Bounds], input: &Input) {
        let now = Mark { at_ms: now_ms, offsets: bounds.iter().map(|bounds| bounds.end).collect() };
        let has_passed = |mark: &Mark| {
            bounds.iter().enumerate().all(|(at, bounds)| self.position(at, bounds) >= mark.offset(at))
        };
        let has_read_nothing = !bounds.iter().any(Bounds::has_read);
        if has_passed(&now) {
            (self.passed, self.next) = (now.clone(), now);
            self.tombstones_kept_ms = input.retention.unread_tombstones_ms().filter(|_| input.needs_deletes);
        } else if has_read_nothing && self.is_loading() && self.tombstones_kept_ms.is_some() {
            // It has no row that a delete could concern, however long it has waited.
            (self.passed.at_ms, self.next, self.is_interrupted) = (now_ms, now, false);
        } else if has_passed(&self.next) {
            self.passed = std::mem::replace(&mut self.next, now);
        }
    }

    fn note_deleted(&mut self, partition: usize, offsets: Range<i64>, may_have_deletes: bool) {
        let counted_until = self.loss.counted_until.get(&partition).copied().unwrap_or(0);
        let new = offsets.start.max(self.passed.offset(partition)).max(counted_until)..offsets.end;
        if !new.is_empty() {
            self.loss.counted_until.insert(partition, new.end);
            self.loss.add(partition, new, Cause::Retention, may_have_deletes);
        }
    }
}

impl Loss {
    /// True until the loss is acknowledged or repaired. A table can be lost without any unread record.
    pub(super) fn exists(&self) -> bool {
        self.records > 0 || self.may_lack_deletes
    }

    pub(super) fn stops_stage(&self) -> bool {
        self.may_lack_deletes && !self.is_skipped
    }

    fn add(&mut self, partition: usize, offsets: Range<i64>, cause: Cause, may_have_deletes: bool) {
        self.cause = cause;
        if may_have_deletes {
            (self.may_lack_deletes, self.is_skipped) = (true, false);
        }
        self.records = self.records.saturating_add(offsets.end - offsets.start);
        self.last = Some((partition, offsets));
    }
}

#[cfg(test)]
mod tests;
