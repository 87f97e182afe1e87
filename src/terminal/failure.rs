//! The failures of commands. Each message says in one line what was wrong and what to do about it.

use std::io;
use std::path::{Path, PathBuf};

use millstream_api::error::FileProblem;
use rdkafka::error::{KafkaError, RDKafkaErrorCode};
use thiserror::Error;

/// The reason why a command ended early. All but [`Failure::ReaderGone`] lead to a non-zero exit code.
#[derive(Debug, Error)]
pub(crate) enum Failure {
    #[error(
        "can't reach {address}: {reason}: is the node running? start one with `millstream up`, or name one that runs with {option}"
    )]
    Unreachable { address: String, reason: String, option: &'static str },

    #[error("can't {action}: {}", explain(*.code))]
    Kafka { action: String, code: RDKafkaErrorCode },

    #[error("can't {action}: {reason}")]
    Client { action: String, reason: String },

    #[error("topic {topic} does not exist: `millstream topic list` shows those that do")]
    UnknownTopic { topic: String },

    #[error("group {group} does not exist: `millstream group list` shows those that do")]
    UnknownGroup { group: String },

    #[error("group {group} has {members} active member(s): stop its consumers first")]
    GroupInUse { group: String, members: usize },

    #[error("can't read {}: {source}", .path.display())]
    Input { path: PathBuf, source: io::Error },

    #[error("can't write {}: {source}", .path.display())]
    File { path: PathBuf, source: io::Error },

    #[error("can't write the output: {0}")]
    Output(io::Error),

    /// The failure of a node or its storage, with the text of its own error.
    #[error("{0}")]
    Node(String),

    #[error("{address} refused: {reason}")]
    Admin { address: String, reason: String },

    /// A schema registry refuses a request, with one of Confluent's error codes.
    #[error("{address} refused: {reason}")]
    Registry { address: String, code: u32, reason: String },

    /// The node refuses the request for the moment. A retry may succeed.
    #[error("{address} refused: {reason}")]
    Busy { address: String, reason: String },

    #[error("{}: {reason}", .path.display())]
    Plugin { path: PathBuf, reason: String },

    /// The problems of a pipeline file, one per line.
    #[error("{}", FileProblem::join(.0, "\nerror: "))]
    FileProblems(Vec<FileProblem>),

    /// Several failures, one per line.
    #[error("{}", .0.join("\nerror: "))]
    Problems(Vec<String>),

    #[error("can't watch for signals: {0}")]
    Signals(io::Error),

    /// The node has stored the change, and applies it when somebody approves it.
    #[error("{0}")]
    Waiting(String),

    /// `plan --exit-code` or `plugin diff --exit-code` has found differences.
    #[error("{0}")]
    Differs(&'static str),

    /// The command ran, but not all of it succeeded.
    #[error("{0}")]
    Incomplete(String),

    /// The arguments are wrong in a way that clap does not detect.
    #[error("{0}")]
    Usage(String),

    #[error("the reader of the output went away")]
    ReaderGone,
}

impl Failure {
    pub(crate) fn usage(why: impl ToString) -> Self {
        Self::Usage(why.to_string())
    }

    /// `action` is an infinitive that follows "can't" in the message.
    pub(crate) fn client(action: impl Into<String>, reason: impl ToString) -> Self {
        Self::Client { action: action.into(), reason: reason.to_string() }
    }

    pub(crate) fn plugin(path: &Path, reason: impl ToString) -> Self {
        Self::Plugin { path: path.to_owned(), reason: reason.to_string() }
    }

    /// Returns the conversion of an error in reading a file, for `map_err`.
    pub(crate) fn reading(path: &(impl AsRef<Path> + ?Sized)) -> impl Fn(io::Error) -> Self + Copy {
        |source| Self::Input { path: path.as_ref().to_owned(), source }
    }

    /// The same for an error in writing it.
    pub(crate) fn writing(path: &Path) -> impl Fn(io::Error) -> Self + Copy {
        |source| Self::File { path: path.to_owned(), source }
    }

    /// Creates the failure of `action`, an infinitive that follows "can't" in the message.
    pub(crate) fn kafka(action: impl Into<String>, error: &KafkaError) -> Self {
        let action = action.into();
        match error {
            // The reason does not always say which setting is wrong.
            KafkaError::ClientConfig(_, reason, name, _) if !name.is_empty() => {
                Self::Usage(format!("{name}: {reason}"))
            }
            KafkaError::ClientConfig(_, reason, ..) => Self::Usage(reason.clone()),
            other => match code_of(other) {
                Some(code) => Self::Kafka { action, code },
                None => Self::Client { action, reason: other.to_string() },
            },
        }
    }

    pub(crate) fn exit_code(&self) -> u8 {
        match self {
            Self::ReaderGone => 0,
            Self::Usage(_) => 2,
            Self::Waiting(_) => 3,
            Self::Differs(_) => 4,
            _ => 1,
        }
    }
}

/// Returns the error code in `error`, if it has one.
pub(crate) fn code_of(error: &KafkaError) -> Option<RDKafkaErrorCode> {
    match error {
        // `rdkafka_error_code` returns none for this variant.
        KafkaError::AdminOp(code) => Some(*code),
        other => other.rdkafka_error_code(),
    }
}

/// Describes an error code of a broker or of librdkafka, with advice if there is any.
pub(crate) fn explain(code: RDKafkaErrorCode) -> String {
    use RDKafkaErrorCode as Code;
    let words = match code {
        Code::UnknownTopicOrPartition | Code::UnknownTopic | Code::UnknownPartition => {
            "no such topic or partition: `millstream topic list` shows those that exist"
        }
        Code::TopicAlreadyExists => "it exists already: pass --if-not-exists where that is fine",
        Code::InvalidTopic => {
            "not a valid topic name, or a view, which can only be read: use at most 249 letters, digits, dots, underscores and \
             hyphens, or the topic behind the view"
        }
        Code::InvalidPartitions => "not a valid number of partitions: it must be at least 1",
        Code::InvalidReplicationFactor => {
            "not a valid replication factor: it must be at least 1 and at most the number of brokers"
        }
        Code::InvalidConfig => "the cluster refuses one of the settings: check each --config name and value",
        Code::InvalidRecord => {
            "the broker refuses a record of the batch: if the topic has an ingest, `millstream status` shows its reason"
        }
        Code::PolicyViolation => "a policy of the cluster forbids it",
        Code::MessageSizeTooLarge => {
            "a record is larger than the topic's max.message.bytes: raise that, or send smaller records"
        }
        Code::NonEmptyGroup => "the group has active members: stop its consumers first",
        Code::UnknownMemberId | Code::RebalanceInProgress | Code::IllegalGeneration => {
            "the group is in use: stop its consumers first"
        }
        Code::GroupIdNotFound => "no such group: `millstream group list` shows those that exist",
        Code::InvalidGroupId => "not a valid group id",
        Code::NotEnoughReplicas => {
            "fewer replicas are in sync than min.insync.replicas asks for, or a plugin in front of the topic is not ready: \
             `millstream cluster status` and `millstream status` say which"
        }
        Code::NotEnoughReplicasAfterAppend => {
            "fewer replicas are in sync than min.insync.replicas asks for: bring brokers back first"
        }
        Code::OffsetOutOfRange | Code::AutoOffsetReset => {
            "the offset is not in the partition: `millstream topic describe` shows its offsets"
        }
        Code::BrokerTransportFailure | Code::AllBrokersDown => {
            "the connection to the cluster was lost: try again"
        }
        Code::OperationTimedOut | Code::RequestTimedOut => {
            "no answer in time: the cluster is overloaded or unreachable; try again"
        }
        Code::MessageTimedOut => {
            "the cluster did not acknowledge the record in time: it is overloaded or unreachable, or a \
             disk is full: `millstream cluster status` says which"
        }
        Code::Resolve => "a broker's advertised host name can't be resolved from here",
        Code::KafkaStorageError => {
            "the disk of the broker is full or has failed: `millstream cluster status` names it"
        }
        Code::GroupAuthorizationFailed => {
            "this user is not authorized to use the group: let an administrator allow it with `millstream acl add --group`"
        }
        Code::TopicAuthorizationFailed
        | Code::ClusterAuthorizationFailed
        | Code::TransactionalIdAuthorizationFailed => {
            "this user is not authorized: log in as another one with --client-config, or let an administrator allow it \
             with `millstream acl` or kafka-acls.sh"
        }
        Code::Authentication | Code::SaslAuthenticationFailed => {
            "the login failed: check sasl.mechanism, sasl.username and sasl.password"
        }
        Code::SSL => "the TLS handshake failed: check security.protocol and ssl.ca.location",
        _ => return description_of(code),
    };
    words.to_owned()
}

fn description_of(code: RDKafkaErrorCode) -> String {
    // The text is "Name (Broker: Description)". Only the description is readable.
    let description = code.to_string();
    let inside = description.split_once('(').and_then(|(_, rest)| rest.strip_suffix(')'));
    let words = inside.unwrap_or(&description);
    words.trim_start_matches("Broker: ").trim_start_matches("Local: ").to_lowercase()
}

/// Formats an error and its causes on one line.
pub(crate) fn chain(error: &dyn std::error::Error) -> String {
    let mut text = error.to_string();
    let mut source = error.source();
    while let Some(cause) = source {
        let cause_text = cause.to_string();
        // A transparent error has the text of its cause.
        if !text.ends_with(&cause_text) {
            text = format!("{text}: {cause_text}");
        }
        source = cause.source();
    }
    text
}

#[cfg(test)]
mod tests {
    use rdkafka::error::{KafkaError, RDKafkaErrorCode};

    use super::{Failure, explain};

    #[test]
    fn a_failure_says_what_was_wrong_and_what_to_do() {
        let failure = Failure::kafka(
            "create topic a",
            &KafkaError::AdminOp(RDKafkaErrorCode::InvalidReplicationFactor),
        );
        assert_eq!(
            failure.to_string(),
            "can't create topic a: not a valid replication factor: it must be at least 1 and at most the number of brokers"
        );
        assert_eq!(failure.exit_code(), 1);
    }

    #[test]
    fn a_user_without_rights_learns_who_can_help() {
        let failure = Failure::Kafka {
            action: "produce to a".to_owned(),
            code: RDKafkaErrorCode::TopicAuthorizationFailed,
        };
        let message = failure.to_string();
        assert!(message.starts_with("can't produce to a: this user is not authorized: "), "{message}");
        assert!(message.contains("--client-config"), "{message}");
    }

    #[test]
    fn codes_without_advice_are_described() {
        assert_eq!(explain(RDKafkaErrorCode::UnknownLeaderEpoch), "leader epoch is newer than broker epoch");
    }

    #[test]
    fn a_bad_client_setting_is_a_usage_error() {
        let error = rdkafka::ClientConfig::new()
            .set("no.such.setting", "1")
            .create::<rdkafka::consumer::BaseConsumer>()
            .map(drop)
            .unwrap_err();
        let failure = Failure::kafka("connect", &error);
        assert_eq!(failure.exit_code(), 2);
        assert!(failure.to_string().contains("no.such.setting"), "{failure}");
    }
}
