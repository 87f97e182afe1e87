//! The rules by which a part is planned. A part keeps them as long as its work continues, because they have placed its
//! state. Only a rebuild moves it to newer ones.

use serde::{Deserialize, Serialize};

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Rules {
    /// Those of release 0.4 and earlier. Clusters below level 5 have no others.
    #[default]
    Legacy,
    Current,
}

impl Rules {
    pub fn is_legacy(&self) -> bool {
        *self == Self::Legacy
    }
}
