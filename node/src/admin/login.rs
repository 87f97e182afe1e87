//! Routes for tokens: a client gets one for its user and password, lists its own, and revokes them.

use axum::Json;
use axum::body::Bytes;
use axum::http::{HeaderName, StatusCode, header};
use millstream_api::users::{ListedToken, LoginRequest, NewLogin};
use millstream_broker::clock::SystemClock;
use millstream_broker::ids::Principal;
use millstream_broker::security::Resource;
use millstream_broker::security::acl::Operation;

use super::extract::Path;
use super::gate::{Caller, Login};
use super::parts::AdminParts;
use super::tokens::{self, KnownToken, TokenError};
use super::{Refused, bad_request, refused, unavailable, unprocessable};

/// How long a token is valid, unless the request asks for less.
const TOKEN_TIME_MAX_MS: i64 = 7 * 24 * 60 * 60 * 1000;

impl From<KnownToken> for ListedToken {
    fn from(KnownToken { id, token }: KnownToken) -> Self {
        Self { id, user: token.user, created_ms: token.created_ms, expires_ms: token.expires_ms }
    }
}

pub(super) async fn log_in(
    node: AdminParts,
    caller: Caller,
    body: Bytes,
) -> Result<([(HeaderName, &'static str); 1], Json<NewLogin>), Refused> {
    let (principal, user_version) = match &caller.login {
        Login::Password { principal, user_version } => (principal, *user_version),
        Login::Token { .. } => {
            let why = "a new token needs the user and the password, not another token";
            return Err(refused(StatusCode::FORBIDDEN, why));
        }
        Login::Certificate(_) => {
            let why = "this listener identifies clients by their certificates: no token is needed";
            return Err(refused(StatusCode::CONFLICT, why));
        }
        Login::Open | Login::Nobody => {
            let why = "this listener has no security, and takes requests without a login";
            return Err(refused(StatusCode::CONFLICT, why));
        }
    };
    let request = match body.is_empty() {
        true => Ok(LoginRequest::default()),
        false => serde_json::from_slice(&body),
    };
    let request: LoginRequest = request.map_err(bad_request)?;
    let lifetime_ms = lifetime(&request).map_err(unprocessable)?;
    let (metadata, now_ms) = (node.broker().metadata(), SystemClock::shared().wall_ms());
    let made = tokens::create(metadata, principal.name(), user_version, now_ms, lifetime_ms).await;
    let made = made.map_err(|error| match error {
        TokenError::Random(_) => refused(StatusCode::INTERNAL_SERVER_ERROR, error),
        TokenError::TooMany | TokenError::Propose(_) => unavailable(error),
    })?;
    let login = NewLogin { token: made.text.to_string(), listed: made.known.into() };
    Ok(([(header::CACHE_CONTROL, "no-store")], Json(login)))
}

fn lifetime(request: &LoginRequest) -> Result<i64, &'static str> {
    match request.lifetime_ms {
        None => Ok(TOKEN_TIME_MAX_MS),
        Some(lifetime) if (1..=TOKEN_TIME_MAX_MS).contains(&lifetime) => Ok(lifetime),
        Some(_) => Err("a token is valid for 7 days at most"),
    }
}

pub(super) async fn log_out(node: AdminParts, caller: Caller) -> Result<StatusCode, Refused> {
    let Login::Token { id, .. } = &caller.login else {
        return Err(refused(StatusCode::CONFLICT, "this request has no token that could be revoked"));
    };
    tokens::revoke(node.broker().metadata(), id).await.map_err(unavailable)?;
    Ok(StatusCode::NO_CONTENT)
}

pub(super) async fn list(node: AdminParts, caller: Caller) -> Json<Vec<ListedToken>> {
    Json(visible(&node, &caller))
}

/// Returns the tokens that a client may see and revoke: its own, or all tokens if it may change users.
fn visible(node: &AdminParts, caller: &Caller) -> Vec<ListedToken> {
    let mut tokens = tokens::valid(&node.broker().metadata().image(), SystemClock::shared().wall_ms());
    if !caller.may(Operation::Alter, Resource::Cluster) {
        let own = caller.principal().map(Principal::name);
        tokens.retain(|known| own == Some(known.token.user.as_str()));
    }
    tokens.into_iter().map(ListedToken::from).collect()
}

pub(super) async fn revoke(
    node: AdminParts,
    caller: Caller,
    Path(id): Path<String>,
) -> Result<StatusCode, Refused> {
    // The error is the same for the tokens of other users, so it does not reveal that they exist.
    if !visible(&node, &caller).iter().any(|token| token.id == id) {
        return Err(refused(StatusCode::NOT_FOUND, format!("there is no token {id:?}")));
    }
    tokens::revoke(node.broker().metadata(), &id).await.map_err(unavailable)?;
    Ok(StatusCode::NO_CONTENT)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_request_may_shorten_the_time_of_a_token() {
        let lifetime = |lifetime_ms| lifetime(&LoginRequest { lifetime_ms });
        assert_eq!(lifetime(None), Ok(TOKEN_TIME_MAX_MS));
        assert_eq!(lifetime(Some(60_000)), Ok(60_000));
        for wrong in [0, -1, TOKEN_TIME_MAX_MS + 1, i64::MAX] {
            assert!(lifetime(Some(wrong)).is_err(), "{wrong}");
        }
    }

    #[test]
    fn a_user_may_have_any_name() {
        assert_eq!(Principal::user("a:b").name(), "a:b");
    }
}
