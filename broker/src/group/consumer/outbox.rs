//! The changes of a consumer group that are not on disk yet, and the requests that wait for them.
//!
//! A change in memory is never undone. It marks the key of its record, and the next *snapshot* writes the values that
//! all marked keys have by then. A group has one write in flight, and a failed write marks its keys again. So the log
//! has a state that the group really had, and changes during a write share the next one.

use std::collections::BTreeSet;
use std::sync::Arc;

use crate::group::writes::Completion;
use crate::group::{ConsumerRecord, GroupRecord, MemberId};

/// The key of a record, in the order of writing. If a snapshot takes several appends and only the first ones reach the
/// log, no member is ahead of the target, and the target is not ahead of the group.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Key {
    Epoch,
    Member(MemberId),
    Pattern(Arc<str>),
    Target(MemberId),
    TargetEpoch,
    Current(MemberId),
    /// The record of the classic group. The group is a classic group as long as that is in the log.
    Classic,
}

impl Key {
    pub(super) fn of(record: &GroupRecord) -> Self {
        let GroupRecord::Consumer { record, .. } = record else { return Self::Classic };
        match record {
            ConsumerRecord::Epoch(_) => Self::Epoch,
            ConsumerRecord::Member(id, _) => Self::Member(id.clone()),
            ConsumerRecord::Pattern(pattern, _) => Self::Pattern(Arc::clone(pattern)),
            ConsumerRecord::Target(id, _) => Self::Target(id.clone()),
            ConsumerRecord::TargetEpoch(_) => Self::TargetEpoch,
            ConsumerRecord::Current(id, _) => Self::Current(id.clone()),
        }
    }
}

#[derive(Debug, Default)]
pub(super) struct Outbox {
    /// The keys of the next snapshot.
    pub(super) marked: BTreeSet<Key>,
    /// The records of the last snapshot that wait for their append.
    pub(super) unwritten: Vec<GroupRecord>,
    /// The number of the last snapshot.
    pub(super) taken: u64,
    /// The number of the last snapshot that is on disk.
    pub(super) durable: u64,
    /// True during a write, and during the pause after a failed one.
    pub(super) is_busy: bool,
    /// Each with the snapshot that it waits for.
    pub(super) waiting: Vec<(u64, Completion)>,
}

impl Outbox {
    /// Marks a key; returns the number of the snapshot that will have it.
    pub(super) fn mark(&mut self, key: Key) -> u64 {
        self.marked.insert(key);
        self.taken + 1
    }

    /// Returns the number of the snapshot that has all changes so far.
    pub(super) fn latest(&self) -> u64 {
        self.taken + u64::from(!self.marked.is_empty())
    }

    /// Gives up the rest of the last snapshot, and leaves it to the next one.
    pub(super) fn mark_unwritten(&mut self) {
        self.marked.extend(self.unwritten.drain(..).map(|record| Key::of(&record)));
    }

    /// Removes and returns the completions that wait for no later snapshot than this one.
    pub(super) fn take_waiting(&mut self, snapshot: u64) -> Vec<Completion> {
        let ready = self.waiting.extract_if(.., |(needed, _)| *needed <= snapshot);
        ready.map(|(_, completion)| completion).collect()
    }
}
