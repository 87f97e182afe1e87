//! Uploaded components, and the versions of plugins: deploying, rolling back, approving and rejecting them.

use std::collections::{BTreeMap, BTreeSet};

use ring::digest::{SHA256, digest};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

use crate::builds::BuildOptions;
use crate::pipelines::ApplyOutcome;

/// The header of an upload that has the component's signature file, in base64.
pub const SIGNATURE_HEADER: &str = "millstream-signature";

/// Returns the name under which a component is uploaded: its sha-256 in hexadecimal.
pub fn plugin_hash(bytes: &[u8]) -> String {
    hex::encode(digest(&SHA256, bytes))
}

/// A stored plugin.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct StoredPlugin {
    pub sha256: String,
    pub bytes: u64,
}

/// The properties of a component, as a node determines them.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct InspectedPlugin {
    pub bytes: u64,
    pub sha256: String,
    /// `transform`, `transform-batch`, `run` or `redpanda-transform`.
    pub form: String,
    /// The version of the plugin contract, such as `0.3`; absent for a module of Redpanda.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub contract: Option<String>,
    /// The imported interfaces that not every plugin may use. `secrets`, `files`, `directories` and `http` need a
    /// grant. `consumer`, `producer` and `positions` need a place in a source or sink.
    pub needs: Vec<String>,
    /// The JSON Schema of the plugin's `config`, if it publishes one.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub config_schema: Option<Map<String, Value>>,
}

/// A request to deploy a version. Absent fields keep the values of the active version.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct DeployRequest {
    /// The sha-256 of a component that was uploaded before.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub sha256: Option<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub config: Option<Value>,
    /// The limits that change, by their names.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub limits: Option<Map<String, Value>>,
    /// Runs the version as a canary, on these partitions of the stages' input only.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub partitions: Option<BTreeSet<i32>>,
    /// Waits for this time, and fails if the version crashes in the meantime.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub wait_ms: Option<u32>,
    /// Computes the results again with this version, beside the running one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub rebuild: Option<BuildOptions>,
}

/// A request to roll a plugin back.
#[derive(Debug, Clone, Copy, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct RollbackRequest {
    /// The version to return to. Absent: the previous version, or the end of the canary.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub to: Option<u32>,
    /// Also computes the results again, by default from the last checkpoint that has this version.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub rebuild: Option<BuildOptions>,
}

/// A request to approve the version that waits.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct ApproveRequest {
    /// The version that was reviewed. Absent: any version that waits.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub version: Option<u32>,
    /// The grants in addition to those of the active version.
    #[serde(default)]
    pub grants: Grants,
}

/// A request to reject the version that waits.
#[derive(Debug, Clone, Copy, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct RejectRequest {
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub version: Option<u32>,
}

/// A version that waits for approval.
#[derive(Debug, Default, Clone, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Waiting {
    pub pipeline: String,
    pub plugin: String,
    pub version: u32,
    pub sha256: String,
    /// The interfaces that it imports and is not granted.
    pub needs: String,
    /// The command that approves it.
    pub approve: String,
}

/// The result of a change of versions.
#[derive(Debug, Default, Clone, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct DeployOutcome {
    pub plugin: String,
    /// The version that the change was about.
    pub version: u32,
    /// Set if the version waits for approval. Then nothing else has changed.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub waiting: Option<Waiting>,
    #[serde(flatten)]
    pub applied: ApplyOutcome,
}

/// The response to `GET /v1/versions`: plugins by the name of their pipeline, then by their own name.
pub type ListedPlugins = BTreeMap<String, BTreeMap<String, ListedPlugin>>;

/// A plugin of a pipeline, with its versions.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct ListedPlugin {
    /// The principal that the plugin has for the broker's ACLs.
    pub principal: String,
    /// Sorted by number.
    pub versions: Vec<Version>,
    /// The number of the version that runs.
    pub active: u32,
    /// The time when that version began to run, in milliseconds since the Unix epoch.
    pub active_since_ms: i64,
    /// The version that a rollback returns to.
    pub previous: Option<u32>,
    pub canary: Option<CanaryVersion>,
    /// All grants that the plugin has now.
    pub granted: Option<Grants>,
    /// The version that needs more grants than that.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub waiting: Option<WaitingVersion>,
    /// The sha-256 of the components that were rejected last.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub rejections: Vec<String>,
    /// The sha-256 of the component that was last handled in each broker's watched directory, by the broker's id.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub watched_by: BTreeMap<String, String>,
    /// The same for brokers without an entry in `watched_by`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub watched: Option<String>,
    /// The sha-256 of components that ship with a broker's binary.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub shipped: BTreeSet<String>,
    /// The highest number that was assigned.
    pub numbered: u32,
}

impl ListedPlugin {
    pub fn active(&self) -> Option<&Version> {
        self.versions.iter().find(|version| version.number == self.active)
    }
}

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Version {
    pub number: u32,
    pub sha256: String,
    pub config: Value,
    /// The limits, by their names. The limits of state are absent while they have their defaults.
    pub limits: Map<String, Value>,
    pub grants: Grants,
    pub deployed_ms: i64,
    /// Set if the version crashed and was rolled back for it.
    pub taken_back: Option<Rollback>,
}

/// An automatic rollback.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Rollback {
    pub at_ms: i64,
    pub reason: String,
}

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct CanaryVersion {
    pub version: u32,
    /// The partitions of the stage's input topics on which the canary runs.
    pub partitions: BTreeSet<i32>,
}

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct WaitingVersion {
    #[serde(flatten)]
    pub version: Version,
    /// The interfaces that the version imports and is not granted.
    pub needs: Vec<String>,
    /// The partitions on which it runs as a canary once it is approved. Absent: it becomes the active version.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub partitions: Option<BTreeSet<i32>>,
}

/// The resources that a plugin may use.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct Grants {
    /// Names of secrets.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub secrets: BTreeSet<String>,
    /// Paths of files, by the names that the plugin uses.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub files: BTreeMap<String, String>,
    /// Paths of directories that the plugin may list and read, by the names that it uses.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub read: BTreeMap<String, String>,
    /// Paths of directories that the plugin may write, by the names that it uses.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub write: BTreeMap<String, String>,
    /// Hosts to which the plugin may send requests, such as `https://api.example.com`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub http: Vec<String>,
    /// Hosts and ports to which the plugin may connect, such as `tcp://db:5432`, or `tls://db:5432` to demand TLS.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub tcp: Vec<String>,
    /// Folders that the plugin may use with the node's credentials, such as `s3://lake/raw/`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub s3: Vec<String>,
    /// Subjects of the schema registry that the plugin may read: `NAME` or `PREFIX*`.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub subjects: BTreeSet<String>,
}
