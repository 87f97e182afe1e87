//! AlterUserScramCredentials: sets and deletes the credentials of users (KIP-554).

use std::collections::{BTreeMap, BTreeSet};

use millstream_base::gather::Gather as _;
use millstream_wire::ErrorCode;
use millstream_wire::alter_user_scram_credentials_request::AlterUserScramCredentialsRequest;
use millstream_wire::alter_user_scram_credentials_response::{
    AlterUserScramCredentialsResponse, AlterUserScramCredentialsResult,
};

use crate::api::error_code::of_access;
use crate::api::{Needs, Refused, RequestContext};
use crate::broker::Broker;
use crate::security::acl::{Operation, ResourceType};
use crate::security::{Resource, ScramCredential, ScramMechanism};

pub(in crate::api) const NEEDS: Needs = &[(Operation::Alter, ResourceType::Cluster)];

/// A mechanism, and the user's new credential for it. `None` deletes the credential.
type Change = Result<(ScramMechanism, Option<ScramCredential>), Refused>;

pub(in crate::api) async fn handle(
    context: &RequestContext,
    request: AlterUserScramCredentialsRequest<'_>,
) -> AlterUserScramCredentialsResponse<'static> {
    let may_alter = context.may(Operation::Alter, Resource::Cluster);
    let mut results = Vec::new();
    for (user, changes) in changes(&request) {
        let altered = match may_alter {
            true => alter(&context.broker, &user, changes).await,
            false => Err(context.denied(ErrorCode::CLUSTER_AUTHORIZATION_FAILED)),
        };
        let (error_code, error_message) = context.error_fields(altered);
        results.push(AlterUserScramCredentialsResult { user: user.into(), error_code, error_message });
    }
    AlterUserScramCredentialsResponse { results, ..Default::default() }
}

/// The changes of each user.
fn changes(request: &AlterUserScramCredentialsRequest<'_>) -> BTreeMap<String, Vec<Change>> {
    let mut users: BTreeMap<String, Vec<Change>> = BTreeMap::new();
    for deletion in &request.deletions {
        let change = mechanism(deletion.mechanism).map(|mechanism| (mechanism, None));
        users.entry(deletion.name.to_string()).or_default().push(change);
    }
    for upsertion in &request.upsertions {
        let change = mechanism(upsertion.mechanism).and_then(|mechanism| {
            let (salt, salted, iterations) =
                (&upsertion.salt, &upsertion.salted_password, upsertion.iterations.into());
            let credential = ScramCredential::from_salted_password(mechanism, salt, salted, iterations);
            let refused = |error: crate::security::InvalidCredential| {
                (ErrorCode::UNACCEPTABLE_CREDENTIAL, error.to_string())
            };
            Ok((mechanism, Some(credential.map_err(refused)?)))
        });
        users.entry(upsertion.name.to_string()).or_default().push(change);
    }
    users
}

fn mechanism(code: i8) -> Result<ScramMechanism, Refused> {
    let unknown = || (ErrorCode::UNSUPPORTED_SASL_MECHANISM, format!("unknown SCRAM mechanism {code}"));
    ScramMechanism::from_code(code).ok_or_else(unknown)
}

async fn alter(broker: &Broker, user: &str, changes: Vec<Change>) -> Result<(), Refused> {
    let changes: Vec<_> = changes.into_iter().collect::<Result<_, _>>()?;
    let mechanisms: BTreeSet<ScramMechanism> = changes.iter().map(|(mechanism, _)| *mechanism).gather();
    if mechanisms.len() < changes.len() {
        let message = "the request changes a credential of the user twice".to_owned();
        return Err((ErrorCode::DUPLICATE_RESOURCE, message));
    }
    for (mechanism, credential) in changes {
        let changed = broker.change_credential(user, mechanism, credential).await;
        changed.map_err(|error| (of_access(&error), error.to_string()))?;
    }
    Ok(())
}
