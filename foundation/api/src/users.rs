//! Users, who log in with passwords, and their tokens.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// A user in the list.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct ListedUser {
    pub user: String,
    /// The SASL mechanisms that the user has a password for.
    pub mechanisms: Vec<String>,
}

/// The body of `POST /v1/users`.
#[derive(Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct CreateUserRequest {
    pub user: String,
    pub password: String,
}

/// The body of `PUT /v1/users/{name}/password`.
#[derive(Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct PasswordRequest {
    pub password: String,
}

/// The body of `POST /v1/login`, which may be empty.
#[derive(Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct LoginRequest {
    /// The token is valid for this time, 7 days at most.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub lifetime_ms: Option<i64>,
}

/// The answer to `POST /v1/login`. It is the only place that shows a token.
#[derive(Serialize, Deserialize, JsonSchema)]
pub struct NewLogin {
    pub token: String,
    #[serde(flatten)]
    pub listed: ListedToken,
}

/// A token in the list.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct ListedToken {
    pub id: String,
    pub user: String,
    /// Milliseconds since 1970, as is `expires_ms`.
    pub created_ms: i64,
    pub expires_ms: i64,
}
