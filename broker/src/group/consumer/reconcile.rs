//! Computes the target assignment, and moves members towards it.

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use millstream_base::gather::Gather as _;

use super::group::ConsumerGroup;
use super::member::Consumer;
use super::outbox::Key;
use super::reports::may_own;
use crate::group::assignor::{Assignor, Subscriber};
use crate::group::consumer_record::HeldPartitions;
use crate::group::step::Step;
use crate::group::{
    Assignment, ClusterView, ConsumerGroupDescription, CurrentAssignment, GroupConfig, MemberEpoch, MemberId,
    TargetEpoch,
};
use crate::ids::TopicId;

/// An assignment takes time for each member, so a large group pauses between two: this long for each thousand members.
const PAUSE_FOR_A_THOUSAND: Duration = Duration::from_millis(100);

impl ConsumerGroup {
    /// Notices changes of the subscribed topics, and computes the target if the group epoch is ahead of it.
    pub(super) fn update_target(&mut self, step: &Step<'_>) {
        let Some(view) = &step.settings.cluster else { return };
        if self.new_topics.release(step.now.monotonic) {
            self.seen_view = None;
        }
        let seen = self.seen_view.as_ref();
        if !seen.is_some_and(|seen| std::ptr::addr_eq(seen.as_ptr(), Arc::as_ptr(view))) {
            self.look_up_topics(view);
        }
        let is_due = step.now.monotonic >= self.assign_after || self.is_empty();
        if self.epoch.epoch == self.target_epoch.epoch || !is_due {
            return;
        }
        self.assign(self.assignor(step.config));
        self.target_epoch = TargetEpoch { epoch: self.epoch.epoch, timestamp_ms: step.now.wall_ms };
        self.outbox.mark(Key::TargetEpoch);
        let pause = PAUSE_FOR_A_THOUSAND * (self.members().len() / 1_000) as u32;
        let pause = pause.max(view.timing(&self.id).assignment_interval);
        // The first member of an empty group does not wait.
        self.assign_after = if self.is_empty() { Duration::ZERO } else { step.now.monotonic + pause };
    }

    fn look_up_topics(&mut self, view: &Arc<dyn ClusterView>) {
        let found = self.subscribed_names().filter_map(|name| Some((name.clone(), view.topic(name)?)));
        self.topics = found.gather();
        let topics_hash = hash(&self.topics);
        // A log that ends inside a snapshot may lack a member's target.
        let has_gaps = self.seen_view.replace(Arc::downgrade(view)).is_none() && {
            let partitions: i64 = self.topics.values().map(|(_, count)| i64::from(*count)).sum();
            self.members().values().map(|member| member.target.len() as i64).sum::<i64>() != partitions
        };
        if topics_hash != self.epoch.topics_hash || has_gaps {
            self.epoch.topics_hash = topics_hash;
            self.outbox.mark(Key::Epoch);
            self.assign_after = Duration::ZERO;
            if self.epoch.epoch == self.target_epoch.epoch {
                self.next_epoch();
            }
        }
    }

    /// Returns the assignor that most members ask for. On a tie, the order of the broker's list decides.
    fn assignor(&self, config: &GroupConfig) -> Assignor {
        let votes = |assignor: &Assignor| {
            let is_vote = |member: &&Consumer| member.profile.assignor.as_deref() == Some(assignor.name());
            self.members().values().filter(is_vote).count()
        };
        config.assignors.iter().copied().rev().max_by_key(votes).unwrap_or(Assignor::Uniform)
    }

    fn assign(&mut self, assignor: Assignor) {
        if self.members().is_empty() {
            return;
        }
        // Most groups have one subscription, which is looked up once.
        let mut topic_ids: Vec<(&Consumer, Rc<BTreeSet<TopicId>>)> = Vec::new();
        for member in self.members().values() {
            let ids = match topic_ids.last() {
                Some((last, ids)) if last.topics().eq(member.topics()) => Rc::clone(ids),
                _ => Rc::new(member.topics().filter_map(|name| Some(self.topics.get(name)?.0)).gather()),
            };
            topic_ids.push((member, ids));
        }
        let ids: Vec<MemberId> = self.members().keys().cloned().collect();
        let subscribers = ids.iter().zip(&topic_ids).map(|(member_id, (member, topics))| Subscriber {
            member_id,
            instance_id: member.profile.instance_id.as_ref(),
            topics,
            current: &member.target,
        });
        let subscribers: Vec<_> = subscribers.collect();
        let targets = assignor.assign(&subscribers, &self.topics.values().copied().gather());
        for (id, target) in ids.iter().zip(targets) {
            self.set_target(id, target);
        }
    }

    /// Moves a member one step towards its target. Its request has `known_epoch`, and `owned` if it lists its
    /// partitions.
    pub(super) fn reconcile(
        &mut self,
        id: &MemberId,
        known_epoch: MemberEpoch,
        owned: Option<&Assignment>,
        step: &mut Step<'_>,
    ) {
        let member = &self.members()[id];
        let current = &member.current;
        if current.has_reached(self.target_epoch) || may_own(owned, &current.revoking) {
            return;
        }
        let (mut assigned, mut revoking): (HeldPartitions, HeldPartitions) = current
            .assigned
            .iter()
            .map(|(partition, epoch)| (*partition, *epoch))
            .partition(|(partition, _)| member.target.contains(partition));
        // A deleted topic may go without a report. A member that has not taken it would never confirm the revocation.
        if let Some(missing) = member.reports.missing.as_ref().filter(|_| !member.is_classic()) {
            revoking.retain(|partition, _| !missing.contains(partition));
        }
        let next = if may_own(owned, &revoking) {
            CurrentAssignment { assigned, revoking, is_waiting: false, ..*current }
        } else {
            let epoch = MemberEpoch(self.target_epoch.epoch);
            for partition in member.target.iter().filter(|partition| self.is_free_for(member, partition)) {
                assigned.entry(*partition).or_insert(epoch);
            }
            CurrentAssignment {
                epoch,
                previous_epoch: if epoch == current.epoch { current.previous_epoch } else { known_epoch },
                is_waiting: assigned.len() < member.target.len(),
                assigned,
                revoking: HeldPartitions::new(),
            }
        };
        self.set_current(id, next, step);
    }

    /// Removes a member, and assigns its partitions to the others.
    pub(super) fn dismiss(&mut self, id: &MemberId, step: &mut Step<'_>) {
        self.remove(id, step);
        self.next_epoch();
        self.update_target(step);
    }

    pub(in crate::group) fn session_expired(&mut self, id: &MemberId, step: &mut Step<'_>) {
        tracing::info!(group = %self.id, member = %id, "removing member whose session has expired");
        self.dismiss(id, step);
    }

    /// Removes a member that has not taken or given up partitions in time, or a classic one that has not joined or synced.
    pub(in crate::group) fn rebalance_timed_out(&mut self, id: &MemberId, step: &mut Step<'_>) {
        let Consumer { profile, current, reports, .. } = &self.members()[id];
        let fault = match current.revoking.len() {
            0 if reports.awaited_since.is_some() => "taken its new partitions".to_owned(),
            0 => "joined and synced".to_owned(),
            count => format!("given up {count} of its partitions"),
        };
        tracing::warn!(
            group = %self.id,
            member = %id,
            client_id = &*profile.client_id,
            client_host = &*profile.client_host,
            "removing member that has not {fault} within its rebalance timeout of {} ms (max.poll.interval.ms)",
            profile.rebalance_timeout_ms,
        );
        self.dismiss(id, step);
    }

    pub(in crate::group) fn describe(&self, config: &GroupConfig) -> ConsumerGroupDescription {
        ConsumerGroupDescription {
            state: self.state(),
            group_epoch: self.epoch.epoch,
            assignment_epoch: self.target_epoch.epoch,
            assignor: self.assignor(config).name(),
            members: self.members().iter().map(|(id, member)| member.describe(id)).collect(),
        }
    }
}

/// Returns a hash that is the same on every broker and in every release (FNV-1a), and 0 without topics.
fn hash(topics: &BTreeMap<String, (TopicId, i32)>) -> i64 {
    let bytes = topics
        .iter()
        .flat_map(|(name, (id, count))| name.bytes().chain(id.0.into_bytes()).chain(count.to_be_bytes()));
    let start = if topics.is_empty() { 0 } else { 0xcbf2_9ce4_8422_2325_u64 };
    bytes.fold(start, |hash, byte| (hash ^ u64::from(byte)).wrapping_mul(0x100_0000_01b3)) as i64
}
