//! ConsumerGroupDescribe: not served yet.

use millstream_wire::consumer_group_describe_request::ConsumerGroupDescribeRequest;
use millstream_wire::consumer_group_describe_response::ConsumerGroupDescribeResponse;

use crate::api::{Needs, RequestContext};
use crate::broker::Broker;

pub(in crate::api) const NEEDS: Needs = &[];

pub(in crate::api) async fn handle(
    _: &Broker,
    _: &RequestContext,
    _: ConsumerGroupDescribeRequest<'_>,
) -> ConsumerGroupDescribeResponse<'static> {
    ConsumerGroupDescribeResponse::default()
}
