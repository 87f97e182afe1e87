//! ConsumerGroupHeartbeat: members join, leave, change their subscriptions, and learn their partitions.

use std::time::Duration;

use super::group::ConsumerGroup;
use super::member::Consumer;
use crate::coordinator::Token;
use crate::group::config::NAME_BYTES_MAX;
use crate::group::consumer_record::HeldPartitions;
use crate::group::step::Step;
use crate::group::{
    ConsumerHeartbeat, ConsumerHeartbeatReply, CurrentAssignment, GroupConfig, GroupError, GroupInstanceId,
    MemberEpoch, MemberId, MemberProfile, PatternMatch, Reply, TopicNames, UpdatePattern,
};

/// The heartbeat interval of a member that gives up partitions or waits for some. librdkafka takes the interval for the
/// timeout of its next heartbeat, which may have to wait for the disk, so it can't be much shorter.
const SHORT_INTERVAL: Duration = Duration::from_millis(250);

/// The same for a member that has partitions, and waits for more. librdkafka takes up to 600 ms to find the start of a
/// partition without a committed offset. If its assignment changes meanwhile, it starts that partition twice.
const INTERVAL_WITH_PARTITIONS: Duration = Duration::from_millis(750);

/// In a long wait, the interval grows to this part of the time so far.
const BACK_OFF_DIVISOR: u32 = 8;

impl ConsumerHeartbeat {
    /// Checks the parts that don't depend on the group.
    pub(in crate::group) fn validate(&self, config: &GroupConfig) -> Result<(), GroupError> {
        let (epoch, joins) = (self.member_epoch, self.member_epoch == MemberEpoch::JOIN);
        let instance_id = self.instance_id.as_ref().map(GroupInstanceId::as_str);
        let rack_id = self.rack_id.as_deref();
        let pattern = self.pattern.as_ref().map(|matched| &*matched.pattern);
        let texts = [self.member_id.as_str(), &*self.client_id, &*self.client_host].into_iter();
        let texts = texts.chain([instance_id, rack_id, pattern].into_iter().flatten());
        let mut texts = texts.chain(self.topics.iter().flat_map(|names| names.iter().map(String::as_str)));
        let is_blank = |text: &str| text.trim().is_empty();
        let faults = [
            (is_blank(self.group_id.as_str()), "GroupId can't be empty"),
            (is_blank(self.member_id.as_str()), "MemberId can't be empty"),
            (instance_id.is_some_and(is_blank), "InstanceId can't be empty"),
            (rack_id.is_some_and(is_blank), "RackId can't be empty"),
            (epoch < MemberEpoch::LEAVE_STATIC, "MemberEpoch can't be less than -2"),
            (
                epoch == MemberEpoch::LEAVE_STATIC && instance_id.is_none(),
                "MemberEpoch -2 needs an InstanceId",
            ),
            (
                joins && self.rebalance_timeout_ms.is_none(),
                "a member that joins must send RebalanceTimeoutMs",
            ),
            (
                joins && self.owned.as_ref().is_none_or(|owned| !owned.is_empty()),
                "a member that joins must send empty TopicPartitions",
            ),
            (
                joins && self.topics.is_none() && self.pattern.is_none(),
                "a member that joins must send SubscribedTopicNames or SubscribedTopicRegex",
            ),
            (texts.any(|text| text.len() > NAME_BYTES_MAX), "a name or pattern is longer than 32,000 bytes"),
        ];
        if let Some((_, fault)) = faults.into_iter().find(|(applies, _)| *applies) {
            return Err(GroupError::InvalidHeartbeat(fault));
        }
        match self.assignor.as_deref() {
            Some(name) if config.assignors.iter().all(|assignor| assignor.name() != name) => {
                Err(GroupError::UnsupportedAssignor)
            }
            _ => Ok(()),
        }
    }

    /// Returns the member's profile and matched topics after this request.
    pub(super) fn applied_to(&self, old: &Consumer) -> (MemberProfile, TopicNames) {
        let (pattern, matched) = match &self.pattern {
            None => (old.profile.pattern.clone(), old.matched.clone()),
            Some(new) if new.pattern.is_empty() => (None, TopicNames::default()),
            Some(new) => (Some(new.pattern.clone()), new.topics.clone()),
        };
        let old = &old.profile;
        let profile = MemberProfile {
            instance_id: self.instance_id.clone().or_else(|| old.instance_id.clone()),
            rack_id: self.rack_id.clone().or_else(|| old.rack_id.clone()),
            client_id: self.client_id.clone(),
            client_host: self.client_host.clone(),
            topics: self.topics.as_ref().unwrap_or(&old.topics).clone(),
            pattern,
            rebalance_timeout_ms: self.rebalance_timeout_ms.unwrap_or(old.rebalance_timeout_ms),
            assignor: self.assignor.clone().or_else(|| old.assignor.clone()),
            classic: None,
        };
        (profile, matched)
    }

    /// True if the request has all fields, as after an error: the member may have missed an answer.
    fn is_full(&self) -> bool {
        let has_subscription = self.topics.is_some() || self.pattern.is_some();
        has_subscription && self.rebalance_timeout_ms.is_some() && self.owned.is_some()
    }
}

impl ConsumerGroup {
    /// Handles a valid heartbeat.
    pub(in crate::group) fn heartbeat(
        &mut self,
        token: Token,
        request: &ConsumerHeartbeat,
        step: &mut Step<'_>,
    ) {
        // librdkafka repeats its pattern in each heartbeat until it has partitions.
        if let Some(matched) = &request.pattern {
            self.hold_new_topics(&request.member_id, matched, step);
        }
        let result = match request.member_epoch {
            MemberEpoch::LEAVE | MemberEpoch::LEAVE_STATIC => self.leave(request, step),
            MemberEpoch::JOIN => self.join(request, step).and_then(|()| self.advance(request, step)),
            _ => self.update(request, step).and_then(|()| self.advance(request, step)),
        };
        // The answer shows only the member's own state, so the writes of others don't delay it.
        let snapshot = match self.members().get(&request.member_id) {
            Some(member) if result.is_ok() => member.snapshot,
            _ => self.outbox.latest(),
        };
        self.reply_after(snapshot, token, Reply::ConsumerHeartbeat(result), step);
    }

    fn join(&mut self, request: &ConsumerHeartbeat, step: &mut Step<'_>) -> Result<(), GroupError> {
        let id = &request.member_id;
        let predecessor = request.instance_id.as_ref().and_then(|instance| self.static_member_id(instance));
        if let Some(old) = predecessor.filter(|old_id| *old_id != id).map(|old_id| &self.members()[old_id]) {
            // A classic member can't say that it leaves for a while.
            if !old.is_away() && !old.is_classic() {
                return Err(GroupError::UnreleasedInstanceId);
            }
        }
        // A member that joins says everything. Nothing is left of an earlier subscription.
        let (profile, matched) = request.applied_to(&Consumer::default());
        // As in Kafka, a new member gets the topics that it names before those of its pattern, which follow as an update.
        let names_come_first = !profile.topics.is_empty() && profile.instance_id.is_none();
        let matched = if names_come_first { TopicNames::default() } else { matched };
        self.admit(id, profile, matched, step)
    }

    /// Adds a member, or updates it, or lets it take the place of the static member with its instance id.
    pub(super) fn admit(
        &mut self,
        id: &MemberId,
        profile: MemberProfile,
        matched: TopicNames,
        step: &mut Step<'_>,
    ) -> Result<(), GroupError> {
        let is_known = self.members().contains_key(id);
        let predecessor = profile.instance_id.as_ref().and_then(|instance| self.static_member_id(instance));
        if is_known && predecessor.is_some_and(|old_id| old_id != id) {
            return Err(GroupError::FencedInstanceId);
        }
        let Some(old_id) = predecessor.or(is_known.then_some(id)).cloned() else {
            self.check_room(None, &profile, step)?;
            tracing::info!(group = %self.id, member = %id, "member joins");
            self.add(id, Consumer { profile, matched, ..Consumer::default() }, step);
            self.next_epoch();
            return Ok(());
        };
        let old = &self.members()[&old_id];
        self.check_room(Some(old), &profile, step)?;
        if old_id != *id || old.is_away() {
            tracing::info!(group = %self.id, member = %id, replaced = %old_id, "static member returns");
            self.replace(&old_id, id, step);
        }
        self.set_profile(id, profile, matched);
        Ok(())
    }

    fn update(&mut self, request: &ConsumerHeartbeat, step: &Step<'_>) -> Result<(), GroupError> {
        let member = self.sender(&request.member_id, request.instance_id.as_ref())?;
        let current = &member.current;
        let has_missed_answer = request.member_epoch == current.previous_epoch
            && request
                .owned
                .as_ref()
                .is_none_or(|owned| owned.iter().all(|partition| current.held_since(partition).is_some()));
        if request.member_epoch != current.epoch && !has_missed_answer {
            return Err(GroupError::FencedMemberEpoch);
        }
        let (profile, matched) = request.applied_to(member);
        if profile != member.profile {
            self.check_room(Some(member), &profile, step)?;
        }
        self.set_profile(&request.member_id, profile, matched);
        Ok(())
    }

    /// Moves the member towards its target, and returns its answer.
    fn advance(
        &mut self,
        request: &ConsumerHeartbeat,
        step: &mut Step<'_>,
    ) -> Result<ConsumerHeartbeatReply, GroupError> {
        let id = &request.member_id;
        let was_behind = request.member_epoch != self.members()[id].current.epoch;
        self.update_target(step);
        self.reset_session(id, step);
        let joins = request.member_epoch == MemberEpoch::JOIN;
        if let Some(owned) = &request.owned {
            self.note_report(id, owned, joins);
        }
        if joins || !self.await_report(id, request.owned.as_ref(), step)? {
            self.reconcile(id, request.member_epoch, request.owned.as_ref(), step);
        }
        let knows_assignment = self.tell(id, request.owned.as_ref()) && !was_behind && !request.is_full();
        let member = &self.members()[id];
        let pattern = member.profile.pattern.clone();
        Ok(ConsumerHeartbeatReply {
            member_id: id.clone(),
            member_epoch: member.current.epoch,
            heartbeat_interval: self.heartbeat_interval(member, step),
            assignment: (!knows_assignment).then(|| member.assigned()),
            pattern: pattern.map(|pattern| PatternMatch { pattern, topics: member.matched.clone() }),
        })
    }

    fn heartbeat_interval(&self, member: &Consumer, step: &Step<'_>) -> Duration {
        let cluster = step.settings.cluster.as_ref();
        let configured = cluster.map_or(SHORT_INTERVAL, |view| view.timing(&self.id).heartbeat_interval);
        let lacks_target = member.target.is_empty() && self.epoch.epoch != self.target_epoch.epoch;
        if member.current.has_reached(self.target_epoch) && !lacks_target {
            return configured;
        }
        let waited = step.now.monotonic.saturating_sub(member.changed_at);
        let may_be_starting = member.current.revoking.is_empty() && !member.current.assigned.is_empty();
        let shortest = if may_be_starting { INTERVAL_WITH_PARTITIONS } else { SHORT_INTERVAL };
        (waited / BACK_OFF_DIVISOR).max(shortest).min(configured)
    }

    fn leave(
        &mut self,
        request: &ConsumerHeartbeat,
        step: &mut Step<'_>,
    ) -> Result<ConsumerHeartbeatReply, GroupError> {
        let id = &request.member_id;
        let member = self.sender(id, request.instance_id.as_ref())?;
        if request.member_epoch == MemberEpoch::LEAVE_STATIC {
            tracing::info!(group = %self.id, member = %id, "static member leaves, and keeps its partitions");
            let away = CurrentAssignment {
                epoch: MemberEpoch::LEAVE_STATIC,
                previous_epoch: MemberEpoch::JOIN,
                revoking: HeldPartitions::new(),
                ..member.current.clone()
            };
            self.set_current(id, away, step);
            self.reset_session(id, step);
        } else {
            tracing::info!(group = %self.id, member = %id, "member leaves");
            self.dismiss(id, step);
        }
        Ok(ConsumerHeartbeatReply {
            member_id: id.clone(),
            member_epoch: request.member_epoch,
            heartbeat_interval: Duration::ZERO,
            assignment: None,
            pattern: None,
        })
    }

    pub(in crate::group) fn update_pattern(&mut self, request: UpdatePattern, step: &Step<'_>) {
        let UpdatePattern { member_id, matched, .. } = request;
        if let Some(member) = self.members().get(&member_id)
            && member.profile.pattern.as_ref() == Some(&matched.pattern)
        {
            let profile = member.profile.clone();
            self.hold_new_topics(&member_id, &matched, step);
            self.set_profile(&member_id, profile, matched.topics);
            self.update_target(step);
        }
    }
}
