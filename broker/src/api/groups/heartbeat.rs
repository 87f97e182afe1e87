//! Heartbeat: keeps a member in its group, and reports whether a rebalance has begun.

use millstream_wire::ErrorCode;
use millstream_wire::heartbeat_request::HeartbeatRequest;
use millstream_wire::heartbeat_response::HeartbeatResponse;

use crate::api::error_code::of_group;
use crate::api::{Needs, RequestContext};
use crate::group::{GenerationId, GroupId, GroupInstanceId, Heartbeat, MemberId};
use crate::security::acl::{Operation, ResourceType};

pub(in crate::api) const NEEDS: Needs = &[(Operation::Read, ResourceType::Group)];

pub(in crate::api) async fn handle(
    context: &RequestContext,
    request: HeartbeatRequest<'_>,
) -> Result<HeartbeatResponse, ErrorCode> {
    context.check_group(Operation::Read, &request.group_id)?;
    let heartbeat = Heartbeat {
        group_id: GroupId::new(&request.group_id),
        generation_id: GenerationId(request.generation_id),
        member_id: MemberId::new(&request.member_id),
        group_instance_id: request.group_instance_id.as_deref().map(GroupInstanceId::new),
    };
    context.broker.groups.heartbeat(heartbeat).await.map_err(of_group)?;
    Ok(HeartbeatResponse::default())
}
