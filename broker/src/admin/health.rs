//! The health of a cluster: its brokers, the partitions with problems, and what to do about them. Pure.

mod problems;

use std::collections::{BTreeMap, BTreeSet};

use serde::Serialize;

pub(crate) use self::problems::list;
use self::problems::{problems, warnings};
use super::UnwritableLogDir;
use crate::config::{BrokerConfig, DynamicBrokerConfig, TopicConfig};
use crate::ids::{BrokerId, PartitionIndex, TopicIdPartition, TopicName};
use crate::metadata::{ClusterLevel, ManagedTopics, MetadataImage, PartitionImage, replication_factor};
use crate::own_problems::Problem;
use crate::security::{brokers_with_authority, has_authority};

/// Most partitions with a problem that are listed. All of them are counted.
const NAMED_MAX: usize = 100;

/// Observations that are not part of the metadata.
#[derive(Default)]
pub(crate) struct Observations {
    /// `None` if there is no controller. Then the metadata can't be changed.
    pub(crate) controller: Option<BrokerId>,
    pub(crate) voters: Vec<BrokerId>,
    /// Brokers that don't answer. Brokers are queried only while there is no controller. Otherwise, the controller
    /// notices.
    pub(crate) unreachable: BTreeSet<BrokerId>,
    pub(crate) unwritable: BTreeMap<BrokerId, Vec<UnwritableLogDir>>,
}

#[derive(Debug, Clone, Serialize)]
pub struct ClusterHealth {
    pub cluster_id: String,
    /// `None` while there is no controller.
    pub controller: Option<BrokerId>,
    pub level: ClusterLevel,
    pub brokers: Vec<BrokerHealth>,
    pub partitions: usize,
    pub without_leader: Affected,
    pub under_replicated: Affected,
    /// These partitions refuse producers with acks=all.
    pub under_min_in_sync: Affected,
    pub moving: Affected,
    pub few_replicas: FewReplicas,
    /// Bytes per second that a broker may copy for moves: the lowest limit of all brokers.
    pub throttle: Option<i64>,
    #[serde(skip)]
    has_chosen_voters: bool,
    /// A new broker needs a token.
    #[serde(skip)]
    needs_token: bool,
    /// The problems, the worst first.
    pub problems: Vec<Problem>,
    /// Risks that need no action now: the cluster is healthy in spite of them.
    pub warnings: Vec<Problem>,
}

#[derive(Debug, Clone, Serialize)]
pub struct BrokerHealth {
    pub id: BrokerId,
    /// Address for clients.
    pub address: Option<String>,
    /// Address for other brokers.
    pub inter_broker: Option<String>,
    pub rack: Option<String>,
    pub state: BrokerState,
    pub is_controller: bool,
    /// True if it votes on the metadata.
    pub is_voter: bool,
    /// Number of partitions that it leads.
    pub leads: usize,
    pub replicas: usize,
    /// Log dirs that refuse records.
    pub unwritable_log_dirs: Vec<UnwritableLogDir>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum BrokerState {
    Alive,
    /// The controller gets no heartbeats from it, or it is stopping.
    Fenced,
    /// It was unregistered, or has not finished joining the cluster.
    Unregistered,
}

/// The partitions with a problem: their number, and the first of them.
#[derive(Debug, Clone, Default, Serialize)]
pub struct Affected {
    pub count: usize,
    pub partitions: Vec<PartitionHealth>,
}

/// Topics with fewer replicas than a new topic gets, because there were fewer brokers when they were created.
#[derive(Debug, Clone, Default, Serialize)]
pub struct FewReplicas {
    /// Number of replicas of a new topic.
    pub wanted: usize,
    pub count: usize,
    /// The first of them.
    pub topics: Vec<TopicName>,
    /// Another topic has more replicas, and keeps them.
    #[serde(skip)]
    others_have_more: bool,
}

#[derive(Debug, Clone, Serialize)]
pub struct PartitionHealth {
    pub topic: TopicName,
    pub partition: PartitionIndex,
    pub leader: Option<BrokerId>,
    pub replicas: Vec<BrokerId>,
    pub in_sync: Vec<BrokerId>,
    /// The replicas after the move that is under way.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub to: Option<Vec<BrokerId>>,
}

impl Affected {
    fn add(&mut self, partition: impl FnOnce() -> PartitionHealth) {
        self.count += 1;
        if self.partitions.len() < NAMED_MAX {
            self.partitions.push(partition());
        }
    }
}

impl FewReplicas {
    fn of_new_topics(image: &MetadataImage, config: &BrokerConfig) -> Self {
        let wanted = replication_factor(image, image.defaults(config).replication_factor());
        let wanted = usize::try_from(wanted).unwrap_or(1).min(image.brokers().count());
        Self { wanted, ..Self::default() }
    }

    /// `least` is the lowest number of replicas of the topic's partitions, after the moves that are under way.
    fn look_at(&mut self, topic: &TopicName, least: usize) {
        self.others_have_more |= least > self.wanted;
        if least < self.wanted {
            self.count += 1;
            if self.topics.len() < NAMED_MAX {
                self.topics.push(topic.clone());
            }
        }
    }
}

impl ClusterHealth {
    pub(crate) fn new(
        image: &MetadataImage,
        seen: &Observations,
        config: &BrokerConfig,
        managed: ManagedTopics,
    ) -> Self {
        let mut health = Self {
            cluster_id: image.cluster_id().to_string(),
            controller: seen.controller,
            level: image.cluster_level(),
            brokers: Vec::new(),
            partitions: image.partition_count(),
            without_leader: Affected::default(),
            under_replicated: Affected::default(),
            under_min_in_sync: Affected::default(),
            moving: Affected::default(),
            few_replicas: FewReplicas::of_new_topics(image, config),
            throttle: throttle(image),
            has_chosen_voters: image.chosen_voters().is_some(),
            needs_token: has_authority(image),
            problems: Vec::new(),
            warnings: Vec::new(),
        };
        let loads = health.look_at_partitions(image, config, managed);
        let members = image.members().map(|member| member.id).chain(image.brokers().map(|broker| broker.id));
        let mut ids: Vec<BrokerId> = members.chain(loads.keys().copied()).collect();
        ids.sort_unstable();
        ids.dedup();
        health.brokers = ids
            .into_iter()
            .map(|id| {
                let broker = image.broker(id);
                let (replicas, leads) = loads.get(&id).copied().unwrap_or_default();
                BrokerHealth {
                    id,
                    address: broker.map(|broker| format!("{}:{}", broker.host, broker.port)),
                    inter_broker: image.member(id).map(|member| member.address.clone()),
                    rack: broker.and_then(|broker| broker.rack.clone()),
                    state: match broker {
                        None => BrokerState::Unregistered,
                        Some(_) if image.is_alive(id) && !seen.unreachable.contains(&id) => {
                            BrokerState::Alive
                        }
                        Some(_) => BrokerState::Fenced,
                    },
                    is_controller: health.controller == Some(id),
                    is_voter: seen.voters.contains(&id),
                    leads,
                    replicas,
                    unwritable_log_dirs: seen.unwritable.get(&id).cloned().unwrap_or_default(),
                }
            })
            .collect();
        health.problems = problems(&health);
        health.warnings = warnings(&health, &brokers_with_authority(image));
        health
    }

    /// Returns how many replicas each broker has, and how many partitions it leads.
    fn look_at_partitions(
        &mut self,
        image: &MetadataImage,
        config: &BrokerConfig,
        managed: ManagedTopics,
    ) -> BTreeMap<BrokerId, (usize, usize)> {
        let mut loads: BTreeMap<BrokerId, (usize, usize)> = BTreeMap::new();
        let mut topics: Vec<_> = image.topics().collect();
        topics.sort_unstable_by_key(|topic| &topic.name);
        for topic in topics {
            let defaults = image.defaults_of(topic.name.as_str(), config, managed);
            let min_in_sync = TopicConfig::effective(&topic.configs, defaults).min_insync_replicas;
            let min_in_sync = usize::try_from(min_in_sync).unwrap_or(0);
            let mut least = usize::MAX;
            for (index, partition) in topic.partitions() {
                let moving = image.reassignment(&TopicIdPartition { topic_id: topic.id, partition: index });
                let leader = image.leader_of(partition);
                let PartitionImage { replicas, isr, .. } = &**partition;
                let described = || PartitionHealth {
                    topic: topic.name.clone(),
                    partition: index,
                    leader,
                    replicas: replicas.to_vec(),
                    in_sync: isr.to_vec(),
                    to: moving.map(|moving| moving.to.to_vec()),
                };
                least = least.min(moving.map_or(replicas.len(), |moving| moving.to.len()));
                replicas.iter().for_each(|id| loads.entry(*id).or_default().0 += 1);
                leader.into_iter().for_each(|id| loads.entry(id).or_default().1 += 1);
                // Replicas that a move adds need not be in sync yet, as in Kafka.
                let adding = moving.map_or(0, |moving| moving.adding().count());
                if leader.is_none() {
                    self.without_leader.add(described);
                }
                if isr.len() < replicas.len() - adding || (leader.is_none() && replicas.len() > 1) {
                    self.under_replicated.add(described);
                }
                if isr.len() < min_in_sync.min(replicas.len() - adding) {
                    self.under_min_in_sync.add(described);
                }
                if moving.is_some() {
                    self.moving.add(described);
                }
            }
            if !managed.contains(topic) {
                self.few_replicas.look_at(&topic.name, least);
            }
        }
        loads
    }
}

fn throttle(image: &MetadataImage) -> Option<i64> {
    let all = image.broker_configs(None);
    let rates = image.brokers().flat_map(|broker| {
        let config = DynamicBrokerConfig::effective(image.broker_configs(Some(broker.id)), all);
        [config.leader_replication_throttled_rate, config.follower_replication_throttled_rate]
    });
    rates.min().filter(|rate| *rate != i64::MAX)
}

#[cfg(test)]
mod tests;
