//! One membership in the group: join, sync, heartbeat, leave.

mod after_error;

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use millstream_base::gather::Gather as _;
use millstream_port::TopicPartition;
use millstream_wire::delete_groups_request::DeleteGroupsRequest;
use millstream_wire::heartbeat_request::HeartbeatRequest;
use millstream_wire::join_group_request::{JoinGroupRequest, JoinGroupRequestProtocol};
use millstream_wire::leave_group_request::{LeaveGroupRequest, MemberIdentity};
use millstream_wire::sync_group_request::{SyncGroupRequest, SyncGroupRequestAssignment};
use millstream_wire::{Api, ApiKey, ErrorCode, Request};

use super::cluster::{Cluster, Coordinated};
use super::config::{PortConfig, millis};
use super::connection::{CallLimits, REQUEST_TIMEOUT};
use super::consumer_protocol::{
    PROTOCOL_TYPE, RANGE, decode_assignment, decode_subscription, encode_assignment, encode_subscription,
};
use super::error::{ClientError, check};
use super::groups::MemberDescription;
use super::range_assignor::{self, Subscriber};
use super::replica_assignor;
use super::topic_ids::TopicIds;
use super::topics::{partition_counts, replicas};
use crate::LOG_TARGET;

pub(crate) use self::after_error::{AfterError, Ended};

/// The partitions that a member has until the next rebalance.
#[derive(Debug)]
pub(crate) struct Membership {
    pub(crate) member_id: String,
    pub(crate) generation_id: i32,
    pub(crate) partitions: Vec<TopicPartition>,
    /// The ids of the partitions' topics.
    pub(crate) topics: Arc<TopicIds>,
    /// True if the group has no other member.
    pub(crate) is_alone: bool,
    /// For the group's leader: the topics of all members, and how many partitions each had at the assignment.
    pub(crate) assigned_topics: Option<AssignedTopics>,
}

/// The topics that the group's leader has assigned.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct AssignedTopics {
    topics: BTreeSet<String>,
    counts: BTreeMap<String, i32>,
    /// The replicas of each partition of the changelog, if the stage has state.
    replicas: Vec<Vec<i32>>,
}

/// The answer to a JoinGroup request.
struct Joined {
    generation_id: i32,
    member_id: String,
    protocol_name: Option<String>,
    /// For the group's leader: all members. The coordinator sends none to the others.
    members: Vec<(String, Option<String>, Bytes)>,
    is_leader: bool,
    /// True if the leader has rejoined as a static member, and the group keeps its assignment.
    skip_assignment: bool,
}

/// Sends the requests of one member to its coordinator.
pub struct GroupClient {
    pub cluster: Arc<Cluster>,
    pub config: Arc<PortConfig>,
}

impl GroupClient {
    /// Sends a request to the group's coordinator.
    pub(super) async fn call<'r, R: Request<'r>, O>(
        &self,
        limits: impl Into<CallLimits>,
        request: &R,
        read: impl FnOnce(<R::Api as Api>::Response<'_>, &Bytes) -> Result<O, ClientError>,
    ) -> Result<O, ClientError> {
        let group = Coordinated::Group(self.config.group_id.clone());
        self.cluster.call_coordinator(&group, limits, request, read).await
    }

    /// True if a consumer with this client id is a member of the group.
    pub fn has_member<'a>(&'a self, client_id: &'a str) -> BoxFuture<'a, Result<bool, ClientError>> {
        Box::pin(async move { Ok(self.members().await?.iter().any(|member| member.client_id == client_id)) })
    }

    /// Deletes the group with its offsets. Succeeds if it does not exist, and fails if it has members.
    pub fn delete(&self) -> BoxFuture<'_, Result<(), ClientError>> {
        Box::pin(async move {
            let key = ApiKey::DeleteGroups;
            let request = DeleteGroupsRequest { groups_names: vec![self.config.group_id.as_str().into()] };
            let answer = self.call(REQUEST_TIMEOUT, &request, |response, _| {
                let mut codes = response.results.iter().map(|result| result.error_code);
                codes
                    .find(|code| *code != ErrorCode::GROUP_ID_NOT_FOUND)
                    .map_or(Ok(()), |code| check(key, code))
            });
            answer.await
        })
    }

    /// True if the coordinator confirms that each of these assignments has a member.
    async fn has_assignments(&self, assignments: &[(String, Bytes)]) -> bool {
        let members = self.members().await.unwrap_or_else(|error| {
            let group_id = &self.config.group_id;
            tracing::info!(target: LOG_TARGET, group_id, %error, "can't check the group's assignment: it will rebalance");
            Vec::new()
        });
        // Other static members may get new ids at this moment.
        assignments.iter().all(|(_, assignment)| {
            decode_assignment(assignment).is_ok_and(|share| members.iter().any(|of| of.assignment == share))
        })
    }

    async fn members(&self) -> Result<Vec<MemberDescription>, ClientError> {
        let (key, name) = (ApiKey::DescribeGroups, &self.config.group_id);
        let coordinator = self.cluster.find_coordinator(&Coordinated::Group(name.clone())).await?;
        let described = self.cluster.describe_groups(coordinator, std::slice::from_ref(name)).await?.pop();
        let group =
            described.ok_or_else(|| ClientError::Incomplete { key, missing: "the group".to_owned() })?;
        match group.refusal {
            Some(code) => Err(ClientError::Refused { key, code }),
            None => Ok(group.members),
        }
    }

    /// Joins the group, as the member with this id or as a new one, and returns the assignment. Sets `member_id` as
    /// soon as it is known, so that the member can leave whatever happens later.
    pub(crate) async fn join(&self, member_id: &mut String) -> Result<Membership, ClientError> {
        let joined = self.join_group(member_id).await?;
        member_id.clone_from(&joined.member_id);
        let (assignments, mut assigned_topics) =
            if joined.is_leader { self.share(&joined).await? } else { (Vec::new(), None) };
        let own = assignments.iter().find(|(member_id, _)| *member_id == joined.member_id);
        let own = own.map(|(_, assignment)| assignment.clone()).unwrap_or_default();
        let sent = if joined.skip_assignment { Vec::new() } else { assignments.clone() };
        let assignment = self.sync_group(&joined, sent).await?;
        // The group keeps the assignment from before its leader left. If topics have changed since, clearing the
        // counts causes a rebalance.
        let has_changed =
            joined.skip_assignment && (assignment != own || !self.has_assignments(&assignments).await);
        if let Some(assigned) = assigned_topics.as_mut().filter(|_| has_changed) {
            assigned.counts.clear();
        }
        let partitions = decode_assignment(&assignment)?;
        // The topic ids are looked up first, so that the offsets belong to the same topics.
        let topics = Arc::new(TopicIds::find(&self.cluster, &partitions).await?);
        let Joined { member_id, generation_id, members, .. } = joined;
        Ok(Membership {
            member_id,
            generation_id,
            partitions,
            topics,
            is_alone: members.len() == 1,
            assigned_topics,
        })
    }

    async fn join_group(&self, member_id: &mut String) -> Result<Joined, ClientError> {
        let metadata = encode_subscription(&self.config.topics)?;
        let mut named_by_coordinator = false;
        loop {
            let request = self.join_request(member_id, &metadata);
            // The coordinator waits for the slowest member.
            let timeout = self.config.rebalance_timeout + REQUEST_TIMEOUT;
            let answer = self.call(timeout, &request, |response, _| match response.error_code {
                ErrorCode::NONE => Ok(Ok(Joined {
                    generation_id: response.generation_id,
                    is_leader: response.leader == response.member_id,
                    member_id: response.member_id.into_owned(),
                    protocol_name: response.protocol_name.map(Cow::into_owned),
                    members: response
                        .members
                        .into_iter()
                        .map(|member| {
                            let instance = member.group_instance_id.map(Cow::into_owned);
                            let metadata = Bytes::copy_from_slice(&member.metadata);
                            (member.member_id.into_owned(), instance, metadata)
                        })
                        .collect(),
                    skip_assignment: response.skip_assignment,
                })),
                // The coordinator sends a new member its id before it accepts the member (KIP-394).
                ErrorCode::MEMBER_ID_REQUIRED if !named_by_coordinator => {
                    Ok(Err(response.member_id.into_owned()))
                }
                code => Err(ClientError::Refused { key: ApiKey::JoinGroup, code }),
            });
            match answer.await? {
                Ok(joined) => return Ok(joined),
                Err(given) => (*member_id, named_by_coordinator) = (given, true),
            }
        }
    }

    fn join_request<'a>(&'a self, member_id: &'a str, metadata: &'a [u8]) -> JoinGroupRequest<'a> {
        let name = if self.config.is_sole { format!("only-{member_id}").into() } else { RANGE.into() };
        let protocol = JoinGroupRequestProtocol { name, metadata: Cow::Borrowed(metadata) };
        JoinGroupRequest {
            group_id: Cow::Borrowed(&self.config.group_id),
            session_timeout_ms: millis(self.config.session_timeout),
            rebalance_timeout_ms: millis(self.config.rebalance_timeout),
            member_id: Cow::Borrowed(member_id),
            group_instance_id: self.group_instance_id(),
            protocol_type: PROTOCOL_TYPE.into(),
            protocols: vec![protocol],
            reason: None,
        }
    }

    /// Assigns the partitions to all members, as the group's leader.
    async fn share(
        &self,
        joined: &Joined,
    ) -> Result<(Vec<(String, Bytes)>, Option<AssignedTopics>), ClientError> {
        let mut subscribers = Vec::with_capacity(joined.members.len());
        for (member_id, group_instance_id, metadata) in &joined.members {
            // An invalid subscription of one member must not keep the others from their partitions. That member gets
            // none.
            let topics = decode_subscription(metadata).unwrap_or_else(|error| {
                tracing::warn!(target: LOG_TARGET, member_id, %error, "can't read the subscription of a group member");
                Vec::new()
            });
            let (member_id, group_instance_id) = (member_id.clone(), group_instance_id.clone());
            subscribers.push(Subscriber { member_id, group_instance_id, topics });
        }
        let topics: BTreeSet<String> =
            subscribers.iter().flat_map(|subscriber| subscriber.topics.iter().cloned()).gather();
        let described = self.describe(topics).await?;
        // Both assignors keep equal numbers together if all topics seem to have as many partitions as the widest.
        let widest = described.counts.values().copied().max().unwrap_or(0);
        let count_min = if self.config.shares_state { widest } else { 0 };
        let count = |topic: &str| described.counts.get(topic).map(|count| count_min.max(*count));
        let by_replicas = self.config.changelog.as_ref();
        let shares =
            by_replicas.and_then(|_| replica_assignor::assign(&subscribers, count, &described.replicas));
        let mut assignments = Vec::new();
        for (member_id, mut partitions) in
            shares.unwrap_or_else(|| range_assignor::assign(&subscribers, count))
        {
            partitions.retain(|topic, numbers| {
                numbers.retain(|number| described.counts.get(topic).is_some_and(|count| number < count));
                !numbers.is_empty()
            });
            assignments.push((member_id, encode_assignment(&partitions)?));
        }
        Ok((assignments, Some(described)))
    }

    async fn describe(&self, topics: BTreeSet<String>) -> Result<AssignedTopics, ClientError> {
        let counts = partition_counts(&self.cluster, topics.iter().map(String::as_str)).await?;
        let replicas = match &self.config.changelog {
            Some(changelog) => replicas(&self.cluster, changelog).await?,
            None => Vec::new(),
        };
        Ok(AssignedTopics { topics, counts, replicas })
    }

    async fn sync_group(
        &self,
        joined: &Joined,
        assignments: Vec<(String, Bytes)>,
    ) -> Result<Bytes, ClientError> {
        let protocol_name = joined.protocol_name.as_deref().unwrap_or(RANGE);
        let assignments = assignments.iter().map(|(member_id, assignment)| SyncGroupRequestAssignment {
            member_id: Cow::Borrowed(member_id),
            assignment: Cow::Borrowed(assignment),
        });
        let request = SyncGroupRequest {
            group_id: Cow::Borrowed(&self.config.group_id),
            generation_id: joined.generation_id,
            member_id: Cow::Borrowed(&joined.member_id),
            group_instance_id: self.group_instance_id(),
            protocol_type: Some(PROTOCOL_TYPE.into()),
            protocol_name: Some(Cow::Borrowed(protocol_name)),
            assignments: assignments.collect(),
        };
        // The coordinator answers after the leader has sent the assignment.
        let timeout = self.config.rebalance_timeout + REQUEST_TIMEOUT;
        let answer = self.call(timeout, &request, |response, _| {
            check(ApiKey::SyncGroup, response.error_code)?;
            Ok(Bytes::copy_from_slice(&response.assignment))
        });
        answer.await
    }

    pub(crate) async fn heartbeat(&self, membership: &Membership) -> Result<(), ClientError> {
        let request = HeartbeatRequest {
            group_id: Cow::Borrowed(&self.config.group_id),
            generation_id: membership.generation_id,
            member_id: Cow::Borrowed(&membership.member_id),
            group_instance_id: self.group_instance_id(),
        };
        // An answer after the end of the session is useless.
        let timeout = self.config.session_timeout;
        let answer =
            self.call(timeout, &request, |response, _| check(ApiKey::Heartbeat, response.error_code));
        answer.await
    }

    /// True if the topics, their partitions or the replicas of the changelog have changed since the leader assigned them.
    pub(crate) async fn has_changed(&self, shared: &AssignedTopics) -> Result<bool, ClientError> {
        Ok(self.describe(shared.topics.clone()).await? != *shared)
    }

    /// Removes a member from the group. A static member needs no `member_id`.
    pub(crate) async fn leave(&self, member_id: &str) -> Result<(), ClientError> {
        let identity = MemberIdentity {
            member_id: Cow::Borrowed(member_id),
            group_instance_id: self.group_instance_id(),
            reason: None,
        };
        let request = LeaveGroupRequest {
            group_id: Cow::Borrowed(&self.config.group_id),
            members: vec![identity],
            ..Default::default()
        };
        let answer = self.call(REQUEST_TIMEOUT, &request, |response, _| {
            check(ApiKey::LeaveGroup, response.error_code)?;
            let of_member = response.members.first().map_or(ErrorCode::NONE, |member| member.error_code);
            check(ApiKey::LeaveGroup, of_member)
        });
        answer.await
    }

    fn group_instance_id(&self) -> Option<Cow<'_, str>> {
        self.config.group_instance_id.as_deref().map(Cow::Borrowed)
    }
}
