//! Serves the members of a consumer group that use the classic protocol.
//!
//! Each is a follower, and its generation is its member epoch. A JoinGroup lists its partitions like a heartbeat, and is
//! answered without waiting for others. SyncGroup returns its partitions. Heartbeat tells it to join again when it can
//! take its next step.

use super::group::ConsumerGroup;
use super::member::Consumer;
use crate::coordinator::Token;
use crate::group::consumer_protocol::{self, PROTOCOL_TYPE};
use crate::group::step::Step;
use crate::group::{
    ClassicProfile, ClusterView, GenerationId, GroupError, GroupInstanceId, Heartbeat, JoinGroup,
    JoinRefused, Joined, LeaveGroup, LeavingMember, MemberEpoch, MemberId, MemberLeft, MemberProfile, Reply,
    SyncGroup, Synced, TopicNames,
};

impl ConsumerGroup {
    pub(in crate::group) fn classic_join(
        &mut self,
        token: Token,
        mut request: JoinGroup,
        view: &dyn ClusterView,
        step: &mut Step<'_>,
    ) {
        request.drop_repeated_protocols();
        let id =
            if request.member_id.is_empty() { request.new_member_id() } else { request.member_id.clone() };
        let result = self.join_as(&id, &request, view, step).map_err(|error| JoinRefused {
            error,
            member_id: if error == GroupError::MemberIdRequired { id } else { request.member_id },
        });
        self.reply(token, Reply::Join(result), step);
    }

    fn join_as(
        &mut self,
        id: &MemberId,
        request: &JoinGroup,
        view: &dyn ClusterView,
        step: &mut Step<'_>,
    ) -> Result<Joined, GroupError> {
        let is_compatible = &*request.protocol_type == PROTOCOL_TYPE
            && request.protocols.iter().any(|protocol| self.is_common_protocol(&protocol.name))
            // A stage assigns its partitions itself, which only a classic group allows.
            && !step.settings.stage_groups.contains(&self.id);
        let subscription = consumer_protocol::read_subscription(&request.protocols, view);
        let subscription =
            subscription.filter(|_| is_compatible).ok_or(GroupError::InconsistentGroupProtocol)?;
        match (&request.group_instance_id, request.member_id.is_empty()) {
            // The id is not stored: any id may join, as in a ConsumerGroupHeartbeat.
            (None, true) if request.requires_known_member_id => return Err(GroupError::MemberIdRequired),
            (Some(instance_id), false) => _ = self.sender(id, Some(instance_id))?,
            _ => {}
        }
        let protocols = request.protocols.clone();
        let profile = MemberProfile {
            instance_id: request.group_instance_id.clone(),
            rack_id: subscription.rack_id,
            client_id: request.client_id.clone(),
            client_host: request.client_host.clone(),
            topics: subscription.topics,
            pattern: None,
            rebalance_timeout_ms: request.rebalance_timeout_ms,
            assignor: None,
            classic: Some(ClassicProfile { session_timeout_ms: request.session_timeout_ms, protocols }),
        };
        self.admit(id, profile, TopicNames::default(), step)?;
        self.update_target(step);
        self.reconcile(id, MemberEpoch::JOIN, Some(&subscription.owned), step);
        self.reset_session(id, step);
        let member = &self.members()[id];
        // It must sync in time. Joining again gives a member no more time to give up partitions.
        if member.current.revoking.is_empty() {
            step.set_timer(self.progress_timer(id), member.rebalance_timeout());
        }
        Ok(Joined {
            generation_id: GenerationId(member.current.epoch.0),
            protocol_type: Some(request.protocol_type.clone()),
            protocol_name: request.protocols.first().map(|protocol| protocol.name.clone()),
            leader: MemberId::unknown(),
            member_id: id.clone(),
            members: Vec::new(),
            skip_assignment: false,
        })
    }

    pub(in crate::group) fn classic_sync(
        &self,
        request: &SyncGroup,
        view: &dyn ClusterView,
        step: &mut Step<'_>,
    ) -> Result<Synced, GroupError> {
        let id = &request.member_id;
        let member = self.classic_sender(id, request.group_instance_id.as_ref(), request.generation_id)?;
        let is_supported =
            |name: &str| member.profile.protocols().iter().any(|protocol| &*protocol.name == name);
        if request.protocol_type.as_deref().is_some_and(|name| name != PROTOCOL_TYPE)
            || !request.protocol_name.as_deref().is_none_or(is_supported)
        {
            return Err(GroupError::InconsistentGroupProtocol);
        }
        self.reset_session(id, step);
        if member.current.revoking.is_empty() {
            if member.current.epoch.0 != self.target_epoch.epoch {
                return Err(GroupError::RebalanceInProgress);
            }
            step.timers.cancel(&self.progress_timer(id));
        }
        Ok(Synced {
            protocol_type: request.protocol_type.clone(),
            protocol_name: request.protocol_name.clone(),
            assignment: consumer_protocol::write_assignment(&member.assigned(), view),
        })
    }

    pub(in crate::group) fn classic_heartbeat(
        &mut self,
        request: &Heartbeat,
        step: &mut Step<'_>,
    ) -> Result<(), GroupError> {
        let id = &request.member_id;
        self.classic_sender(id, request.group_instance_id.as_ref(), request.generation_id)?;
        self.reset_session(id, step);
        self.update_target(step);
        let member = &self.members()[id];
        let current = &member.current;
        // An eager member stops reading while it joins, so it joins once, when all of its partitions are free.
        let can_advance = current.epoch.0 != self.target_epoch.epoch
            || !current.revoking.is_empty()
            || (current.is_waiting
                && member.target.iter().all(|partition| self.is_free_for(member, partition)));
        if !can_advance {
            return Ok(());
        }
        let timer = self.progress_timer(id);
        if !step.timers.is_set(&timer) {
            step.set_timer(timer, member.rebalance_timeout());
        }
        Err(GroupError::RebalanceInProgress)
    }

    /// Handles LeaveGroup, with which an administrator removes members of both protocols.
    pub(in crate::group) fn classic_leave(&mut self, token: Token, request: LeaveGroup, step: &mut Step<'_>) {
        let mut left = Vec::with_capacity(request.members.len());
        for LeavingMember { member_id, group_instance_id } in request.members {
            let found = match &group_instance_id {
                Some(instance_id) if member_id.is_empty() => {
                    self.static_member_id(instance_id).cloned().ok_or(GroupError::UnknownMemberId)
                }
                instance_id => self.sender(&member_id, instance_id.as_ref()).map(|_| member_id.clone()),
            };
            let result = found.map(|id| {
                tracing::info!(group = %self.id, member = %id, "member leaves");
                self.remove(&id, step);
            });
            left.push(MemberLeft { member_id, group_instance_id, result });
        }
        if left.iter().any(|member| member.result.is_ok()) {
            self.next_epoch();
            self.update_target(step);
        }
        self.reply(token, Reply::Leave(Ok(left)), step);
    }

    fn classic_sender(
        &self,
        id: &MemberId,
        instance_id: Option<&GroupInstanceId>,
        generation_id: GenerationId,
    ) -> Result<&Consumer, GroupError> {
        match self.sender(id, instance_id)? {
            member if !member.is_classic() => Err(GroupError::UnknownMemberId),
            member if member.current.epoch.0 != generation_id.0 => Err(GroupError::IllegalGeneration),
            member => Ok(member),
        }
    }
}
