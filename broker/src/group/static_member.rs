//! Static members (KIP-345): one that returns after a restart replaces its earlier self, if possible without a
//! rebalance.

use super::classic_group::ClassicGroup;
use super::member::MemberTimeouts;
use super::step::Step;
use super::writes::Completion;
use super::{GenerationId, GroupState, JoinGroup, JoinRefused, Joined, MemberId, Protocol};
use crate::coordinator::{AppendError, Token};

/// A replacement that is not durable yet, with the data to undo it.
#[derive(Debug)]
pub(super) struct ReplacedMember {
    old_id: MemberId,
    new_id: MemberId,
    generation_id: GenerationId,
    /// The leader at the time of the replacement. Clients older than KIP-814 receive this id, so that a leader with a
    /// new id takes itself for a follower and keeps the assignment.
    leader: Option<MemberId>,
    supports_skipping_assignment: bool,
    old_protocols: Vec<Protocol>,
    old_timeouts: MemberTimeouts,
}

impl ClassicGroup {
    /// Replaces a static member that has lost its id, because its process has restarted, and joins under a new one.
    pub(super) fn rejoin_static_member(
        &mut self,
        token: Token,
        request: JoinGroup,
        old_id: MemberId,
        new_id: MemberId,
        step: &mut Step<'_>,
    ) {
        let member = self.member(&old_id).expect("a static member's id is a member's");
        let replaced = ReplacedMember {
            old_id: old_id.clone(),
            new_id: new_id.clone(),
            generation_id: self.generation_id(),
            leader: self.leader().cloned(),
            supports_skipping_assignment: request.supports_skipping_assignment,
            old_protocols: member.protocols.clone(),
            old_timeouts: member.timeouts,
        };
        self.replace_member(&old_id, new_id.clone(), step);
        let timeouts = request.timeouts();
        self.update_member(&new_id, request.protocols, timeouts);
        self.park_join(&new_id, token, step);
        self.reset_session(&new_id, step);
        let emptied = match self.state() {
            GroupState::Stable if self.protocol_name() == Some(&self.select_protocol()) => {
                let record = self.as_record(|member| member.assignment.clone());
                step.write(&self.id, vec![record], Completion::StaticMember(Box::new(replaced)));
                None
            }
            GroupState::Stable => self.prepare_rebalance("a static member changes the protocol", step),
            // The leader may be creating an assignment for the old id, so the rebalance starts again.
            GroupState::CompletingRebalance => self.prepare_rebalance("a static member rejoins", step),
            _ => self.maybe_complete_join(step),
        };
        self.write_if_emptied(emptied, step);
    }

    /// Completes or undoes a replacement after its write. If a rebalance has started since, the member takes part in
    /// it, and the rebalance answers its join.
    pub(super) fn static_member_written(
        &mut self,
        replaced: ReplacedMember,
        result: Result<(), AppendError>,
        step: &mut Step<'_>,
    ) {
        let is_waiting = self.state() == GroupState::Stable
            && self.generation_id() == replaced.generation_id
            && self.member(&replaced.new_id).is_some_and(|member| member.awaiting_join.is_some());
        if !is_waiting {
            return;
        }
        match result {
            Ok(()) => {
                let joined = self.static_member_joined(&replaced);
                self.answer_join(&replaced.new_id, Ok(joined), step);
                self.reset_session(&replaced.new_id, step);
            }
            Err(error) => {
                let refused = JoinRefused { error: error.for_group(), member_id: MemberId::unknown() };
                self.answer_join(&replaced.new_id, Err(refused), step);
                self.update_member(&replaced.new_id, replaced.old_protocols, replaced.old_timeouts);
                self.replace_member(&replaced.new_id, replaced.old_id.clone(), step);
                self.reset_session(&replaced.old_id, step);
            }
        }
    }

    fn static_member_joined(&self, replaced: &ReplacedMember) -> Joined {
        let leads = self.is_leader(&replaced.new_id);
        let mut joined = self.joined(&replaced.new_id, leads && replaced.supports_skipping_assignment);
        if !replaced.supports_skipping_assignment {
            joined.members.clear();
            if let Some(leader) = &replaced.leader {
                joined.leader = leader.clone();
            }
        }
        joined
    }
}
