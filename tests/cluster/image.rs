//! Queries the metadata of one particular broker. A Kafka client would choose the broker itself.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, Read as _, Write as _};
use std::net::{SocketAddr, TcpStream};
use std::time::Duration;

use millstream_wire::describe_quorum_request::{DescribeQuorumRequest, PartitionData, TopicData};
use millstream_wire::describe_quorum_response::DescribeQuorumResponse;
use millstream_wire::find_coordinator_request::FindCoordinatorRequest;
use millstream_wire::find_coordinator_response::FindCoordinatorResponse;
use millstream_wire::list_offsets_request::{ListOffsetsPartition, ListOffsetsRequest, ListOffsetsTopic};
use millstream_wire::list_offsets_response::ListOffsetsResponse;
use millstream_wire::metadata_request::MetadataRequest;
use millstream_wire::metadata_response::{MetadataResponse, MetadataResponsePartition};
use millstream_wire::{ErrorCode, Reader, Request, Response, decode_response_header, encode_request};
use uuid::Uuid;

/// How long a broker may take to answer. One that is paused or disconnected takes longer.
const ANSWER_TIME: Duration = Duration::from_secs(1);
const METADATA_VERSION: i16 = 12;
const FIND_COORDINATOR_VERSION: i16 = 4;
const DESCRIBE_QUORUM_VERSION: i16 = 1;
const LIST_OFFSETS_VERSION: i16 = 7;
const LATEST: i64 = -1;
const NOBODY: i32 = -1;

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Image {
    pub(crate) brokers: BTreeSet<i32>,
    pub(crate) controller: i32,
    pub(crate) topics: BTreeMap<String, Topic>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Topic {
    pub(crate) id: Uuid,
    /// The partitions by index.
    pub(crate) partitions: BTreeMap<i32, Partition>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Partition {
    pub(crate) leader: i32,
    pub(crate) replicas: BTreeSet<i32>,
    pub(crate) isr: BTreeSet<i32>,
}

impl Image {
    /// Returns true if there are `brokers` brokers and a controller, and every partition has a leader and all replicas
    /// in sync.
    pub(crate) fn is_healthy(&self, brokers: usize) -> bool {
        let mut partitions = self.topics.values().flat_map(|topic| topic.partitions.values());
        let is_in_sync = |partition: &Partition| partition.isr == partition.replicas;
        self.brokers.len() == brokers && self.has_leaders() && partitions.all(is_in_sync)
    }

    /// Returns true if there is a controller, and every partition has a leader.
    pub(crate) fn has_leaders(&self) -> bool {
        self.controller != NOBODY && !self.leads(NOBODY)
    }

    /// Returns true if the broker leads a partition.
    pub(crate) fn leads(&self, id: i32) -> bool {
        self.topics
            .values()
            .flat_map(|topic| topic.partitions.values())
            .any(|partition| partition.leader == id)
    }

    pub(crate) fn leader(&self, topic: &str, partition: i32) -> i32 {
        self.topics[topic].partitions[&partition].leader
    }
}

pub(crate) fn fetch(broker: SocketAddr) -> io::Result<Image> {
    let request = MetadataRequest { topics: None, ..Default::default() };
    let frame = exchange(broker, &request, METADATA_VERSION)?;
    let response: MetadataResponse<'_> = answer(&frame, METADATA_VERSION)?;
    let partition = |partition: MetadataResponsePartition| {
        let (replicas, isr) = (partition.replica_nodes, partition.isr_nodes);
        let state = Partition {
            leader: partition.leader_id,
            replicas: replicas.into_iter().collect(),
            isr: isr.into_iter().collect(),
        };
        (partition.partition_index, state)
    };
    let topics = response.topics.into_iter().map(|topic| {
        let partitions = topic.partitions.into_iter().map(partition).collect();
        (topic.name.unwrap_or_default().into_owned(), Topic { id: topic.topic_id, partitions })
    });
    Ok(Image {
        topics: topics.collect(),
        controller: response.controller_id,
        brokers: response.brokers.iter().map(|broker| broker.node_id).collect(),
    })
}

pub(crate) fn fetch_coordinator(broker: SocketAddr, group: &str) -> io::Result<i32> {
    let request = FindCoordinatorRequest { coordinator_keys: vec![group.into()], ..Default::default() };
    let frame = exchange(broker, &request, FIND_COORDINATOR_VERSION)?;
    let response: FindCoordinatorResponse<'_> = answer(&frame, FIND_COORDINATOR_VERSION)?;
    match response.coordinators.first() {
        Some(found) if found.error_code == ErrorCode::NONE => Ok(found.node_id),
        other => Err(io::Error::other(format!("{other:?}"))),
    }
}

/// Returns the end of a partition. None if the broker does not tell it.
pub(crate) fn fetch_end(broker: SocketAddr, topic: &str, partition_index: i32) -> io::Result<Option<i64>> {
    let partition = ListOffsetsPartition { partition_index, current_leader_epoch: -1, timestamp: LATEST };
    let topic = ListOffsetsTopic { name: topic.into(), partitions: vec![partition] };
    let request = ListOffsetsRequest { replica_id: NOBODY, topics: vec![topic], ..Default::default() };
    let frame = exchange(broker, &request, LIST_OFFSETS_VERSION)?;
    let response: ListOffsetsResponse<'_> = answer(&frame, LIST_OFFSETS_VERSION)?;
    let mut found = response.topics.into_iter().flat_map(|topic| topic.partitions);
    Ok(found.find(|found| found.error_code == ErrorCode::NONE).map(|found| found.offset))
}

/// Returns the number of brokers that vote on the metadata. A broker begins to vote some time after it has joined.
pub(crate) fn fetch_voters(broker: SocketAddr) -> io::Result<usize> {
    let partitions = vec![PartitionData { partition_index: 0 }];
    let topics = vec![TopicData { topic_name: "__cluster_metadata".into(), partitions }];
    let frame = exchange(broker, &DescribeQuorumRequest { topics }, DESCRIBE_QUORUM_VERSION)?;
    let response: DescribeQuorumResponse<'_> = answer(&frame, DESCRIBE_QUORUM_VERSION)?;
    let quorum = response.topics.first().and_then(|topic| topic.partitions.first());
    quorum.map(|quorum| quorum.current_voters.len()).ok_or_else(|| io::Error::other("nobody knows"))
}

/// Sends a request over a new connection. Returns the frame of the response, without its length.
fn exchange<'a, R: Request<'a>>(broker: SocketAddr, request: &R, version: i16) -> io::Result<Vec<u8>> {
    let mut stream = TcpStream::connect_timeout(&broker, ANSWER_TIME)?;
    stream.set_read_timeout(Some(ANSWER_TIME))?;
    let frame = encode_request(request, version, 0, Some("cluster-test")).map_err(io::Error::other)?;
    stream.write_all(&frame.into_bytes())?;
    let mut length = [0; 4];
    stream.read_exact(&mut length)?;
    let mut frame = vec![0; usize::try_from(i32::from_be_bytes(length)).map_err(io::Error::other)?];
    stream.read_exact(&mut frame)?;
    Ok(frame)
}

fn answer<'a, R: Response<'a>>(frame: &'a [u8], version: i16) -> io::Result<R> {
    let mut reader = Reader::new(frame);
    decode_response_header(&mut reader, R::API_KEY, version).map_err(io::Error::other)?;
    R::decode(&mut reader, version).map_err(io::Error::other)
}
