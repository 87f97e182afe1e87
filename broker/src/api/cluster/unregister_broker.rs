//! UnregisterBroker: removes a stopped broker from the cluster, because it will not come back.

use millstream_wire::unregister_broker_request::UnregisterBrokerRequest;
use millstream_wire::unregister_broker_response::UnregisterBrokerResponse;

use crate::admin::AdminError;
use crate::api::error_code::of_admin;
use crate::api::{Needs, Refused, RequestContext};
use crate::ids::BrokerId;
use crate::security::acl::{Operation, ResourceType};

pub(in crate::api) const NEEDS: Needs = &[(Operation::Alter, ResourceType::Cluster)];

pub(in crate::api) async fn handle(
    context: &RequestContext,
    request: UnregisterBrokerRequest,
) -> Result<UnregisterBrokerResponse<'static>, Refused> {
    context.check_cluster(Operation::Alter)?;
    let unregistered =
        context.broker.metadata.forget_member(BrokerId(request.broker_id)).await.map_err(AdminError::from);
    unregistered.map_err(|error| (of_admin(&error), error.to_string()))?;
    Ok(UnregisterBrokerResponse::default())
}
