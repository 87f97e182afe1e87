//! The ids of groups, members and generations.

use derive_more::Display;
use millstream_base::text_id;

text_id! {
    /// A group's id, chosen by its clients (`group.id`).
    GroupId
}
text_id! {
    /// A member's id, assigned by the coordinator. A client without an id sends an empty one.
    MemberId
}
text_id! {
    /// A static member's own id, which survives restarts (`group.instance.id`, KIP-345).
    GroupInstanceId
}

impl MemberId {
    /// Returns the empty id, which a client without an id sends.
    pub fn unknown() -> Self {
        Self::new("")
    }
}

/// Counts a group's rebalances; 0 before the first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Display, Default)]
pub struct GenerationId(pub i32);

impl GenerationId {
    /// Sent by clients that take no part in a group's rebalances.
    pub const NONE: Self = Self(-1);

    pub fn next(self) -> Self {
        // After 2^31 rebalances, the count starts again at 1. Negative generations mean "none" on the wire.
        Self(self.0.checked_add(1).unwrap_or(1))
    }
}
