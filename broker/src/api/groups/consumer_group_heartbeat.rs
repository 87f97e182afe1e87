//! ConsumerGroupHeartbeat: not served yet.

use millstream_wire::consumer_group_heartbeat_request::ConsumerGroupHeartbeatRequest;
use millstream_wire::consumer_group_heartbeat_response::ConsumerGroupHeartbeatResponse;

use crate::api::{Needs, RequestContext};
use crate::broker::Broker;

pub(in crate::api) const NEEDS: Needs = &[];

pub(in crate::api) async fn handle(
    _: &Broker,
    _: &RequestContext,
    _: ConsumerGroupHeartbeatRequest<'_>,
) -> ConsumerGroupHeartbeatResponse<'static> {
    ConsumerGroupHeartbeatResponse {
        error_code: millstream_wire::ErrorCode::UNSUPPORTED_VERSION,
        ..Default::default()
    }
}
