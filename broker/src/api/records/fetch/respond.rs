//! Builds the response from the results of a pass.

use std::sync::Arc;

use millstream_wire::fetch_response::{
    FetchResponse, FetchableTopicResponse, LeaderIdAndEpoch, NodeEndpoint, PartitionData,
};
use millstream_wire::{Chunk, ErrorCode, Opaque, Records};

use super::read::{Pass, Read};
use super::wanted::WantedPartitions;
use crate::api::RequestContext;
use crate::api::records::leader_hints::LeaderHints;
use crate::broker::Broker;
use crate::config::HostPort;
use crate::log::stored_bytes::StoredBytes;
use crate::metadata::BrokerImage;

/// From this version on, the response names the new leader of a partition.
const HINTS_VERSION: i16 = 16;
const NO_REPLICA: i32 = -1;

/// Returns the response, and records what the client knows then. An incremental response leaves out partitions without
/// news.
pub(super) fn respond(
    context: &RequestContext,
    wanted: &mut WantedPartitions,
    pass: Pass,
    is_incremental: bool,
) -> FetchResponse<'static> {
    count(&context.broker, wanted, &pass);
    let mut hints = LeaderHints::new(context.broker.metadata.image(), context, HINTS_VERSION);
    let mut responses: Vec<FetchableTopicResponse<'static>> = Vec::new();
    for (number, read) in pass.reads {
        let is_news = wanted.queue.answer(number, read.outcome);
        if is_incremental && !is_news {
            continue;
        }
        let partition = wanted.queue.get(number);
        let (key, index) = (&partition.topic.key, partition.index);
        let (leader_id, leader_epoch) = hints.leader(&key.name, key.id, index, read.error);
        let current_leader = LeaderIdAndEpoch { leader_id, leader_epoch };
        let data = partition_data(context, index, read, wanted.consumer.read_committed);
        let data = PartitionData { current_leader, ..data };
        match responses.last_mut() {
            Some(last) if last.topic_id == key.id && last.topic == key.name => last.partitions.push(data),
            _ => responses.push(FetchableTopicResponse {
                topic: key.name.clone().into(),
                topic_id: key.id,
                partitions: vec![data],
            }),
        }
    }
    let endpoint = |(named, address): (&BrokerImage, HostPort)| NodeEndpoint {
        node_id: named.id.0,
        host: address.host.into(),
        port: address.port.into(),
        rack: named.rack.clone().map(Into::into),
    };
    let node_endpoints = hints.endpoints(context).map(endpoint).collect();
    FetchResponse { responses, node_endpoints, ..Default::default() }
}

/// Counts the records and bytes that are sent, under the topic names that the client knows.
fn count(broker: &Broker, wanted: &WantedPartitions, pass: &Pass) {
    broker.metrics.fetched_bytes.inc_by(pass.bytes as u64);
    let topic = |number: u32| &wanted.queue.get(number).topic;
    for reads in pass.reads.chunk_by(|(one, _), (next, _)| topic(*one).key == topic(*next).key) {
        let sent = reads.iter().map(|(_, read)| read).filter(|read| !read.chunks.is_empty());
        let (mut records, mut bytes) = (0, 0);
        for read in sent {
            records += read.records;
            bytes += read.bytes();
        }
        if let Some(name) = topic(reads[0].0).name.as_ref().filter(|_| bytes > 0) {
            broker.metrics.topics.fetched(name, records, bytes);
        }
    }
}

fn chunk_of(stored: StoredBytes) -> Chunk {
    match stored {
        StoredBytes::Memory(bytes) => Chunk::Memory(bytes),
        StoredBytes::File(part) => Chunk::Opaque(Opaque::new(part.len(), Arc::new(part))),
    }
}

fn partition_data(
    context: &RequestContext,
    partition_index: i32,
    read: Read,
    read_committed: bool,
) -> PartitionData<'static> {
    context.count_error(read.error);
    let bounds = read.outcome.bounds();
    // As in Kafka, the list is null for read_uncommitted, for a client that is sent to another replica, and after most
    // errors. Kafka checks these ones earlier.
    let is_unknown = matches!(
        read.error,
        ErrorCode::UNKNOWN_TOPIC_OR_PARTITION
            | ErrorCode::UNKNOWN_TOPIC_ID
            | ErrorCode::TOPIC_AUTHORIZATION_FAILED
    );
    let is_read = bounds.is_some() && read.preferred_replica.is_none();
    let has_aborted = is_unknown || (read_committed && is_read);
    PartitionData {
        partition_index,
        error_code: read.error,
        high_watermark: bounds.map_or(-1, |bounds| bounds.high_watermark.0),
        last_stable_offset: bounds.map_or(-1, |bounds| bounds.last_stable.0),
        log_start_offset: bounds.map_or(-1, |bounds| bounds.log_start.0),
        diverging_epoch: read.diverging_epoch,
        preferred_read_replica: read.preferred_replica.map_or(NO_REPLICA, |id| id.0),
        aborted_transactions: has_aborted.then_some(read.aborted),
        records: Some(Records::from_chunks(read.chunks.into_iter().map(chunk_of).collect())),
        ..Default::default()
    }
}
