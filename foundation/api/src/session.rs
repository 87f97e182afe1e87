//! The client of a request, and the node that it has reached.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The response to `GET /v1/session`. A client that still has to log in gets only `login`: the other fields have
/// their defaults.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Session {
    pub login: LoginKind,
    /// Null if the listener has no security, or the client is not logged in.
    pub user: Option<String>,
    pub may: Permissions,
    /// True for a worker, which has no broker of its own.
    pub worker: bool,
    pub node_id: i32,
    pub cluster_id: String,
    pub version: String,
    /// True if the broker has an authorizer.
    pub acls_enforced: bool,
}

/// The way in which clients of the listener log in.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum LoginKind {
    /// Everyone may do everything.
    #[default]
    None,
    /// With a user and a password, or a token.
    Password,
    Certificate,
}

/// The permissions of the client that are not about a single resource.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Permissions {
    pub describe_cluster: bool,
    pub alter_cluster: bool,
    /// True if the client may describe at least one pipeline.
    pub describe_pipelines: bool,
    /// True if the client may apply at least one pipeline.
    pub alter_pipelines: bool,
    /// True if the client may create at least one topic.
    pub create_topics: bool,
    /// False if the client may write no subject and no topic.
    #[serde(default)]
    pub register_schemas: bool,
}
