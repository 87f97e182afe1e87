//! The parts and topics of a pipeline, and the ways of records between them. A stage with `by` is one part, as in its
//! file.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Graph {
    pub pipeline: String,
    pub nodes: Vec<GraphNode>,
    pub edges: Vec<GraphEdge>,
    /// True if `POST /v1/demo` has applied the pipeline.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub is_demo: bool,
}

#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
pub struct GraphNode {
    /// Its index.
    pub id: usize,
    pub kind: NodeKind,
    pub name: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub partitions: Option<i32>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub plugins: Vec<String>,
    /// The fields by which a stage repartitions its records.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub by: Option<String>,
    /// The stages that run before this one as pieces of its query, by their names in the status.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub pieces: Vec<String>,
    /// `table` or `updates`, for a topic whose records replace earlier ones.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub records: Option<String>,
    /// The things with which the state of a stage grows, like `rows`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub state_grows_with: Option<String>,
    /// The records that a topic got per second, in the newest interval of the history.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub records_per_s: Option<f64>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum NodeKind {
    Topic,
    Source,
    Ingest,
    Stage,
    View,
    Sink,
}

#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
pub struct GraphEdge {
    pub from: usize,
    pub to: usize,
    #[serde(flatten)]
    pub carries: Carries,
}

#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
#[serde(tag = "kind", content = "name", rename_all = "snake_case")]
pub enum Carries {
    Records,
    DeadLetters,
    Table(String),
}
