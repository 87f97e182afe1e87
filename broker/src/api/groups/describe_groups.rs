//! DescribeGroups: describes the state and the members of classic groups.

use std::collections::HashSet;

use millstream_wire::ErrorCode;
use millstream_wire::describe_groups_request::DescribeGroupsRequest;
use millstream_wire::describe_groups_response::{
    DescribeGroupsResponse, DescribedGroup, DescribedGroupMember,
};

use crate::api::error_code::of_group;
use crate::api::{Needs, RequestContext};
use crate::group::{GroupDescription, GroupError, GroupId, GroupState, MemberMetadata};
use crate::security::Resource;
use crate::security::acl::{Operation, ResourceType};

pub(in crate::api) const NEEDS: Needs = &[(Operation::Describe, ResourceType::Group)];

/// From this version on, a group that does not exist is an error. Before, it is described as dead (KIP-1043).
const NOT_FOUND_VERSION: i16 = 6;

pub(in crate::api) async fn handle(
    context: &RequestContext,
    request: DescribeGroupsRequest<'_>,
) -> DescribeGroupsResponse<'static> {
    let mut seen = HashSet::new();
    let mut groups = Vec::new();
    for name in request.groups {
        let group_id = GroupId::new(&name);
        // Each group is described once: its name takes bytes in the request, but its description may take megabytes.
        if !seen.insert(group_id.clone()) {
            continue;
        }
        let described = match context.check_group(Operation::Describe, &name) {
            Ok(()) => find(context, &group_id).await,
            Err(error_code) => DescribedGroup { error_code, ..Default::default() },
        };
        let has_failed = context.count_error(described.error_code).is_error();
        let is_asked = request.include_authorized_operations && !has_failed;
        groups.push(DescribedGroup {
            group_id: group_id.to_string().into(),
            authorized_operations: context.operations_if(is_asked, Resource::Group(&name)),
            ..described
        });
    }
    DescribeGroupsResponse { groups, ..Default::default() }
}

async fn find(context: &RequestContext, group_id: &GroupId) -> DescribedGroup<'static> {
    match context.broker.groups.describe_group(group_id.clone()).await {
        Ok(description) => describe(description),
        Err(GroupError::GroupIdNotFound) => not_found(group_id, context.version),
        Err(error) => {
            let error_code = of_group(error);
            DescribedGroup { error_code, ..Default::default() }
        }
    }
}

fn not_found(group_id: &GroupId, version: i16) -> DescribedGroup<'static> {
    let dead = DescribedGroup { group_state: GroupState::Dead.as_str().into(), ..DescribedGroup::default() };
    if version < NOT_FOUND_VERSION {
        return dead;
    }
    DescribedGroup {
        error_code: ErrorCode::GROUP_ID_NOT_FOUND,
        error_message: Some(format!("Group {group_id} not found.").into()),
        ..dead
    }
}

fn describe(group: GroupDescription) -> DescribedGroup<'static> {
    DescribedGroup {
        error_code: ErrorCode::NONE,
        group_state: group.state.as_str().into(),
        protocol_type: group.protocol_type.as_deref().unwrap_or_default().to_owned().into(),
        protocol_data: group.protocol_name.as_deref().unwrap_or_default().to_owned().into(),
        members: group.members.into_iter().map(describe_member).collect(),
        ..Default::default()
    }
}

fn describe_member(member: MemberMetadata) -> DescribedGroupMember<'static> {
    DescribedGroupMember {
        member_id: member.member_id.to_string().into(),
        group_instance_id: member.group_instance_id.map(|id| id.to_string().into()),
        client_id: member.client_id.to_string().into(),
        client_host: member.client_host.to_string().into(),
        member_metadata: member.subscription.to_vec().into(),
        member_assignment: member.assignment.to_vec().into(),
    }
}
