//! Lists and describes groups: classic ones, and those of the consumer protocol (KIP-848).
//!
//! Each type has a request of its own. DescribeGroups calls a group of the consumer protocol dead, and
//! ConsumerGroupDescribe does not find a classic one.

use std::borrow::Cow;
use std::collections::HashMap;
use std::sync::Arc;

use futures_util::future::BoxFuture;
use millstream_port::TopicPartition;
use millstream_wire::consumer_group_describe_request::ConsumerGroupDescribeRequest;
use millstream_wire::describe_groups_request::DescribeGroupsRequest;
use millstream_wire::list_groups_request::ListGroupsRequest;
use millstream_wire::{ErrorCode, consumer_group_describe_response, describe_groups_response};

use super::cluster::Cluster;
use super::connection::CallError;
use super::consumer_protocol::decode_assignment;

const CLASSIC: &str = "classic";
/// The type of a group of KIP-848, and also the protocol type of every group of consumers.
const CONSUMER: &str = "consumer";
/// The state of a group that DescribeGroups does not find.
const DEAD: &str = "Dead";
/// The `MemberType` of a member that uses the classic protocol.
const MEMBER_TYPE_CLASSIC: i8 = 0;
const MEMBER_TYPE_CONSUMER: i8 = 1;

/// A group as its coordinator lists it.
#[derive(Debug, Clone, Default)]
pub struct GroupListing {
    pub name: String,
    /// `classic` or `consumer`. Apache Kafka also has `share` and `streams`.
    pub group_type: String,
    pub state: String,
    pub protocol_type: String,
    pub coordinator: i32,
}

/// A group as its coordinator describes it.
#[derive(Debug, Clone, Default)]
pub struct GroupDescription {
    pub name: String,
    /// The reason why the coordinator does not describe the group.
    pub refusal: Option<ErrorCode>,
    pub group_type: String,
    pub state: String,
    pub protocol_type: String,
    /// For consumers, the name of the assignor.
    pub protocol: String,
    /// None in a classic group, like the other epochs.
    pub group_epoch: Option<i32>,
    pub assignment_epoch: Option<i32>,
    pub members: Vec<MemberDescription>,
}

#[derive(Debug, Clone, Default)]
pub struct MemberDescription {
    pub member_id: String,
    pub instance_id: Option<String>,
    pub client_id: String,
    pub client_host: String,
    /// `classic` or `consumer`. None if the broker does not tell.
    pub member_type: Option<&'static str>,
    pub member_epoch: Option<i32>,
    pub assignment: Vec<TopicPartition>,
    /// The assignment at the end of the rebalance. None in a classic group.
    pub target_assignment: Option<Vec<TopicPartition>>,
}

impl GroupDescription {
    /// Returns a classic group without members.
    pub fn classic(name: &str, state: &str, protocol_type: &str, protocol: &str) -> Self {
        Self {
            name: name.to_owned(),
            group_type: CLASSIC.to_owned(),
            state: state.to_owned(),
            protocol_type: protocol_type.to_owned(),
            protocol: protocol.to_owned(),
            ..Self::default()
        }
    }

    /// Adds a member to a classic group. Its assignment stays empty unless it is that of a consumer.
    pub fn add_classic_member(&mut self, member: MemberDescription, assignment: &[u8]) {
        let decoded = (self.protocol_type == CONSUMER).then(|| decode_assignment(assignment).ok());
        let assignment = decoded.flatten().unwrap_or_default();
        self.members.push(MemberDescription { member_type: Some(CLASSIC), assignment, ..member });
    }

    /// True if the coordinator has found no such group.
    pub fn is_dead(&self) -> bool {
        self.state == DEAD
    }
}

impl Cluster {
    /// Returns the groups that a broker coordinates, or the reason why it does not list them.
    pub fn list_groups(
        &self,
        coordinator: i32,
    ) -> BoxFuture<'_, Result<Result<Vec<GroupListing>, ErrorCode>, CallError>> {
        Box::pin(async move {
            let request = ListGroupsRequest::default();
            let answer = self.call_broker(coordinator, &request, |response, _| {
                if response.error_code.is_error() {
                    return Err(response.error_code);
                }
                let groups = response.groups.into_iter().map(|group| GroupListing {
                    name: group.group_id.into_owned(),
                    group_type: match &*group.group_type {
                        "" => CLASSIC.to_owned(),
                        named => named.to_lowercase(),
                    },
                    state: group.group_state.into_owned(),
                    protocol_type: group.protocol_type.into_owned(),
                    coordinator,
                });
                Ok(groups.collect())
            });
            answer.await
        })
    }

    /// Describes groups of both types. A group that does not exist is dead.
    pub fn describe_groups<'a>(
        &'a self,
        coordinator: i32,
        names: &'a [String],
    ) -> BoxFuture<'a, Result<Vec<GroupDescription>, CallError>> {
        Box::pin(async move {
            let mut groups = self.describe_classic(coordinator, names).await?;
            match self.describe_consumer(coordinator, &dead_names(&groups)).await {
                Ok(found) => replace(&mut groups, found),
                // This broker has only classic groups.
                Err(CallError::Version(_)) => return Ok(groups),
                Err(error) => return Err(error),
            }
            // A group may have become classic between the two requests.
            let found = self.describe_classic(coordinator, &dead_names(&groups)).await?;
            replace(&mut groups, found);
            Ok(groups)
        })
    }

    async fn describe_classic(
        &self,
        coordinator: i32,
        names: &[String],
    ) -> Result<Vec<GroupDescription>, CallError> {
        if names.is_empty() {
            return Ok(Vec::new());
        }
        let request =
            DescribeGroupsRequest { groups: names.iter().map(Into::into).collect(), ..Default::default() };
        let answer = self.call_broker(coordinator, &request, |response, _| {
            response.groups.into_iter().map(classic_group).collect()
        });
        answer.await
    }

    /// Leaves out the groups that are not of the consumer protocol.
    async fn describe_consumer(
        &self,
        coordinator: i32,
        names: &[String],
    ) -> Result<Vec<GroupDescription>, CallError> {
        if names.is_empty() {
            return Ok(Vec::new());
        }
        let group_ids = names.iter().map(Into::into).collect();
        let request = ConsumerGroupDescribeRequest { group_ids, ..Default::default() };
        // The second is the answer of a broker that has the request, and has the protocol turned off.
        let absent = [ErrorCode::GROUP_ID_NOT_FOUND, ErrorCode::UNSUPPORTED_VERSION];
        let answer = self.call_broker(coordinator, &request, |response, _| {
            let found = response.groups.into_iter().filter(|group| !absent.contains(&group.error_code));
            found.map(consumer_group).collect()
        });
        answer.await
    }
}

fn dead_names(groups: &[GroupDescription]) -> Vec<String> {
    groups.iter().filter(|group| group.is_dead()).map(|group| group.name.clone()).collect()
}

/// Replaces each group by the one of its name in `found`.
fn replace(groups: &mut [GroupDescription], found: Vec<GroupDescription>) {
    let mut found: HashMap<_, _> = found.into_iter().map(|group| (group.name.clone(), group)).collect();
    for group in groups {
        if let Some(newer) = found.remove(&group.name) {
            *group = newer;
        }
    }
}

fn classic_group(described: describe_groups_response::DescribedGroup<'_>) -> GroupDescription {
    let mut group = GroupDescription::classic(
        &described.group_id,
        &described.group_state,
        &described.protocol_type,
        &described.protocol_data,
    );
    group.refusal = Some(described.error_code).filter(|code| code.is_error());
    for member in described.members {
        let named = MemberDescription {
            member_id: member.member_id.into_owned(),
            instance_id: member.group_instance_id.map(Cow::into_owned),
            client_id: member.client_id.into_owned(),
            client_host: member.client_host.into_owned(),
            ..MemberDescription::default()
        };
        group.add_classic_member(named, &member.member_assignment);
    }
    group
}

fn consumer_group(described: consumer_group_describe_response::DescribedGroup<'_>) -> GroupDescription {
    let members = described.members.into_iter().map(|member| MemberDescription {
        member_id: member.member_id.into_owned(),
        instance_id: member.instance_id.map(Cow::into_owned),
        client_id: member.client_id.into_owned(),
        client_host: member.client_host.into_owned(),
        member_type: match member.member_type {
            MEMBER_TYPE_CLASSIC => Some(CLASSIC),
            MEMBER_TYPE_CONSUMER => Some(CONSUMER),
            _ => None,
        },
        member_epoch: Some(member.member_epoch),
        assignment: partitions_of(&member.assignment),
        target_assignment: Some(partitions_of(&member.target_assignment)),
    });
    GroupDescription {
        name: described.group_id.into_owned(),
        refusal: Some(described.error_code).filter(|code| code.is_error()),
        group_type: CONSUMER.to_owned(),
        state: described.group_state.into_owned(),
        protocol_type: CONSUMER.to_owned(),
        protocol: described.assignor_name.into_owned(),
        group_epoch: Some(described.group_epoch),
        assignment_epoch: Some(described.assignment_epoch),
        members: members.collect(),
    }
}

/// Returns the partitions in order, so that equal assignments are equal lists.
fn partitions_of(assignment: &consumer_group_describe_response::Assignment<'_>) -> Vec<TopicPartition> {
    let mut partitions = Vec::new();
    for of in &assignment.topic_partitions {
        let topic: Arc<str> = Arc::from(&*of.topic_name);
        let numbered = |&partition: &i32| TopicPartition { topic: Arc::clone(&topic), partition };
        partitions.extend(of.partitions.iter().map(numbered));
    }
    partitions.sort_unstable();
    partitions
}
