//! Topics that the cluster itself depends on, such as `__consumer_offsets`. They are often created when the cluster
//! has one broker, and get more replicas when it has more brokers.

use super::command::Command;
use super::handle::Metadata;
use super::image::{MetadataImage, TopicImage, is_internal_topic};
use super::placement::{DEFAULT_REPLICATION_FACTOR, place};
use crate::ids::TopicIdPartition;

/// The topic of the schema registry. Clients may write it, so that it can be copied from another cluster.
pub const SCHEMAS_TOPIC: &str = "_schemas";

/// The topics to which the controller adds replicas by itself: the internal ones, and those in which the node stores
/// its state. The function returns true for the names of the latter.
#[derive(Debug, Clone, Copy)]
pub struct ManagedTopics(pub fn(&str) -> bool);

impl Default for ManagedTopics {
    fn default() -> Self {
        Self(|_| false)
    }
}

impl ManagedTopics {
    pub fn contains(self, topic: &TopicImage) -> bool {
        self.has_name(topic.name.as_str())
    }

    pub(super) fn has_name(self, name: &str) -> bool {
        is_internal_topic(name) || name == SCHEMAS_TOPIC || (self.0)(name)
    }
}

/// Returns the number of replicas that internal topics have with the brokers that are alive.
pub(super) fn internal_replication_factor(image: &MetadataImage) -> usize {
    image.alive_brokers().count().min(usize::from(DEFAULT_REPLICATION_FACTOR.unsigned_abs()))
}

impl Metadata {
    pub fn managed_topics(&self) -> ManagedTopics {
        self.inner.limits.managed_topics
    }

    /// Adds replicas to internal topics that have too few.
    pub(super) async fn grow_internal_topics(&self) {
        let commands = missing_replicas(&self.image(), self.managed_topics());
        if commands.is_empty() {
            return;
        }
        tracing::info!(partitions = commands.len(), "adding replicas to internal topics");
        if let Err(error) = self.propose_all_here(&commands).await {
            tracing::debug!(%error, "internal topics stay as they are");
        }
    }
}

/// Returns the reassignments that add missing replicas to all internal topics.
fn missing_replicas(image: &MetadataImage, managed: ManagedTopics) -> Vec<Command> {
    let topics = image.topics().filter(|topic| managed.contains(topic));
    topics.flat_map(|topic| missing_replicas_of(image, topic)).collect()
}

fn missing_replicas_of(image: &MetadataImage, topic: &TopicImage) -> Vec<Command> {
    let wanted = internal_replication_factor(image);
    if topic.partitions().all(|(_, state)| state.replicas.len() >= wanted) {
        return Vec::new();
    }
    let start = topic.id.0.as_u128() as u32 as usize;
    let Ok(placed) = place(image, topic.partition_count(), wanted as i16, start) else { return Vec::new() };
    let mut commands = Vec::new();
    for ((partition, state), placed) in topic.partitions().zip(placed) {
        let key = TopicIdPartition { topic_id: topic.id, partition };
        if state.replicas.len() >= wanted || image.reassignment(&key).is_some() {
            continue;
        }
        // A reassignment can't name a broker that was removed.
        let existing = || state.replicas.iter().copied().filter(|id| image.broker(*id).is_some());
        // If the new placement contains all existing replicas, use it as it is: it spreads the leaders too.
        let replicas = match existing().all(|id| placed.contains(&id)) {
            true => placed,
            false => {
                let more = placed.into_iter().filter(|id| !state.replicas.contains(id));
                existing().chain(more).take(wanted).collect()
            }
        };
        let (topic_id, replicas) = (topic.id, Some(replicas));
        commands.push(Command::ReassignPartition { topic_id, partition, replicas });
    }
    commands
}

#[cfg(test)]
mod tests {
    use super::super::tests::{create, image, register, topic_id};
    use super::*;

    #[test]
    fn only_internal_topics_get_more_replicas() {
        let names = ["__consumer_offsets", "__of_node", "__mine", "mine"];
        let topics = names.iter().zip(1..).map(|(name, id)| create(name, id, &[&[1]]));
        let commands: Vec<Command> = [1, 2, 3].map(register).into_iter().chain(topics).collect();
        let commands = missing_replicas(&image(&commands), ManagedTopics(|name| name == "__of_node"));
        let grown = commands.into_iter().map(|command| match command {
            Command::ReassignPartition { topic_id, replicas, .. } => (topic_id, replicas.unwrap().len()),
            other => panic!("{other:?}"),
        });
        let mut grown: Vec<_> = grown.collect();
        grown.sort();
        assert_eq!(grown, [(topic_id(1), 3), (topic_id(2), 3)]);
    }
}
