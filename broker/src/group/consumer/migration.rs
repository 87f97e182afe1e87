//! Converts a classic group into a consumer group and back, while its members keep their partitions.

use std::time::Duration;

use millstream_base::gather::Gather as _;

use super::group::{ConsumerGroup, Phase};
use super::member::Consumer;
use super::outbox::Key;
use crate::coordinator::Token;
use crate::group::classic_group::ClassicGroup;
use crate::group::config::PROFILE_BYTES_MAX;
use crate::group::consumer_protocol::{self, PROTOCOL_TYPE};
use crate::group::member::Member;
use crate::group::step::Step;
use crate::group::{
    ClassicProfile, ClusterView, ConsumerHeartbeat, CurrentAssignment, GenerationId, GroupError,
    GroupMetadata, GroupRecord, MemberEpoch, MemberId, MemberMetadata, MemberProfile, Request, TargetEpoch,
};

impl ConsumerGroup {
    /// Lets this retired group take the place and the members of a classic group, for a member that joins. Changes
    /// nothing if it fails.
    pub(in crate::group) fn upgrade(
        &mut self,
        classic: &mut ClassicGroup,
        joining: &ConsumerHeartbeat,
        view: &dyn ClusterView,
        step: &mut Step<'_>,
    ) -> Result<(), GroupError> {
        self.check_room(None, &joining.applied_to(&Consumer::default()).0, step)?;
        let epoch = if classic.members().len() == 0 { 0 } else { classic.generation_id().0 };
        let members = converted_members(classic, joining, view, step)?;
        classic.dissolve(step);
        self.phase = Phase::Live;
        self.epoch.epoch = epoch;
        self.target_epoch = TargetEpoch { epoch, timestamp_ms: step.now.wall_ms };
        (self.assign_after, self.seen_view) = (Duration::ZERO, None);
        self.outbox.marked.extend([Key::Epoch, Key::TargetEpoch, Key::Classic]);
        if !members.is_empty() {
            tracing::info!(group = %self.id, members = members.len(), "converting classic group to consumer group");
            // The leader's assignment may be unfinished.
            self.next_epoch();
        }
        for (id, member) in members {
            self.add(&id, member, step);
        }
        Ok(())
    }

    /// Returns the record that makes this a classic group, if only classic members are left.
    ///
    /// They must be in the same epoch, which becomes the generation; otherwise some would lose their partitions without
    /// a commit. They get there by themselves. The record has no leader, which makes the classic group rebalance.
    pub(super) fn downgrade_record(&self, step: &Step<'_>) -> Option<GroupRecord> {
        if self.classic_count() != self.members().len() || !step.config.migration_policy.allows_downgrade() {
            return None;
        }
        let first = self.members().values().next()?;
        if self.members().values().any(|member| member.current.epoch != first.current.epoch) {
            return None;
        }
        let view = step.settings.cluster.as_deref()?;
        let common =
            first.profile.protocols().iter().find(|protocol| self.is_common_protocol(&protocol.name))?;
        let members = self.members().iter().map(|(id, member)| {
            let profile = &member.profile;
            let protocol = profile.protocols().iter().find(|protocol| protocol.name == common.name)?;
            Some(MemberMetadata {
                member_id: id.clone(),
                group_instance_id: profile.instance_id.clone(),
                client_id: profile.client_id.clone(),
                client_host: profile.client_host.clone(),
                rebalance_timeout_ms: profile.rebalance_timeout_ms,
                session_timeout_ms: profile.classic.as_ref()?.session_timeout_ms,
                subscription: protocol.metadata.clone(),
                assignment: consumer_protocol::write_assignment(&member.assigned(), view),
            })
        });
        let value = GroupMetadata {
            protocol_type: Some(PROTOCOL_TYPE.into()),
            generation_id: GenerationId(first.current.epoch.0),
            protocol_name: Some(common.name.clone()),
            leader: None,
            state_timestamp_ms: Some(step.now.wall_ms),
            members: members.collect::<Option<_>>()?,
        };
        let record = GroupRecord::GroupMetadata { group_id: self.id.clone(), value: Some(value) };
        // A group that does not fit into one record works on as a consumer group.
        (record.size_bound() <= PROFILE_BYTES_MAX).then_some(record)
    }

    /// Returns the requests that wait because the group is becoming a classic group; `None` if it is not.
    pub(in crate::group) fn deferred(&mut self) -> Option<&mut Vec<(Token, Request)>> {
        match &mut self.phase {
            Phase::Downgrading(deferred) => Some(deferred),
            Phase::Live | Phase::Retired => None,
        }
    }

    /// Ends the group, and marks all of its records for deletion.
    pub(in crate::group) fn retire(&mut self, step: &mut Step<'_>) {
        for id in self.members().keys().cloned().collect::<Vec<_>>() {
            self.remove(&id, step);
        }
        self.phase = Phase::Retired;
        self.outbox.mark_unwritten();
        self.outbox.marked.extend([Key::Epoch, Key::TargetEpoch]);
    }
}

fn converted_members(
    classic: &ClassicGroup,
    joining: &ConsumerHeartbeat,
    view: &dyn ClusterView,
    step: &Step<'_>,
) -> Result<Vec<(MemberId, Consumer)>, GroupError> {
    if classic.members().len() == 0 {
        return Ok(Vec::new());
    }
    if !step.config.migration_policy.allows_upgrade() {
        return Err(GroupError::NotConvertible(
            "group.consumer.migration.policy does not allow it while the group has members",
        ));
    }
    if !classic.is_consumer_group() {
        return Err(GroupError::NotConvertible("its members are not consumers; use another group.id"));
    }
    let replaces = joining.instance_id.as_ref().and_then(|id| classic.static_member_id(id)).is_some();
    if classic.members().len() + usize::from(!replaces) > step.config.consumer_max_size {
        return Err(GroupError::GroupMaxSizeReached);
    }
    let epoch = MemberEpoch(classic.generation_id().0);
    // A member that has been in no generation has no partitions. It joins again.
    let members = classic.members().filter(|member| !member.is_new);
    let assignor = classic.protocol_name().map_or("", |name| name);
    let members = members.map(|member| Some((member.id.clone(), converted(member, epoch, assignor, view)?)));
    members.collect::<Option<_>>().ok_or(GroupError::NotConvertible(
        "its assignor has data of its own, or a subscription is too large; stop all classic members first",
    ))
}

fn converted(
    member: &Member,
    epoch: MemberEpoch,
    assignor: &str,
    view: &dyn ClusterView,
) -> Option<Consumer> {
    let subscription = consumer_protocol::read_subscription(&member.protocols, view)?;
    let target = consumer_protocol::read_assignment(&member.assignment, assignor, view)?;
    let current = CurrentAssignment {
        epoch,
        previous_epoch: epoch,
        assigned: target.iter().map(|partition| (*partition, epoch)).gather(),
        // A cooperative member reads the partitions that it has lost until it joins again.
        revoking: subscription.owned.difference(&target).map(|partition| (*partition, epoch)).gather(),
        is_waiting: false,
    };
    let protocols = member.protocols.clone();
    let profile = MemberProfile {
        instance_id: member.instance_id.clone(),
        rack_id: subscription.rack_id,
        client_id: member.client_id.clone(),
        client_host: member.client_host.clone(),
        topics: subscription.topics,
        pattern: None,
        rebalance_timeout_ms: member.timeouts.rebalance_ms,
        assignor: None,
        classic: Some(ClassicProfile { session_timeout_ms: member.timeouts.session_ms, protocols }),
    };
    let fits = profile.size_bound() <= PROFILE_BYTES_MAX;
    fits.then(|| Consumer { profile, target, current, ..Consumer::default() })
}
