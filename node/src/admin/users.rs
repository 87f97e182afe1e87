//! Routes for users, who log in with passwords: at this listener, and at Kafka listeners with SASL.

use axum::Json;
use axum::http::StatusCode;
use millstream_api::users::{CreateUserRequest, ListedUser, PasswordRequest};
use millstream_broker::admin::AccessError;
use millstream_broker::metadata::ProposeError;
use millstream_broker::security::ScramMechanism;
use zeroize::Zeroizing;

use super::extract::{JsonBody, Path};
use super::parts::AdminParts;
use super::{Answer, Refused, refused, unavailable, unprocessable};

pub(super) async fn list(node: AdminParts) -> Json<Vec<ListedUser>> {
    Json(listed(&node))
}

fn listed(node: &AdminParts) -> Vec<ListedUser> {
    let listed = |(user, mechanisms): (String, Vec<ScramMechanism>)| {
        let mechanisms = mechanisms.iter().map(|mechanism| mechanism.as_str().to_owned()).collect();
        ListedUser { user, mechanisms }
    };
    node.broker().users().into_iter().map(listed).collect()
}

fn find(node: &AdminParts, user: &str) -> Result<ListedUser, Refused> {
    listed(node).into_iter().find(|known| known.user == user).ok_or_else(|| {
        let why = format!("there is no user {user:?}: `millstream user list` shows those that exist");
        refused(StatusCode::NOT_FOUND, why)
    })
}

pub(super) async fn create(
    node: AdminParts,
    JsonBody(CreateUserRequest { user, password }): JsonBody<CreateUserRequest>,
) -> Result<(StatusCode, Json<ListedUser>), Refused> {
    let password = Zeroizing::new(password);
    if let Some(wrong) = wrong_name(&user) {
        return Err(unprocessable(wrong));
    }
    if find(&node, &user).is_ok() {
        let why = format!("user {user:?} exists already: `millstream user passwd` sets another password");
        return Err(refused(StatusCode::CONFLICT, why));
    }
    node.broker().set_password(&user, &password).await.map_err(access_failed)?;
    Ok((StatusCode::CREATED, Json(find(&node, &user)?)))
}

pub(super) async fn set_password(
    node: AdminParts,
    Path(user): Path<String>,
    JsonBody(PasswordRequest { password }): JsonBody<PasswordRequest>,
) -> Answer<ListedUser> {
    let password = Zeroizing::new(password);
    find(&node, &user)?;
    node.broker().set_password(&user, &password).await.map_err(access_failed)?;
    find(&node, &user).map(Json)
}

pub(super) async fn delete(node: AdminParts, Path(user): Path<String>) -> Result<StatusCode, Refused> {
    find(&node, &user)?;
    node.broker().delete_user(&user).await.map_err(access_failed)?;
    Ok(StatusCode::NO_CONTENT)
}

/// Returns what is wrong with a name that could not log in everywhere, or that a log or a terminal can't show.
fn wrong_name(user: &str) -> Option<&'static str> {
    match user {
        "" => Some("the user's name is empty"),
        _ if user.contains(':') => {
            Some("a user name must not contain a colon: HTTP reads the text after it as the password")
        }
        _ if user.contains(char::is_control) => Some("a user name must not contain control characters"),
        _ => None,
    }
}

/// Returns the answer to a change that has failed.
fn access_failed(error: AccessError) -> Refused {
    match error {
        AccessError::Propose(ProposeError::Rejected(_) | ProposeError::TooLarge(_)) => unprocessable(error),
        AccessError::Propose(_) | AccessError::Contended => unavailable(error),
        _ => unprocessable(error),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_that_could_not_log_in_is_refused() {
        for user in ["alice", "größe", "a b", "CN=a,O=b"] {
            assert_eq!(wrong_name(user), None, "{user}");
        }
        for user in ["", "a:b", "a\nb", "\u{7f}"] {
            assert!(wrong_name(user).is_some(), "{user:?}");
        }
    }
}
