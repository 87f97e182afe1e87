//! Encodes and decodes the subscriptions and assignments of a consumer group. The coordinator does not read them, but
//! the clients of all languages do.

use std::borrow::Cow;
use std::collections::BTreeSet;
use std::sync::Arc;

use bytes::Bytes;
use millstream_port::TopicPartition;
use millstream_wire::consumer_protocol_assignment::{
    ConsumerProtocolAssignment, TopicPartition as AssignedTopic,
};
use millstream_wire::consumer_protocol_subscription::ConsumerProtocolSubscription;
use millstream_wire::{DecodeError, EncodeError, decode_versioned_forward, encode_versioned};

use super::range_assignor::Partitions;

pub(crate) const PROTOCOL_TYPE: &str = "consumer";
pub(crate) const RANGE: &str = "range";

/// The version that every client since Kafka 0.9 reads. Later versions only add fields for cooperative assignors and
/// racks.
const VERSION: i16 = 0;

/// The reason why a subscription or an assignment can't be encoded or decoded.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ConsumerProtocolError {
    #[error("encode this member's data for the group")]
    Encode(#[from] EncodeError),
    #[error("decode the data of another group member")]
    Decode(#[from] DecodeError),
}

pub(crate) fn encode_subscription(topics: &[Arc<str>]) -> Result<Bytes, ConsumerProtocolError> {
    let mut names: Vec<Cow<'_, str>> = topics.iter().map(|topic| Cow::Borrowed(&**topic)).collect();
    names.sort_unstable();
    names.dedup();
    let subscription = ConsumerProtocolSubscription { topics: names, ..Default::default() };
    Ok(encode_versioned(&subscription, VERSION)?)
}

/// Returns the topics that a member subscribes to, whatever client it uses.
pub(crate) fn decode_subscription(bytes: &[u8]) -> Result<Vec<String>, ConsumerProtocolError> {
    let (_, subscription) = decode_versioned_forward::<ConsumerProtocolSubscription<'_>>(bytes)?;
    Ok(subscription.topics.into_iter().map(Cow::into_owned).collect())
}

pub(crate) fn encode_assignment(partitions: &Partitions) -> Result<Bytes, ConsumerProtocolError> {
    let topics = partitions.iter().map(|(topic, partitions)| AssignedTopic {
        topic: Cow::Borrowed(topic),
        partitions: partitions.clone(),
    });
    let assignment = ConsumerProtocolAssignment { assigned_partitions: topics.collect(), user_data: None };
    Ok(encode_versioned(&assignment, VERSION)?)
}

/// Returns a member's partitions, sorted. No bytes mean no partitions.
pub fn decode_assignment(bytes: &[u8]) -> Result<Vec<TopicPartition>, ConsumerProtocolError> {
    if bytes.is_empty() {
        return Ok(Vec::new());
    }
    let (_, assignment) = decode_versioned_forward::<ConsumerProtocolAssignment<'_>>(bytes)?;
    let mut partitions = BTreeSet::new();
    for assigned in assignment.assigned_partitions {
        let topic: Arc<str> = assigned.topic.into();
        let numbered = |partition| TopicPartition { topic: Arc::clone(&topic), partition };
        partitions.extend(assigned.partitions.into_iter().map(numbered));
    }
    Ok(partitions.into_iter().collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_subscription_is_as_kafka_writes_it() {
        let bytes = encode_subscription(&["b".into(), "a".into(), "b".into()]).unwrap();
        let expected = b"\0\0\0\0\0\x02\0\x01a\0\x01b\xff\xff\xff\xff";
        assert_eq!(bytes, expected[..]);
        assert_eq!(decode_subscription(&bytes).unwrap(), ["a", "b"]);
    }

    #[test]
    fn an_encoded_assignment_is_decoded_to_the_same_partitions() {
        let partitions = Partitions::from([("t".to_owned(), vec![2, 0]), ("s".to_owned(), vec![1])]);
        let bytes = encode_assignment(&partitions).unwrap();
        let found = decode_assignment(&bytes).unwrap();
        let found: Vec<_> = found.iter().map(|found| (&*found.topic, found.partition)).collect();
        assert_eq!(found, [("s", 1), ("t", 0), ("t", 2)]);
    }

    #[test]
    fn no_assignment_is_an_empty_one() {
        assert_eq!(decode_assignment(b"").unwrap(), []);
    }

    #[test]
    fn a_newer_version_is_read_without_its_unknown_fields() {
        let mut bytes = b"\0\x09\0\0\0\x01\0\x01a".to_vec();
        bytes.extend_from_slice(b"\xff\xff\xff\xff"); // no user data
        bytes.extend_from_slice(b"\0\0\0\0\xff\xff\xff\xff\xff\xff"); // no owned partitions, generation or rack
        bytes.extend_from_slice(b"news");
        assert_eq!(decode_subscription(&bytes).unwrap(), ["a"]);
    }

    #[test]
    fn invalid_data_of_another_member_is_an_error() {
        assert!(decode_subscription(b"\0\0\x7f\xff\xff\xff").is_err());
        assert!(decode_assignment(b"\0").is_err());
        assert!(decode_assignment(&[0xff; 64]).is_err());
        // A count that exceeds the number of bytes.
        assert!(decode_assignment(b"\0\0\x7f\xff\xff\xff").is_err());
        let whole = encode_assignment(&Partitions::from([("t".to_owned(), vec![0, 1, 2])])).unwrap();
        for length in 1..whole.len() {
            assert!(decode_assignment(&whole[..length]).is_err(), "cut to {length} bytes");
        }
    }
}
