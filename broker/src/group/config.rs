//! The configuration and the limits of groups.

use std::time::Duration;

use super::assignor::Assignor;
use crate::config::{BrokerConfig, MigrationPolicy};

/// The topic that stores groups and their offsets.
pub(crate) const OFFSETS_TOPIC: &str = "__consumer_offsets";

/// Settings of the group coordinator. Each field's comment names its broker setting.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct GroupConfig {
    /// `group.min.session.timeout.ms`
    pub min_session_timeout_ms: i32,
    /// `group.max.session.timeout.ms`
    pub max_session_timeout_ms: i32,
    /// `group.initial.rebalance.delay.ms`: how long an empty group waits for more members after the first one.
    pub initial_rebalance_delay: Duration,
    /// `group.max.size`. Kafka has no limit by default. A limit keeps one group from using all memory.
    pub max_size: usize,
    /// `group.consumer.max.size`
    pub consumer_max_size: usize,
    /// `group.consumer.session.timeout.ms`. Used only until the configurations of groups are known.
    pub consumer_session_timeout: Duration,
    /// `group.consumer.assignors`. The first is the default.
    pub assignors: Vec<Assignor>,
    /// `group.consumer.migration.policy`
    pub migration_policy: MigrationPolicy,
    /// `offset.metadata.max.bytes`
    pub offset_metadata_max_bytes: usize,
    /// `offsets.retention.minutes`
    pub offsets_retention: Duration,
    /// `offsets.retention.check.interval.ms`
    pub offsets_retention_check_interval: Duration,
}

/// Longest time that a client waits for an append. It then gets an error and retries, here or at the next
/// coordinator. Later requests on its connection wait, too. Corresponds to Kafka's `offsets.commit.timeout.ms`.
pub(super) const APPEND_TIME_MAX: Duration = Duration::from_secs(5);

/// How long a new member with a parked JoinGroup counts as alive: it can't send heartbeats yet.
pub(super) const NEW_MEMBER_JOIN_TIMEOUT: Duration = Duration::from_secs(5 * 60);

/// Limit per group of members that have received an id and not joined with it.
pub(super) const PENDING_MEMBERS_MAX: usize = 10_000;

/// Limit for the client's name within a member id. The id is stored even if the client never joins with it.
pub(super) const MEMBER_ID_PREFIX_BYTES_MAX: usize = 256;

/// Limit for all protocols of one member. The group's record must fit into one batch anyway.
pub(super) const MEMBER_PROTOCOLS_BYTES_MAX: usize = 1 << 20;

/// Limit for the protocols of all members of a group, which the leader receives in one response.
pub(super) const GROUP_PROTOCOLS_BYTES_MAX: usize = 64 << 20;

/// Limit for the subscription of a member of a consumer group, whose record must fit into one append.
pub(super) const PROFILE_BYTES_MAX: usize = 800_000;

/// Limit for names that clients choose. Records can store names of up to 32,767 bytes.
pub(super) const NAME_BYTES_MAX: usize = 32_000;

/// Limit of groups per partition of `__consumer_offsets`.
pub(super) const GROUPS_MAX: usize = 1 << 16;

/// Limit of offsets in open transactions per partition of `__consumer_offsets`.
pub(super) const PENDING_OFFSETS_MAX: usize = 1 << 20;

/// How long earlier epochs of a transactional producer are refused. No request is delayed for longer.
pub(super) const FENCE_TIME: Duration = Duration::from_secs(60 * 60);

/// Limit of producers whose earlier epochs are refused, per partition of `__consumer_offsets`.
pub(super) const FENCED_PRODUCERS_MAX: usize = 1 << 16;

impl GroupConfig {
    pub fn new(config: &BrokerConfig) -> Self {
        let millis = |ms: i64| Duration::from_millis(ms.unsigned_abs());
        Self {
            min_session_timeout_ms: config.group_min_session_timeout_ms,
            max_session_timeout_ms: config.group_max_session_timeout_ms,
            initial_rebalance_delay: millis(config.group_initial_rebalance_delay_ms.into()),
            max_size: config.group_max_size.unsigned_abs() as usize,
            consumer_max_size: config.group_consumer_max_size.unsigned_abs() as usize,
            consumer_session_timeout: millis(config.group_consumer_session_timeout_ms.into()),
            assignors: config
                .group_consumer_assignors
                .iter()
                .filter_map(|name| Assignor::from_name(name))
                .collect(),
            migration_policy: config.group_consumer_migration_policy,
            offset_metadata_max_bytes: config.offset_metadata_max_bytes.unsigned_abs() as usize,
            offsets_retention: millis(i64::from(config.offsets_retention_minutes) * 60_000),
            offsets_retention_check_interval: millis(config.offsets_retention_check_interval_ms),
        }
    }
}

impl Default for GroupConfig {
    fn default() -> Self {
        Self::new(&BrokerConfig::default())
    }
}
