//! Requests about the replicas of partitions: leader elections, reassignments and log dirs.

pub(super) mod alter_partition_reassignments;
pub(super) mod alter_replica_log_dirs;
pub(super) mod describe_log_dirs;
pub(super) mod elect_leaders;
pub(super) mod list_partition_reassignments;
