//! Requests about the cluster: its brokers, voters, features and API versions.

pub(super) mod add_raft_voter;
pub(super) mod api_versions;
pub(super) mod describe_cluster;
pub(super) mod describe_quorum;
pub(super) mod remove_raft_voter;
pub(super) mod unregister_broker;
pub(super) mod update_features;
