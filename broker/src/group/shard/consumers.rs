//! Routes requests to consumer groups, and switches a group between its two kinds.
//!
//! A live consumer group always has an empty classic group of the same id beside it, which has the offsets.

use super::super::classic_group::ClassicGroup;
use super::super::config::GROUPS_MAX;
use super::super::consumer::ConsumerGroup;
use super::super::step::Step;
use super::super::writes::{Completion, Write};
use super::super::{
    Command, ConsumerHeartbeat, GroupError, GroupId, GroupRecord, GroupState, MemberEpoch, Reply, Request,
};
use super::Shard;
use crate::coordinator::{AppendError, Token};

impl Shard {
    /// Returns the group if it is a consumer group.
    pub(super) fn consumer(&self, group_id: &GroupId) -> Option<&ConsumerGroup> {
        self.consumers.get(group_id).filter(|group| group.is_live())
    }

    /// Changes a consumer group, which may be retired, and writes the changes.
    pub(super) fn with_consumer<T>(
        &mut self,
        group_id: &GroupId,
        change: impl FnOnce(&mut ConsumerGroup, &mut Step<'_>) -> T,
    ) -> T {
        let group = self.consumers.get_mut(group_id).expect("a group stays while it has timers or writes");
        let step = &mut step!(self);
        let result = change(group, step);
        group.flush(step);
        if group.is_gone() {
            self.consumers.remove(group_id);
        }
        result
    }

    /// Handles a request about the members of a consumer group. Returns all other requests.
    pub(super) fn consumer_request(&mut self, token: Token, request: Request) -> Option<(Token, Request)> {
        let group = request.group_id().and_then(|group_id| self.consumers.get_mut(group_id));
        let Some(group) = group.filter(|group| group.is_live()) else { return Some((token, request)) };
        let step = &mut step!(self);
        let changes_members = matches!(
            request,
            Request::ConsumerHeartbeat(_) | Request::Join(_) | Request::Sync(_) | Request::Leave(_)
        );
        if changes_members && let Some(deferred) = group.deferred() {
            deferred.push((token, request));
            return None;
        }
        let mut passed_on = None;
        match (request, self.settings.cluster.as_deref()) {
            // An empty group changes its kind freely.
            (request @ Request::Join(_), _) if group.is_empty() => {
                group.retire(step);
                passed_on = Some((token, request));
            }
            (request, None) if changes_members => {
                step.reply(token, request.refuse(GroupError::CoordinatorLoadInProgress));
            }
            (Request::Join(join), Some(view)) => group.classic_join(token, join, view, step),
            (Request::Sync(sync), Some(view)) => {
                let synced = group.classic_sync(&sync, view, step);
                group.reply(token, Reply::Sync(synced), step);
            }
            (Request::Leave(leave), _) => group.classic_leave(token, leave, step),
            (Request::Heartbeat(heartbeat), _) => {
                // The answer gives no partitions, so a slow disk must not delay it.
                let result = group.classic_heartbeat(&heartbeat, step);
                step.reply(token, Reply::Heartbeat(result));
            }
            (Request::UpdatePattern(update), _) => {
                group.update_pattern(update, step);
                step.reply(token, Reply::UpdatePattern(Ok(())));
            }
            (Request::DescribeConsumerGroup(_), _) => {
                let described = group.describe(step.config);
                group.reply(token, Reply::DescribeConsumerGroup(Ok(described)), step);
            }
            (request @ Request::DescribeGroup(_), _) => {
                step.reply(token, request.refuse(GroupError::GroupIdNotFound));
            }
            (request, _) => passed_on = Some((token, request)),
        }
        group.flush(step);
        passed_on
    }

    pub(super) fn consumer_heartbeat(&mut self, token: Token, request: &ConsumerHeartbeat) {
        let group_id = &request.group_id;
        match request.validate(&self.config).and_then(|()| self.ensure_consumer(request)) {
            Ok(()) => self.with_consumer(group_id, |group, step| group.heartbeat(token, request, step)),
            Err(error) => self.reply(token, Reply::ConsumerHeartbeat(Err(error))),
        }
    }

    /// Creates or converts the group for a member that joins, unless it is a consumer group already.
    fn ensure_consumer(&mut self, request: &ConsumerHeartbeat) -> Result<(), GroupError> {
        let group_id = &request.group_id;
        let is_stage = self.settings.stage_groups.contains(group_id);
        if self.consumer(group_id).is_some_and(|group| !is_stage || !group.is_empty()) {
            return Ok(());
        }
        if request.member_epoch != MemberEpoch::JOIN {
            // Not GROUP_ID_NOT_FOUND, which ends a consumer: it may have been removed during a pause, and can join again.
            return Err(GroupError::UnknownMemberId);
        }
        if is_stage {
            return Err(GroupError::NotConvertible(
                "it belongs to a stage of a pipeline; use another group.id",
            ));
        }
        let view = self.settings.cluster.as_deref().ok_or(GroupError::CoordinatorLoadInProgress)?;
        let state = self.groups.get(group_id).map(ClassicGroup::state);
        if state == Some(GroupState::Dead) || (state.is_none() && self.groups.len() >= GROUPS_MAX) {
            return Err(GroupError::CoordinatorNotAvailable);
        }
        let new_classic = || ClassicGroup::new(group_id.clone(), self.now.wall_ms);
        let classic = self.groups.entry(group_id.clone()).or_insert_with(new_classic);
        let group =
            self.consumers.entry(group_id.clone()).or_insert_with(|| ConsumerGroup::new(group_id.clone()));
        let result = group.upgrade(classic, request, view, &mut step!(self));
        if group.is_gone() {
            self.consumers.remove(group_id);
        }
        self.drop_if_blank(group_id);
        result
    }

    /// Continues after the write of a consumer group's records.
    pub(super) fn consumer_written(
        &mut self,
        group_id: &GroupId,
        mut records: Vec<GroupRecord>,
        result: Result<(), AppendError>,
    ) {
        let (deferred, completions) = self.with_consumer(group_id, |group, step| {
            let deferred = group.deferred().map(std::mem::take).unwrap_or_default();
            (deferred, if result.is_ok() { group.written(step) } else { group.write_failed(&records, step) })
        });
        if let (Ok(()), Some(GroupRecord::GroupMetadata { value: Some(metadata), .. })) =
            (result, records.pop())
        {
            let classic =
                self.groups.get_mut(group_id).expect("a consumer group has a classic group beside it");
            *classic =
                ClassicGroup::restore(group_id.clone(), metadata, std::mem::take(&mut classic.offsets));
            classic.resume(&mut step!(self));
        }
        self.complete_all(group_id, completions, result);
        for (token, request) in deferred {
            self.request(token, request);
        }
        self.drop_if_blank(group_id);
    }

    /// Refuses all requests that wait for the writes of consumer groups.
    pub(super) fn abandon_consumer_requests(&mut self, error: AppendError) {
        let mut abandoned = Vec::new();
        for (group_id, group) in &mut self.consumers {
            for (token, request) in group.deferred().map(std::mem::take).unwrap_or_default() {
                self.commands.push(Command::Reply(token, request.refuse(error.for_group())));
            }
            abandoned.push((group_id.clone(), group.abandon_waiting()));
        }
        for (group_id, completions) in abandoned {
            self.complete_all(&group_id, completions, Err(error));
        }
    }

    fn complete_all(
        &mut self,
        group_id: &GroupId,
        completions: Vec<Completion>,
        result: Result<(), AppendError>,
    ) {
        for completion in completions {
            let write = Write { group_id: group_id.clone(), records: Vec::new(), completion };
            self.complete(write, result);
        }
    }

    /// Builds the consumer groups from the records that have been replayed.
    pub(super) fn load_consumers(&mut self) {
        for (group_id, stored) in std::mem::take(&mut self.stored_consumers) {
            let is_classic = self.groups.get(&group_id).is_some_and(ClassicGroup::has_had_members);
            let step = &mut step!(self);
            let mut group = stored.load(group_id.clone(), is_classic, step);
            group.flush(step);
            if group.is_live() {
                let new_classic = || ClassicGroup::new(group_id.clone(), self.now.wall_ms);
                self.groups.entry(group_id.clone()).or_insert_with(new_classic);
            }
            if !group.is_gone() {
                self.consumers.insert(group_id, group);
            }
        }
    }
}
