//! The pure core that manages the groups of one partition of `__consumer_offsets`.

/// Borrows all of the shard's fields that a [`Step`] needs, but not its groups.
macro_rules! step {
    ($shard:ident) => {
        Step {
            now: $shard.now,
            config: &$shard.config,
            settings: &$shard.settings,
            timers: &mut $shard.timers,
            writes: &mut $shard.writes,
            commands: &mut $shard.commands,
        }
    };
}

mod consumers;
mod deletion;
mod replay;
mod transactions;

#[cfg(test)]
mod model_test;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, HashMap};
use std::time::Duration;

use super::classic_group::ClassicGroup;
use super::config::{APPEND_TIME_MAX, GROUPS_MAX, MEMBER_PROTOCOLS_BYTES_MAX, NAME_BYTES_MAX};
use super::consumer::{ConsumerGroup, StoredGroup};
use super::consumer_protocol::PROTOCOL_TYPE;
use super::producers::Producers;
use super::step::{Command, Step, TimerKey};
use super::writes::{Completion, Write, Writes};
use super::{
    CommitOffsets, CommittedTopics, FetchOffsets, FetchedTopic, GroupConfig, GroupDescription, GroupError,
    GroupId, GroupRecord, GroupState, GroupType, JoinGroup, ListGroups, ListedGroup, MemberLeft, Protocol,
    Reply, Request, Settings, record_codec,
};
use crate::coordinator::{self, AppendError, Core, LogRecord, Now, Phase, Timers, Token};
use crate::ids::{Producer, TopicId, TopicName, TransactionEnd};

/// An event for a shard.
pub type Event = coordinator::Event<Request, GroupRecord, Settings>;

/// The groups of one partition.
pub struct Shard {
    config: GroupConfig,
    phase: Phase,
    groups: HashMap<GroupId, ClassicGroup>,
    /// The consumer groups, and retired ones that have tombstones to write.
    consumers: HashMap<GroupId, ConsumerGroup>,
    /// The records of consumer groups, while the shard is loading.
    stored_consumers: BTreeMap<GroupId, StoredGroup>,
    producers: Producers,
    /// Transactions whose offsets are all known. Empty between two steps.
    ready_to_end: Vec<(Token, TransactionEnd)>,
    timers: Timers<TimerKey>,
    writes: Writes,
    /// Topics that were deleted while the shard was loading.
    deleted_topics: Vec<(TopicName, TopicId)>,
    settings: Settings,
    /// The time of the current step.
    now: Now,
    /// The commands that the current step returns.
    commands: Vec<Command>,
}

impl Core for Shard {
    type Request = Request;
    type Reply = Reply;
    type Record = GroupRecord;
    type Settings = Settings;

    const STATE: &'static str = "groups";
    const TOPIC: &'static str = "offsets";

    fn step(&mut self, now: Now, event: Event) -> Vec<Command> {
        self.now = now;
        match event {
            Event::Request(token, request) => self.request(token, request),
            Event::Replay(records) => self.replay(records),
            Event::Loaded => self.loaded(),
            Event::Appended(result) => self.appended(result),
            Event::Tick => self.tick(),
            Event::TopicsDeleted(topics) => self.topics_deleted(topics),
            Event::Settings(settings) => self.settings = settings,
            Event::Unload => self.unload(),
        }
        self.append_next();
        std::mem::take(&mut self.commands)
    }

    fn next_deadline(&self) -> Option<Duration> {
        self.timers.next_deadline()
    }

    fn encode(record: &GroupRecord) -> LogRecord {
        record_codec::encode(record)
    }

    fn decode(record: &LogRecord) -> Result<Option<GroupRecord>, Box<dyn std::error::Error + Send + Sync>> {
        Ok(record_codec::decode(record)?)
    }
}

impl Shard {
    /// Creates a shard that is not loaded yet.
    pub fn new(config: GroupConfig) -> Self {
        Self {
            config,
            phase: Phase::Loading,
            groups: HashMap::new(),
            consumers: HashMap::new(),
            stored_consumers: BTreeMap::new(),
            producers: Producers::default(),
            ready_to_end: Vec::new(),
            timers: Timers::default(),
            writes: Writes::default(),
            deleted_topics: Vec::new(),
            settings: Settings::default(),
            now: Now::default(),
            commands: Vec::new(),
        }
    }

    /// Returns the groups' committed offsets; empty until the groups are loaded.
    pub(super) fn committed_topics(&self, topics_max: usize) -> CommittedTopics {
        let has_members = |group: &ClassicGroup| {
            group.members().len() > 0 || self.consumer(&group.id).is_some_and(|group| !group.is_empty())
        };
        match self.phase {
            Phase::Active => CommittedTopics::of(self.groups.values(), has_members, topics_max),
            Phase::Loading | Phase::Unloaded => CommittedTopics::default(),
        }
    }

    /// Returns the number of transactions that have ended here.
    pub(super) fn ended_transactions(&self) -> u64 {
        self.producers.ended_count()
    }

    fn reply(&mut self, token: Token, reply: Reply) {
        self.commands.push(Command::Reply(token, reply));
    }

    fn refuse(&mut self, completion: Completion, error: AppendError) {
        self.commands
            .extend(completion.into_refusal(error).map(|(token, reply)| Command::Reply(token, reply)));
    }

    fn request(&mut self, token: Token, request: Request) {
        let refusal = match self.phase {
            Phase::Active => None,
            Phase::Loading => Some(GroupError::CoordinatorLoadInProgress),
            Phase::Unloaded => Some(GroupError::NotCoordinator),
        };
        let is_valid = request.group_id().is_none_or(|group_id| group_id.as_str().len() <= NAME_BYTES_MAX);
        if let Some(error) = refusal.or((!is_valid).then_some(GroupError::InvalidGroupId)) {
            return self.reply(token, request.refuse(error));
        }
        if let Request::Join(join) = &request
            && let Err(error) = self.validate_join(join)
        {
            return self.reply(token, request.refuse(error));
        }
        if let Some((token, request)) = self.consumer_request(token, request) {
            self.dispatch(token, request);
        }
    }

    fn dispatch(&mut self, token: Token, request: Request) {
        match request {
            Request::ConsumerHeartbeat(request) => self.consumer_heartbeat(token, &request),
            Request::UpdatePattern(_) | Request::DescribeConsumerGroup(_) => {
                self.reply(token, request.refuse(GroupError::GroupIdNotFound))
            }
            Request::Join(request) => self.join(token, request),
            Request::CommitOffsets(request) => self.commit_offsets(token, &request, None),
            Request::CommitTransactionOffsets(request, verified) => {
                match self.producers.check_verified(&verified) {
                    Ok(()) => self.commit_offsets(token, &request, Some(verified.producer)),
                    Err(error) => self.reply(token, Reply::CommitOffsets(Err(error))),
                }
            }
            Request::EndTransaction(end) => self.end_transaction(token, end),
            Request::FetchOffsets(request) => self.fetch_offsets(token, request),
            Request::DeleteGroup(group_id) => self.delete_group(token, &group_id),
            Request::ListGroups(request) => {
                self.reply(token, Reply::ListGroups(Ok(self.list_groups(&request))))
            }
            Request::DescribeGroup(group_id) => {
                let described = self.groups.get(&group_id).map(describe).ok_or(GroupError::GroupIdNotFound);
                self.reply(token, Reply::DescribeGroup(described));
            }
            Request::Sync(ref sync) => match self.groups.get_mut(&sync.group_id) {
                Some(group) => group.sync(token, sync.clone(), &mut step!(self)),
                None => self.reply(token, unknown_group_reply(&request)),
            },
            Request::Heartbeat(ref heartbeat) => match self.groups.get_mut(&heartbeat.group_id) {
                Some(group) => {
                    let result = group.heartbeat(heartbeat, &mut step!(self));
                    self.reply(token, Reply::Heartbeat(result));
                }
                None => self.reply(token, unknown_group_reply(&request)),
            },
            Request::Leave(ref leave) => match self.groups.get_mut(&leave.group_id) {
                Some(group) => group.leave(token, leave.clone(), &mut step!(self)),
                None => self.reply(token, unknown_group_reply(&request)),
            },
            Request::DeleteOffsets(ref delete) => match self.groups.get_mut(&delete.group_id) {
                Some(group) => {
                    let consumer = self.consumers.get(&group.id).filter(|group| group.is_live());
                    group.delete_offsets(token, delete, consumer, &mut step!(self));
                }
                None => self.reply(token, unknown_group_reply(&request)),
            },
        }
    }

    fn join(&mut self, token: Token, request: JoinGroup) {
        let group_id = request.group_id.clone();
        let new_group = || ClassicGroup::new(group_id.clone(), self.now.wall_ms);
        let group = self.groups.entry(group_id.clone()).or_insert_with(new_group);
        group.join(token, request, &mut step!(self));
        self.drop_if_blank(&group_id);
    }

    fn validate_join(&self, request: &JoinGroup) -> Result<(), GroupError> {
        let allowed = self.config.min_session_timeout_ms..=self.config.max_session_timeout_ms;
        if !allowed.contains(&request.session_timeout_ms) {
            return Err(GroupError::InvalidSessionTimeout);
        }
        let bytes: usize = request.protocols.iter().map(Protocol::bytes).sum();
        let instance_id = request.group_instance_id.as_ref().map_or("", |id| id.as_str());
        let names = [&*request.client_id, &*request.client_host, instance_id, &*request.protocol_type];
        let names = names.into_iter().chain([request.member_id.as_str()]);
        let names = names.chain(request.protocols.iter().map(|protocol| &*protocol.name));
        if bytes > MEMBER_PROTOCOLS_BYTES_MAX || names.into_iter().any(|name| name.len() > NAME_BYTES_MAX) {
            return Err(GroupError::InvalidRequest);
        }
        if !self.groups.contains_key(&request.group_id) {
            if !request.member_id.is_empty() {
                return Err(GroupError::UnknownMemberId);
            }
            if self.groups.len() >= GROUPS_MAX {
                return Err(GroupError::CoordinatorNotAvailable);
            }
        }
        Ok(())
    }

    fn commit_offsets(&mut self, token: Token, request: &CommitOffsets, producer: Option<Producer>) {
        if let Err(error) = self.validate_commit(request, producer) {
            return self.reply(token, Reply::CommitOffsets(Err(error)));
        }
        // A group that is used only for offsets has no members and no protocol type.
        let new_group = || ClassicGroup::new(request.group_id.clone(), self.now.wall_ms);
        let group = self.groups.entry(request.group_id.clone()).or_insert_with(new_group);
        let consumer = self.consumers.get(&group.id).filter(|group| group.is_live());
        group.commit_offsets(token, request, producer, consumer, &mut step!(self));
        self.drop_if_blank(&request.group_id);
    }

    fn validate_commit(
        &mut self,
        request: &CommitOffsets,
        producer: Option<Producer>,
    ) -> Result<(), GroupError> {
        if self.writes.are_full() {
            return Err(GroupError::CoordinatorNotAvailable);
        }
        if let Some(producer) = producer {
            self.producers.admit(producer, self.now.monotonic)?;
        }
        if self.groups.contains_key(&request.group_id) {
            return Ok(());
        }
        if request.generation_id.0 >= 0 {
            return Err(match request.knows_group_id_not_found {
                true => GroupError::GroupIdNotFound,
                false => GroupError::IllegalGeneration,
            });
        }
        if self.groups.len() < GROUPS_MAX { Ok(()) } else { Err(GroupError::CoordinatorNotAvailable) }
    }

    fn fetch_offsets(&mut self, token: Token, request: FetchOffsets) {
        if let Some(Err(error)) = self.consumer(&request.group_id).map(|group| group.validate_fetch(&request))
        {
            return self.reply(token, Reply::FetchOffsets(Err(error)));
        }
        if request.require_stable && self.writes.has_pending(&request.group_id) {
            let group_id = request.group_id.clone();
            let completion = Completion::Fetch(token, request);
            return self.writes.push(Write { group_id, records: Vec::new(), completion });
        }
        self.reply(token, Reply::FetchOffsets(Ok(self.look_up(&request))));
    }

    fn look_up(&self, request: &FetchOffsets) -> Vec<FetchedTopic> {
        match self.groups.get(&request.group_id).filter(|group| group.state() != GroupState::Dead) {
            Some(group) => group.fetch_offsets(request),
            None => ClassicGroup::new(request.group_id.clone(), 0).fetch_offsets(request),
        }
    }

    fn list_groups(&self, request: &ListGroups) -> Vec<ListedGroup> {
        let listed = |group: &ClassicGroup| {
            let (group_type, protocol_type, state) = match self.consumer(&group.id) {
                Some(consumer) => (GroupType::Consumer, Some(PROTOCOL_TYPE.into()), consumer.state()),
                None => (GroupType::Classic, group.protocol_type().cloned(), group.state()),
            };
            ListedGroup { group_id: group.id.clone(), group_type, protocol_type, state }
        };
        self.groups.values().map(listed).filter(|group| request.states.contains(&group.state)).collect()
    }

    fn loaded(&mut self) {
        assert_eq!(self.phase, Phase::Loading, "a shard is loaded once");
        self.phase = Phase::Active;
        let step = &mut step!(self);
        step.set_timer(TimerKey::ExpireOffsets, step.config.offsets_retention_check_interval);
        for group in self.groups.values_mut() {
            group.resume(step);
        }
        self.load_consumers();
        let deleted = std::mem::take(&mut self.deleted_topics);
        self.topics_deleted(deleted);
    }

    /// Completes writes without records at the front of the queue, then starts the next append.
    fn append_next(&mut self) {
        loop {
            while let Some(write) = self.writes.pop_completed() {
                self.complete(write, Ok(()));
            }
            if self.ready_to_end.is_empty() {
                break;
            }
            self.write_ended_transactions();
        }
        if let Some(records) = self.writes.begin_append() {
            self.timers.set(TimerKey::Append, self.now.monotonic.saturating_add(APPEND_TIME_MAX));
            self.commands.push(Command::Append(records));
        }
    }

    fn appended(&mut self, result: Result<(), AppendError>) {
        if self.phase == Phase::Unloaded {
            // All requests that waited for this append were answered when the shard was unloaded.
            return;
        }
        if let Err(error) = result {
            tracing::warn!(%error, "failed to append to the offsets topic");
        }
        self.timers.cancel(&TimerKey::Append);
        for write in self.writes.end_append() {
            self.complete(write, result);
        }
    }

    /// Answers all requests that wait for an append with an error, because it takes too long. The records in flight
    /// are neither applied nor dropped until the result is known: the next coordinator may or may not find them in
    /// the log.
    fn append_is_late(&mut self) {
        tracing::warn!("an append to the offsets topic is slow");
        self.timers.set(TimerKey::Append, self.now.monotonic.saturating_add(APPEND_TIME_MAX));
        for write in self.writes.time_out() {
            self.complete(write, Err(AppendError::TimedOut));
        }
        self.abandon_consumer_requests(AppendError::TimedOut);
    }

    fn complete(&mut self, write: Write, result: Result<(), AppendError>) {
        let Write { group_id, records, completion } = write;
        if matches!(completion, Completion::ConsumerGroup) {
            return self.consumer_written(&group_id, records, result);
        }
        // As in Kafka, a group without offsets exists until the next check, so that a client can delete it, too.
        let deletes_offsets = matches!(completion, Completion::Reply(_, Reply::DeleteOffsets(_)));
        if result.is_ok() {
            records.into_iter().for_each(|record| self.apply_offset(record));
        }
        match (completion, result) {
            (Completion::Assignment { generation_id, assignment }, result) => {
                if let Some(group) = self.groups.get_mut(&group_id) {
                    let step = &mut step!(self);
                    group.assignment_written(generation_id, assignment, result, step);
                }
            }
            (Completion::StaticMember(replaced), result) => {
                if let Some(group) = self.groups.get_mut(&group_id) {
                    group.static_member_written(*replaced, result, &mut step!(self));
                }
            }
            (Completion::Nothing | Completion::Ended | Completion::ConsumerGroup, _) => {}
            (Completion::EndTransaction(token, end), Ok(())) => self.ready_to_end.push((token, end)),
            (Completion::Reply(token, reply), Ok(())) => self.reply(token, reply),
            (Completion::Fetch(token, request), Ok(())) => {
                self.reply(token, Reply::FetchOffsets(Ok(self.look_up(&request))))
            }
            (Completion::Delete(token), Ok(())) => self.write_tombstones(&group_id, token),
            (Completion::Deleted(token), Ok(())) => {
                self.remove_group(&group_id);
                self.commands.extend(token.map(|token| Command::Reply(token, Reply::DeleteGroup(Ok(())))));
            }
            (completion @ (Completion::Delete(_) | Completion::Deleted(_)), Err(error)) => {
                if let Some(group) = self.groups.get_mut(&group_id) {
                    group.transition_to(GroupState::Empty, self.now.wall_ms);
                }
                self.refuse(completion, error);
            }
            (completion, Err(error)) => self.refuse(completion, error),
        }
        if !deletes_offsets {
            self.drop_if_blank(&group_id);
        }
    }

    /// Removes a group without any content, after a refused join or a failed commit.
    fn drop_if_blank(&mut self, group_id: &GroupId) {
        if self.groups.get(group_id).is_some_and(ClassicGroup::is_blank)
            && self.consumer(group_id).is_none()
            && !self.writes.has_pending(group_id)
        {
            self.groups.remove(group_id);
        }
    }

    fn tick(&mut self) {
        while let Some(key) = self.timers.pop_due(self.now.monotonic) {
            match key {
                TimerKey::Session(group_id, member_id) => {
                    self.fire(&group_id, |group, step| group.session_expired(&member_id, step));
                    self.drop_if_blank(&group_id);
                }
                TimerKey::Join(group_id) => self.fire(&group_id, ClassicGroup::join_timer_fired),
                TimerKey::Sync(group_id) => self.fire(&group_id, ClassicGroup::sync_timer_fired),
                TimerKey::ConsumerSession(group_id, id) => {
                    self.with_consumer(&group_id, |group, step| group.session_expired(&id, step));
                }
                TimerKey::ConsumerProgress(group_id, id) => {
                    self.with_consumer(&group_id, |group, step| group.rebalance_timed_out(&id, step));
                }
                TimerKey::ConsumerRetry(group_id) => {
                    self.with_consumer(&group_id, |group, _| group.end_pause())
                }
                TimerKey::ExpireOffsets => self.expire_offsets(),
                TimerKey::Append => self.append_is_late(),
            }
        }
    }

    /// Handles a timer of a group.
    fn fire(
        &mut self,
        group_id: &GroupId,
        handle: impl FnOnce(&mut ClassicGroup, &mut Step<'_>) -> Option<GroupRecord>,
    ) {
        let group = self.groups.get_mut(group_id).expect("a group's timers are cancelled when it is removed");
        let step = &mut step!(self);
        let emptied = handle(group, step);
        group.write_if_emptied(emptied, step);
    }

    fn unload(&mut self) {
        self.phase = Phase::Unloaded;
        self.abandon_consumer_requests(AppendError::NotLeader);
        self.consumers.clear();
        for write in self.writes.drain() {
            self.refuse(write.completion, AppendError::NotLeader);
        }
        for (_, group) in self.groups.drain() {
            group.dismiss(GroupError::NotCoordinator, &mut self.commands);
        }
        self.producers = Producers::default();
        self.timers = Timers::default();
    }
}

/// Returns the reply to a request for a group that does not exist.
fn unknown_group_reply(request: &Request) -> Reply {
    match request {
        Request::Leave(leave) => {
            let unknown = |member: &super::LeavingMember| MemberLeft {
                member_id: member.member_id.clone(),
                group_instance_id: member.group_instance_id.clone(),
                result: Err(GroupError::UnknownMemberId),
            };
            Reply::Leave(Ok(leave.members.iter().map(unknown).collect()))
        }
        Request::DeleteOffsets(_) => request.refuse(GroupError::GroupIdNotFound),
        _ => request.refuse(GroupError::UnknownMemberId),
    }
}

fn describe(group: &ClassicGroup) -> GroupDescription {
    // Metadata and assignments are consistent only in a stable generation.
    let protocol_name = group.protocol_name().filter(|_| group.state() == GroupState::Stable);
    let name = protocol_name.map(|name| &**name);
    GroupDescription {
        state: group.state(),
        protocol_type: group.protocol_type().cloned(),
        protocol_name: protocol_name.cloned(),
        members: group.members().map(|member| member.as_metadata(name, member.assignment.clone())).collect(),
    }
}
