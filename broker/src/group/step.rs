//! The parts of a shard that a step on one group may use: the time, the timers, the writes and the commands.

use std::time::Duration;

use super::writes::{Completion, Write, Writes};
use super::{GroupConfig, GroupId, GroupRecord, MemberId, Reply, Settings};
use crate::coordinator::{self, Now, Timers, Token};

/// A command of the core to its actor.
pub type Command = coordinator::Command<Reply, GroupRecord>;

#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(super) enum TimerKey {
    /// The session of a member, or of a pending member id, expires.
    Session(GroupId, MemberId),
    /// The join phase ends.
    Join(GroupId),
    /// Members that have not synced are removed.
    Sync(GroupId),
    /// The session of a member of a consumer group expires.
    ConsumerSession(GroupId, MemberId),
    /// The rebalance timeout of a member of a consumer group ends.
    ConsumerProgress(GroupId, MemberId),
    /// A consumer group repeats a write that has failed.
    ConsumerRetry(GroupId),
    /// Expired offsets are deleted.
    ExpireOffsets,
    /// The append in flight takes too long.
    Append,
}

pub(super) struct Step<'a> {
    pub(super) now: Now,
    pub(super) config: &'a GroupConfig,
    pub(super) settings: &'a Settings,
    pub(super) timers: &'a mut Timers<TimerKey>,
    pub(super) writes: &'a mut Writes,
    pub(super) commands: &'a mut Vec<Command>,
}

impl Step<'_> {
    pub(super) fn reply(&mut self, token: Token, reply: Reply) {
        self.commands.push(Command::Reply(token, reply));
    }

    pub(super) fn set_timer(&mut self, key: TimerKey, after: Duration) {
        self.timers.set(key, self.now.monotonic.saturating_add(after));
    }

    pub(super) fn write(&mut self, group_id: &GroupId, records: Vec<GroupRecord>, completion: Completion) {
        self.writes.push(Write { group_id: group_id.clone(), records, completion });
    }

    /// Writes tombstones that no request waits for, in as many appends as necessary.
    pub(super) fn write_tombstones(&mut self, group_id: &GroupId, mut tombstones: Vec<GroupRecord>) {
        while !tombstones.is_empty() {
            let records = Writes::split_off_append(&mut tombstones);
            self.write(group_id, records, Completion::Nothing);
        }
    }
}
