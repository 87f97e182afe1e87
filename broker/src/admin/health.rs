//! The health of a cluster: its brokers, the partitions with problems, and what to do about them. Pure.

mod problems;

use std::collections::{BTreeMap, BTreeSet};

use millstream_api::cluster::{
    ALIVE, Affected, BrokerHealth, ClusterHealth, FENCED, FewReplicas, PartitionHealth, UNREGISTERED,
};

pub(crate) use self::problems::list;
use self::problems::{RemedyFacts, problems, warnings};
use super::UnwritableLogDir;
use crate::config::{BrokerConfig, DynamicBrokerConfig, TopicConfig};
use crate::ids::{BrokerId, TopicIdPartition};
use crate::metadata::{ManagedTopics, MetadataImage, PartitionImage, replication_factor};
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

fn add(affected: &mut Affected, partition: impl FnOnce() -> PartitionHealth) {
    affected.count += 1;
    if affected.partitions.len() < NAMED_MAX {
        affected.partitions.push(partition());
    }
}

fn replicas_of_new_topics(image: &MetadataImage, config: &BrokerConfig) -> usize {
    let wanted = replication_factor(image, image.defaults(config).replication_factor());
    usize::try_from(wanted).unwrap_or(1).min(image.brokers().count())
}

pub(crate) fn cluster_health(
    image: &MetadataImage,
    seen: &Observations,
    config: &BrokerConfig,
    managed: ManagedTopics,
) -> ClusterHealth {
    let mut health = ClusterHealth {
        cluster_id: image.cluster_id().to_string(),
        controller: seen.controller.map(|id| id.0),
        level: Some(image.cluster_level()),
        partitions: image.partition_count(),
        few_replicas: FewReplicas { wanted: replicas_of_new_topics(image, config), ..FewReplicas::default() },
        throttle: throttle(image),
        ..ClusterHealth::default()
    };
    let mut facts = RemedyFacts {
        has_chosen_voters: image.chosen_voters().is_some(),
        needs_token: has_authority(image),
        others_have_more: false,
    };
    let loads = look_at_partitions(&mut health, &mut facts, image, config, managed);
    let members = image.members().map(|member| member.id).chain(image.brokers().map(|broker| broker.id));
    let ids: BTreeSet<BrokerId> = members.chain(loads.keys().copied()).collect();
    health.brokers = ids
        .into_iter()
        .map(|id| {
            let broker = image.broker(id);
            let (replicas, leads) = loads.get(&id).copied().unwrap_or_default();
            BrokerHealth {
                id: id.0,
                address: broker.map(|broker| format!("{}:{}", broker.host, broker.port)),
                inter_broker: image.member(id).map(|member| member.address.clone()),
                rack: broker.and_then(|broker| broker.rack.clone()),
                state: match broker {
                    None => UNREGISTERED.to_owned(),
                    Some(_) if image.is_alive(id) && !seen.unreachable.contains(&id) => ALIVE.to_owned(),
                    Some(_) => FENCED.to_owned(),
                },
                is_controller: seen.controller == Some(id),
                is_voter: seen.voters.contains(&id),
                leads,
                replicas,
                unwritable_log_dirs: seen.unwritable.get(&id).cloned().unwrap_or_default(),
            }
        })
        .collect();
    health.problems = problems(&health, facts);
    health.warnings = warnings(&health, &brokers_with_authority(image));
    health
}

/// Returns how many replicas each broker has, and how many partitions it leads.
fn look_at_partitions(
    health: &mut ClusterHealth,
    facts: &mut RemedyFacts,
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
        // The lowest number of replicas of the partitions, after the moves that are under way.
        let mut least = usize::MAX;
        for (index, partition) in topic.partitions() {
            let moving = image.reassignment(&TopicIdPartition { topic_id: topic.id, partition: index });
            let leader = image.leader_of(partition);
            let PartitionImage { replicas, isr, .. } = &**partition;
            let described = || PartitionHealth {
                topic: topic.name.to_string(),
                partition: index.0,
                leader: leader.map(|id| id.0),
                replicas: numbers(replicas),
                in_sync: numbers(isr),
                to: moving.map(|moving| numbers(&moving.to)),
            };
            least = least.min(moving.map_or(replicas.len(), |moving| moving.to.len()));
            replicas.iter().for_each(|id| loads.entry(*id).or_default().0 += 1);
            leader.into_iter().for_each(|id| loads.entry(id).or_default().1 += 1);
            // Replicas that a move adds need not be in sync yet, as in Kafka.
            let adding = moving.map_or(0, |moving| moving.adding().count());
            if leader.is_none() {
                add(&mut health.without_leader, described);
            }
            if isr.len() < replicas.len() - adding || (leader.is_none() && replicas.len() > 1) {
                add(&mut health.under_replicated, described);
            }
            if isr.len() < min_in_sync.min(replicas.len() - adding) {
                add(&mut health.under_min_in_sync, described);
            }
            if moving.is_some() {
                add(&mut health.moving, described);
            }
        }
        if !managed.contains(topic) {
            let few = &mut health.few_replicas;
            facts.others_have_more |= least > few.wanted;
            if least < few.wanted {
                few.count += 1;
                if few.topics.len() < NAMED_MAX {
                    few.topics.push(topic.name.to_string());
                }
            }
        }
    }
    loads
}

fn numbers(ids: &[BrokerId]) -> Vec<i32> {
    ids.iter().map(|id| id.0).collect()
}

fn throttle(image: &MetadataImage) -> Option<u64> {
    let all = image.broker_configs(None);
    let rates = image.brokers().flat_map(|broker| {
        let config = DynamicBrokerConfig::effective(image.broker_configs(Some(broker.id)), all);
        [config.leader_replication_throttled_rate, config.follower_replication_throttled_rate]
    });
    rates.min().filter(|rate| *rate != i64::MAX)?.try_into().ok()
}

#[cfg(test)]
mod tests;
