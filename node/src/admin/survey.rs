//! Asks the brokers about partitions and groups, for one request of a caller.
//!
//! All brokers are asked at the same time. One that does not answer soon is not asked again, and its part of the result
//! is unknown. The requests work with Apache Kafka 3.1 and all later releases.

mod groups;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use millstream_api::topics::Partition;
use millstream_client::{CallError, Cluster, TIMESTAMP_EARLIEST, TIMESTAMP_LATEST, Target};
use millstream_wire::describe_log_dirs_request::{DescribableLogDirTopic, DescribeLogDirsRequest};
use millstream_wire::list_offsets_request::{ListOffsetsPartition, ListOffsetsRequest, ListOffsetsTopic};
use millstream_wire::metadata_request::{MetadataRequest, MetadataRequestTopic};
use parking_lot::Mutex;

use super::Refused;
use super::gate::Caller;

/// How long another broker of the cluster may take to answer.
const PEER_WAIT_MAX: Duration = Duration::from_millis(1500);
/// The same for the broker of this node, and for those of a worker, which first has to log in.
const WAIT_MAX: Duration = Duration::from_secs(8);

const METADATA_VERSION: i16 = 10;
const LIST_OFFSETS_VERSION: i16 = 5;
const DESCRIBE_LOG_DIRS_VERSION: i16 = 2;
const REPLICA_ID_CONSUMER: i32 = -1;

/// The partitions of topics, in the order of their numbers.
pub(super) type Partitions = BTreeMap<String, Vec<Partition>>;
/// The numbers of the partitions that one broker leads, by topic.
type Led = BTreeMap<String, Vec<i32>>;
/// An offset or a size for each of some partitions, with their topics.
type Figures = Vec<(String, Vec<(i32, i64)>)>;

pub(super) struct Survey {
    pub(super) cluster: Arc<Cluster>,
    /// The brokers that are alive.
    brokers: Vec<i32>,
    /// None on a worker.
    own_id: Option<i32>,
    silent: Mutex<BTreeSet<i32>>,
}

impl Survey {
    pub(super) async fn new(caller: &Caller) -> Result<Self, Refused> {
        let cluster = caller.kafka();
        // This also tells a worker's client the addresses of the brokers.
        let brokers = cluster.brokers().await?;
        let own_id = caller.host.own().map(|broker| broker.metadata().node_id().0);
        Ok(Self { cluster, brokers, own_id, silent: Mutex::default() })
    }

    pub(super) fn silent_brokers(&self) -> Vec<i32> {
        self.silent.lock().iter().copied().collect()
    }

    /// Returns the answer of a broker, or none if it is silent.
    async fn ask<O>(&self, broker: i32, call: impl Future<Output = Result<O, CallError>>) -> Option<O> {
        if self.silent.lock().contains(&broker) {
            return None;
        }
        let is_peer = self.own_id.is_some_and(|own| own != broker);
        let wait = if is_peer { PEER_WAIT_MAX } else { WAIT_MAX };
        let answer = tokio::time::timeout(wait, call).await.ok().and_then(Result::ok);
        if answer.is_none() {
            self.silent.lock().insert(broker);
        }
        answer
    }

    /// Returns the partitions of those topics that exist and that the caller may describe, without offsets and sizes.
    pub(super) async fn partitions(&self, names: &[String]) -> Result<Partitions, Refused> {
        let named =
            |name: &String| MetadataRequestTopic { name: Some(name.clone().into()), ..Default::default() };
        let request = MetadataRequest {
            topics: Some(names.iter().map(named).collect()),
            allow_auto_topic_creation: false,
            ..Default::default()
        };
        let answer = self.cluster.call_in_version(Target::Any, METADATA_VERSION, &request, |response, _| {
            let mut topics = Partitions::new();
            for topic in response.topics.into_iter().filter(|topic| !topic.partitions.is_empty()) {
                let partitions = topic.partitions.into_iter().map(|of| Partition {
                    partition: of.partition_index,
                    leader: Some(of.leader_id).filter(|leader| *leader >= 0),
                    replicas: of.replica_nodes,
                    isr: of.isr_nodes,
                    ..Partition::default()
                });
                let mut partitions: Vec<Partition> = partitions.collect();
                partitions.sort_unstable_by_key(|of| of.partition);
                topics.insert(topic.name.unwrap_or_default().into_owned(), partitions);
            }
            topics
        });
        Ok(answer.await?)
    }

    /// Sets the start and the end of the partitions whose leaders answer.
    pub(super) async fn add_offsets(&self, topics: &mut Partitions) {
        let leaders = by_leader(topics);
        let mut calls = Vec::new();
        for (&leader, led) in &leaders {
            calls.push(async move {
                let starts = self.offsets(leader, led, TIMESTAMP_EARLIEST).await;
                (starts, self.offsets(leader, led, TIMESTAMP_LATEST).await)
            });
        }
        for (starts, ends) in join_all(calls).await {
            fill(topics, starts, |partition| &mut partition.start_offset);
            fill(topics, ends, |partition| &mut partition.end_offset);
        }
    }

    /// Sets the sizes of the partitions whose leaders answer. The caller needs DESCRIBE on the cluster.
    pub(super) async fn add_sizes(&self, topics: &mut Partitions) {
        let leaders = by_leader(topics);
        let calls: Vec<_> = leaders.iter().map(|(leader, led)| self.sizes(*leader, led)).collect();
        for sizes in join_all(calls).await {
            fill(topics, sizes, |partition| &mut partition.size_bytes);
        }
    }

    async fn offsets(&self, leader: i32, led: &Led, timestamp: i64) -> Figures {
        let mut request = ListOffsetsRequest { replica_id: REPLICA_ID_CONSUMER, ..Default::default() };
        for (name, numbers) in led {
            let question = |&partition_index: &i32| ListOffsetsPartition {
                partition_index,
                timestamp,
                ..Default::default()
            };
            let partitions = numbers.iter().map(question).collect();
            request.topics.push(ListOffsetsTopic { name: name.into(), partitions });
        }
        let to = Target::Broker(leader);
        let call = self.cluster.call_in_version(to, LIST_OFFSETS_VERSION, &request, |response, _| {
            let mut offsets = Figures::new();
            for topic in response.topics {
                let known = topic.partitions.iter().filter(|of| !of.error_code.is_error());
                offsets.push((
                    topic.name.to_string(),
                    known.map(|of| (of.partition_index, of.offset)).collect(),
                ));
            }
            offsets
        });
        self.ask(leader, call).await.unwrap_or_default()
    }

    async fn sizes(&self, leader: i32, led: &Led) -> Figures {
        let mut topics = Vec::new();
        for (name, numbers) in led {
            topics.push(DescribableLogDirTopic { topic: name.into(), partitions: numbers.clone() });
        }
        let request = DescribeLogDirsRequest { topics: Some(topics) };
        let to = Target::Broker(leader);
        let call = self.cluster.call_in_version(to, DESCRIBE_LOG_DIRS_VERSION, &request, |response, _| {
            let mut sizes = Figures::new();
            for topic in response.results.into_iter().flat_map(|dir| dir.topics) {
                let current = topic.partitions.iter().filter(|of| !of.is_future_key);
                let figures = current.map(|of| (of.partition_index, of.partition_size)).collect();
                sizes.push((topic.name.to_string(), figures));
            }
            sizes
        });
        self.ask(leader, call).await.unwrap_or_default()
    }
}

fn by_leader(topics: &Partitions) -> BTreeMap<i32, Led> {
    let mut leaders: BTreeMap<i32, Led> = BTreeMap::new();
    for (name, partitions) in topics {
        for of in partitions {
            let Some(leader) = of.leader else { continue };
            leaders.entry(leader).or_default().entry(name.clone()).or_default().push(of.partition);
        }
    }
    leaders
}

fn fill(topics: &mut Partitions, figures: Figures, field: fn(&mut Partition) -> &mut Option<i64>) {
    for (name, figures) in figures {
        let Some(partitions) = topics.get_mut(&name) else { continue };
        for (number, figure) in figures {
            if let Ok(index) = partitions.binary_search_by_key(&number, |of| of.partition) {
                *field(&mut partitions[index]) = Some(figure);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::future::{pending, ready};

    use millstream_client::{Connector, Transport};

    use super::*;

    struct Unused;

    impl Connector for Unused {
        fn connect(&self, _: Target, _: &str, _: &str) -> Box<dyn Transport> {
            unreachable!("the test passes its own calls")
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_broker_that_hangs_is_waited_for_once() {
        let cluster = Arc::new(Cluster::new(Arc::new(Unused), "test", "User:test"));
        let survey = Survey { cluster, brokers: vec![1, 2], own_id: Some(1), silent: Mutex::default() };
        let began = tokio::time::Instant::now();
        for _ in 0..3 {
            assert_eq!(survey.ask::<u8>(2, pending()).await, None);
        }
        assert_eq!(survey.ask(1, ready(Ok(7))).await, Some(7));
        assert_eq!(began.elapsed(), PEER_WAIT_MAX);
        assert_eq!(survey.silent_brokers(), [2]);
    }
}
