//! LeaveGroup: removes members that leave, or static members that an administrator removes.

use millstream_wire::ErrorCode;
use millstream_wire::leave_group_request::LeaveGroupRequest;
use millstream_wire::leave_group_response::{LeaveGroupResponse, MemberResponse};

use crate::api::error_code::of_group;
use crate::api::{Needs, RequestContext};
use crate::group::{GroupId, GroupInstanceId, LeaveGroup, LeavingMember, MemberId, MemberLeft};
use crate::security::acl::{Operation, ResourceType};

pub(in crate::api) const NEEDS: Needs = &[(Operation::Read, ResourceType::Group)];

/// From this version on, several members can leave at once, each with its own result (KIP-345).
const BATCH_VERSION: i16 = 3;

pub(in crate::api) async fn handle(
    context: &RequestContext,
    request: LeaveGroupRequest<'_>,
) -> Result<LeaveGroupResponse<'static>, ErrorCode> {
    context.check_group(Operation::Read, &request.group_id)?;
    let batch = context.version >= BATCH_VERSION;
    let members = match batch {
        true => request
            .members
            .into_iter()
            .map(|member| LeavingMember {
                member_id: MemberId::new(&member.member_id),
                group_instance_id: member.group_instance_id.as_deref().map(GroupInstanceId::new),
            })
            .collect(),
        false => {
            vec![LeavingMember { member_id: MemberId::new(&request.member_id), group_instance_id: None }]
        }
    };
    let leave = LeaveGroup { group_id: GroupId::new(&request.group_id), members };
    let left = context.broker.groups.leave_group(leave).await.map_err(of_group)?;
    if !batch {
        left.into_iter().try_for_each(|member| member.result).map_err(of_group)?;
        return Ok(LeaveGroupResponse::default());
    }
    let members =
        left.into_iter().map(|MemberLeft { member_id, group_instance_id, result }| MemberResponse {
            member_id: member_id.to_string().into(),
            group_instance_id: group_instance_id.map(|id| id.to_string().into()),
            error_code: context.count_error(result.map_or_else(of_group, |()| ErrorCode::NONE)),
        });
    Ok(LeaveGroupResponse { members: members.collect(), ..Default::default() })
}
