//! Fetches the partition counts, the ids and the rules for records of topics.

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use millstream_base::gather::Gather as _;
use millstream_port::TopicRules;
use millstream_wire::ErrorCode;
use millstream_wire::describe_configs_request::{DescribeConfigsRequest, DescribeConfigsResource};
use millstream_wire::describe_configs_response::DescribeConfigsResult;
use millstream_wire::metadata_response::MetadataResponseTopic;
use uuid::Uuid;

use super::cluster::Cluster;
use super::connection::CallError;
use super::error::ClientError;
use crate::LOG_TARGET;
use crate::cluster::metadata_request;

/// Kafka's `ConfigResource.Type` of topics.
pub(crate) const RESOURCE_TOPIC: i8 = 2;

/// Returns the number of partitions of each topic that exists. Names that are invalid for topics count as missing.
pub(crate) async fn partition_counts(
    cluster: &Cluster,
    topics: impl IntoIterator<Item = &str>,
) -> Result<BTreeMap<String, i32>, ClientError> {
    let count = |topic: &MetadataResponseTopic<'_>| i32::try_from(topic.partitions.len()).unwrap_or(i32::MAX);
    describe(cluster, topics, count).await
}

/// Returns the brokers that have each partition of a topic, the preferred leader first. Returns nothing if the topic does not
/// exist.
pub(super) async fn replicas(cluster: &Cluster, topic: &str) -> Result<Vec<Vec<i32>>, ClientError> {
    let by_partition = |topic: &MetadataResponseTopic<'_>| {
        let partitions = topic.partitions.iter().map(|of| (of.partition_index, of.replica_nodes.clone()));
        partitions.gather::<BTreeMap<_, _>>().into_values().collect()
    };
    Ok(describe(cluster, [topic], by_partition).await?.remove(topic).unwrap_or_default())
}

/// Returns the id of each topic that exists.
pub(crate) async fn topic_ids(
    cluster: &Cluster,
    topics: &BTreeSet<Arc<str>>,
) -> Result<BTreeMap<Arc<str>, Uuid>, ClientError> {
    let ids = describe(cluster, topics.iter().map(AsRef::as_ref), |topic| topic.topic_id).await?;
    Ok(ids.into_iter().map(|(name, id)| (name.into(), id)).gather())
}

/// Returns the result of `read` for each topic that exists.
pub(crate) async fn describe<T>(
    cluster: &Cluster,
    topics: impl IntoIterator<Item = &str>,
    read: impl Fn(&MetadataResponseTopic<'_>) -> T,
) -> Result<BTreeMap<String, T>, ClientError> {
    let request = metadata_request(topics);
    if request.topics.as_ref().is_some_and(Vec::is_empty) {
        return Ok(BTreeMap::new());
    }
    let described = cluster.call_any(&request, |response, _| {
        let mut described = BTreeMap::new();
        for topic in &response.topics {
            let name = topic.name.clone().unwrap_or_default().into_owned();
            match topic.error_code {
                ErrorCode::NONE => {
                    described.insert(name, read(topic));
                }
                ErrorCode::UNKNOWN_TOPIC_OR_PARTITION | ErrorCode::INVALID_TOPIC_EXCEPTION => {}
                code => return Err(ClientError::Topic { topic: name, code }),
            }
        }
        Ok(described)
    });
    described.await?
}

/// Returns the rules that each topic has for records. Leaves out topics whose configuration the broker does not show.
pub(crate) async fn topic_rules(
    cluster: &Cluster,
    topics: impl IntoIterator<Item = &str>,
) -> Result<BTreeMap<String, TopicRules>, ClientError> {
    let described = |topic| DescribeConfigsResource {
        resource_type: RESOURCE_TOPIC,
        resource_name: Cow::Borrowed(topic),
        configuration_keys: Some(TopicRules::KEYS.map(Cow::Borrowed).to_vec()),
    };
    let request = DescribeConfigsRequest {
        resources: topics.into_iter().map(described).collect(),
        ..Default::default()
    };
    if request.resources.is_empty() {
        return Ok(BTreeMap::new());
    }
    let answer = cluster.call_any(&request, |response, _| {
        let shown = response.results.iter().filter(|result| {
            let (topic, code) = (&result.resource_name, result.error_code);
            if code.is_error() {
                tracing::debug!(target: LOG_TARGET, %topic, %code, "the topic's configuration is not shown");
            }
            !code.is_error()
        });
        shown.map(|result| (result.resource_name.clone().into_owned(), rules_of(result))).gather()
    });
    match answer.await {
        // Not every service that speaks Kafka's protocol shows its configuration.
        Err(CallError::Version(error)) => {
            tracing::debug!(target: LOG_TARGET, %error, "the topics' configuration is not shown");
            Ok(BTreeMap::new())
        }
        answer => Ok(answer?),
    }
}

fn rules_of(described: &DescribeConfigsResult<'_>) -> TopicRules {
    TopicRules::of_config(|name| {
        described.configs.iter().find(|config| config.name == name)?.value.as_deref()
    })
}
