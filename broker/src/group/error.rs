//! The coordinator's errors. One enum for all requests, because each can fail with most of them.

use crate::coordinator::AppendError;

/// Corresponds to Kafka's error of the same name.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum GroupError {
    #[error("the coordinator is still loading this group's partition")]
    CoordinatorLoadInProgress,
    #[error("this broker does not coordinate the group")]
    NotCoordinator,
    #[error("the coordinator can't serve the group now")]
    CoordinatorNotAvailable,
    #[error("the group has offset commits that are still pending")]
    UnstableOffsets,
    #[error("the group id is not valid")]
    InvalidGroupId,
    #[error("the group does not exist")]
    GroupIdNotFound,
    #[error("the group has members")]
    NonEmptyGroup,
    #[error("the group has reached its maximum number of members")]
    GroupMaxSizeReached,
    #[error("the group's members subscribe to the topic")]
    GroupSubscribedToTopic,
    #[error("the member must join again with the member id that it was given")]
    MemberIdRequired,
    #[error("the member id is unknown")]
    UnknownMemberId,
    #[error("another member has taken the group instance id")]
    FencedInstanceId,
    #[error("the generation is not the group's current one")]
    IllegalGeneration,
    #[error("the group is rebalancing")]
    RebalanceInProgress,
    #[error("the member supports none of the group's protocols")]
    InconsistentGroupProtocol,
    #[error("the session timeout is outside the allowed range")]
    InvalidSessionTimeout,
    #[error("the offset's metadata is too large")]
    OffsetMetadataTooLarge,
    #[error("the offsets don't fit one batch")]
    InvalidCommitOffsetSize,
    #[error("the request asks for more than a group may hold")]
    InvalidRequest,
    #[error("the group's metadata doesn't fit one batch")]
    GroupMetadataTooLarge,
    /// A later epoch of the producer has ended its transaction.
    #[error("a later epoch of the producer has replaced this one")]
    ProducerFenced,
    /// The client may retry. Then the transaction is verified again.
    #[error("the producer's transaction has ended since it was verified")]
    Unverified,
    #[error("a newer coordinator has ended a transaction of this producer")]
    CoordinatorFenced,
    #[error("a later attempt to end the transaction has arrived first")]
    OldAttempt,
    #[error("the member's epoch is not its current one: it must give up its partitions and join again")]
    FencedMemberEpoch,
    #[error("the member's epoch is not its current one, or is from before it got the partition")]
    StaleMemberEpoch,
    #[error("another member has this group.instance.id: stop it, or wait until its session has expired")]
    UnreleasedInstanceId,
    #[error("group.remote.assignor is not one of the broker's group.consumer.assignors")]
    UnsupportedAssignor,
    /// Kafka's UNSUPPORTED_VERSION.
    #[error("a member with group.protocol=consumer must commit with OffsetCommit version 9 or later")]
    OldCommitVersion,
    /// Kafka's INVALID_REQUEST.
    #[error("{0}")]
    InvalidHeartbeat(&'static str),
    /// Kafka's GROUP_ID_NOT_FOUND.
    #[error("the group is a classic group, and can't be converted for group.protocol=consumer: {0}")]
    NotConvertible(&'static str),
}

impl AppendError {
    /// Returns the error for a client whose change to a group's membership could not be written.
    pub(super) fn for_group(self) -> GroupError {
        match self {
            Self::UnknownPartition | Self::NotEnoughReplicas | Self::TimedOut => {
                GroupError::CoordinatorNotAvailable
            }
            Self::NotLeader | Self::StorageFailed => GroupError::NotCoordinator,
            Self::TooLarge => GroupError::GroupMetadataTooLarge,
        }
    }

    /// Returns the error for a client whose offsets could not be written.
    pub(super) fn for_offsets(self) -> GroupError {
        match self {
            Self::TooLarge => GroupError::InvalidCommitOffsetSize,
            other => other.for_group(),
        }
    }
}
