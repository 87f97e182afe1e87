//! The health of the cluster, moves of replicas, elections of leaders, the controllers, and invitations of brokers.

use std::collections::BTreeSet;
use std::fmt;
use std::num::NonZeroUsize;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::error::ClusterProblem;

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct ClusterHealth {
    pub cluster_id: String,
    /// Null while there is no controller.
    pub controller: Option<i32>,
    /// Absent in the response of release 0.2.
    pub level: Option<ClusterLevel>,
    pub brokers: Vec<BrokerHealth>,
    pub partitions: usize,
    pub without_leader: Affected,
    pub under_replicated: Affected,
    /// These partitions refuse producers with acks=all.
    pub under_min_in_sync: Affected,
    pub moving: Affected,
    pub few_replicas: FewReplicas,
    /// Bytes per second that a broker may copy for moves: the lowest limit of all brokers.
    pub throttle: Option<u64>,
    /// The problems, the worst first.
    pub problems: Vec<ClusterProblem>,
    /// Risks that need no action now: the cluster is healthy in spite of them.
    pub warnings: Vec<ClusterProblem>,
}

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct BrokerHealth {
    pub id: i32,
    /// Address for clients.
    pub address: Option<String>,
    /// Address for other brokers.
    pub inter_broker: Option<String>,
    pub rack: Option<String>,
    /// `alive`, `fenced` or `unregistered`.
    pub state: String,
    pub is_controller: bool,
    /// True if it votes on the metadata.
    pub is_voter: bool,
    /// Number of partitions that it leads.
    pub leads: usize,
    pub replicas: usize,
    /// Log dirs that refuse records.
    pub unwritable_log_dirs: Vec<UnwritableLogDir>,
}

/// The state of a broker that serves.
pub const ALIVE: &str = "alive";
/// The controller gets no heartbeats from the broker, or it is stopping.
pub const FENCED: &str = "fenced";
/// The broker was unregistered, or has not finished joining the cluster.
pub const UNREGISTERED: &str = "unregistered";

/// The partitions with a problem: their number, and the first of them.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Affected {
    pub count: usize,
    pub partitions: Vec<PartitionHealth>,
}

/// Topics with fewer replicas than a new topic gets, because there were fewer brokers when they were created.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct FewReplicas {
    /// Number of replicas of a new topic.
    pub wanted: usize,
    pub count: usize,
    /// The first of them.
    pub topics: Vec<String>,
}

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct PartitionHealth {
    pub topic: String,
    pub partition: i32,
    pub leader: Option<i32>,
    pub replicas: Vec<i32>,
    pub in_sync: Vec<i32>,
    /// The replicas after the move that is under way.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub to: Option<Vec<i32>>,
}

/// The level of a cluster, and the brokers that keep it below that of this release.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct ClusterLevel {
    pub current: i32,
    /// The level of this broker's release.
    pub supported: i32,
    /// Brokers that had an older release when they last started, or have not finished their start.
    pub older_brokers: Vec<i32>,
    /// Brokers whose `cluster.level.max` is lower.
    pub deferring_brokers: Vec<i32>,
}

impl ClusterLevel {
    /// Returns what it takes to raise the level; none if no broker holds it back.
    pub fn remedy(&self) -> Option<String> {
        let names = |ids: &[i32]| {
            let noun = if ids.len() == 1 { "broker" } else { "brokers" };
            format!("{noun} {}", ids.iter().map(ToString::to_string).collect::<Vec<_>>().join(", "))
        };
        let mut steps = Vec::new();
        if !self.older_brokers.is_empty() {
            steps.push(format!("upgrade and start {}", names(&self.older_brokers)));
        }
        if !self.deferring_brokers.is_empty() {
            steps.push(format!("restart {} without cluster.level.max", names(&self.deferring_brokers)));
        }
        (!steps.is_empty()).then(|| steps.join(", and "))
    }
}

/// A log dir that refuses appends.
// Brokers send it to each other with bincode, so its fields must not change.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct UnwritableLogDir {
    pub path: String,
    pub free_bytes: u64,
    /// The error after which the log dir went offline. Without one, its disk is full.
    pub error: Option<String>,
}

impl fmt::Display for UnwritableLogDir {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { path, free_bytes, error } = self;
        match error {
            Some(error) => write!(f, "log dir {path} has failed ({error})"),
            None => write!(f, "the disk of log dir {path} is full ({} MiB are left)", free_bytes >> 20),
        }
    }
}

/// A topic, or one partition of it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Partitions {
    pub topic: String,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub partition: Option<i32>,
}

/// The goal of planned moves.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum Goal {
    /// The broker with this id has no replicas.
    Empty(i32),
    /// All brokers have their fair share.
    Balance,
    Onto {
        partitions: Vec<Partitions>,
        brokers: Vec<i32>,
    },
    /// Each partition has `count` replicas.
    Replicas {
        /// Empty stands for all partitions.
        #[serde(default)]
        partitions: Vec<Partitions>,
        count: NonZeroUsize,
    },
}

#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct Plan {
    pub moves: Vec<Move>,
    pub brokers: Vec<BrokerShare>,
    /// The number of replicas that have to be copied.
    pub copies: usize,
}

#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
pub struct Move {
    pub topic: String,
    pub partition: i32,
    #[serde(default)]
    pub from: Vec<i32>,
    /// The preferred leader first.
    pub to: Vec<i32>,
}

/// The number of replicas and leaders on a broker, each before and after the moves.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct BrokerShare {
    pub id: i32,
    pub replicas: [usize; 2],
    pub leaders: [usize; 2],
}

#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct StartRequest {
    pub moves: Vec<Move>,
    /// Bytes per second on each broker.
    #[serde(default)]
    pub throttle: Option<i64>,
}

#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct ElectRequest {
    /// None stands for all partitions.
    #[serde(default)]
    pub partitions: Option<Vec<Partitions>>,
    #[serde(default)]
    pub unclean: bool,
}

/// The result of an operation that succeeds or fails for each partition separately.
#[derive(Debug, Default, Serialize, Deserialize, JsonSchema)]
pub struct Outcomes {
    pub done: usize,
    pub refused: Vec<Refusal>,
}

#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct Refusal {
    pub topic: String,
    pub partition: i32,
    pub error: String,
}

#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct Controllers {
    pub voters: Vec<i32>,
    /// The controllers that an operator has chosen. None if the cluster chooses them.
    pub chosen: Option<BTreeSet<i32>>,
}

#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct ChooseRequest {
    /// If empty, the cluster chooses the controllers.
    pub controllers: BTreeSet<i32>,
}

/// An invitation of a new broker.
// It has no `Debug`, which would show the token.
#[derive(Serialize, Deserialize, JsonSchema)]
pub struct Invitation {
    /// For `millstream up --secure --join`. It is valid once, for an hour.
    pub token: String,
}

#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct RemoveBrokerParameters {
    /// True if a new broker will take the id and the replicas.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub replaced: bool,
}
