//! The faults of a cluster that can delay its producers.

use std::collections::BTreeMap;

use millstream_base::ids::BrokerId;

/// The health of the brokers and of some topics, as this node knows it now.
#[derive(Debug, Clone, Default)]
pub struct Health {
    /// True if this node has lost contact with the cluster, so that the rest may be out of date.
    pub is_cut_off: bool,
    /// The brokers that the cluster has fenced, each with the address at which this node reaches it, if that is known.
    pub fenced: BTreeMap<BrokerId, Option<String>>,
    pub topics: BTreeMap<String, TopicHealth>,
}

#[derive(Debug, Clone, Copy)]
pub struct TopicHealth {
    /// The sum of the leader epochs of the partitions. It grows with each election.
    pub leader_epochs: i64,
    /// False if a partition refuses records: it has no leader, too few replicas in sync, or no usable disk.
    pub is_writable: bool,
}
