//! ConsumerGroupDescribe: describes consumer groups, with the current and the target partitions of each member
//! (KIP-848).

use std::collections::HashSet;

use millstream_wire::ErrorCode;
use millstream_wire::consumer_group_describe_request::ConsumerGroupDescribeRequest;
use millstream_wire::consumer_group_describe_response::{
    self as response, ConsumerGroupDescribeResponse, DescribedGroup,
};

use crate::api::error_code::of_group;
use crate::api::{Needs, Refused, RequestContext};
use crate::group::{Assignment, ConsumerDescription, GroupError, GroupId, by_topic};
use crate::security::Resource;
use crate::security::acl::{Operation, ResourceType};

pub(in crate::api) const NEEDS: Needs =
    &[(Operation::Describe, ResourceType::Group), (Operation::Describe, ResourceType::Topic)];

const CLASSIC_MEMBER: i8 = 0;
const CONSUMER_MEMBER: i8 = 1;

pub(in crate::api) async fn handle(
    context: &RequestContext,
    request: ConsumerGroupDescribeRequest<'_>,
) -> ConsumerGroupDescribeResponse<'static> {
    let mut seen = HashSet::new();
    let mut groups = Vec::new();
    // Each group is described once: its name takes bytes in the request, but its description may take megabytes.
    for name in request.group_ids.iter().filter(|name| seen.insert(*name)) {
        let described = describe(context, name).await.unwrap_or_else(|(error_code, message)| {
            context.count_error(error_code);
            DescribedGroup { error_code, error_message: Some(message.into()), ..Default::default() }
        });
        let is_asked = request.include_authorized_operations && !described.error_code.is_error();
        groups.push(DescribedGroup {
            group_id: name.to_string().into(),
            authorized_operations: context.operations_if(is_asked, Resource::Group(name)),
            ..described
        });
    }
    ConsumerGroupDescribeResponse { groups, ..Default::default() }
}

async fn describe(context: &RequestContext, name: &str) -> Result<DescribedGroup<'static>, Refused> {
    context.broker.check_consumer_protocol().map_err(|reason| (ErrorCode::UNSUPPORTED_VERSION, reason))?;
    context.check_group(Operation::Describe, name).map_err(|code| context.denied(code))?;
    let described = context.broker.groups.describe_consumer_group(GroupId::new(name)).await;
    let group = described.map_err(|error| match error {
        GroupError::GroupIdNotFound => {
            (of_group(error), "the group does not exist, or is a classic group".to_owned())
        }
        _ => (of_group(error), error.to_string()),
    })?;
    let members = group.members.into_iter().map(|member| describe_member(context, member));
    Ok(DescribedGroup {
        group_state: group.state.as_str().into(),
        group_epoch: group.group_epoch,
        assignment_epoch: group.assignment_epoch,
        assignor_name: group.assignor.into(),
        members: members.collect::<Result<_, _>>()?,
        ..Default::default()
    })
}

fn describe_member(
    context: &RequestContext,
    member: ConsumerDescription,
) -> Result<response::Member<'static>, Refused> {
    let profile = member.profile;
    let visible =
        profile.topics.iter().filter(|name| context.may(Operation::Describe, Resource::Topic(name)));
    Ok(response::Member {
        member_id: member.member_id.to_string().into(),
        instance_id: profile.instance_id.map(|id| id.to_string().into()),
        rack_id: profile.rack_id.map(|id| id.to_string().into()),
        member_epoch: member.member_epoch.0,
        client_id: profile.client_id.to_string().into(),
        client_host: profile.client_host.to_string().into(),
        subscribed_topic_names: visible.map(|name| name.clone().into()).collect(),
        subscribed_topic_regex: profile.pattern.map(|pattern| pattern.to_string().into()),
        assignment: describe_partitions(context, &member.assignment)?,
        target_assignment: describe_partitions(context, &member.target)?,
        member_type: if profile.classic.is_some() { CLASSIC_MEMBER } else { CONSUMER_MEMBER },
    })
}

/// Leaves out deleted topics. As in Kafka, a topic that the client may not describe hides the whole group.
fn describe_partitions(
    context: &RequestContext,
    assignment: &Assignment,
) -> Result<response::Assignment<'static>, Refused> {
    let image = context.broker.metadata.image();
    let mut topic_partitions = Vec::new();
    for (id, partitions) in by_topic(assignment) {
        let Some(topic) = image.listed_by_id(id) else { continue };
        context.check_topic(Operation::Describe, topic.name().as_str()).map_err(|code| {
            (code, format!("the group reads a topic that {} may not describe", context.peer.principal))
        })?;
        let topic_name = topic.name().to_string().into();
        topic_partitions.push(response::TopicPartitions { topic_id: id.0, topic_name, partitions });
    }
    Ok(response::Assignment { topic_partitions })
}
