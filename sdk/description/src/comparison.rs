//! The question and the answer of `compare`: what a new configuration or version does to a stage's state.

use serde::{Deserialize, Serialize};

/// The version of a plugin that has made a stage's state.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Earlier<C> {
    /// Its configuration.
    pub config: C,
    /// True if it is another component than the one that is asked.
    pub is_other_component: bool,
    /// True if the stage reads a table.
    pub has_rows: bool,
    /// The newest format of the stored values. `None` if the asking node has none of them.
    pub format: Option<u32>,
}

/// An effect of a change on a stage's state.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Effect {
    /// The change, and what becomes of the results.
    pub message: String,
    /// A way to avoid that, other than a reset.
    pub remedy: Option<String>,
    /// True if the change is refused. A rollback gets only a warning.
    #[serde(default)]
    pub refuses: bool,
}

impl Effect {
    /// Returns an effect of which `plan`, `apply` and `plugin deploy` warn.
    pub fn warning(message: impl Into<String>) -> Self {
        Self { message: message.into(), ..Self::default() }
    }
}
