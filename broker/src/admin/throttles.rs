//! Sets and removes throttles of replication, with the same keys as kafka-reassign-partitions.sh.

use std::collections::{BTreeMap, BTreeSet};

use millstream_base::gather::Gather as _;

use super::TopicError;
use crate::broker::Broker;
use crate::ids::BrokerId;
use crate::metadata::{CONFIG_VALUE_BYTES_MAX, Command, ConfigResource, MetadataImage, PlannedMove};

const LEADER_RATE: &str = "leader.replication.throttled.rate";
const FOLLOWER_RATE: &str = "follower.replication.throttled.rate";
const LEADER_REPLICAS: &str = "leader.replication.throttled.replicas";
const FOLLOWER_REPLICAS: &str = "follower.replication.throttled.replicas";

impl Broker {
    /// Limits the copies of these moves to `bytes_per_second` on each broker.
    pub(crate) async fn throttle_moves(
        &self,
        moves: &[PlannedMove],
        bytes_per_second: i64,
    ) -> Result<(), TopicError> {
        let commands = throttle(&self.metadata.image(), moves, bytes_per_second);
        self.change_throttles(commands).await
    }

    /// Removes all throttles of replication, including those that others have set.
    pub(crate) async fn lift_throttle(&self) -> Result<(), TopicError> {
        let commands = without_throttles(&self.metadata.image());
        self.change_throttles(commands).await
    }

    async fn change_throttles(&self, commands: Vec<Command>) -> Result<(), TopicError> {
        if !commands.is_empty() {
            for outcome in self.metadata.propose_all(commands).await? {
                outcome?;
            }
            self.reconcile();
        }
        Ok(())
    }
}

/// Returns the commands that limit the copies of these moves to `bytes_per_second` on each broker.
fn throttle(image: &MetadataImage, moves: &[PlannedMove], bytes_per_second: i64) -> Vec<Command> {
    let mut lists: BTreeMap<&str, [BTreeSet<String>; 2]> = BTreeMap::new();
    for planned in moves {
        let replica = |id: BrokerId| format!("{}:{id}", planned.partition);
        let [from, to] = lists.entry(planned.topic.as_str()).or_default();
        from.extend(planned.from.iter().copied().map(replica));
        to.extend(planned.adding().map(replica));
    }
    let mut commands = Vec::new();
    for (name, replicas) in lists {
        let Some(topic) = image.topic(name) else { continue };
        let change = |(key, replicas): (&str, BTreeSet<String>)| {
            let before = topic.configs.get(key).map(String::as_str).unwrap_or_default();
            let before = before.split(',').filter(|entry| !entry.is_empty()).map(str::to_owned);
            let all: BTreeSet<String> = before.chain(replicas).gather();
            let text = joined(all.into_iter());
            // The replicas of thousands of partitions don't fit into a value. Then all replicas of the topic are
            // throttled.
            let fits = text.len() <= CONFIG_VALUE_BYTES_MAX && !text.starts_with('*');
            (key.to_owned(), Some(if fits { text } else { "*".to_owned() }))
        };
        let changes = [LEADER_REPLICAS, FOLLOWER_REPLICAS].into_iter().zip(replicas).map(change).gather();
        commands.push(Command::ConfigChange { resource: ConfigResource::Topic(topic.id), changes });
    }
    for broker in image.brokers() {
        let rate = |key: &str| (key.to_owned(), Some(bytes_per_second.to_string()));
        let changes = [LEADER_RATE, FOLLOWER_RATE].map(rate).into();
        commands.push(Command::ConfigChange { resource: ConfigResource::Broker(Some(broker.id)), changes });
    }
    commands
}

/// Returns the commands that remove all throttles of replication.
fn without_throttles(image: &MetadataImage) -> Vec<Command> {
    let reset = |keys: [&str; 2]| keys.map(|key| (key.to_owned(), None)).into();
    let is_throttled = |configs: &BTreeMap<String, String>, keys: [&str; 2]| {
        keys.iter().any(|key| configs.contains_key(*key))
    };
    let (of_topics, of_brokers) = ([LEADER_REPLICAS, FOLLOWER_REPLICAS], [LEADER_RATE, FOLLOWER_RATE]);
    let topics = image.topics().filter(|topic| is_throttled(&topic.configs, of_topics));
    let topics = topics.map(|topic| (ConfigResource::Topic(topic.id), reset(of_topics)));
    let brokers = image.brokers().map(|broker| Some(broker.id)).chain([None]);
    let brokers = brokers
        .filter(|id| image.broker_configs(*id).is_some_and(|configs| is_throttled(configs, of_brokers)))
        .map(|id| (ConfigResource::Broker(id), reset(of_brokers)));
    let changes = topics.chain(brokers);
    changes.map(|(resource, changes)| Command::ConfigChange { resource, changes }).collect()
}

pub(super) fn joined(names: impl Iterator<Item = String>) -> String {
    names.collect::<Vec<_>>().join(",")
}
