//! A consumer group's members, and the indexes over them.
//!
//! Invariants, held by changing `members` only in this file:
//! - `holders` counts the members that hold each partition, and a member gets a partition only if it has no holder
//! - `static_members`, `subscribers`, `classic_protocols`, `classic_count` and `profiles_bytes` agree with the members
//! - each change marks its record in the outbox
//! - a member's timers end with it

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::{Arc, Weak};
use std::time::Duration;

use millstream_base::gather::Gather as _;

use super::member::{Consumer, millis};
use super::new_topics::NewTopics;
use super::outbox::{Key, Outbox};
use crate::coordinator::{Token, count_down, count_up};
use crate::group::config::{GROUP_PROTOCOLS_BYTES_MAX, PROFILE_BYTES_MAX};
use crate::group::step::{Step, TimerKey};
use crate::group::{
    Assignment, ClusterView, CurrentAssignment, GroupEpoch, GroupError, GroupId, GroupInstanceId, GroupState,
    MemberEpoch, MemberId, MemberProfile, Request, TargetEpoch, TopicNames,
};
use crate::ids::{PartitionIndex, TopicId};

/// Most different patterns in a group. Each keeps the names of all topics that it matches.
const PATTERNS_MAX: usize = 100;

#[derive(Debug, Default)]
pub(super) enum Phase {
    Live,
    /// The record that makes it a classic group is being written. These requests wait for the result.
    Downgrading(Vec<(Token, Request)>),
    /// The group is a classic group or deleted. It stays until its tombstones are written.
    #[default]
    Retired,
}

#[derive(Debug, Default)]
pub(in crate::group) struct ConsumerGroup {
    pub(super) id: GroupId,
    pub(super) phase: Phase,
    pub(super) epoch: GroupEpoch,
    pub(super) target_epoch: TargetEpoch,
    /// The earliest time of the next target assignment, on the monotonic clock.
    pub(super) assign_after: Duration,
    pub(super) new_topics: NewTopics,
    /// The subscribed topics that exist, with their partition counts.
    pub(super) topics: BTreeMap<String, (TopicId, i32)>,
    /// The source of `topics`; `None` if the subscribed names have changed since.
    pub(super) seen_view: Option<Weak<dyn ClusterView>>,
    pub(super) outbox: Outbox,
    members: BTreeMap<MemberId, Consumer>,
    static_members: HashMap<GroupInstanceId, MemberId>,
    /// More than one holder is possible in a converted group, whose members have reported old partitions.
    holders: HashMap<(TopicId, PartitionIndex), usize>,
    subscribers: HashMap<String, usize>,
    classic_protocols: HashMap<Arc<str>, usize>,
    classic_count: usize,
    profiles_bytes: usize,
}

impl ConsumerGroup {
    /// Creates a group that is retired, and has no records.
    pub(in crate::group) fn new(id: GroupId) -> Self {
        Self { id, ..Self::default() }
    }

    pub(in crate::group) fn is_live(&self) -> bool {
        !matches!(self.phase, Phase::Retired)
    }

    /// True if the group has no members, and is not about to have those of a classic group's record.
    pub(in crate::group) fn is_empty(&self) -> bool {
        self.members.is_empty() && !matches!(self.phase, Phase::Downgrading(_))
    }

    pub(in crate::group) fn state(&self) -> GroupState {
        if self.members.is_empty() {
            GroupState::Empty
        } else if self.epoch.epoch != self.target_epoch.epoch {
            GroupState::Assigning
        } else if self.members.values().all(|member| member.current.has_reached(self.target_epoch)) {
            GroupState::Stable
        } else {
            GroupState::Reconciling
        }
    }

    pub(in crate::group) fn is_subscribed_to(&self, topic: &str) -> bool {
        self.subscribers.contains_key(topic)
    }

    /// Returns the time at which the last member left, if the group is empty.
    pub(in crate::group) fn empty_since_ms(&self) -> Option<i64> {
        self.is_empty().then_some(self.target_epoch.timestamp_ms)
    }

    pub(super) fn members(&self) -> &BTreeMap<MemberId, Consumer> {
        &self.members
    }

    pub(super) fn static_member_id(&self, instance_id: &GroupInstanceId) -> Option<&MemberId> {
        self.static_members.get(instance_id)
    }

    /// Returns the names of the topics to assign.
    pub(super) fn subscribed_names(&self) -> impl Iterator<Item = &String> {
        self.subscribers.keys().filter(|name| !self.new_topics.contains(name))
    }

    pub(super) fn classic_count(&self) -> usize {
        self.classic_count
    }

    /// True if all classic members support the protocol.
    pub(super) fn is_common_protocol(&self, name: &str) -> bool {
        self.classic_protocols.get(name).copied().unwrap_or(0) == self.classic_count
    }

    /// True if no member but this one holds the partition.
    pub(super) fn is_free_for(&self, member: &Consumer, partition: &(TopicId, PartitionIndex)) -> bool {
        let own = usize::from(member.current.held_since(partition).is_some());
        self.holders.get(partition).copied().unwrap_or(0) <= own
    }

    /// Returns a request's sender. It must be a member, and the instance id must be its own.
    pub(super) fn sender(
        &self,
        id: &MemberId,
        instance_id: Option<&GroupInstanceId>,
    ) -> Result<&Consumer, GroupError> {
        match instance_id.map(|instance_id| self.static_members.get(instance_id)) {
            Some(None) => Err(GroupError::UnknownMemberId),
            Some(Some(current)) if current != id => Err(GroupError::FencedInstanceId),
            _ => self.members.get(id).ok_or(GroupError::UnknownMemberId),
        }
    }

    /// Checks that the group has room for a new member, or for the new profile of the member `old`.
    pub(super) fn check_room(
        &self,
        old: Option<&Consumer>,
        profile: &MemberProfile,
        step: &Step<'_>,
    ) -> Result<(), GroupError> {
        let bytes = profile.size_bound();
        if bytes > PROFILE_BYTES_MAX {
            return Err(GroupError::InvalidHeartbeat(
                "the member's subscription is larger than 800,000 bytes: subscribe to fewer topics, or by a pattern",
            ));
        }
        if profile.pattern.is_some() && old.is_none_or(|old| old.profile.pattern != profile.pattern) {
            let patterns = self.members.values().map(|member| &member.profile).chain([profile]);
            let patterns: BTreeSet<&str> = patterns.filter_map(|profile| profile.pattern.as_deref()).gather();
            if patterns.len() > PATTERNS_MAX {
                return Err(GroupError::InvalidHeartbeat(
                    "the group has 100 different patterns: subscribe with one of them, or use another group",
                ));
            }
        }
        let others = self.profiles_bytes - old.map_or(0, |old| old.profile.size_bound());
        let is_full = old.is_none() && self.members.len() >= step.config.consumer_max_size;
        if is_full || others + bytes > GROUP_PROTOCOLS_BYTES_MAX {
            return Err(GroupError::GroupMaxSizeReached);
        }
        Ok(())
    }

    /// Starts a group epoch, which needs a new target assignment.
    pub(super) fn next_epoch(&mut self) {
        self.epoch.epoch = self.epoch.epoch.checked_add(1).unwrap_or(1);
        self.outbox.mark(Key::Epoch);
    }

    /// Adds a member that is not in the log yet.
    pub(super) fn add(&mut self, id: &MemberId, mut member: Consumer, step: &mut Step<'_>) {
        member.snapshot = self.mark_member(id, &member);
        self.restore(id, member, step);
    }

    /// Adds a member, and starts its timers.
    pub(super) fn restore(&mut self, id: &MemberId, mut member: Consumer, step: &mut Step<'_>) {
        if !member.current.revoking.is_empty() {
            step.set_timer(self.progress_timer(id), member.rebalance_timeout());
        }
        member.changed_at = step.now.monotonic;
        self.put(id, member);
        self.reset_session(id, step);
    }

    /// Removes a member. Its partitions are free from now on.
    pub(super) fn remove(&mut self, id: &MemberId, step: &mut Step<'_>) -> Consumer {
        step.timers.cancel(&TimerKey::ConsumerSession(self.id.clone(), id.clone()));
        step.timers.cancel(&self.progress_timer(id));
        let member = self.take(id);
        self.mark_member(id, &member);
        member
    }

    /// Gives a static member's place and partitions to its successor, which is in no epoch yet.
    pub(super) fn replace(&mut self, old_id: &MemberId, new_id: &MemberId, step: &mut Step<'_>) {
        let mut member = self.remove(old_id, step);
        (member.current.epoch, member.current.previous_epoch) = (MemberEpoch::JOIN, MemberEpoch::JOIN);
        self.add(new_id, member, step);
    }

    /// Changes a member's profile and matched topics. Starts a group epoch if the assignor's input has changed.
    pub(super) fn set_profile(&mut self, id: &MemberId, profile: MemberProfile, matched: TopicNames) {
        let old = &self.members[id];
        if old.profile == profile && old.matched == matched {
            return;
        }
        let mut member = self.take(id);
        let old = &member.profile;
        if old.pattern != profile.pattern || member.matched != matched {
            for pattern in old.pattern.iter().chain(&profile.pattern) {
                member.snapshot = self.outbox.mark(Key::Pattern(Arc::clone(pattern)));
            }
        }
        let pattern_differs = old.pattern != profile.pattern
            || member.matched.symmetric_difference(&matched).any(|name| !self.new_topics.contains(name));
        if pattern_differs || old.topics != profile.topics || old.assignor != profile.assignor {
            self.next_epoch();
            // The old target may have topics that the member no longer wants.
            self.assign_after = Duration::ZERO;
        }
        if *old != profile {
            member.snapshot = self.outbox.mark(Key::Member(id.clone()));
        }
        (member.profile, member.matched) = (profile, matched);
        self.put(id, member);
    }

    pub(super) fn set_target(&mut self, id: &MemberId, target: Assignment) {
        let member = self.members.get_mut(id).expect("only members have a target");
        if member.target != target {
            member.target = target;
            self.outbox.mark(Key::Target(id.clone()));
        }
    }

    pub(super) fn set_current(&mut self, id: &MemberId, next: CurrentAssignment, step: &mut Step<'_>) {
        let timer = self.progress_timer(id);
        let member = self.members.get_mut(id).expect("only members have partitions");
        let old = &member.current;
        if *old == next {
            return;
        }
        if next.revoking.is_empty() {
            step.timers.cancel(&timer);
        } else if next.revoking != old.revoking {
            step.set_timer(timer, member.rebalance_timeout());
        }
        old.held().for_each(|partition| count_down(&mut self.holders, partition));
        next.held().for_each(|partition| count_up(&mut self.holders, partition));
        if old.assigned != next.assigned {
            (member.is_told, member.has_confirmed) = (false, false);
        }
        member.reports.follow(old, &next);
        member.current = next;
        member.changed_at = step.now.monotonic;
        member.snapshot = self.outbox.mark(Key::Current(id.clone()));
    }

    /// Notes a member's list of partitions. A member that joins has to take all of its partitions again.
    pub(super) fn note_report(&mut self, id: &MemberId, owned: &Assignment, joins: bool) {
        let member = self.members.get_mut(id).expect("only members have partitions");
        if joins {
            member.reports.missing = None;
        }
        member.reports.note(owned, &member.current);
    }

    /// Starts the time in which a member must report the partitions that it is to lose.
    pub(super) fn start_waiting(&mut self, id: &MemberId, step: &mut Step<'_>) {
        let timer = self.progress_timer(id);
        let member = self.members.get_mut(id).expect("only members have partitions");
        member.reports.awaited_since = Some(step.now.monotonic);
        step.set_timer(timer, member.rebalance_timeout());
    }

    /// Notes that the member is told its partitions now; returns true if it knew them. Only its report of `owned`
    /// partitions proves that: after an answer is lost, librdkafka sends a heartbeat like any other.
    pub(super) fn tell(&mut self, id: &MemberId, owned: Option<&Assignment>) -> bool {
        let member = self.members.get_mut(id).expect("only members have partitions");
        if let Some(owned) = owned {
            member.has_confirmed = owned.iter().eq(member.current.assigned.keys());
            // The member may have given these up to this coordinator's successor. Only a write shows that it has none.
            if member.current.assigned.keys().any(|partition| !owned.contains(partition)) {
                member.snapshot = self.outbox.mark(Key::Current(id.clone()));
            }
        }
        std::mem::replace(&mut member.is_told, true) && member.has_confirmed
    }

    /// Lets the next answer to each member carry its partitions, because answers were replaced by errors.
    pub(super) fn forget_told(&mut self) {
        self.members.values_mut().for_each(|member| member.is_told = false);
    }

    pub(super) fn reset_session(&self, id: &MemberId, step: &mut Step<'_>) {
        let timeout = match (&self.members[id].profile.classic, &step.settings.cluster) {
            (Some(classic), _) => millis(classic.session_timeout_ms),
            (None, Some(cluster)) => cluster.timing(&self.id).session_timeout,
            (None, None) => step.config.consumer_session_timeout,
        };
        step.set_timer(TimerKey::ConsumerSession(self.id.clone(), id.clone()), timeout);
    }

    pub(super) fn progress_timer(&self, id: &MemberId) -> TimerKey {
        TimerKey::ConsumerProgress(self.id.clone(), id.clone())
    }

    fn mark_member(&mut self, id: &MemberId, member: &Consumer) -> u64 {
        self.outbox.marked.extend(member.profile.pattern.clone().map(Key::Pattern));
        self.outbox.marked.extend([Key::Target(id.clone()), Key::Current(id.clone())]);
        self.outbox.mark(Key::Member(id.clone()))
    }

    fn put(&mut self, id: &MemberId, member: Consumer) {
        let names_before = self.subscribers.len();
        member.topics().for_each(|topic| count_up(&mut self.subscribers, topic));
        if self.subscribers.len() != names_before {
            self.seen_view = None;
        }
        member.current.held().for_each(|partition| count_up(&mut self.holders, partition));
        for protocol in member.profile.protocols() {
            count_up(&mut self.classic_protocols, &protocol.name);
        }
        self.static_members.extend(member.profile.instance_id.clone().map(|instance| (instance, id.clone())));
        self.classic_count += usize::from(member.is_classic());
        self.profiles_bytes += member.profile.size_bound();
        let old = self.members.insert(id.clone(), member);
        assert!(old.is_none(), "a member is added once");
    }

    fn take(&mut self, id: &MemberId) -> Consumer {
        let member = self.members.remove(id).expect("only members are removed");
        let names_before = self.subscribers.len();
        member.topics().for_each(|topic| count_down(&mut self.subscribers, topic));
        if self.subscribers.len() != names_before {
            self.seen_view = None;
        }
        member.current.held().for_each(|partition| count_down(&mut self.holders, partition));
        for protocol in member.profile.protocols() {
            count_down(&mut self.classic_protocols, &protocol.name);
        }
        // In a partly written log, the successor of a static member may be there beside it.
        if let Some(instance_id) = &member.profile.instance_id
            && self.static_members.get(instance_id) == Some(id)
        {
            self.static_members.remove(instance_id);
        }
        self.classic_count -= usize::from(member.is_classic());
        self.profiles_bytes -= member.profile.size_bound();
        member
    }
}
