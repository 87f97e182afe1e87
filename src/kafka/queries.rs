//! Queries to a Kafka cluster: topics, the first and last offsets of partitions, groups and their committed offsets.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use millstream_base::gather::Gather as _;
use millstream_client::{GroupDescription, MemberDescription};
use millstream_wire::ErrorCode;
use rdkafka::consumer::{BaseConsumer, CommitMode, Consumer};
use rdkafka::error::{IsError, RDKafkaErrorCode};
use rdkafka::groups::GroupInfo;
use rdkafka::metadata::{Metadata, MetadataTopic};
use rdkafka::{Offset, TopicPartitionList};

use crate::kafka::connection::{Connection, LogToTracing, REQUEST_TIMEOUT};
use crate::terminal::clock::retry_for;
use crate::terminal::failure::Failure;
use millstream_api::position::Position;

/// Most partitions in one ListOffsets or OffsetFetch query, so that requests have a bounded size.
const PARTITIONS_PER_QUESTION: usize = 5_000;

/// How long a poll waits for an error.
const ERROR_POLL: Duration = Duration::from_millis(50);

/// How long a query is retried while a leader or a coordinator moves.
const RETRY_TIMEOUT: Duration = Duration::from_secs(15);

/// The time for the first attempt to get committed offsets.
const FIRST_ATTEMPT: Duration = Duration::from_secs(3);

/// A partition, by its topic's name and its index. Sorts in the order in which people list partitions.
pub(crate) type TopicPartition = (String, i32);

pub(crate) type Offsets = BTreeMap<TopicPartition, i64>;

/// Offsets in the partitions of one topic, by the index of the partition.
pub(crate) type Ranges = BTreeMap<i32, Range<i64>>;

/// A topic as the cluster's metadata shows it.
#[derive(Debug)]
pub(crate) struct Topic {
    pub(crate) name: String,
    pub(crate) partitions: Vec<Partition>,
}

impl Topic {
    /// Returns true for a topic that the brokers use themselves. By convention, its name begins with two underscores.
    pub(crate) fn is_internal(&self) -> bool {
        self.name.starts_with("__")
    }

    /// Returns the partition that an action needs.
    pub(crate) fn partition(&self, index: i32, action: &str) -> Result<&Partition, Failure> {
        let count = self.partitions.len();
        let reason = || format!("there is no partition {index}: the topic has {count}, counted from 0");
        self.partitions.iter().find(|of| of.index == index).ok_or_else(|| Failure::client(action, reason()))
    }

    pub(crate) fn topic_partitions(&self) -> impl Iterator<Item = TopicPartition> {
        self.partitions.iter().map(|partition| (self.name.clone(), partition.index))
    }
}

#[derive(Debug, serde::Serialize)]
pub(crate) struct Partition {
    #[serde(rename = "partition")]
    pub(crate) index: i32,
    /// Id of the leader; -1 if there is none.
    pub(crate) leader: i32,
    pub(crate) replicas: Vec<i32>,
    pub(crate) isr: Vec<i32>,
}

/// The offset that a group has committed for a partition.
#[derive(Debug)]
pub(crate) struct Committed {
    pub(crate) offset: i64,
    pub(crate) metadata: String,
}

/// A client for queries.
pub(crate) struct Cluster {
    consumer: Arc<BaseConsumer<LogToTracing>>,
    /// Empty unless it was made by [`Cluster::connect_for_group`].
    group: String,
}

impl Cluster {
    pub(crate) fn connect(connection: &Connection) -> Result<Self, Failure> {
        Ok(Self { consumer: connection.client(&[], LogToTracing(()))?, group: String::new() })
    }

    /// Connects a client that can read and commit the offsets of `group` without joining it. It does not wait for open
    /// transactions: it gets the offset that was committed last, and the end of a partition behind all records.
    pub(crate) fn connect_for_group(connection: &Connection, group: &str) -> Result<Self, Failure> {
        let settings =
            [("group.id", group), ("enable.auto.commit", "false"), ("isolation.level", "read_uncommitted")];
        Ok(Self { consumer: connection.client(&settings, LogToTracing(()))?, group: group.to_owned() })
    }

    fn metadata(&self, topic: Option<&str>, action: &str) -> Result<Metadata, Failure> {
        self.consumer.fetch_metadata(topic, REQUEST_TIMEOUT).map_err(|error| Failure::kafka(action, &error))
    }

    /// Returns all topics, sorted by name.
    pub(crate) fn topics(&self) -> Result<Vec<Topic>, Failure> {
        let metadata = self.metadata(None, "list the topics")?;
        let mut topics: Vec<Topic> = metadata.topics().iter().map(topic_of).collect();
        topics.sort_by(|a, b| a.name.cmp(&b.name));
        Ok(topics)
    }

    /// Returns the id of a broker that runs.
    pub(crate) fn any_broker(&self) -> Result<i32, Failure> {
        let metadata = self.metadata(None, "list the brokers")?;
        // librdkafka knows no id for a bootstrap address.
        let first = metadata.brokers().first().map_or(-1, |broker| broker.id());
        Ok(Some(metadata.orig_broker_id()).filter(|id| *id >= 0).unwrap_or(first))
    }

    /// Returns the topic; none if it does not exist. The query does not create it.
    pub(crate) fn find_topic(&self, name: &str) -> Result<Option<Topic>, Failure> {
        let action = || format!("look up topic {name}");
        let metadata = self.metadata(Some(name), &action())?;
        let Some(topic) = metadata.topics().iter().find(|topic| topic.name() == name) else {
            return Ok(None);
        };
        match topic.error().filter(IsError::is_error).map(RDKafkaErrorCode::from) {
            None | Some(RDKafkaErrorCode::LeaderNotAvailable) => Ok(Some(topic_of(topic))),
            Some(RDKafkaErrorCode::UnknownTopicOrPartition) => Ok(None),
            Some(code) => Err(Failure::Kafka { action: action(), code }),
        }
    }

    pub(crate) fn topic(&self, name: &str) -> Result<Topic, Failure> {
        self.find_topic(name)?.ok_or_else(|| Failure::UnknownTopic { topic: name.to_owned() })
    }

    /// Returns these partitions of each topic, or all if none is named, sorted. `verb` is the action, for an error.
    pub(crate) fn partitions(
        &self,
        topics: &[String],
        only: &[i32],
        verb: &str,
    ) -> Result<Vec<TopicPartition>, Failure> {
        let mut partitions = BTreeSet::new();
        for name in topics {
            let topic = self.topic(name)?;
            for index in only {
                topic.partition(*index, &format!("{verb} {name}"))?;
            }
            partitions.extend(topic.topic_partitions().filter(|of| only.is_empty() || only.contains(&of.1)));
        }
        Ok(partitions.into_iter().collect())
    }

    /// Returns the addresses of the brokers by their ids. The query names a topic, or it would return all of them.
    pub(crate) fn addresses(&self, topic: &str) -> Result<BTreeMap<i32, String>, Failure> {
        let metadata = self.metadata(Some(topic), "list the brokers")?;
        let brokers = metadata.brokers().iter();
        Ok(brokers.map(|broker| (broker.id(), format!("{}:{}", broker.host(), broker.port()))).gather())
    }

    /// Waits until each of the topic's partitions has a leader. After creation, this takes a moment.
    pub(crate) fn wait_for_leaders(&self, name: &str, partitions: usize) -> Result<(), Failure> {
        let led = |topic: Topic| topic.partitions.iter().filter(|partition| partition.leader >= 0).count();
        let are_led =
            || self.find_topic(name).map(|found| found.is_some_and(|topic| led(topic) >= partitions));
        if retry_for(REQUEST_TIMEOUT, are_led, |outcome| matches!(outcome, Ok(false)))? {
            return Ok(());
        }
        let action = format!("use topic {name}");
        Err(Failure::Kafka { action, code: RDKafkaErrorCode::LeaderNotAvailable })
    }

    /// Returns the offset of `position` in each partition. For a time after the last record, that is the end.
    pub(crate) fn offsets(
        &self,
        partitions: &[TopicPartition],
        position: Position,
    ) -> Result<Offsets, Failure> {
        retrying(|| self.request_offsets(partitions, position))
    }

    /// Returns the offsets that each partition holds at present.
    pub(crate) fn held(
        &self,
        of: &[TopicPartition],
    ) -> Result<BTreeMap<TopicPartition, Range<i64>>, Failure> {
        let starts = self.offsets(of, Position::Beginning)?;
        let ends = self.offsets(of, Position::End)?;
        Ok(starts.into_iter().zip(ends.into_values()).map(|((key, start), end)| (key, start..end)).gather())
    }

    fn request_offsets(&self, partitions: &[TopicPartition], position: Position) -> Result<Offsets, Failure> {
        let offset = match position {
            Position::Offset(offset) => {
                return Ok(partitions.iter().map(|partition| (partition.clone(), offset)).gather());
            }
            Position::Beginning => Offset::Beginning,
            Position::End => Offset::End,
            // For this query, librdkafka expects the time in the field of the offset.
            Position::Timestamp(ms) => Offset::Offset(ms),
        };
        let mut offsets = BTreeMap::new();
        let mut at_end = Vec::new();
        for chunk in partitions.chunks(PARTITIONS_PER_QUESTION) {
            let answer = self
                .consumer
                .offsets_for_times(list_of(chunk, offset)?, REQUEST_TIMEOUT)
                .map_err(|error| Failure::kafka("ask for offsets", &error))?;
            for element in answer.elements() {
                let partition = (element.topic().to_owned(), element.partition());
                element.error().map_err(|error| {
                    Failure::kafka(format!("ask for the offsets of {}-{}", partition.0, partition.1), &error)
                })?;
                match element.offset() {
                    Offset::Offset(offset) => drop(offsets.insert(partition, offset)),
                    // No record is as new as the given time.
                    _ => at_end.push(partition),
                }
            }
        }
        if position == Position::End && !at_end.is_empty() {
            let action = "ask for offsets".to_owned();
            return Err(Failure::Kafka { action, code: RDKafkaErrorCode::LeaderNotAvailable });
        }
        if !at_end.is_empty() {
            offsets.extend(self.request_offsets(&at_end, Position::End)?);
        }
        Ok(offsets)
    }

    /// Returns all groups, or only the one with this name. Those that are not classic are dead.
    pub(super) fn classic_groups(&self, group: Option<&str>) -> Result<Vec<GroupDescription>, Failure> {
        let list = self
            .consumer
            .fetch_group_list(group, REQUEST_TIMEOUT)
            .map_err(|error| Failure::kafka("list the groups", &error))?;
        Ok(list.groups().iter().map(group_of).collect())
    }

    /// Returns the committed offsets of the group of [`Cluster::connect_for_group`]. Partitions without one are left
    /// out.
    pub(crate) fn committed(
        &self,
        partitions: &[TopicPartition],
    ) -> Result<BTreeMap<TopicPartition, Committed>, Failure> {
        retrying(|| {
            let mut committed = BTreeMap::new();
            for chunk in partitions.chunks(PARTITIONS_PER_QUESTION) {
                let answer = self.ask_coordinator(chunk)?;
                for element in answer.elements() {
                    let partition = (element.topic().to_owned(), element.partition());
                    element.error().map_err(|error| {
                        Failure::kafka(
                            format!("ask for the offset of {}-{}", partition.0, partition.1),
                            &error,
                        )
                    })?;
                    if let Offset::Offset(offset) = element.offset() {
                        let metadata = element.metadata().to_owned();
                        committed.insert(partition, Committed { offset, metadata });
                    }
                }
            }
            Ok(committed)
        })
    }

    /// Asks for committed offsets. If the user has no right to the group, librdkafka waits for a coordinator until the time is
    /// over, and reports the refusal only to a poll. So the first attempt is short.
    fn ask_coordinator(&self, partitions: &[TopicPartition]) -> Result<TopicPartitionList, Failure> {
        let failed =
            |error| Failure::kafka(format!("ask for the committed offsets of group {}", self.group), &error);
        let ask = |timeout| {
            list_of(partitions, Offset::Invalid).map(|list| self.consumer.committed_offsets(list, timeout))
        };
        if let Ok(answer) = ask(FIRST_ATTEMPT)? {
            return Ok(answer);
        }
        let mut errors = std::iter::from_fn(|| self.consumer.poll(ERROR_POLL)?.err());
        let refused = Some(RDKafkaErrorCode::GroupAuthorizationFailed);
        match errors.find(|error| error.rdkafka_error_code() == refused) {
            Some(error) => Err(failed(error)),
            None => ask(REQUEST_TIMEOUT)?.map_err(failed),
        }
    }

    /// Commits offsets for the group of [`Cluster::connect_for_group`], which must have no members.
    pub(crate) fn commit(&self, offsets: &Offsets) -> Result<(), Failure> {
        let list = offset_list(offsets)?;
        retrying(|| {
            self.consumer
                .commit(&list, CommitMode::Sync)
                .map_err(|error| Failure::kafka("commit the new offsets", &error))
        })
    }
}

/// Repeats a query while leaders or coordinators move, such as after the creation of a topic.
pub(super) fn retrying<T>(query: impl FnMut() -> Result<T, Failure>) -> Result<T, Failure> {
    let may_pass = |failure: &Failure| matches!(failure, Failure::Kafka { code, .. } if is_transient(*code));
    retry_for(RETRY_TIMEOUT, query, |outcome| outcome.as_ref().is_err_and(may_pass))
}

/// Returns true for an error that soon passes: a lost connection, or one that Kafka calls retriable.
fn is_transient(code: RDKafkaErrorCode) -> bool {
    code == RDKafkaErrorCode::BrokerTransportFailure || ErrorCode(code as i16).is_retriable()
}

fn list_of(partitions: &[TopicPartition], offset: Offset) -> Result<TopicPartitionList, Failure> {
    let mut list = TopicPartitionList::with_capacity(partitions.len());
    for (topic, partition) in partitions {
        list.add_partition_offset(topic, *partition, offset)
            .map_err(|error| Failure::kafka(format!("ask about {topic}-{partition}"), &error))?;
    }
    Ok(list)
}

fn topic_of(topic: &MetadataTopic) -> Topic {
    let mut partitions: Vec<Partition> = topic
        .partitions()
        .iter()
        .map(|partition| Partition {
            index: partition.id(),
            leader: partition.leader(),
            replicas: partition.replicas().to_vec(),
            isr: partition.isr().to_vec(),
        })
        .collect();
    partitions.sort_by_key(|partition| partition.index);
    Topic { name: topic.name().to_owned(), partitions }
}

fn group_of(info: &GroupInfo) -> GroupDescription {
    let mut group =
        GroupDescription::classic(info.name(), info.state(), info.protocol_type(), info.protocol());
    for member in info.members() {
        let named = MemberDescription {
            member_id: member.id().to_owned(),
            client_id: member.client_id().to_owned(),
            client_host: member.client_host().to_owned(),
            ..MemberDescription::default()
        };
        group.add_classic_member(named, member.assignment().unwrap_or_default());
    }
    group
}

pub(crate) fn offset_list(offsets: &Offsets) -> Result<TopicPartitionList, Failure> {
    let mut list = TopicPartitionList::with_capacity(offsets.len());
    for ((topic, partition), offset) in offsets {
        list.add_partition_offset(topic, *partition, Offset::Offset(*offset))
            .map_err(|error| Failure::kafka(format!("use offset {offset}"), &error))?;
    }
    Ok(list)
}

#[cfg(test)]
mod tests {
    use rdkafka::error::RDKafkaErrorCode::*;

    use super::{Failure, retrying};

    #[test]
    fn a_query_outlasts_the_restart_of_a_broker() {
        let passes = |code| {
            let mut failure = Some(Failure::Kafka { action: String::new(), code });
            retrying(|| failure.take().map_or(Ok(()), Err)).is_ok()
        };
        for code in [
            OffsetNotAvailable,
            ReplicaNotAvailable,
            BrokerTransportFailure,
            FencedLeaderEpoch,
            NotCoordinator,
        ] {
            assert!(passes(code), "{code}");
        }
        assert!(!passes(TopicAuthorizationFailed));
    }
}
