//! DescribeTopicPartitions: describes topics page by page, so that responses stay small in a cluster of any size
//! (KIP-966).

use millstream_wire::ErrorCode;
use millstream_wire::describe_topic_partitions_request::DescribeTopicPartitionsRequest;
use millstream_wire::describe_topic_partitions_response::{
    Cursor, DescribeTopicPartitionsResponse, DescribeTopicPartitionsResponsePartition,
    DescribeTopicPartitionsResponseTopic,
};

use crate::api::{Needs, RequestContext};
use crate::ids::{BrokerId, TopicName};
use crate::metadata::{ListedTopic, MetadataImage};
use crate::security::Resource;
use crate::security::acl::{Operation, ResourceType};

pub(in crate::api) const NEEDS: Needs = &[(Operation::Describe, ResourceType::Topic)];

/// `max.request.partition.size.limit` of Kafka.
const PARTITIONS_MAX: i32 = 2000;
const NO_LEADER: i32 = -1;

pub(in crate::api) async fn handle(
    context: &RequestContext,
    request: DescribeTopicPartitionsRequest<'_>,
) -> DescribeTopicPartitionsResponse<'static> {
    if request.cursor.as_ref().is_some_and(|cursor| cursor.partition_index < 0) {
        return refuse_cursor(context, request);
    }
    let image = context.broker.metadata.image();
    let is_of_all = request.topics.is_empty();
    let mut names: Vec<String> = match is_of_all {
        true => image.all_listed().map(|topic| topic.name().as_str().to_owned()).collect(),
        false => request.topics.iter().map(|topic| topic.name.to_string()).collect(),
    };
    // A cursor continues in the order of names.
    names.sort_unstable();
    names.dedup();
    let (mut first_topic, mut first_partition) = (String::new(), 0);
    if let Some(cursor) = request.cursor {
        (first_topic, first_partition) = (cursor.topic_name.into_owned(), cursor.partition_index);
    }
    let mut left = request.response_partition_limit.clamp(1, PARTITIONS_MAX) as usize;
    names.retain(|name| *name >= first_topic);
    // A client that may not describe a topic doesn't learn whether it exists.
    let may_describe = |name: &String| context.may(Operation::Describe, Resource::Topic(name));
    let (names, denied): (Vec<_>, Vec<_>) = names.into_iter().partition(may_describe);
    let refused = |name, error_code| refuse(context, name, error_code);
    let mut response = DescribeTopicPartitionsResponse::default();
    for name in names {
        let skip = if name == first_topic { first_partition as usize } else { 0 };
        if left == 0 {
            response.next_cursor = Some(Cursor { topic_name: name.into(), partition_index: skip as i32 });
            break;
        }
        let topic_authorized_operations = context.authorized_operations(Resource::Topic(&name));
        let Some(topic) = image.listed(&name) else {
            let code = match TopicName::new(&name) {
                Ok(_) => ErrorCode::UNKNOWN_TOPIC_OR_PARTITION,
                Err(_) => ErrorCode::INVALID_TOPIC_EXCEPTION,
            };
            let missing = refused(name, code);
            response
                .topics
                .push(DescribeTopicPartitionsResponseTopic { topic_authorized_operations, ..missing });
            continue;
        };
        let partitions: Vec<_> = partitions(&image, topic).skip(skip).take(left).collect();
        left -= partitions.len();
        let described_to = skip + partitions.len();
        response.topics.push(DescribeTopicPartitionsResponseTopic {
            error_code: ErrorCode::NONE,
            name: Some(topic.name().as_str().to_owned().into()),
            topic_id: topic.id().0,
            is_internal: topic.is_internal(),
            partitions,
            topic_authorized_operations,
        });
        if described_to < topic.stored.partitions.len() {
            response.next_cursor =
                Some(Cursor { topic_name: name.into(), partition_index: described_to as i32 });
            break;
        }
    }
    if !is_of_all {
        let denied = denied.into_iter().map(|name| refused(name, ErrorCode::TOPIC_AUTHORIZATION_FAILED));
        response.topics.extend(denied);
    }
    response
}

/// Returns the answer to a request that begins at a negative partition.
fn refuse_cursor(
    context: &RequestContext,
    request: DescribeTopicPartitionsRequest<'_>,
) -> DescribeTopicPartitionsResponse<'static> {
    let names = request.topics.into_iter().map(|topic| topic.name.into_owned());
    let topics = names.map(|name| refuse(context, name, ErrorCode::INVALID_REQUEST)).collect();
    DescribeTopicPartitionsResponse { topics, ..Default::default() }
}

fn refuse(
    context: &RequestContext,
    name: String,
    error_code: ErrorCode,
) -> DescribeTopicPartitionsResponseTopic<'static> {
    context.count_error(error_code);
    DescribeTopicPartitionsResponseTopic { name: Some(name.into()), error_code, ..Default::default() }
}

fn partitions<'a>(
    image: &'a MetadataImage,
    topic: ListedTopic<'a>,
) -> impl Iterator<Item = DescribeTopicPartitionsResponsePartition> + use<'a> {
    let ids = |ids: &[BrokerId]| ids.iter().map(|id| id.0).collect::<Vec<_>>();
    topic.partitions().map(move |(index, partition)| {
        let leader = image.leader_of(partition);
        let away = partition.replicas.iter().filter(|id| !image.is_alive(**id));
        DescribeTopicPartitionsResponsePartition {
            error_code: match leader {
                Some(_) => ErrorCode::NONE,
                None => ErrorCode::LEADER_NOT_AVAILABLE,
            },
            partition_index: index.0,
            leader_id: leader.map_or(NO_LEADER, |id| id.0),
            leader_epoch: partition.leader_epoch.0,
            replica_nodes: ids(&partition.replicas),
            isr_nodes: ids(&partition.isr),
            offline_replicas: away.map(|id| id.0).collect(),
            // Java's Admin client fails on null.
            eligible_leader_replicas: Some(Vec::new()),
            last_known_elr: Some(Vec::new()),
        }
    })
}
