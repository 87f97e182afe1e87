//! The Kafka client of stages, sources and sinks: a [`StagePort`](millstream_port::StagePort) that sends
//! Kafka's own requests.
//!
//! ```text
//! stage_port     the methods that a stage calls: poll, commit, topics, close
//!   member         the task behind it: joins the group, keeps the membership alive, fetches ahead
//!     membership     one membership in the group: join, sync, heartbeat, leave
//!       range_assignor, replica_assignor, consumer_protocol   the assignment of partitions and its encoding; pure
//!     seeks          the positions to which the port seeks
//!     fetcher        positions, requests to the partitions' leaders, and their answers
//!   chains         lets the stages behind it commit in its transactions
//!   eviction       removes the member of a dead broker from the group, and aborts its transaction
//!   producer       idempotent Produce: sequence numbers and retries; transactions
//!   offsets, transaction_offsets   a group's offsets, committed at once or in a transaction
//!   topics, scan         a topic's partitions and rules, all records of a partition
//!   topic_ids      the ids that the topics had when the member joined
//!   changelog      the state of stages, read with a fetcher
//! groups         lists and describes groups of both protocols
//! sole_member    a lock: the only member of a group
//! rights         finds the rights that a worker lacks in an external cluster
//! topic_admin, single_partition   the topics of an external cluster, and the partitions that its workers share
//! topic_client   reads and writes one topic at the request of a client of the admin listener
//! cluster        leaders, coordinators, and the connections to the brokers
//!   connection     one request and its answer, at a version that both sides support
//!     transport      how bytes reach a broker
//!       stream_transport   ... over a byte stream
//!       socket             opens such streams to any Kafka cluster: bootstrap addresses, TLS and login
//! ```
//!
//! A port is one member of its group, which may also have consumers of other clients. Its task is spawned on the
//! tracker that the port is opened with, and ends with the port. The task owns the membership and the positions; the
//! port owns the producer. The task reports the owned partitions through a `watch`, and sends fetched records through
//! a bounded channel. The port reports released partitions through another `watch`.
//!
//! **Invariants**: the outputs of a commit are written before its offsets, or together with them in a transaction. Only
//! records of committed transactions are fetched. Records that were fetched under one membership are never returned under
//! another. A member joins again only when the stage has committed its batches in
//! flight, or when the group's rebalance timeout is about to end. Offsets belong to a topic's id: a topic that is
//! deleted and created again is another topic, for which the member joins again.
//!
//! In a chain, a stage commits a record only with the transaction that wrote it, or after it.

mod backoff;
mod by_topic;
mod chains;
mod changelog;
mod cluster;
mod config;
mod connection;
mod consumer_protocol;
mod error;
mod eviction;
mod fetcher;
mod groups;
mod member;
mod membership;
mod offsets;
mod ownership;
mod producer;
mod range_assignor;
mod replica_assignor;
mod rights;
mod scan;
mod seeks;
mod single_partition;
mod socket;
mod sole_member;
mod stage_port;
mod stream_transport;
mod topic_admin;
mod topic_client;
mod topic_ids;
mod topics;
mod transaction_offsets;
mod transactional_ids;
mod transport;
mod turn;
mod versions;

pub use self::backoff::retry;
pub use self::chains::Chains;
pub use self::changelog::ClusterChangelogs;
pub use self::cluster::{Cluster, ContactError, Coordinated};
pub use self::config::{PortConfig, TRANSACTION_TIMEOUT};
pub use self::connection::CallError;
pub use self::consumer_protocol::{ConsumerProtocolError, decode_assignment};
pub use self::error::{ClientError, with_causes};
pub use self::eviction::Eviction;
pub use self::fetcher::aborted::AbortedTransactions;
pub use self::groups::{GroupDescription, GroupListing, MemberDescription};
pub use self::membership::GroupClient;
pub use self::offsets::{
    NotedOffsets, Offsets, TIMESTAMP_EARLIEST, TIMESTAMP_LATEST, high_watermarks, log_ends, offsets_at,
};
pub use self::replica_assignor::NODE_MARK;
pub use self::rights::{ResourceName, Rights, RightsError, check_rights};
pub use self::scan::{each_batch, each_batch_in, each_keyed_record};
pub use self::single_partition::{NewRecord, PartitionReader, ReadRecord, SinglePartition};
pub use self::socket::{
    DEFAULT_PORT, Login, RefusedConnection, Security, SecurityError, SocketConnector, TokenError,
    TokenSource, without_protocol,
};
pub use self::sole_member::SoleMember;
pub use self::stage_port::ClientPort;
pub use self::stream_transport::StreamTransport;
pub use self::topic_admin::{
    ClusterDescription, NewTopic, TopicAdmin, TopicAdminError, TopicConfig, TopicDescription,
};
pub use self::topic_client::{AppendFailure, AppendedBatch, TopicClient};
pub use self::transactional_ids::transactional_ids;
pub use self::transport::{Connector, Target, Transport, TransportError};
pub use self::versions::{OLDEST_KAFKA, VersionError};
pub use millstream_auth::acl::Operation;

/// The target of all log lines of this crate. Users name it in `MILLSTREAM_LOG`.
const LOG_TARGET: &str = "millstream::client";

#[cfg(test)]
mod tests;
