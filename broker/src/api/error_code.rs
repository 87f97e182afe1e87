//! Maps domain errors to Kafka's error codes. This is the only place that does so.

use millstream_wire::{ApiKey, ErrorCode};

use super::Refused;
use super::RequestContext;
use crate::admin::{AccessError, AdminError, FeatureError, QuotaError, TopicError, VoterError};
use crate::group::GroupError;
use crate::hooks::{IngestError, ViewError};
use crate::log;
use crate::log::producer_states::ProducerCheckError;
use crate::log::read::ReadError;
use crate::metadata::{PlacementError, ProposeError, Rejection};
use crate::partition::{
    AppendError, EndTransactionError, InvalidBatch, PlaceError, PositionError, Unacknowledged, Unavailable,
};
use crate::tiering::TierError;
use crate::transaction::TransactionError;
use crate::transaction_peers::EndError;

pub(super) fn of_append(error: &AppendError) -> ErrorCode {
    match error {
        AppendError::Invalid(InvalidBatch::Corrupt(_)) => ErrorCode::CORRUPT_MESSAGE,
        AppendError::Invalid(InvalidBatch::TooLarge { .. }) => ErrorCode::MESSAGE_TOO_LARGE,
        AppendError::Invalid(InvalidBatch::NotOneBatch(_) | InvalidBatch::Record { .. }) => {
            ErrorCode::INVALID_RECORD
        }
        AppendError::Invalid(InvalidBatch::Timestamp { .. }) => ErrorCode::INVALID_TIMESTAMP,
        AppendError::Producer(ProducerCheckError::OutOfOrderSequence { .. }) => {
            ErrorCode::OUT_OF_ORDER_SEQUENCE_NUMBER
        }
        AppendError::Producer(ProducerCheckError::InvalidProducerEpoch { .. }) => {
            ErrorCode::INVALID_PRODUCER_EPOCH
        }
        AppendError::Storage(_)
        | AppendError::Log(log::error::AppendError::Fenced(_) | log::error::AppendError::DiskFull { .. }) => {
            ErrorCode::KAFKA_STORAGE_ERROR
        }
        // Retriable: the queue drains.
        AppendError::Log(log::error::AppendError::QueueFull { .. }) => ErrorCode::REQUEST_TIMED_OUT,
        AppendError::Log(log::error::AppendError::Deleted) => ErrorCode::UNKNOWN_TOPIC_OR_PARTITION,
        AppendError::NotLeader => ErrorCode::NOT_LEADER_OR_FOLLOWER,
        // Clients retry after this code, and then the coordinator is asked again.
        AppendError::Unverified => ErrorCode::NOT_ENOUGH_REPLICAS,
        // Clients retry with the same sequence, and do nothing else.
        AppendError::BehindRejected => ErrorCode::NOT_ENOUGH_REPLICAS,
        AppendError::OpenTransaction => ErrorCode::INVALID_TXN_STATE,
        AppendError::OtherEnd => ErrorCode::OFFSET_OUT_OF_RANGE,
    }
}

/// Returns the code for records that have their offsets and are not acknowledged.
pub(super) fn of_unacknowledged(why: &Unacknowledged) -> ErrorCode {
    match why {
        Unacknowledged::Storage(_) => ErrorCode::KAFKA_STORAGE_ERROR,
        Unacknowledged::NotLeader => ErrorCode::NOT_LEADER_OR_FOLLOWER,
        Unacknowledged::NotEnoughReplicas => ErrorCode::NOT_ENOUGH_REPLICAS_AFTER_APPEND,
    }
}

/// Returns the code for a batch that was not appended, with or without an ingest hook.
pub(super) fn of_ingest(error: &IngestError) -> ErrorCode {
    match error {
        IngestError::Append(error) => of_append(error),
        IngestError::Refused { .. } => ErrorCode::INVALID_RECORD,
        // This code makes every client retry, and do nothing else: Java's, librdkafka, franz-go, sarama, kafkajs and
        // kafka-python. Idempotent clients retry with the same sequence. After LEADER_NOT_AVAILABLE and
        // KAFKA_STORAGE_ERROR, clients would request the metadata again and again. After REQUEST_TIMED_OUT, librdkafka
        // must assume that the records may have been stored.
        IngestError::Later(_) => ErrorCode::NOT_ENOUGH_REPLICAS,
    }
}

pub(super) fn of_unavailable(unavailable: Unavailable) -> ErrorCode {
    match unavailable {
        Unavailable::Unknown => ErrorCode::UNKNOWN_TOPIC_OR_PARTITION,
        Unavailable::Offline => ErrorCode::KAFKA_STORAGE_ERROR,
        Unavailable::NotLeader => ErrorCode::NOT_LEADER_OR_FOLLOWER,
    }
}

pub(super) fn of_position(error: &PositionError) -> ErrorCode {
    match error {
        PositionError::NotLeader => ErrorCode::NOT_LEADER_OR_FOLLOWER,
        PositionError::FencedLeaderEpoch(_) => ErrorCode::FENCED_LEADER_EPOCH,
        PositionError::UnknownLeaderEpoch(_) => ErrorCode::UNKNOWN_LEADER_EPOCH,
        PositionError::OutOfRange { .. } => ErrorCode::OFFSET_OUT_OF_RANGE,
    }
}

pub(super) fn of_read(error: &TierError) -> ErrorCode {
    match error {
        TierError::Log(ReadError::OffsetOutOfRange { .. }) => ErrorCode::OFFSET_OUT_OF_RANGE,
        TierError::NotInCatalog(_) => ErrorCode::NOT_LEADER_OR_FOLLOWER,
        TierError::Log(ReadError::Storage(_))
        | TierError::Object(_)
        | TierError::Catalog(_)
        | TierError::Unreadable(..)
        | TierError::NoBucket => ErrorCode::KAFKA_STORAGE_ERROR,
    }
}

/// Returns the code for a view that can't return its records. After OFFSET_NOT_AVAILABLE, consumers retry by
/// themselves: Java's, librdkafka and franz-go treat it as a leader that is not ready. After INVALID_RECORD, they stay
/// at their offset, and report the error to the application; Java's throws.
pub(super) fn of_view(error: &ViewError) -> ErrorCode {
    match error {
        ViewError::NotReady(_) => ErrorCode::OFFSET_NOT_AVAILABLE,
        ViewError::Failed(_) => ErrorCode::INVALID_RECORD,
    }
}

/// Returns the code and the message of a topic's error.
pub(super) fn refusal(error: TopicError) -> Refused {
    (of_topic(&error), error.to_string())
}

pub(super) fn of_topic(error: &TopicError) -> ErrorCode {
    match error {
        TopicError::Name(_) | TopicError::Collides(..) => ErrorCode::INVALID_TOPIC_EXCEPTION,
        // As for an internal topic: the topic exists, but does not allow this.
        TopicError::IsView(_) => ErrorCode::INVALID_TOPIC_EXCEPTION,
        TopicError::SourceOfView { .. } | TopicError::InUse { .. } => ErrorCode::POLICY_VIOLATION,
        TopicError::Exists(_) => ErrorCode::TOPIC_ALREADY_EXISTS,
        TopicError::Unknown(_) | TopicError::UnknownView(_) => ErrorCode::UNKNOWN_TOPIC_OR_PARTITION,
        TopicError::UnknownId(_) => ErrorCode::UNKNOWN_TOPIC_ID,
        TopicError::Internal(_) => ErrorCode::INVALID_TOPIC_EXCEPTION,
        TopicError::NotMorePartitions { .. }
        | TopicError::Placement(PlacementError::Partitions(_) | PlacementError::NoIncrease { .. }) => {
            ErrorCode::INVALID_PARTITIONS
        }
        TopicError::Placement(
            PlacementError::ReplicationFactor(_) | PlacementError::TooFewBrokers { .. },
        ) => ErrorCode::INVALID_REPLICATION_FACTOR,
        TopicError::Assignment(_) => ErrorCode::INVALID_REPLICA_ASSIGNMENT,
        TopicError::Config(_) | TopicError::Controllers(_) => ErrorCode::INVALID_CONFIG,
        TopicError::DeletionDisabled => ErrorCode::TOPIC_DELETION_DISABLED,
        TopicError::Rejected(rejection) => of_rejection(rejection),
        TopicError::Propose(_) => ErrorCode::REQUEST_TIMED_OUT,
    }
}

/// Returns the code for an operation on partitions or brokers.
pub(super) fn of_admin(error: &AdminError) -> ErrorCode {
    match error {
        AdminError::UnknownPartition => ErrorCode::UNKNOWN_TOPIC_OR_PARTITION,
        AdminError::NoElectionNeeded => ErrorCode::ELECTION_NOT_NEEDED,
        AdminError::PreferredNotAvailable => ErrorCode::PREFERRED_LEADER_NOT_AVAILABLE,
        AdminError::EligibleNotAvailable | AdminError::SilentReplica(_) | AdminError::ChangedMeanwhile => {
            ErrorCode::ELIGIBLE_LEADERS_NOT_AVAILABLE
        }
        AdminError::InvalidReplicas(_) | AdminError::LastInSync(_) | AdminError::HasReplicas { .. } => {
            ErrorCode::INVALID_REPLICA_ASSIGNMENT
        }
        AdminError::NoReassignment => ErrorCode::NO_REASSIGNMENT_IN_PROGRESS,
        AdminError::UnknownBroker => ErrorCode::BROKER_ID_NOT_REGISTERED,
        // Kafka lets a running broker be unregistered, so it has no code for this. Its clients read this one as an id
        // that is in use.
        AdminError::BrokerIsAlive => ErrorCode::DUPLICATE_BROKER_REGISTRATION,
        AdminError::ControllerUnavailable(_) => ErrorCode::REQUEST_TIMED_OUT,
    }
}

/// Returns the code for a log dir that a replica can't have. Kafka's tools retry while the replica does not exist.
pub(super) fn of_placing(error: PlaceError) -> ErrorCode {
    match error {
        PlaceError::UnknownDir => ErrorCode::LOG_DIR_NOT_FOUND,
        PlaceError::UnknownPartition => ErrorCode::UNKNOWN_TOPIC_OR_PARTITION,
        PlaceError::NotHere => ErrorCode::REPLICA_NOT_AVAILABLE,
        PlaceError::Elsewhere => ErrorCode::POLICY_VIOLATION,
    }
}

/// Returns the code for a change of the voters.
pub(super) fn of_voter(error: &VoterError) -> ErrorCode {
    match error {
        VoterError::OtherCluster(_) => ErrorCode::INCONSISTENT_CLUSTER_ID,
        VoterError::Votes(_) => ErrorCode::DUPLICATE_VOTER,
        VoterError::DoesNotVote(_) => ErrorCode::VOTER_NOT_FOUND,
        VoterError::OtherDirectory { .. } => ErrorCode::INVALID_VOTER_KEY,
        VoterError::Away(_) | VoterError::Minority(_) => ErrorCode::BROKER_NOT_AVAILABLE,
        VoterError::Last(_) => ErrorCode::INVALID_REQUEST,
        VoterError::Late | VoterError::Propose(_) => ErrorCode::REQUEST_TIMED_OUT,
    }
}

/// Returns the code of a change of access control entries or users that was not made.
pub(super) fn of_access(error: &AccessError) -> ErrorCode {
    match error {
        AccessError::Acl(_) | AccessError::Level(_) => ErrorCode::INVALID_REQUEST,
        AccessError::Credential(_) | AccessError::UserName => ErrorCode::UNACCEPTABLE_CREDENTIAL,
        AccessError::UnknownCredential => ErrorCode::RESOURCE_NOT_FOUND,
        AccessError::Unreadable | AccessError::Propose(ProposeError::Rejected(_)) => {
            ErrorCode::POLICY_VIOLATION
        }
        AccessError::Contended | AccessError::Propose(_) => ErrorCode::REQUEST_TIMED_OUT,
    }
}

/// Returns the code of a quota that was not changed.
pub(super) fn of_quota(error: &QuotaError) -> ErrorCode {
    match error {
        QuotaError::Invalid(_) | QuotaError::Repeated(_) => ErrorCode::INVALID_REQUEST,
        QuotaError::Change(error) => of_access(error),
    }
}

/// Returns the code of a feature whose level was not changed.
pub(super) fn of_feature(error: &FeatureError) -> ErrorCode {
    match error {
        FeatureError::Invalid { .. } => ErrorCode::INVALID_UPDATE_VERSION,
        FeatureError::Change(error) => of_access(error),
    }
}

/// Returns the code for a request about a transaction.
pub(super) fn of_transaction(error: TransactionError, context: &RequestContext) -> ErrorCode {
    match error {
        TransactionError::CoordinatorLoadInProgress => ErrorCode::COORDINATOR_LOAD_IN_PROGRESS,
        TransactionError::NotCoordinator => ErrorCode::NOT_COORDINATOR,
        TransactionError::CoordinatorNotAvailable => ErrorCode::COORDINATOR_NOT_AVAILABLE,
        TransactionError::InvalidTransactionalId => ErrorCode::INVALID_REQUEST,
        TransactionError::InvalidTimeout => ErrorCode::INVALID_TRANSACTION_TIMEOUT,
        TransactionError::UnknownTransactionalId => ErrorCode::TRANSACTIONAL_ID_NOT_FOUND,
        TransactionError::InvalidProducerIdMapping => ErrorCode::INVALID_PRODUCER_ID_MAPPING,
        // Older clients know only the code that this one has replaced (KIP-588).
        TransactionError::ProducerFenced => match (context.api, context.version) {
            (ApiKey::InitProducerId, 4..)
            | (ApiKey::AddPartitionsToTxn | ApiKey::AddOffsetsToTxn | ApiKey::EndTxn, 2..) => {
                ErrorCode::PRODUCER_FENCED
            }
            _ => ErrorCode::INVALID_PRODUCER_EPOCH,
        },
        TransactionError::ConcurrentTransactions => ErrorCode::CONCURRENT_TRANSACTIONS,
        TransactionError::InvalidState => ErrorCode::INVALID_TXN_STATE,
        TransactionError::NotAdded => ErrorCode::TRANSACTION_ABORTABLE,
    }
}

/// Returns the code for records or offsets that could not join their transaction. Their client has asked the leader of
/// a partition or the coordinator of a group, and must not look for another one because of the transaction's
/// coordinator.
pub(super) fn of_join(error: TransactionError, context: &RequestContext) -> ErrorCode {
    let (retry, abortable_since) = match context.api {
        ApiKey::TxnOffsetCommit => (ErrorCode::COORDINATOR_LOAD_IN_PROGRESS, 4),
        // Clients retry after this code without a request for the metadata.
        _ => (ErrorCode::NOT_ENOUGH_REPLICAS, 11),
    };
    match error {
        TransactionError::CoordinatorLoadInProgress
        | TransactionError::NotCoordinator
        | TransactionError::CoordinatorNotAvailable => retry,
        TransactionError::ConcurrentTransactions if !context.transaction_version().raises_epoch() => retry,
        TransactionError::NotAdded if context.version < abortable_since => ErrorCode::INVALID_TXN_STATE,
        error => of_transaction(error, context),
    }
}

/// Returns the code for a transaction that an administrator could not end.
pub(super) fn of_end(error: &EndError) -> ErrorCode {
    match error {
        EndError::Unavailable(unavailable) => of_unavailable(*unavailable),
        // Only coordinators number their attempts.
        EndError::Partition(EndTransactionError::CoordinatorFenced | EndTransactionError::OldAttempt) => {
            ErrorCode::TRANSACTION_COORDINATOR_FENCED
        }
        EndError::Partition(EndTransactionError::InvalidProducerEpoch) => ErrorCode::INVALID_PRODUCER_EPOCH,
        EndError::Partition(EndTransactionError::Append(error)) => of_append(error),
        // As in Kafka: clients look for the leader of the group's partition, which is its coordinator.
        EndError::Group(
            GroupError::NotCoordinator
            | GroupError::CoordinatorLoadInProgress
            | GroupError::CoordinatorNotAvailable,
        ) => ErrorCode::NOT_LEADER_OR_FOLLOWER,
        EndError::Group(error) => of_group(*error),
        EndError::Uncommitted(why) => of_unacknowledged(why),
        EndError::Late => ErrorCode::REQUEST_TIMED_OUT,
    }
}

pub(super) fn of_group(error: GroupError) -> ErrorCode {
    match error {
        GroupError::CoordinatorLoadInProgress => ErrorCode::COORDINATOR_LOAD_IN_PROGRESS,
        GroupError::NotCoordinator => ErrorCode::NOT_COORDINATOR,
        GroupError::CoordinatorNotAvailable => ErrorCode::COORDINATOR_NOT_AVAILABLE,
        GroupError::UnstableOffsets => ErrorCode::UNSTABLE_OFFSET_COMMIT,
        GroupError::InvalidGroupId => ErrorCode::INVALID_GROUP_ID,
        GroupError::GroupIdNotFound | GroupError::NotConvertible(_) => ErrorCode::GROUP_ID_NOT_FOUND,
        GroupError::NonEmptyGroup => ErrorCode::NON_EMPTY_GROUP,
        GroupError::GroupMaxSizeReached => ErrorCode::GROUP_MAX_SIZE_REACHED,
        GroupError::GroupSubscribedToTopic => ErrorCode::GROUP_SUBSCRIBED_TO_TOPIC,
        GroupError::MemberIdRequired => ErrorCode::MEMBER_ID_REQUIRED,
        GroupError::UnknownMemberId => ErrorCode::UNKNOWN_MEMBER_ID,
        GroupError::FencedInstanceId => ErrorCode::FENCED_INSTANCE_ID,
        GroupError::IllegalGeneration => ErrorCode::ILLEGAL_GENERATION,
        GroupError::RebalanceInProgress => ErrorCode::REBALANCE_IN_PROGRESS,
        GroupError::InconsistentGroupProtocol => ErrorCode::INCONSISTENT_GROUP_PROTOCOL,
        GroupError::InvalidSessionTimeout => ErrorCode::INVALID_SESSION_TIMEOUT,
        GroupError::OffsetMetadataTooLarge => ErrorCode::OFFSET_METADATA_TOO_LARGE,
        GroupError::InvalidCommitOffsetSize => ErrorCode::INVALID_COMMIT_OFFSET_SIZE,
        GroupError::InvalidRequest | GroupError::InvalidHeartbeat(_) => ErrorCode::INVALID_REQUEST,
        GroupError::FencedMemberEpoch => ErrorCode::FENCED_MEMBER_EPOCH,
        GroupError::StaleMemberEpoch => ErrorCode::STALE_MEMBER_EPOCH,
        GroupError::UnreleasedInstanceId => ErrorCode::UNRELEASED_INSTANCE_ID,
        GroupError::UnsupportedAssignor => ErrorCode::UNSUPPORTED_ASSIGNOR,
        GroupError::OldCommitVersion => ErrorCode::UNSUPPORTED_VERSION,
        // As in Kafka: the group's metadata does not fit into a batch.
        GroupError::GroupMetadataTooLarge => ErrorCode::UNKNOWN_SERVER_ERROR,
        // All versions of TxnOffsetCommit know this code.
        GroupError::ProducerFenced => ErrorCode::INVALID_PRODUCER_EPOCH,
        // Clients try again, and then the transaction's coordinator is asked again.
        GroupError::Unverified => ErrorCode::COORDINATOR_LOAD_IN_PROGRESS,
        GroupError::CoordinatorFenced | GroupError::OldAttempt => ErrorCode::TRANSACTION_COORDINATOR_FENCED,
    }
}

/// Returns the code for a command that was valid when it was checked, and was rejected after a concurrent change.
fn of_rejection(rejection: &Rejection) -> ErrorCode {
    match rejection {
        Rejection::TopicExists(_) | Rejection::TopicIdExists(_) => ErrorCode::TOPIC_ALREADY_EXISTS,
        Rejection::UnknownTopicId(_) | Rejection::UnknownView(_) => ErrorCode::UNKNOWN_TOPIC_ID,
        Rejection::SourceOfView { .. } | Rejection::TooManyViews => ErrorCode::POLICY_VIOLATION,
        Rejection::UnknownPartition { .. } => ErrorCode::UNKNOWN_TOPIC_OR_PARTITION,
        Rejection::NoPartitions
        | Rejection::PartitionCount { .. }
        | Rejection::TooManyPartitions { .. }
        | Rejection::ClusterFull { .. } => ErrorCode::INVALID_PARTITIONS,
        Rejection::UnknownBroker(_) | Rejection::InvalidReplicas | Rejection::NotAReplica(_) => {
            ErrorCode::INVALID_REPLICA_ASSIGNMENT
        }
        Rejection::ConfigsTooLarge => ErrorCode::INVALID_CONFIG,
        // Clients try again after this code.
        Rejection::ConfigsChanged => ErrorCode::REQUEST_TIMED_OUT,
        Rejection::ElectionNotNeeded => ErrorCode::ELECTION_NOT_NEEDED,
        Rejection::PreferredLeaderNotAvailable => ErrorCode::PREFERRED_LEADER_NOT_AVAILABLE,
        Rejection::NoReplicaAlive => ErrorCode::ELIGIBLE_LEADERS_NOT_AVAILABLE,
        Rejection::NoReassignment => ErrorCode::NO_REASSIGNMENT_IN_PROGRESS,
        // No request of a client causes these.
        Rejection::OtherIncarnation { .. }
        | Rejection::UnknownMember(_)
        | Rejection::TooManyMembers
        | Rejection::InvalidAddress
        | Rejection::ReplicaNotAlive(_)
        | Rejection::BrokerAlive(_)
        | Rejection::LastInSync { .. }
        | Rejection::LeaderNotInSync(_)
        | Rejection::StalePartitionEpoch { .. }
        | Rejection::StaleBrokerEpoch { .. }
        | Rejection::InvalidBlock(_)
        | Rejection::ProducerIdsExhausted
        | Rejection::UnknownDocument { .. }
        | Rejection::DocumentVersion { .. }
        | Rejection::InvalidDocumentName
        | Rejection::DocumentTooLarge { .. }
        | Rejection::StaleLeaderEpoch
        | Rejection::CatalogFull
        | Rejection::TooManyDocuments => ErrorCode::UNKNOWN_SERVER_ERROR,
    }
}
