//! The configuration of a port, and the limits of all ports.

use std::sync::Arc;
use std::time::Duration;

use millstream_port::SkipReporter;

use crate::LOG_TARGET;

/// How many answers are fetched ahead of the stage, including the one that is in flight. If the partitions have
/// several leaders, each of them has another request in flight.
pub(crate) const FETCHES_AHEAD_MAX: usize = 2;

/// The usual size limit of one fetch. The first batch is complete, however large: `max.message.bytes` limits it.
pub(crate) const FETCH_BYTES_MAX: i32 = 4 << 20;

/// One partition gets this fraction (1/4) of a fetch, so that a busy partition does not crowd out the others.
pub(crate) const FETCH_PARTITION_DIVISOR: i32 = 4;

/// How long the broker may wait for records before it answers a fetch.
pub(crate) const FETCH_WAIT_MAX: Duration = Duration::from_millis(500);

/// The wait of a fetch grows to this while no records come. The broker answers as soon as it has one.
pub(crate) const QUIET_FETCH_WAIT_MAX: Duration = Duration::from_secs(5);

/// The size limit of one Produce request, unless a single batch is larger.
pub(crate) const PRODUCE_BYTES_MAX: usize = 16 << 20;

/// The limit for Produce requests in flight. A broker remembers this many batches of a partition for each producer.
pub(crate) const PRODUCES_IN_FLIGHT_MAX: usize = 5;

/// How long an operation is retried after retriable errors, before the stage gets the error.
pub(crate) const RETRY_TIMEOUT: Duration = Duration::from_secs(30);

/// After this time, the coordinator aborts a transaction whose producer is gone. Until then, its records hold up the
/// consumers of their partitions. A write to a partition with a follower that hangs succeeds after
/// `replica.lag.time.max.ms`, which is 10 s by default, so the transaction must be open for longer.
/// `transaction.max.timeout.ms` can't be less than this.
pub const TRANSACTION_TIMEOUT: Duration = Duration::from_secs(20);

/// How long aborting a transaction may delay an error, or the end of a port. If the abort fails, the port's next
/// transaction or the coordinator's timeout aborts the transaction.
pub(crate) const ABORT_TIMEOUT: Duration = Duration::from_secs(1);

/// How long leaving the group may delay the end of a port. If it fails, the session times out instead.
pub(crate) const LEAVE_TIMEOUT: Duration = Duration::from_secs(3);

/// How often the group's leader checks for new topics and partitions, and how often each member checks whether its
/// topics have been replaced.
pub(crate) const METADATA_MAX_AGE: Duration = Duration::from_secs(10);

/// The interval of a member's heartbeats. A member learns of a rebalance this late, and the others wait for it.
pub(crate) const HEARTBEAT_INTERVAL: Duration = Duration::from_millis(500);

/// The interval of a member that has been alone in its group for a while. It keeps its partitions while a new member waits.
pub(crate) const LONE_HEARTBEAT_INTERVAL: Duration = Duration::from_secs(2);

const ANONYMOUS: &str = "User:ANONYMOUS";

/// The longest instance id that Kafka accepts.
const INSTANCE_ID_BYTES_MAX: usize = 249;

/// The configuration of one group member.
#[derive(Debug, Clone)]
pub struct PortConfig {
    pub client_id: String,
    /// The principal that reads and commits. `writes_as` is the principal that produces.
    pub reads_as: String,
    pub writes_as: String,
    /// The epoch of its batches outside of transactions, if it is not the one that the cluster assigns.
    pub producer_epoch: Option<i16>,
    pub group_id: String,
    /// A static member takes its own place again after a crash, and the group does not wait for the old session to
    /// end.
    pub group_instance_id: Option<String>,
    /// True for a [`SoleMember`](crate::SoleMember).
    pub is_sole: bool,
    pub topics: Vec<Arc<str>>,
    /// The changelog of a stage with state. Its replicas decide which broker gets a partition.
    pub changelog: Option<Arc<str>>,
    /// True if partitions with the same number must go to one member, because they share a state.
    pub shares_state: bool,
    pub skips: SkipReporter,
    /// True if a view without `on_error` must fail at a rejected record, and not leave it out.
    pub is_strict: bool,
    /// The size limit of a fetch, if it is not the usual one.
    pub fetch_bytes_max: Option<i32>,
    /// After this time without a heartbeat, the group removes the member.
    pub session_timeout: Duration,
    /// How long a stage may take to finish its batches in flight before a rebalance.
    pub rebalance_timeout: Duration,
}

impl PortConfig {
    pub fn new(client_id: &str, group_id: &str, topics: Vec<Arc<str>>) -> Self {
        Self {
            client_id: client_id.to_owned(),
            reads_as: ANONYMOUS.to_owned(),
            writes_as: ANONYMOUS.to_owned(),
            producer_epoch: None,
            group_id: group_id.to_owned(),
            group_instance_id: None,
            is_sole: false,
            topics,
            changelog: None,
            shares_state: false,
            skips: SkipReporter::default(),
            is_strict: false,
            fetch_bytes_max: None,
            session_timeout: Duration::from_secs(10),
            rebalance_timeout: Duration::from_secs(30),
        }
    }

    /// Removes an instance id that Kafka would refuse. The member then works, but not as a static member.
    pub(super) fn with_valid_instance_id(mut self) -> Self {
        let is_valid = |character: char| character.is_ascii_alphanumeric() || "._-".contains(character);
        if let Some(id) = &self.group_instance_id
            && (id.is_empty() || id.len() > INSTANCE_ID_BYTES_MAX || !id.chars().all(is_valid))
        {
            tracing::warn!(
                target: LOG_TARGET, group_instance_id = id,
                "Kafka does not accept this group instance id: joining without one"
            );
            self.group_instance_id = None;
        }
        self
    }
}

/// Converts a duration to the milliseconds of a request.
pub(crate) fn millis(duration: Duration) -> i32 {
    i32::try_from(duration.as_millis()).unwrap_or(i32::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_instance_id_that_kafka_refuses_is_removed() {
        let check = |id: &str, kept: bool| {
            let mut config = PortConfig::new("client", "group", Vec::new());
            config.group_instance_id = Some(id.to_owned());
            assert_eq!(config.with_valid_instance_id().group_instance_id.is_some(), kept, "{id:?}");
        };
        check("node-1-logs.parse_0", true);
        check("node-1-my logs-0", false);
        check("", false);
        check(&"x".repeat(249), true);
        check(&"x".repeat(250), false);
    }
}
