//! The demo that runs in a node: a pipeline whose records keep flowing.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// A demo that was started or removed.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Demo {
    /// `demo`, or a name like `demo-2` if other pipelines or topics have that name.
    pub pipeline: String,
    /// The topics that were created or deleted.
    pub topics: Vec<String>,
    /// The topics that were not deleted, because other pipelines use them.
    pub kept_topics: Vec<String>,
}
