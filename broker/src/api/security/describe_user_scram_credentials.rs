//! DescribeUserScramCredentials: lists users with their mechanisms, but nothing that helps to log in.

use std::collections::HashMap;

use millstream_wire::ErrorCode;
use millstream_wire::describe_user_scram_credentials_request::DescribeUserScramCredentialsRequest;
use millstream_wire::describe_user_scram_credentials_response::{
    CredentialInfo, DescribeUserScramCredentialsResponse, DescribeUserScramCredentialsResult,
};

use crate::api::{Needs, Refused, RequestContext};
use crate::security::User;
use crate::security::acl::{Operation, ResourceType};

pub(in crate::api) const NEEDS: Needs = &[(Operation::Describe, ResourceType::Cluster)];

pub(in crate::api) async fn handle(
    context: &RequestContext,
    request: DescribeUserScramCredentialsRequest<'_>,
) -> Result<DescribeUserScramCredentialsResponse<'static>, Refused> {
    context.check_cluster(Operation::Describe)?;
    let image = context.broker.metadata.image();
    let results = match request.users.filter(|users| !users.is_empty()) {
        None => User::all(&image).map(|(name, user)| described(name, &user)).collect(),
        Some(users) => {
            let mut named: HashMap<&str, usize> = HashMap::new();
            users.iter().for_each(|user| *named.entry(&user.name).or_default() += 1);
            let mut results = Vec::with_capacity(users.len());
            for name in users.iter().map(|user| &*user.name) {
                // All entries of a name share one result, as in Kafka.
                let Some(count) = named.remove(name) else { continue };
                let refused = |error_code, message: String| DescribeUserScramCredentialsResult {
                    user: name.to_owned().into(),
                    error_code,
                    error_message: Some(message.into()),
                    ..Default::default()
                };
                results.push(match (count, User::find(&image, name)) {
                    (1, Some(user)) => described(name, &user),
                    (1, None) => {
                        let message = format!("there is no user {name:?} with a SCRAM credential");
                        refused(ErrorCode::RESOURCE_NOT_FOUND, message)
                    }
                    _ => refused(
                        ErrorCode::DUPLICATE_RESOURCE,
                        format!("the request names user {name:?} twice"),
                    ),
                });
            }
            results
        }
    };
    Ok(DescribeUserScramCredentialsResponse { results, ..Default::default() })
}

fn described(name: &str, user: &User) -> DescribeUserScramCredentialsResult<'static> {
    let info = |(mechanism, credential): (&_, &crate::security::ScramCredential)| CredentialInfo {
        mechanism: *mechanism as i8,
        iterations: i32::try_from(credential.iterations()).unwrap_or(i32::MAX),
    };
    DescribeUserScramCredentialsResult {
        user: name.to_owned().into(),
        credential_infos: user.scram.iter().map(info).collect(),
        ..Default::default()
    }
}
