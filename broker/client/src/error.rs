//! The errors of the client, and what they mean to a stage.

use std::error::Error;
use std::sync::Arc;

use millstream_port::{PortError, TopicPartition};
use millstream_wire::{ApiKey, ErrorCode};

use super::connection::CallError;
use super::consumer_protocol::ConsumerProtocolError;
use super::transport::TransportError;

/// Tells the user how to give a stage a permission that it lacks. The pipeline grants its stages all permissions that
/// they need, so a missing one was denied by an access control entry.
const DENIED: &str = ": an access control entry denies this to the stage or its plugin: remove the entry (`millstream acl list`), \
                      and apply the pipeline again. With --bootstrap, start the worker again: it names the missing rights";

/// The error of a client operation.
#[derive(Debug, thiserror::Error)]
pub enum ClientError {
    #[error(transparent)]
    Call(#[from] CallError),
    /// The broker refuses the whole request.
    #[error("{key}: {code}")]
    Refused { key: ApiKey, code: ErrorCode },
    /// The broker refuses the part of a request for one partition.
    #[error("{key} for {}-{}: {code}{detail}", partition.topic, partition.partition)]
    PartitionRefused { key: ApiKey, partition: TopicPartition, code: ErrorCode, detail: String },
    #[error("describe topic {topic:?}: {code}")]
    Topic { topic: String, code: ErrorCode },
    /// An answer lacks a part that was requested.
    #[error("find {missing} in the answer to {key}")]
    Incomplete { key: ApiKey, missing: String },
    #[error(transparent)]
    ConsumerProtocol(#[from] ConsumerProtocolError),
    #[error(
        "use the records fetched from {}-{} at offset {position}: {reason}",
        partition.topic,
        partition.partition
    )]
    FetchedBatch { partition: TopicPartition, position: i64, reason: String },
    #[error("write to {}-{}: the batch is invalid: {reason}", partition.topic, partition.partition)]
    OutputBatch { partition: TopicPartition, reason: String },
    /// The group has assigned the partition to another member.
    #[error("commit {}-{}: the group has given it to another member", .0.topic, .0.partition)]
    NotOwned(TopicPartition),
    #[error("commit: this consumer is no longer a member of the group")]
    NotMember,
    /// The answer to the last request of a transaction was lost, and the coordinator did not tell the outcome in time.
    #[error("learn whether the transaction was committed")]
    Undecided(#[source] Box<ClientError>),
    /// The coordinator had already ended the transaction at this error, or when the producer wanted to abort it.
    #[error("commit: the transaction has timed out, or another producer has taken over")]
    TransactionLost(#[source] Box<ClientError>),
    /// A transaction of several stages has failed. Its first stage repeats it alone, and the others read their input again.
    #[error("commit in one transaction with the neighbouring stages")]
    SharedTransaction,
    /// The task of the port has failed before.
    #[error("continue as a member of the group")]
    MemberFailed(#[source] Arc<ClientError>),
    #[error("continue: the port is closed")]
    Closed,
}

impl ClientError {
    /// True if the same request may succeed later.
    pub fn is_retriable(&self) -> bool {
        match self {
            Self::Call(CallError::Transport(TransportError::Unreachable(_)) | CallError::Timeout { .. }) => {
                true
            }
            Self::Call(CallError::ApiVersions(code)) => code.is_retriable(),
            Self::Refused { code, .. } | Self::PartitionRefused { code, .. } | Self::Topic { code, .. } => {
                code.is_retriable()
            }
            Self::MemberFailed(error) => error.is_retriable() || error.is_fenced(),
            Self::Call(_)
            | Self::Incomplete { .. }
            | Self::ConsumerProtocol(_)
            | Self::FetchedBatch { .. }
            | Self::OutputBatch { .. }
            | Self::NotOwned(_)
            | Self::NotMember
            | Self::Undecided(_)
            | Self::TransactionLost(_)
            | Self::SharedTransaction
            | Self::Closed => false,
        }
    }

    /// True if a group refuses a change by somebody else, because it has members.
    pub fn is_about_members(&self) -> bool {
        self.is_fenced() || self.code() == Some(ErrorCode::NON_EMPTY_GROUP)
    }

    /// True if the brokers don't know the partition, because it is very new or was deleted.
    pub(crate) fn is_unknown_partition(&self) -> bool {
        self.code() == Some(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION)
    }

    /// True if the request can succeed as soon as a transaction has ended.
    pub(crate) fn awaits_transaction(&self) -> bool {
        matches!(self.code(), Some(ErrorCode::UNSTABLE_OFFSET_COMMIT | ErrorCode::CONCURRENT_TRANSACTIONS))
    }

    /// True if the transaction must be aborted, and the same records may then be committed in another one.
    pub(crate) fn is_abortable(&self) -> bool {
        matches!(self, Self::SharedTransaction)
            || matches!(
                self.code(),
                Some(
                    ErrorCode::TRANSACTION_ABORTABLE
                        | ErrorCode::INVALID_TXN_STATE
                        | ErrorCode::INVALID_PRODUCER_ID_MAPPING
                )
            )
    }

    /// Returns the broker's error code, if it refused a request about a group, a transaction or a partition.
    pub fn code(&self) -> Option<ErrorCode> {
        match self {
            Self::Refused { code, .. } | Self::PartitionRefused { code, .. } => Some(*code),
            _ => None,
        }
    }

    /// True if the request may have to go to another broker. The cluster elects it within a moment.
    pub(crate) fn is_misdirected(&self) -> bool {
        match self {
            Self::Call(CallError::Transport(TransportError::Unreachable(_)) | CallError::Timeout { .. }) => {
                true
            }
            Self::Refused { code, .. } | Self::PartitionRefused { code, .. } | Self::Topic { code, .. } => {
                is_misdirected(*code)
            }
            _ => false,
        }
    }

    /// True if the group has continued without this member, or another producer has taken over its transactions.
    pub(crate) fn is_fenced(&self) -> bool {
        matches!(self, Self::NotOwned(_) | Self::NotMember | Self::TransactionLost(_))
            || matches!(
                self.code(),
                Some(
                    ErrorCode::ILLEGAL_GENERATION
                        | ErrorCode::UNKNOWN_MEMBER_ID
                        | ErrorCode::FENCED_INSTANCE_ID
                        | ErrorCode::REBALANCE_IN_PROGRESS
                        // Newer versions of the commits have these two in the place of ILLEGAL_GENERATION.
                        | ErrorCode::GROUP_ID_NOT_FOUND
                        | ErrorCode::STALE_MEMBER_EPOCH
                        | ErrorCode::PRODUCER_FENCED
                        | ErrorCode::INVALID_PRODUCER_EPOCH
                )
            )
    }

    /// True if records or offsets came after the coordinator had ended their transaction.
    pub(crate) fn has_old_epoch(&self) -> bool {
        self.code() == Some(ErrorCode::INVALID_PRODUCER_EPOCH)
    }

    /// True if the broker does not support the request. The broker may not be upgraded yet.
    pub(crate) fn is_unsupported(&self) -> bool {
        matches!(self, Self::Call(CallError::Version(_)))
            || self.code() == Some(ErrorCode::UNSUPPORTED_VERSION)
    }

    /// True if an access control entry denies the request.
    fn is_denied(&self) -> bool {
        match self {
            Self::Refused { code, .. } | Self::PartitionRefused { code, .. } | Self::Topic { code, .. } => {
                matches!(
                    *code,
                    ErrorCode::TOPIC_AUTHORIZATION_FAILED
                        | ErrorCode::GROUP_AUTHORIZATION_FAILED
                        | ErrorCode::CLUSTER_AUTHORIZATION_FAILED
                        | ErrorCode::TRANSACTIONAL_ID_AUTHORIZATION_FAILED
                )
            }
            Self::MemberFailed(error) => error.is_denied(),
            _ => false,
        }
    }

    /// Names the setting of the brokers that has refused a request.
    fn remedy(&self) -> Option<&'static str> {
        if let Self::MemberFailed(error) = self {
            return error.remedy();
        }
        Some(match self.code()? {
            ErrorCode::INVALID_SESSION_TIMEOUT => {
                "group.min.session.timeout.ms and group.max.session.timeout.ms of the brokers must allow the stage's \
                 session, which is 10 s by default"
            }
            ErrorCode::INVALID_TRANSACTION_TIMEOUT => {
                "raise transaction.max.timeout.ms of the brokers to 20000 or more"
            }
            ErrorCode::OFFSET_METADATA_TOO_LARGE => {
                "raise offset.metadata.max.bytes of the brokers: a stage stores the versions of its plugins and its \
                 clock with each offset"
            }
            ErrorCode::INVALID_RECORD
                if matches!(self, Self::PartitionRefused { key: ApiKey::Fetch, .. }) =>
            {
                "the view can't show a record, and its status says why: correct its plugins, or give it \"on_error: skip\""
            }
            ErrorCode::GROUP_MAX_SIZE_REACHED => "raise group.max.size of the brokers, or run fewer tasks",
            _ => return None,
        })
    }

    /// Converts the error for a stage, which shows its text in the status.
    pub fn to_port_error(&self) -> PortError {
        let mut text = match self {
            // These errors name the request and the error code.
            Self::Refused { .. } | Self::PartitionRefused { .. } => with_causes(self),
            // The messages of all other errors name the attempted action.
            _ => format!("can't {}", with_causes(self)),
        };
        if self.is_denied() {
            text.push_str(DENIED);
        }
        if let Some(remedy) = self.remedy() {
            text = format!("{text}: {remedy}");
        }
        if self.is_fenced() {
            PortError::Fenced(text)
        } else if matches!(self, Self::Undecided(_)) {
            PortError::Undecided(text)
        } else if self.is_retriable() || self.is_abortable() || self.is_unsupported() {
            PortError::Unavailable(text)
        } else {
            PortError::Fatal(text)
        }
    }
}

/// Returns an error and its causes in one line.
pub fn with_causes(error: &dyn Error) -> String {
    let causes = std::iter::successors(error.source(), |error| (*error).source());
    causes.fold(error.to_string(), |text, cause| format!("{text}: {cause}"))
}

/// True if the code means that the broker is not, or not yet, the right one for the request.
pub(crate) fn is_misdirected(code: ErrorCode) -> bool {
    matches!(
        code,
        ErrorCode::NOT_LEADER_OR_FOLLOWER
            | ErrorCode::LEADER_NOT_AVAILABLE
            | ErrorCode::FENCED_LEADER_EPOCH
            | ErrorCode::UNKNOWN_LEADER_EPOCH
            | ErrorCode::UNKNOWN_TOPIC_OR_PARTITION
            | ErrorCode::UNKNOWN_TOPIC_ID
            | ErrorCode::KAFKA_STORAGE_ERROR
            | ErrorCode::NOT_COORDINATOR
            | ErrorCode::COORDINATOR_NOT_AVAILABLE
            | ErrorCode::COORDINATOR_LOAD_IN_PROGRESS
    )
}

/// Returns an error unless the code means success.
pub(crate) fn check(key: ApiKey, code: ErrorCode) -> Result<(), ClientError> {
    if code.is_error() { Err(ClientError::Refused { key, code }) } else { Ok(()) }
}

pub(crate) fn refused(key: ApiKey, partition: TopicPartition, code: ErrorCode) -> ClientError {
    ClientError::PartitionRefused { key, partition, code, detail: String::new() }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn refused(code: ErrorCode) -> PortError {
        ClientError::Refused { key: ApiKey::OffsetCommit, code }.to_port_error()
    }

    #[test]
    fn errors_are_fenced_retriable_or_fatal_for_a_stage() {
        assert!(matches!(refused(ErrorCode::ILLEGAL_GENERATION), PortError::Fenced(_)));
        assert!(matches!(refused(ErrorCode::UNKNOWN_MEMBER_ID), PortError::Fenced(_)));
        assert!(matches!(refused(ErrorCode::FENCED_INSTANCE_ID), PortError::Fenced(_)));
        // Retriable in Kafka's terms, but the commit is lost, because the member joins again.
        assert!(matches!(refused(ErrorCode::REBALANCE_IN_PROGRESS), PortError::Fenced(_)));
        assert!(matches!(refused(ErrorCode::PRODUCER_FENCED), PortError::Fenced(_)));
        assert!(matches!(refused(ErrorCode::NOT_COORDINATOR), PortError::Unavailable(_)));
        assert!(matches!(refused(ErrorCode::TRANSACTION_ABORTABLE), PortError::Unavailable(_)));
        assert!(matches!(refused(ErrorCode::UNSUPPORTED_VERSION), PortError::Unavailable(_)));
        assert!(matches!(refused(ErrorCode::OFFSET_METADATA_TOO_LARGE), PortError::Fatal(_)));
    }

    /// Regression: the status of a stage showed only `TOPIC_AUTHORIZATION_FAILED` if an access control entry denied
    /// something to its plugin, because the error code was the whole text. Now the text says what to do.
    #[test]
    fn a_stage_that_is_denied_something_has_a_remedy() {
        let denied =
            || ClientError::Refused { key: ApiKey::Fetch, code: ErrorCode::TOPIC_AUTHORIZATION_FAILED };
        for error in [denied(), ClientError::MemberFailed(Arc::new(denied()))] {
            let PortError::Fatal(text) = error.to_port_error() else { panic!("{error:?} is not fatal") };
            assert!(text.contains("Fetch: TOPIC_AUTHORIZATION_FAILED: an access control entry"), "{text}");
        }
        let PortError::Fatal(text) = refused(ErrorCode::OFFSET_METADATA_TOO_LARGE) else {
            panic!("not fatal")
        };
        assert!(!text.contains("access control"), "{text}");
    }

    #[test]
    fn a_status_reads_as_a_sentence() {
        let check = |error: ClientError, expect: &str| {
            let (PortError::Fenced(text)
            | PortError::Undecided(text)
            | PortError::Unavailable(text)
            | PortError::Fatal(text)) = error.to_port_error();
            assert_eq!(text, expect);
        };
        let refused = || ClientError::Refused { key: ApiKey::JoinGroup, code: ErrorCode::INVALID_GROUP_ID };
        let code = ErrorCode::INVALID_GROUP_ID;
        check(refused(), &format!("JoinGroup: {code}"));
        let failed = ClientError::MemberFailed(Arc::new(refused()));
        check(failed, &format!("can't continue as a member of the group: JoinGroup: {code}"));
        check(ClientError::NotMember, "can't commit: this consumer is no longer a member of the group");
        check(ClientError::Closed, "can't continue: the port is closed");
        let undecided = ClientError::Undecided(Box::new(refused()));
        check(undecided, &format!("can't learn whether the transaction was committed: JoinGroup: {code}"));
        let partition = TopicPartition { topic: "in".into(), partition: 3 };
        check(
            ClientError::NotOwned(partition),
            "can't commit in-3: the group has given it to another member",
        );
    }

    #[test]
    fn the_text_of_an_error_includes_its_causes() {
        let source = TransportError::Unreachable("connection refused".into());
        let error = ClientError::Call(CallError::Transport(source));
        assert_eq!(with_causes(&error), "reach the broker: connection refused");
    }
}
