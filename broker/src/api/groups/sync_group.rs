//! SyncGroup: takes the assignment from the group's leader, and returns each member its part.

use bytes::Bytes;
use millstream_wire::ErrorCode;
use millstream_wire::sync_group_request::SyncGroupRequest;
use millstream_wire::sync_group_response::SyncGroupResponse;

use crate::api::error_code::of_group;
use crate::api::{Needs, RequestContext};
use crate::group::{GenerationId, GroupId, GroupInstanceId, MemberId, SyncGroup};
use crate::security::acl::{Operation, ResourceType};

pub(in crate::api) const NEEDS: Needs = &[(Operation::Read, ResourceType::Group)];

/// From this version on, members name the protocol that they have agreed on (KIP-559).
const PROTOCOL_VERSION: i16 = 5;

pub(in crate::api) async fn handle(
    context: &RequestContext,
    request: SyncGroupRequest<'_>,
) -> Result<SyncGroupResponse<'static>, ErrorCode> {
    let unnamed = request.protocol_type.is_none() || request.protocol_name.is_none();
    if context.version >= PROTOCOL_VERSION && unnamed {
        return Err(ErrorCode::INCONSISTENT_GROUP_PROTOCOL);
    }
    context.check_group(Operation::Read, &request.group_id)?;
    let sync = SyncGroup {
        group_id: GroupId::new(&request.group_id),
        generation_id: GenerationId(request.generation_id),
        member_id: MemberId::new(&request.member_id),
        group_instance_id: request.group_instance_id.as_deref().map(GroupInstanceId::new),
        protocol_type: request.protocol_type.map(Into::into),
        protocol_name: request.protocol_name.map(Into::into),
        assignments: request
            .assignments
            .into_iter()
            .map(|member| (MemberId::new(&member.member_id), Bytes::copy_from_slice(&member.assignment)))
            .collect(),
    };
    let synced = context.broker.groups.sync_group(sync).await.map_err(of_group)?;
    Ok(SyncGroupResponse {
        protocol_type: synced.protocol_type.map(|name| name.to_string().into()),
        protocol_name: synced.protocol_name.map(|name| name.to_string().into()),
        assignment: synced.assignment.to_vec().into(),
        ..Default::default()
    })
}
