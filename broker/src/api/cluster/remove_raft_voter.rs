//! RemoveRaftVoter: removes a broker from the voters on the metadata (KIP-853).

use std::time::Duration;

use millstream_wire::remove_raft_voter_request::RemoveRaftVoterRequest;
use millstream_wire::remove_raft_voter_response::RemoveRaftVoterResponse;

use crate::admin::Voter;
use crate::api::error_code::of_voter;
use crate::api::{Needs, Refused, RequestContext};
use crate::ids::BrokerId;
use crate::security::acl::{Operation, ResourceType};

pub(in crate::api) const NEEDS: Needs = &[(Operation::Alter, ResourceType::Cluster)];

/// Clients wait for 30 seconds, and would retry after that.
const TIME_MAX: Duration = Duration::from_secs(20);

pub(in crate::api) async fn handle(
    context: &RequestContext,
    request: RemoveRaftVoterRequest<'_>,
) -> Result<RemoveRaftVoterResponse<'static>, Refused> {
    context.check_cluster(Operation::Alter)?;
    let voter = Voter { id: BrokerId(request.voter_id), directory_id: request.voter_directory_id };
    let removed = context.broker.remove_voter(request.cluster_id.as_deref(), voter, TIME_MAX);
    removed.await.map_err(|error| (of_voter(&error), error.to_string()))?;
    Ok(RemoveRaftVoterResponse::default())
}
