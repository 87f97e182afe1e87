//! Writes a consumer group's snapshots, holds answers until they are on disk, and loads a group from its records.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use millstream_base::gather::Gather as _;

use super::group::{ConsumerGroup, Phase};
use super::member::Consumer;
use super::outbox::Key;
use crate::coordinator::Token;
use crate::group::config::PROFILE_BYTES_MAX;
use crate::group::consumer_record::FRAMING_BYTES;
use crate::group::step::{Step, TimerKey};
use crate::group::writes::{Completion, Writes};
use crate::group::{
    Assignment, ConsumerRecord, CurrentAssignment, GroupEpoch, GroupId, GroupRecord, MemberId, MemberProfile,
    Reply, TargetEpoch, TopicNames,
};

/// The pause after a failed write.
const RETRY_DELAY: Duration = Duration::from_millis(200);

impl ConsumerGroup {
    /// Answers a request when all changes so far are on disk.
    pub(in crate::group) fn reply(&mut self, token: Token, reply: Reply, step: &mut Step<'_>) {
        self.reply_after(self.outbox.latest(), token, reply, step);
    }

    pub(super) fn reply_after(&mut self, snapshot: u64, token: Token, reply: Reply, step: &mut Step<'_>) {
        if snapshot <= self.outbox.durable {
            step.reply(token, reply);
        } else {
            self.outbox.waiting.push((snapshot, Completion::Reply(token, reply)));
        }
    }

    /// Retires the group, and continues with `completion` when its tombstones are on disk.
    pub(in crate::group) fn delete(&mut self, completion: Completion, step: &mut Step<'_>) {
        self.retire(step);
        self.outbox.waiting.push((self.outbox.latest(), completion));
    }

    /// Starts the next write, unless one is in flight. Must follow every change.
    pub(in crate::group) fn flush(&mut self, step: &mut Step<'_>) {
        if self.outbox.is_busy || self.outbox.latest() == self.outbox.durable {
            return;
        }
        if self.outbox.unwritten.is_empty() {
            self.outbox.taken += 1;
            self.outbox.unwritten = match self.downgrade_record(step) {
                Some(record) => {
                    self.phase = Phase::Downgrading(Vec::new());
                    vec![record]
                }
                None => self.snapshot(),
            };
        }
        self.outbox.is_busy = true;
        step.write(&self.id, Writes::split_off_append(&mut self.outbox.unwritten), Completion::ConsumerGroup);
    }

    /// Ends a successful write; returns the completions that have waited for it.
    pub(in crate::group) fn written(&mut self, step: &mut Step<'_>) -> Vec<Completion> {
        self.outbox.is_busy = false;
        if matches!(self.phase, Phase::Downgrading(_)) {
            tracing::info!(group = %self.id, "converting consumer group to classic group");
            self.retire(step);
            return self.outbox.take_waiting(u64::MAX);
        }
        // The rest of a snapshot may have moved to the next one when the group was retired.
        if self.outbox.unwritten.is_empty() && (self.is_live() || self.outbox.marked.is_empty()) {
            self.outbox.durable = self.outbox.taken;
        }
        self.outbox.take_waiting(self.outbox.durable)
    }

    /// Ends a failed write, which is repeated after a pause; returns all completions, which fail with it.
    pub(in crate::group) fn write_failed(
        &mut self,
        records: &[GroupRecord],
        step: &mut Step<'_>,
    ) -> Vec<Completion> {
        if self.is_live() {
            self.phase = Phase::Live;
        }
        self.outbox.marked.extend(records.iter().map(Key::of));
        self.outbox.mark_unwritten();
        step.set_timer(TimerKey::ConsumerRetry(self.id.clone()), RETRY_DELAY);
        self.abandon_waiting()
    }

    pub(in crate::group) fn end_pause(&mut self) {
        self.outbox.is_busy = false;
    }

    /// Removes and returns all completions that wait for a write, so that they can fail.
    pub(in crate::group) fn abandon_waiting(&mut self) -> Vec<Completion> {
        let waiting = self.outbox.take_waiting(u64::MAX);
        if !waiting.is_empty() {
            self.forget_told();
        }
        waiting
    }

    /// True if the group is retired and has no records left.
    pub(in crate::group) fn is_gone(&self) -> bool {
        !self.is_live() && !self.outbox.is_busy && self.outbox.marked.is_empty()
    }

    fn snapshot(&mut self) -> Vec<GroupRecord> {
        let keys = std::mem::take(&mut self.outbox.marked);
        let mut records: Vec<_> = keys.into_iter().filter_map(|key| self.record(key)).collect();
        // Members go before others get their partitions, and their records go in the order that Kafka has.
        records.sort_by_key(|record| match record {
            GroupRecord::Consumer { record, .. } => match record {
                ConsumerRecord::Epoch(Some(_)) => 0,
                ConsumerRecord::Current(_, None) => 1,
                ConsumerRecord::Target(_, None) => 2,
                ConsumerRecord::Member(_, None) => 3,
                ConsumerRecord::Epoch(None) => 5,
                _ => 4,
            },
            _ => 5,
        });
        records
    }

    fn record(&self, key: Key) -> Option<GroupRecord> {
        let (group_id, is_live) = (self.id.clone(), self.is_live());
        let member = |id: &MemberId| self.members().get(id);
        let record = match key {
            // After the group has retired, that record belongs to the classic group again.
            Key::Classic => return is_live.then_some(GroupRecord::GroupMetadata { group_id, value: None }),
            Key::Epoch => ConsumerRecord::Epoch(is_live.then_some(self.epoch)),
            Key::TargetEpoch => ConsumerRecord::TargetEpoch(is_live.then_some(self.target_epoch)),
            Key::Member(id) => ConsumerRecord::Member(id.clone(), member(&id).map(|m| m.profile.clone())),
            Key::Target(id) => ConsumerRecord::Target(id.clone(), member(&id).map(|m| m.target.clone())),
            Key::Current(id) => ConsumerRecord::Current(id.clone(), member(&id).map(|m| m.current.clone())),
            Key::Pattern(pattern) => ConsumerRecord::Pattern(Arc::clone(&pattern), self.matched_by(&pattern)),
        };
        Some(GroupRecord::Consumer { group_id, record })
    }

    /// Returns the topics that a pattern matches for any member, as far as they fit into a record; `None` if no member
    /// has the pattern. The next coordinator uses them for each member until that sends a heartbeat.
    fn matched_by(&self, pattern: &str) -> Option<TopicNames> {
        let members =
            self.members().values().filter(|member| member.profile.pattern.as_deref() == Some(pattern));
        let mut matches: Vec<_> = members.map(|member| &member.matched).collect();
        matches.dedup();
        let names: BTreeSet<&String> = matches.iter().flat_map(|names| names.iter()).gather();
        let mut bytes = 0;
        let fits = |name: &&String| {
            bytes += name.len() + FRAMING_BYTES;
            bytes <= PROFILE_BYTES_MAX
        };
        (!matches.is_empty()).then(|| Arc::new(names.into_iter().take_while(fits).cloned().gather()))
    }
}

/// The last value of each key of a group. Nothing is checked before the end of the log: in a compacted log, records come
/// in any order, and a partition may seem to have two owners on the way.
#[derive(Debug, Default)]
pub(in crate::group) struct StoredGroup {
    epoch: Option<GroupEpoch>,
    target_epoch: Option<TargetEpoch>,
    profiles: BTreeMap<MemberId, MemberProfile>,
    targets: BTreeMap<MemberId, Assignment>,
    currents: BTreeMap<MemberId, CurrentAssignment>,
    patterns: BTreeMap<Arc<str>, TopicNames>,
}

impl StoredGroup {
    pub(in crate::group) fn apply(&mut self, record: ConsumerRecord) {
        fn set<K: Ord, V>(values: &mut BTreeMap<K, V>, key: K, value: Option<V>) {
            match value {
                Some(value) => values.insert(key, value),
                None => values.remove(&key),
            };
        }
        match record {
            ConsumerRecord::Epoch(value) => self.epoch = value,
            ConsumerRecord::TargetEpoch(value) => self.target_epoch = value,
            ConsumerRecord::Member(id, value) => set(&mut self.profiles, id, value),
            ConsumerRecord::Target(id, value) => set(&mut self.targets, id, value),
            ConsumerRecord::Current(id, value) => set(&mut self.currents, id, value),
            ConsumerRecord::Pattern(pattern, value) => set(&mut self.patterns, pattern, value),
        }
    }

    /// Builds the group, and marks the records that belong to nothing for deletion. With `is_classic`, that is all of
    /// them: the log ends inside a conversion.
    pub(in crate::group) fn load(
        mut self,
        id: GroupId,
        is_classic: bool,
        step: &mut Step<'_>,
    ) -> ConsumerGroup {
        let mut group = ConsumerGroup::new(id);
        if let Some(epoch) = self.epoch.take_if(|_| !is_classic) {
            group.phase = Phase::Live;
            group.epoch = epoch;
            group.target_epoch = self.target_epoch.take().unwrap_or_default();
            for (id, profile) in std::mem::take(&mut self.profiles) {
                let matched = profile.pattern.as_ref().and_then(|pattern| self.patterns.get(pattern));
                let member = Consumer {
                    matched: matched.cloned().unwrap_or_default(),
                    target: self.targets.remove(&id).unwrap_or_default(),
                    current: self.currents.remove(&id).unwrap_or_default(),
                    profile,
                    ..Consumer::default()
                };
                group.restore(&id, member, step);
            }
            for pattern in group.members().values().filter_map(|member| member.profile.pattern.as_ref()) {
                self.patterns.remove(pattern);
            }
        }
        let marked = &mut group.outbox.marked;
        marked.extend(self.epoch.map(|_| Key::Epoch));
        marked.extend(self.target_epoch.map(|_| Key::TargetEpoch));
        marked.extend(self.profiles.into_keys().map(Key::Member));
        marked.extend(self.targets.into_keys().map(Key::Target));
        marked.extend(self.currents.into_keys().map(Key::Current));
        marked.extend(self.patterns.into_keys().map(Key::Pattern));
        group
    }
}
