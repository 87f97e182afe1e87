//! ListOffsets: returns the earliest offset, the latest, or the first one at or after a time.
//!
//! With read_committed, the partition ends at the last stable offset: the latest offset is that one, and records behind
//! it are not found.

use std::collections::HashSet;
use std::time::Duration;

use futures_util::future::join_all;
use millstream_wire::ErrorCode;
use millstream_wire::list_offsets_request::{ListOffsetsPartition, ListOffsetsRequest};
use millstream_wire::list_offsets_response::{
    ListOffsetsPartitionResponse, ListOffsetsResponse, ListOffsetsTopicResponse,
};
use tokio::sync::OnceCell;
use tokio::time::{Instant, timeout_at};

use crate::api::repeated::repeated;
use crate::api::{Needs, RequestContext};
use crate::broker::Broker;
use crate::ids::{BrokerId, LeaderEpoch, Offset, PartitionIndex};
use crate::metadata::MetadataImage;
use crate::partition::LocalTopic;
use crate::security::acl::{Operation, ResourceType};

pub(in crate::api) const NEEDS: Needs = &[(Operation::Describe, ResourceType::Topic)];

const LATEST: i64 = -1;
const EARLIEST: i64 = -2;
/// The record with the largest timestamp (KIP-734).
const MAX_TIMESTAMP: i64 = -3;
/// The first offset on local disks. Without tiered storage, this is the earliest (KIP-405).
const EARLIEST_LOCAL: i64 = -4;
/// The end of tiered storage (KIP-1005), and the first offset that it lacks (KIP-1023).
const LATEST_TIERED: i64 = -5;
const EARLIEST_PENDING_UPLOAD: i64 = -6;

/// For this replica id, the latest offset is the end of the leader's log, as in Kafka.
const DEBUGGING_REPLICA: i32 = -2;
const READ_COMMITTED: i8 = 1;
const UNKNOWN: i64 = -1;
/// How long one request searches by time. Each partition may wait for a bucket.
const SEARCH_TIME_MAX: Duration = Duration::from_secs(25);
/// This many partitions of a tiered topic are searched at a time.
const TIERED_SEARCHES_MAX: usize = 16;

/// An offset. It has its record's timestamp if the request was about time.
struct Found {
    offset: i64,
    timestamp: i64,
    leader_epoch: i32,
}

pub(in crate::api) async fn handle(
    context: &RequestContext,
    request: ListOffsetsRequest<'_>,
) -> ListOffsetsResponse<'static> {
    let broker = &context.broker;
    broker.write_order.wait_for_partitions();
    // As in Kafka, a repeated partition is refused without a look-up, and answered once. Each look-up may decompress a
    // batch.
    let repeated = repeated(request.topics.iter().flat_map(|topic| {
        topic.partitions.iter().map(|partition| (&*topic.name, partition.partition_index))
    }));
    let mut refused = HashSet::new();
    let current = OnceCell::new();
    let deadline = Instant::now() + SEARCH_TIME_MAX;
    let mut topics = Vec::with_capacity(request.topics.len());
    for topic in &request.topics {
        let denied = context.check_topic(Operation::Describe, &topic.name).err();
        // A view has the offsets of its source.
        let local = broker.readable(&topic.name).map(|readable| readable.topic);
        let mut partitions = Vec::with_capacity(topic.partitions.len());
        let key = |wanted: &ListOffsetsPartition| (&*topic.name, wanted.partition_index);
        let is_tiered = local.as_ref().is_some_and(|local| local.config.remote_storage_enable);
        for some in topic.partitions.chunks(if is_tiered { TIERED_SEARCHES_MAX } else { 1 }) {
            let some =
                some.iter().filter(|wanted| !repeated.contains(&key(wanted)) || refused.insert(key(wanted)));
            let answers = join_all(some.map(|wanted| async {
                let found = match denied {
                    Some(denied) => Err(denied),
                    None if repeated.contains(&key(wanted)) => Err(ErrorCode::INVALID_REQUEST),
                    None if !is_served(wanted.timestamp, context.version) => {
                        Err(ErrorCode::UNSUPPORTED_VERSION)
                    }
                    None => find(broker, local.as_deref(), wanted, &request, deadline).await,
                };
                let found = match found {
                    Ok(found)
                        if wanted.timestamp == LATEST
                            && broker.hooks.topics.needs_current_end(&topic.name) =>
                    {
                        let current = current.get_or_init(|| broker.metadata.current_image()).await;
                        let me = broker.metadata.node_id();
                        confirm(found, current.as_deref().ok(), &topic.name, wanted.partition_index, me)
                    }
                    found => found,
                };
                answer(context, wanted.partition_index, found)
            }));
            partitions.extend(answers.await);
        }
        topics.push(ListOffsetsTopicResponse { name: topic.name.clone().into_owned().into(), partitions });
    }
    ListOffsetsResponse { topics, ..Default::default() }
}

fn answer(
    context: &RequestContext,
    partition_index: i32,
    found: Result<Found, ErrorCode>,
) -> ListOffsetsPartitionResponse {
    match found {
        Ok(found) => ListOffsetsPartitionResponse {
            partition_index,
            error_code: ErrorCode::NONE,
            timestamp: found.timestamp,
            offset: found.offset,
            leader_epoch: if context.version >= 4 { found.leader_epoch } else { -1 },
        },
        Err(code) => {
            // Clients of older versions don't know this code, and may not retry.
            let is_known = code != ErrorCode::OFFSET_NOT_AVAILABLE || context.version >= 5;
            let code = if is_known { code } else { ErrorCode::LEADER_NOT_AVAILABLE };
            context.count_error(code);
            ListOffsetsPartitionResponse { partition_index, error_code: code, ..Default::default() }
        }
    }
}

/// Returns the end of a partition if this broker still led it after the request arrived, as `current` shows.
fn confirm(
    end: Found,
    current: Option<&MetadataImage>,
    topic: &str,
    partition: i32,
    this: BrokerId,
) -> Result<Found, ErrorCode> {
    let leadership = current.and_then(|image| image.leadership(topic, PartitionIndex(partition)));
    match leadership == Some((this, LeaderEpoch(end.leader_epoch))) {
        true => Ok(end),
        false => Err(ErrorCode::NOT_LEADER_OR_FOLLOWER),
    }
}

/// Returns true if a request of this version may have the timestamp. A negative one has a meaning since some version.
fn is_served(timestamp: i64, version: i16) -> bool {
    let since = match timestamp {
        0.. | LATEST | EARLIEST => 1,
        MAX_TIMESTAMP => 7,
        EARLIEST_LOCAL => 8,
        LATEST_TIERED => 9,
        EARLIEST_PENDING_UPLOAD => 11,
        _ => return false,
    };
    version >= since
}

async fn find(
    broker: &Broker,
    topic: Option<&LocalTopic>,
    wanted: &ListOffsetsPartition,
    request: &ListOffsetsRequest<'_>,
    deadline: Instant,
) -> Result<Found, ErrorCode> {
    let partition = topic
        .ok_or(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION)?
        .partition(wanted.partition_index)
        .map_err(crate::api::error_code::of_unavailable)?;
    let epoch = (wanted.current_leader_epoch >= 0).then_some(LeaderEpoch(wanted.current_leader_epoch));
    partition.check_epoch(epoch).map_err(|error| crate::api::error_code::of_position(&error))?;
    let at = |offset: Offset| Found {
        offset: offset.0,
        timestamp: UNKNOWN,
        leader_epoch: match partition.log.leader_epochs().epoch_at(offset) {
            Some(epoch) => epoch.0,
            None if offset < partition.log.log_start_offset() => UNKNOWN as i32,
            // A log that never had a record gets its first one in this epoch.
            None => partition.leader_epoch().0,
        },
    };
    let nothing = Found { offset: UNKNOWN, timestamp: UNKNOWN, leader_epoch: UNKNOWN as i32 };
    // A new leader does not know the high watermark yet, and its own may be lower than what consumers have read.
    // Checked before the bounds are read, because the leader may just have learned it.
    let knows_end = partition.knows_end();
    let bounds = partition.bounds();
    let read_committed = request.isolation_level == READ_COMMITTED;
    let upper_bound = if read_committed { bounds.last_stable } else { bounds.high_watermark };
    let timestamp = match wanted.timestamp {
        LATEST if request.replica_id == DEBUGGING_REPLICA => return Ok(at(partition.log.next_offset())),
        LATEST if !knows_end => return Err(ErrorCode::OFFSET_NOT_AVAILABLE),
        LATEST => {
            let leader_epoch = partition.leader_epoch().0;
            return Ok(Found { offset: upper_bound.0, timestamp: UNKNOWN, leader_epoch });
        }
        EARLIEST => return Ok(at(bounds.log_start)),
        EARLIEST_LOCAL => return Ok(at(partition.log.log_start_offset().max(bounds.log_start))),
        LATEST_TIERED => return Ok(partition.tier().end().map_or(nothing, |end| at(end.plus(-1)))),
        EARLIEST_PENDING_UPLOAD if !partition.is_tiered() => return Ok(nothing),
        EARLIEST_PENDING_UPLOAD => return Ok(at(partition.tier().end().unwrap_or(bounds.log_start))),
        MAX_TIMESTAMP => None,
        time => Some(time),
    };
    let search = Box::pin(broker.tiering.search(partition, &broker.decompression, timestamp, upper_bound));
    let record = match partition.is_tiered() {
        true => timeout_at(deadline, search).await.map_err(|_| ErrorCode::KAFKA_STORAGE_ERROR)?,
        false => search.await,
    };
    match record {
        Ok(Some(record)) => Ok(Found { timestamp: record.timestamp, ..at(record.offset) }),
        // The record may be one that consumers have read from the previous leader.
        Ok(None) if !knows_end => Err(ErrorCode::OFFSET_NOT_AVAILABLE),
        Ok(None) => Ok(nothing),
        Err(error) => {
            tracing::error!(
                partition = %partition.id, error = &error as &dyn std::error::Error,
                "can't read the partition"
            );
            Err(crate::api::error_code::of_read(&error))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The first versions are those of Kafka 4.4.
    #[test]
    fn special_timestamps_are_served_since_their_versions() {
        for (timestamp, since) in
            [(0, 1), (i64::MAX, 1), (-1, 1), (-2, 1), (-3, 7), (-4, 8), (-5, 9), (-6, 11)]
        {
            let served: Vec<i16> = (1..=11).filter(|version| is_served(timestamp, *version)).collect();
            assert_eq!(served, (since..=11).collect::<Vec<i16>>(), "timestamp {timestamp}");
        }
        assert!(!is_served(-7, 11) && !is_served(i64::MIN, 11));
    }
}
