//! Heartbeat: keeps a member in its group, and reports whether a rebalance has begun.

use millstream_wire::ErrorCode;
use millstream_wire::heartbeat_request::HeartbeatRequest;
use millstream_wire::heartbeat_response::HeartbeatResponse;

use crate::api::{Needs, RequestContext};
use crate::group::{GenerationId, GroupId, GroupInstanceId, Heartbeat, MemberId};
use crate::security::acl::{Operation, ResourceType};

pub(in crate::api) const NEEDS: Needs = &[(Operation::Read, ResourceType::Group)];

pub(in crate::api) async fn handle(
    context: &RequestContext,
    request: HeartbeatRequest<'_>,
) -> HeartbeatResponse {
    let heartbeat = Heartbeat {
        group_id: GroupId::new(&request.group_id),
        generation_id: GenerationId(request.generation_id),
        member_id: MemberId::new(&request.member_id),
        group_instance_id: request.group_instance_id.as_deref().map(GroupInstanceId::new),
    };
    let error_code = match context.check_group(Operation::Read, &request.group_id) {
        Err(denied) => denied,
        Ok(()) => {
            let outcome = context.broker.groups.heartbeat(heartbeat).await;
            outcome.map_or_else(crate::api::error_code::of_group, |()| ErrorCode::NONE)
        }
    };
    context.count_error(error_code);
    HeartbeatResponse { error_code, ..Default::default() }
}
