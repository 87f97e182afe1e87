//! The partitions that a member owns, as its task reports them to the port.

use std::sync::Arc;

use super::error::ClientError;
use super::membership::Membership;

/// A membership and its serial number, which distinguishes the records that were fetched under different memberships.
#[derive(Debug)]
pub(crate) struct Owned {
    pub(crate) serial: u64,
    pub(crate) membership: Membership,
}

#[derive(Debug, Clone)]
pub(crate) enum Ownership {
    /// The member owns nothing, and is about to join.
    Joining,
    Owned(Arc<Owned>),
    /// The member still owns the partitions, but the group waits until it releases them.
    Revoking(Arc<Owned>),
    /// The member's task has ended.
    Failed(Arc<ClientError>),
}

impl Ownership {
    /// True if commits under this membership can still be accepted.
    pub(crate) fn is_valid(&self, serial: u64) -> bool {
        match self {
            Self::Owned(owned) | Self::Revoking(owned) => owned.serial == serial,
            Self::Joining | Self::Failed(_) => false,
        }
    }
}
