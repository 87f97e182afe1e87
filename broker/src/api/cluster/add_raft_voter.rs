//! AddRaftVoter: makes a broker a voter on the metadata (KIP-853).

use millstream_wire::add_raft_voter_request::AddRaftVoterRequest;
use millstream_wire::add_raft_voter_response::AddRaftVoterResponse;

use crate::admin::Voter;
use crate::api::error_code::of_voter;
use crate::api::{Needs, Refused, RequestContext, admin_timeout};
use crate::ids::BrokerId;
use crate::security::acl::{Operation, ResourceType};

pub(in crate::api) const NEEDS: Needs = &[(Operation::Alter, ResourceType::Cluster)];

pub(in crate::api) async fn handle(
    context: &RequestContext,
    request: AddRaftVoterRequest<'_>,
) -> Result<AddRaftVoterResponse<'static>, Refused> {
    context.check_cluster(Operation::Alter)?;
    let voter = Voter { id: BrokerId(request.voter_id), directory_id: request.voter_directory_id };
    let added =
        context.broker.add_voter(request.cluster_id.as_deref(), voter, admin_timeout(request.timeout_ms));
    added.await.map_err(|error| (of_voter(&error), error.to_string()))?;
    Ok(AddRaftVoterResponse::default())
}
