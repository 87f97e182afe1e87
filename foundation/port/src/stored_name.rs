//! The name under which a stage's offsets, state and position are stored. It stays when the stage is renamed.

use derive_more::Display;
use serde::{Deserialize, Serialize};

use crate::changelog::changelog_topic;

/// The original names of a pipeline and of its stage, source or sink.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, Display)]
#[display("{pipeline}/{stage}")]
pub struct StoredName {
    pub pipeline: String,
    pub stage: String,
}

impl StoredName {
    pub fn new(pipeline: &str, stage: &str) -> Self {
        Self { pipeline: pipeline.to_owned(), stage: stage.to_owned() }
    }

    /// Returns the topic with the stage's state.
    pub fn changelog(&self) -> String {
        changelog_topic(&self.pipeline, &self.stage)
    }

    /// Returns the consumer group of a stage that names none.
    pub fn default_group(&self) -> String {
        format!("{}.{}", self.pipeline, self.stage)
    }
}
