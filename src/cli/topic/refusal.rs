//! Finds out why a broker refuses to create, change or delete a topic. librdkafka's binding for Rust keeps only the error code
//! and not the broker's message, so retrying the request without it.

use millstream_wire::ErrorCode;
use millstream_wire::create_partitions_request::{CreatePartitionsRequest, CreatePartitionsTopic};
use millstream_wire::create_topics_request::{CreatableTopic, CreatableTopicConfig, CreateTopicsRequest};
use millstream_wire::delete_topics_request::DeleteTopicsRequest;

use super::NewTopic;
use crate::kafka::connection::Connection;

/// Version of CreateTopics and DeleteTopics. It is the first one in which DeleteTopics returns messages, and CreateTopics accepts -1
/// for a default.
const VERSION: i16 = 5;
/// Version of CreatePartitions.
const PARTITIONS_VERSION: i16 = 1;
/// How long the broker may take to delete the topic, if this request succeeds.
const TIMEOUT_MS: i32 = 3000;

/// Requests the deletion again. Returns the reason if the broker refuses it; none if the broker gives no reason.
pub(super) fn delete_again(connection: &Connection, name: &str) -> Option<Result<(), String>> {
    let request =
        DeleteTopicsRequest { topic_names: vec![name.into()], timeout_ms: TIMEOUT_MS, ..Default::default() };
    connection.requests().ok()?.call_any(&request, VERSION, |response| {
        let topic = response.responses.into_iter().next()?;
        match topic.error_code {
            ErrorCode::NONE => Some(Ok(())),
            _ => topic.error_message.map(|message| Err(message.into_owned())),
        }
    })
}

/// Returns the reason why the topic can't be created. The request only validates, and never creates the topic.
pub(super) fn of_creation(connection: &Connection, name: &str, shape: &NewTopic) -> Option<String> {
    let config = |(name, value): &(String, String)| CreatableTopicConfig {
        name: name.clone().into(),
        value: Some(value.clone().into()),
    };
    let topic = CreatableTopic {
        name: name.into(),
        num_partitions: shape.partitions.unwrap_or(-1),
        replication_factor: shape.replication_factor.map_or(Some(-1), |count| i16::try_from(count).ok())?,
        configs: shape.config.iter().map(config).collect(),
        ..Default::default()
    };
    let request = CreateTopicsRequest { topics: vec![topic], validate_only: true, ..Default::default() };
    connection.requests().ok()?.call_any(&request, VERSION, |response| {
        response.topics.into_iter().next()?.error_message.map(|message| message.into_owned())
    })
}

/// Returns the reason why the topic can't get this number of partitions. The request only validates.
pub(super) fn of_growth(connection: &Connection, name: &str, count: i32) -> Option<String> {
    let topics = vec![CreatePartitionsTopic { name: name.into(), count, assignments: None }];
    let request = CreatePartitionsRequest { topics, validate_only: true, timeout_ms: TIMEOUT_MS };
    connection.requests().ok()?.call_any(&request, PARTITIONS_VERSION, |response| {
        response.results.into_iter().next()?.error_message.map(|message| message.into_owned())
    })
}
