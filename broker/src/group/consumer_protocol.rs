//! Reads and writes the subscriptions and assignments of classic consumers. For all other protocol types, these bytes
//! are opaque.

use std::borrow::Cow;
use std::collections::HashSet;
use std::sync::Arc;

use bytes::Bytes;
use millstream_wire::consumer_protocol_assignment::{ConsumerProtocolAssignment, TopicPartition};
use millstream_wire::consumer_protocol_subscription::ConsumerProtocolSubscription;
use millstream_wire::{Message as _, Reader, decode_versioned_forward, encode_versioned};

use super::member::Member;
use super::{Assignment, ClusterView, Protocol, TopicNames, by_topic};
use crate::ids::PartitionIndex;

/// The protocol type of consumers in all client libraries.
pub(super) const PROTOCOL_TYPE: &str = "consumer";

/// Returns the topics that the members subscribe to, or `None` if any member's metadata can't be parsed.
pub(super) fn subscribed_topics<'a>(
    members: impl Iterator<Item = &'a Member>,
    protocol_name: &str,
) -> Option<HashSet<String>> {
    let mut topics = HashSet::new();
    for member in members {
        read_topics(&member.metadata(Some(protocol_name)), &mut topics)?;
    }
    Some(topics)
}

fn read_topics(metadata: &[u8], topics: &mut HashSet<String>) -> Option<()> {
    let mut reader = Reader::new(metadata);
    reader.read_i16(ConsumerProtocolSubscription::NAME).ok().filter(|version| *version >= 0)?;
    // Every version begins like version 0. Kafka's coordinator reads no more than that, either.
    let subscription = ConsumerProtocolSubscription::decode(&mut reader, 0).ok()?;
    topics.extend(subscription.topics.into_iter().map(Cow::into_owned));
    Some(())
}

/// The parts of a member's metadata that a consumer group uses.
pub(super) struct Subscription {
    pub(super) topics: TopicNames,
    /// The partitions that the member reads on while it joins. An eager member has none.
    pub(super) owned: Assignment,
    pub(super) rack_id: Option<Arc<str>>,
}

/// Reads the subscription of the first protocol, with the owned partitions of all. `None` if any can't be parsed.
pub(super) fn read_subscription(protocols: &[Protocol], view: &dyn ClusterView) -> Option<Subscription> {
    let mut read: Option<Subscription> = None;
    for protocol in protocols {
        // Some clients name a later version than the one that they write.
        let latest = decode_versioned_forward::<ConsumerProtocolSubscription<'_>>(&protocol.metadata);
        let oldest =
            || ConsumerProtocolSubscription::decode(&mut Reader::new(protocol.metadata.get(2..)?), 0).ok();
        let decoded = latest.ok().map(|(_, decoded)| decoded).or_else(oldest)?;
        let subscription = read.get_or_insert_with(|| Subscription {
            topics: Arc::new(decoded.topics.into_iter().map(Cow::into_owned).collect()),
            owned: Assignment::new(),
            rack_id: decoded.rack_id.filter(|rack| !rack.is_empty()).map(Arc::from),
        });
        for topic in &decoded.owned_partitions {
            add_partitions(&mut subscription.owned, &topic.topic, &topic.partitions, view);
        }
    }
    read
}

/// Reads the partitions of an assignment. `None` if it can't be parsed, or has data that only its assignor knows.
pub(super) fn read_assignment(bytes: &[u8], assignor: &str, view: &dyn ClusterView) -> Option<Assignment> {
    let mut assignment = Assignment::new();
    if bytes.is_empty() {
        return Some(assignment);
    }
    let (_, decoded) = decode_versioned_forward::<ConsumerProtocolAssignment<'_>>(bytes).ok()?;
    for topic in &decoded.assigned_partitions {
        add_partitions(&mut assignment, &topic.topic, &topic.partitions, view);
    }
    // librdkafka's leader copies each member's former partitions there, and no member reads them.
    let is_unused = assignor == "cooperative-sticky";
    (is_unused || decoded.user_data.is_none_or(|data| data.is_empty())).then_some(assignment)
}

/// Adds the partitions that exist.
fn add_partitions(assignment: &mut Assignment, topic: &str, indexes: &[i32], view: &dyn ClusterView) {
    if let Some((topic_id, count)) = view.topic(topic) {
        let existing = indexes.iter().filter(|index| (0..count).contains(*index));
        assignment.extend(existing.map(|index| (topic_id, PartitionIndex(*index))));
    }
}

/// Encodes an assignment in the version that every client reads, without deleted topics.
pub(super) fn write_assignment(assignment: &Assignment, view: &dyn ClusterView) -> Bytes {
    let topics = by_topic(assignment).into_iter().filter_map(|(topic_id, partitions)| {
        Some(TopicPartition { topic: String::from(view.topic_name(topic_id)?).into(), partitions })
    });
    let assignment = ConsumerProtocolAssignment { assigned_partitions: topics.collect(), user_data: None };
    encode_versioned(&assignment, 0).expect("the names of topics are short")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check(metadata: &[u8], expected: Option<&[&str]>) {
        let mut topics = HashSet::new();
        let read = read_topics(metadata, &mut topics).map(|()| topics);
        let expected = expected.map(|names| names.iter().map(|name| (*name).to_owned()).collect());
        assert_eq!(read, expected, "{metadata:?}");
    }

    #[test]
    fn the_common_prefix_of_all_versions_is_parsed() {
        check(&[0, 0, 0, 0, 0, 0, 255, 255, 255, 255], Some(&[]));
        let metadata = [0, 3, 0, 0, 0, 2, 0, 1, b'a', 0, 2, b'b', b'c', 255, 255, 255, 255, 9, 9];
        check(&metadata, Some(&["a", "bc"]));
    }

    #[test]
    fn invalid_metadata_is_refused() {
        check(b"", None);
        check(&[0, 0, 0, 0], None);
        check(&[255, 255, 0, 0, 0, 0], None);
        check(&[0, 0, 255, 255, 255, 255], None);
        check(&[0, 0, 127, 255, 255, 255, 0, 1, b'a'], None);
        check(&[0, 0, 0, 0, 0, 1, 0, 5, b'a'], None);
        check(&[0, 0, 0, 0, 0, 1, 255, 255], None);
        check(&[0, 0, 0, 0, 0, 1, 0, 1, 0xff], None);
    }
}
