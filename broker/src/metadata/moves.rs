//! Plans reassignments: moves as few replicas as possible, and spreads them over brokers and racks as evenly as that
//! allows.
//!
//! The planner has no side effects. It changes the number of replicas only if that is the goal. Replicas on brokers
//! that are not alive stay, unless the goal is to empty such a broker. A partition that is being reassigned counts
//! with its new replicas.

mod replication_factor;

use std::collections::{BTreeMap, BTreeSet};
use std::num::NonZeroUsize;
use std::ops::Range;
use std::sync::Arc;

use millstream_base::gather::Gather as _;

use super::command::counted;
use super::image::{MetadataImage, TopicImage};
use super::internal_topics::ManagedTopics;
use crate::ids::{BrokerId, PartitionIndex, TopicIdPartition, TopicName};

/// The most passes that swap preferred leaders. Each pass finds fewer swaps.
const LEADER_PASSES_MAX: usize = 10;

/// A topic, or one partition of it.
type Named = (String, Option<PartitionIndex>);

/// The goal of a plan.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum MoveGoal {
    /// Remove all replicas from this broker.
    Empty(BrokerId),
    /// Spread the replicas evenly over the brokers that are alive.
    Balance,
    /// Move topics, or single partitions of them, so that all their replicas are on these brokers.
    Onto { partitions: Vec<Named>, brokers: Vec<BrokerId> },
    /// Change the number of replicas of the partitions. An empty list selects all partitions.
    Replicas { partitions: Vec<Named>, count: NonZeroUsize },
}

/// A partition with its current and its planned replicas, the preferred leader first.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PlannedMove {
    pub topic: TopicName,
    pub partition: PartitionIndex,
    pub from: Vec<BrokerId>,
    pub to: Vec<BrokerId>,
}

impl PlannedMove {
    /// Returns the replicas that must be copied to new brokers.
    pub fn adding(&self) -> impl Iterator<Item = BrokerId> {
        self.to.iter().copied().filter(|id| !self.from.contains(id))
    }
}

/// The number of replicas on a broker, and the number of partitions for which it is the preferred leader.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Load {
    pub replicas: usize,
    pub leaders: usize,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct MovePlan {
    pub moves: Vec<PlannedMove>,
    /// The load of each broker before and after the moves.
    pub loads: BTreeMap<BrokerId, (Load, Load)>,
}

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum PlanError {
    #[error("broker {0} does not exist: `millstream cluster status` lists the brokers")]
    UnknownBroker(BrokerId),
    #[error("can't move replicas to broker {0}: it is not running; start it first")]
    BrokerAway(BrokerId),
    #[error("topic {0} does not exist: `millstream topic list` lists the topics")]
    UnknownTopic(String),
    #[error("topic {topic} has no partition {partition}")]
    UnknownPartition { topic: TopicName, partition: PartitionIndex },
    #[error(
        "partitions of {topic} have {}, but only {} can take them: add or start a broker first, name more \
         brokers, or reduce the topic's replicas with --replicas",
        counted(replicas, "replica"),
        counted(brokers, "broker")
    )]
    TooFewBrokers { topic: TopicName, replicas: usize, brokers: usize },
    #[error(
        "partitions of {topic} have {replicas} replicas, but without broker {emptied} only {} can take \
         them: add or start a broker first; if its disk is lost, `millstream cluster remove {emptied} \
         --replaced` frees its number for a new one; or, to continue with fewer, stop broker {emptied}, run \
         `millstream cluster move --replicas {brokers}`, and then this command again",
        counted(brokers, "broker")
    )]
    TooFewLeft { emptied: BrokerId, topic: TopicName, replicas: usize, brokers: usize },
    #[error(
        "partitions of {topic} are on broker {emptied}, and no other broker can take them: add or start a \
         broker first; if the disk of broker {emptied} is lost, `millstream cluster remove {emptied} \
         --replaced` frees its number for a new one"
    )]
    NoneLeft { emptied: BrokerId, topic: TopicName },
    #[error(
        "{wanted} replicas need as many brokers, but only {} can take them: add or start a broker first, or \
         ask for fewer replicas",
        counted(brokers, "broker")
    )]
    TooManyReplicas { wanted: NonZeroUsize, brokers: usize },
}

/// Returns the moves that come closest to the goal.
pub fn plan_moves(
    image: &MetadataImage,
    managed: ManagedTopics,
    goal: &MoveGoal,
) -> Result<MovePlan, PlanError> {
    let mut planner = Planner::new(image, managed);
    match goal {
        MoveGoal::Empty(broker) => planner.empty(*broker)?,
        MoveGoal::Balance => planner.balance(),
        MoveGoal::Onto { partitions, brokers } => planner.put_onto(partitions, brokers)?,
        MoveGoal::Replicas { partitions, count } => planner.set_replicas(partitions, *count)?,
    }
    Ok(planner.plan())
}

/// A partition with its replicas before the plan and so far.
struct Partition {
    /// The index of its topic in `Planner::topics`.
    topic: usize,
    index: PartitionIndex,
    before: Vec<BrokerId>,
    now: Vec<BrokerId>,
}

struct Planner<'a> {
    image: &'a MetadataImage,
    managed: ManagedTopics,
    topics: Vec<&'a Arc<TopicImage>>,
    partitions: Vec<Partition>,
    /// The brokers that may receive replicas.
    targets: BTreeSet<BrokerId>,
    loads: BTreeMap<BrokerId, Load>,
    /// For each topic, the number of replicas on each broker.
    of_topic: Vec<BTreeMap<BrokerId, usize>>,
    loads_before: BTreeMap<BrokerId, Load>,
}

impl<'a> Planner<'a> {
    fn new(image: &'a MetadataImage, managed: ManagedTopics) -> Self {
        let mut topics: Vec<_> = image.topics().collect();
        topics.sort_unstable_by_key(|topic| &topic.name);
        let mut partitions = Vec::with_capacity(image.partition_count());
        let mut loads: BTreeMap<_, _> = image.brokers().map(|broker| (broker.id, Load::default())).gather();
        let mut of_topic = vec![BTreeMap::new(); topics.len()];
        for (at, topic) in topics.iter().enumerate() {
            for (index, partition) in topic.partitions() {
                let moving = image.reassignment(&TopicIdPartition { topic_id: topic.id, partition: index });
                let replicas = moving.map_or(&partition.replicas, |moving| &moving.to).to_vec();
                for id in &replicas {
                    loads.entry(*id).or_default().replicas += 1;
                    *of_topic[at].entry(*id).or_default() += 1;
                }
                loads.entry(replicas[0]).or_default().leaders += 1;
                partitions.push(Partition { topic: at, index, before: replicas.clone(), now: replicas });
            }
        }
        let targets = image.alive_brokers().map(|broker| broker.id).gather();
        Self { image, managed, topics, partitions, targets, loads_before: loads.clone(), loads, of_topic }
    }

    fn empty(&mut self, broker: BrokerId) -> Result<(), PlanError> {
        // A broker that was removed may still have replicas.
        self.loads.get(&broker).ok_or(PlanError::UnknownBroker(broker))?;
        self.targets.remove(&broker);
        let affected: Vec<usize> =
            (0..self.partitions.len()).filter(|at| self.partitions[*at].now.contains(&broker)).collect();
        for at in &affected {
            self.confine(*at, |id| id != broker).map_err(|error| match error {
                PlanError::TooFewBrokers { topic, brokers: 0, .. } => {
                    PlanError::NoneLeft { emptied: broker, topic }
                }
                PlanError::TooFewBrokers { topic, replicas, brokers } => {
                    PlanError::TooFewLeft { emptied: broker, topic, replicas, brokers }
                }
                other => other,
            })?;
        }
        self.spread_leaders(&affected);
        Ok(())
    }

    fn put_onto(&mut self, partitions: &[Named], brokers: &[BrokerId]) -> Result<(), PlanError> {
        for id in brokers {
            self.image.broker(*id).ok_or(PlanError::UnknownBroker(*id))?;
            if !self.targets.contains(id) {
                return Err(PlanError::BrokerAway(*id));
            }
        }
        self.targets = brokers.iter().copied().collect();
        let mut spread = Vec::new();
        for named in partitions {
            for at in self.indexes_of(named)? {
                if named.1.is_some() && self.partitions[at].now.len() == self.targets.len() {
                    // The operator has named one partition and exactly as many brokers as it has replicas, so their
                    // order selects the preferred leader too.
                    self.replace_all(at, brokers);
                } else {
                    self.confine(at, |id| brokers.contains(&id))?;
                    spread.push(at);
                }
            }
        }
        self.spread_leaders(&spread);
        Ok(())
    }

    /// Returns the indexes in `partitions` of a topic or partition.
    fn indexes_of(&self, (name, partition): &Named) -> Result<Range<usize>, PlanError> {
        let topic = self.topics.binary_search_by(|topic| topic.name.as_str().cmp(name));
        let topic = topic.map_err(|_| PlanError::UnknownTopic(name.clone()))?;
        let first = self.partitions.partition_point(|partition| partition.topic < topic);
        let count = self.topics[topic].partitions.len();
        let Some(partition) = *partition else { return Ok(first..first + count) };
        let index = usize::try_from(partition.0).ok().filter(|index| *index < count);
        let topic = self.topics[topic].name.clone();
        let at = first + index.ok_or(PlanError::UnknownPartition { topic, partition })?;
        Ok(at..at + 1)
    }

    /// Moves the replicas on brokers for which `may_stay` returns false.
    fn confine(&mut self, at: usize, may_stay: impl Fn(BrokerId) -> bool) -> Result<(), PlanError> {
        for position in 0..self.partitions[at].now.len() {
            if may_stay(self.partitions[at].now[position]) {
                continue;
            }
            let Some(to) = self.best_target(at, position, |_| true) else {
                let Partition { topic, now, .. } = &self.partitions[at];
                let topic = self.topics[*topic].name.clone();
                let (replicas, brokers) = (now.len(), self.targets.len());
                return Err(PlanError::TooFewBrokers { topic, replicas, brokers });
            };
            self.replace(at, position, to);
        }
        Ok(())
    }

    /// Moves replicas until every broker that is alive has its share, rounded up or down. No other replica moves.
    fn balance(&mut self) {
        let total: usize = self.targets.iter().map(|id| self.loads[id].replicas).sum();
        let brokers = self.targets.len().max(1);
        let (least, most) = (total / brokers, total.div_ceil(brokers));
        // The first passes only make moves that also spread the topic more evenly.
        for gain in [2, 1, isize::MIN] {
            for at in 0..self.partitions.len() {
                for position in 0..self.partitions[at].now.len() {
                    let Partition { topic, now, .. } = &self.partitions[at];
                    let (from, of_topic) = (now[position], &self.of_topic[*topic]);
                    let load = self.loads[&from].replicas;
                    if load <= least || !self.targets.contains(&from) {
                        continue;
                    }
                    let in_topic = |id: &BrokerId| of_topic.get(id).copied().unwrap_or_default() as isize;
                    let was_apart = self.is_apart(at, position, from);
                    let is_better = |to: BrokerId| {
                        let other = self.loads[&to].replicas;
                        let evens = (load > most && other < most) || other < least;
                        evens
                            && in_topic(&from) - in_topic(&to) >= gain
                            && (!was_apart || self.is_apart(at, position, to))
                    };
                    if let Some(to) = self.best_target(at, position, is_better) {
                        self.replace(at, position, to);
                    }
                }
            }
        }
        let all: Vec<usize> = (0..self.partitions.len()).collect();
        self.spread_leaders(&all);
    }

    /// Returns the best broker for a replica: in another rack than the other replicas, then with the fewest replicas
    /// of the topic, then with the fewest replicas at all.
    fn best_target(&self, at: usize, position: usize, may: impl Fn(BrokerId) -> bool) -> Option<BrokerId> {
        let partition = &self.partitions[at];
        let free = self.targets.iter().copied().filter(|id| !partition.now.contains(id) && may(*id));
        free.min_by_key(|id| {
            let in_topic = self.of_topic[partition.topic].get(id).copied().unwrap_or_default();
            (!self.is_apart(at, position, *id), in_topic, self.loads[id].replicas, *id)
        })
    }

    /// Returns true if no other replica of the partition is in the broker's rack.
    fn is_apart(&self, at: usize, position: usize, broker: BrokerId) -> bool {
        let rack = |id: BrokerId| self.image.broker(id).and_then(|broker| broker.rack.as_ref());
        let others = self.partitions[at].now.iter().enumerate().filter(|(other, _)| *other != position);
        rack(broker).is_none_or(|own| others.into_iter().all(|(_, id)| rack(*id) != Some(own)))
    }

    fn replace(&mut self, at: usize, position: usize, to: BrokerId) {
        let mut replicas = self.partitions[at].now.clone();
        replicas[position] = to;
        self.replace_all(at, &replicas);
    }

    fn replace_all(&mut self, at: usize, to: &[BrokerId]) {
        let partition = &mut self.partitions[at];
        let of_topic = &mut self.of_topic[partition.topic];
        for id in &partition.now {
            self.loads.entry(*id).or_default().replicas -= 1;
            *of_topic.entry(*id).or_default() -= 1;
        }
        for id in to {
            self.loads.entry(*id).or_default().replicas += 1;
            *of_topic.entry(*id).or_default() += 1;
        }
        self.loads.entry(partition.now[0]).or_default().leaders -= 1;
        self.loads.entry(to[0]).or_default().leaders += 1;
        partition.now = to.to_vec();
    }

    /// Spreads preferred leaders evenly. This only changes the order of replicas, so no replica is copied.
    fn spread_leaders(&mut self, indexes: &[usize]) {
        for _ in 0..LEADER_PASSES_MAX {
            let mut is_even = true;
            for at in indexes {
                let now = &self.partitions[*at].now;
                let leaders = |id: &BrokerId| self.loads[id].leaders;
                let others = (1..now.len()).filter(|position| self.targets.contains(&now[*position]));
                let Some(least) = others.min_by_key(|position| leaders(&now[*position])) else { continue };
                let is_away = !self.targets.contains(&now[0]);
                if !is_away && leaders(&now[0]) >= leaders(&now[least]) + 2 {
                    let mut replicas = now.clone();
                    replicas.swap(0, least);
                    self.replace_all(*at, &replicas);
                    is_even = false;
                }
            }
            if is_even {
                return;
            }
        }
    }

    fn plan(self) -> MovePlan {
        let Self { topics, partitions, loads, loads_before, .. } = self;
        let changed = partitions.into_iter().filter(|partition| partition.now != partition.before);
        let planned = |Partition { topic, index, before, now }: Partition| PlannedMove {
            topic: topics[topic].name.clone(),
            partition: index,
            from: before,
            to: now,
        };
        let load =
            |(id, after): (BrokerId, Load)| (id, (loads_before.get(&id).copied().unwrap_or_default(), after));
        MovePlan { moves: changed.map(planned).collect(), loads: loads.into_iter().map(load).gather() }
    }
}

#[cfg(test)]
mod tests;
