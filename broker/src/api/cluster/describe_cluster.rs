//! DescribeCluster: lists the brokers, and names the controller.

use millstream_wire::ErrorCode;
use millstream_wire::describe_cluster_request::DescribeClusterRequest;
use millstream_wire::describe_cluster_response::{DescribeClusterBroker, DescribeClusterResponse};

use crate::api::{Needs, RequestContext};
use crate::config::HostPort;
use crate::security::Resource;
use crate::security::acl::Operation;

/// As in Kafka, every client may list the brokers: it must reach them.
pub(in crate::api) const NEEDS: Needs = &[];

/// The endpoints of brokers. Those of controllers are not for clients (KIP-919).
const BROKERS: i8 = 1;
const CONTROLLERS: i8 = 2;
const NO_CONTROLLER: i32 = -1;

pub(in crate::api) async fn handle(
    context: &RequestContext,
    request: DescribeClusterRequest,
) -> DescribeClusterResponse<'static> {
    let image = context.broker.metadata.image();
    let cluster_id = image.cluster_id().to_string().into();
    if request.endpoint_type != BROKERS {
        let code = match request.endpoint_type {
            CONTROLLERS => ErrorCode::MISMATCHED_ENDPOINT_TYPE,
            _ => ErrorCode::UNSUPPORTED_ENDPOINT_TYPE,
        };
        context.count_error(code);
        return DescribeClusterResponse {
            error_code: code,
            error_message: Some("only the endpoints of brokers are served here".into()),
            cluster_id,
            ..Default::default()
        };
    }
    let wanted = image.brokers().filter(|known| request.include_fenced_brokers || image.is_alive(known.id));
    let brokers: Vec<_> = wanted
        .filter_map(|known| {
            let HostPort { host, port } = context.address_of(&image, known)?;
            Some(DescribeClusterBroker {
                broker_id: known.id.0,
                host: host.into(),
                port: i32::from(port),
                rack: known.rack.clone().map(Into::into),
                is_fenced: !image.is_alive(known.id),
            })
        })
        .collect();
    let controller = context.broker.named_controller(&image).map(|id| id.0);
    // A client can't ask a broker whose address it doesn't get.
    let controller = controller.filter(|id| brokers.iter().any(|known| known.broker_id == *id));
    DescribeClusterResponse {
        cluster_id,
        controller_id: controller.unwrap_or(NO_CONTROLLER),
        brokers,
        cluster_authorized_operations: match request.include_cluster_authorized_operations {
            true if !context.may(Operation::Describe, Resource::Cluster) => 0,
            is_asked => context.operations_if(is_asked, Resource::Cluster),
        },
        ..Default::default()
    }
}
