//! Describes, creates, changes, trims and deletes the topics of any Kafka cluster.

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use futures_util::future::{BoxFuture, join_all};
use millstream_base::gather::Gather as _;
use millstream_port::TopicPartition;
use millstream_wire::ErrorCode;
use millstream_wire::create_partitions_request::{CreatePartitionsRequest, CreatePartitionsTopic};
use millstream_wire::create_topics_request::{CreatableTopic, CreatableTopicConfig, CreateTopicsRequest};
use millstream_wire::delete_records_request::{
    DeleteRecordsPartition, DeleteRecordsRequest, DeleteRecordsTopic,
};
use millstream_wire::delete_topics_request::DeleteTopicsRequest;
use millstream_wire::describe_configs_request::{DescribeConfigsRequest, DescribeConfigsResource};
use millstream_wire::incremental_alter_configs_request::{
    AlterConfigsResource, AlterableConfig, IncrementalAlterConfigsRequest,
};
use millstream_wire::metadata_request::{MetadataRequest, MetadataRequestTopic};
use uuid::Uuid;

use super::cluster::Cluster;
use super::connection::{CallError, REQUEST_TIMEOUT};
use super::error::{ClientError, with_causes};
use crate::by_topic::by_topic;
use crate::offsets::Offsets;
use crate::topics::RESOURCE_TOPIC;

/// The operation of IncrementalAlterConfigs that sets a key.
const SET: i8 = 0;
/// How long the controller may take for a change.
const CHANGE_TIMEOUT_MS: i32 = 20_000;
/// Stands for the cluster's default number of partitions or replicas.
const DEFAULT: i16 = -1;

/// The keys and values of a topic's configuration.
pub type TopicConfig = BTreeMap<String, String>;

/// The reason why a request about topics has failed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum TopicAdminError {
    #[error("the topic exists")]
    Exists,
    #[error("the topic does not exist")]
    Unknown,
    /// An access control entry, a policy or a setting of the cluster forbids the change.
    #[error("{0}")]
    Forbidden(String),
    /// The request is invalid.
    #[error("{0}")]
    Refused(String),
    /// A retry may succeed.
    #[error("{0}")]
    Unavailable(String),
}

impl From<ClientError> for TopicAdminError {
    fn from(error: ClientError) -> Self {
        let text = format!("can't {}", with_causes(&error));
        if error.is_retriable() { Self::Unavailable(text) } else { Self::Refused(text) }
    }
}

impl From<CallError> for TopicAdminError {
    fn from(error: CallError) -> Self {
        ClientError::from(error).into()
    }
}

/// The brokers and some topics of a cluster.
#[derive(Debug, Default)]
pub struct ClusterDescription {
    pub cluster_id: String,
    pub brokers: Vec<i32>,
    /// The topics that exist and that the client may describe.
    pub topics: BTreeMap<String, TopicDescription>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TopicDescription {
    pub id: Uuid,
    pub partitions: i32,
    pub replicas: usize,
    /// True if each partition has a leader.
    pub has_leaders: bool,
    /// The sum of the leader epochs of the partitions.
    pub leader_epochs: i64,
    /// The size of the smallest ISR that lacks a replica.
    pub fewest_in_sync: Option<usize>,
    /// The brokers that have a replica.
    pub brokers: BTreeSet<i32>,
}

/// A topic to create. `None` stands for the cluster's default.
#[derive(Debug, Clone, Copy)]
pub struct NewTopic<'a> {
    pub name: &'a str,
    pub partitions: Option<i32>,
    pub replicas: Option<i16>,
    pub config: &'a TopicConfig,
}

type Answer<'a, T> = BoxFuture<'a, Result<T, TopicAdminError>>;

/// Sends each request once, to any broker.
pub struct TopicAdmin(pub Arc<Cluster>);

impl TopicAdmin {
    /// Describes the named topics, or all.
    pub fn describe<'a>(&'a self, names: Option<&'a [String]>) -> Answer<'a, ClusterDescription> {
        Box::pin(async move {
            let named =
                |name: &'a String| MetadataRequestTopic { name: Some(name.into()), ..Default::default() };
            let topics = names.map(|names| names.iter().map(named).collect());
            let request = MetadataRequest { topics, allow_auto_topic_creation: false, ..Default::default() };
            let answer = self.0.call_any(&request, |response, _| {
                self.0.advertise(&response.brokers);
                let mut topics = BTreeMap::new();
                for topic in response.topics {
                    match topic.error_code {
                        ErrorCode::NONE => {}
                        ErrorCode::UNKNOWN_TOPIC_OR_PARTITION
                        | ErrorCode::INVALID_TOPIC_EXCEPTION
                        | ErrorCode::TOPIC_AUTHORIZATION_FAILED => continue,
                        code => check(code, None)?,
                    }
                    let partitions = || topic.partitions.iter();
                    let lacking = partitions().filter(|of| of.isr_nodes.len() < of.replica_nodes.len());
                    let described = TopicDescription {
                        id: topic.topic_id,
                        partitions: i32::try_from(topic.partitions.len()).unwrap_or(i32::MAX),
                        replicas: topic.partitions.first().map_or(0, |first| first.replica_nodes.len()),
                        has_leaders: topic.partitions.iter().all(|partition| partition.leader_id >= 0),
                        leader_epochs: partitions().map(|of| i64::from(of.leader_epoch.max(0))).sum(),
                        fewest_in_sync: lacking.map(|of| of.isr_nodes.len()).min(),
                        brokers: partitions().flat_map(|of| &of.replica_nodes).copied().collect(),
                    };
                    topics.insert(topic.name.unwrap_or_default().into_owned(), described);
                }
                let mut brokers: Vec<i32> = response.brokers.iter().map(|broker| broker.node_id).collect();
                brokers.sort_unstable();
                let cluster_id = response.cluster_id.unwrap_or_default().into_owned();
                Ok(ClusterDescription { cluster_id, brokers, topics })
            });
            answer.await?
        })
    }

    /// Returns the effective configuration of each topic. Leaves out the topics whose configuration is not shown.
    pub fn configs<'a>(&'a self, names: &'a [String]) -> Answer<'a, BTreeMap<String, TopicConfig>> {
        Box::pin(async move {
            let resource = |name: &'a String| DescribeConfigsResource {
                resource_type: RESOURCE_TOPIC,
                resource_name: name.into(),
                configuration_keys: None,
            };
            let resources = names.iter().map(resource).collect();
            let request = DescribeConfigsRequest { resources, ..Default::default() };
            let answer = self.0.call_any(&request, |response, _| {
                let shown = response.results.into_iter().filter(|result| !result.error_code.is_error());
                let configs = shown.map(|result| {
                    let pairs = result.configs.into_iter().map(|config| (config.name, config.value));
                    (result.resource_name.into_owned(), config_of(pairs))
                });
                configs.gather()
            });
            Ok(answer.await?)
        })
    }

    /// Creates a topic, or only checks the request. Returns the topic's effective configuration, if that is shown.
    pub fn create<'a>(&'a self, topic: NewTopic<'a>, validate_only: bool) -> Answer<'a, TopicConfig> {
        Box::pin(async move {
            let configs = topic.config.iter();
            let configs = configs
                .map(|(key, value)| CreatableTopicConfig { name: key.into(), value: Some(value.into()) });
            let topics = vec![CreatableTopic {
                name: topic.name.into(),
                num_partitions: topic.partitions.unwrap_or(DEFAULT.into()),
                replication_factor: topic.replicas.unwrap_or(DEFAULT),
                assignments: Vec::new(),
                configs: configs.collect(),
            }];
            let request = CreateTopicsRequest { topics, timeout_ms: CHANGE_TIMEOUT_MS, validate_only };
            let answer = self.0.call_any(&request, |response, _| {
                let result = response.topics.into_iter().next().ok_or_else(incomplete)?;
                check(result.error_code, result.error_message.as_deref())?;
                Ok(config_of(result.configs.into_iter().flatten().map(|config| (config.name, config.value))))
            });
            answer.await?
        })
    }

    /// Sets keys of a topic's configuration, or only checks the request.
    pub fn set_config<'a>(
        &'a self,
        name: &'a str,
        config: &'a TopicConfig,
        validate_only: bool,
    ) -> Answer<'a, ()> {
        Box::pin(async move {
            let set = |(key, value): (&'a String, &'a String)| AlterableConfig {
                name: key.into(),
                config_operation: SET,
                value: Some(value.into()),
            };
            let configs = config.iter().map(set).collect();
            let resource =
                AlterConfigsResource { resource_type: RESOURCE_TOPIC, resource_name: name.into(), configs };
            let request = IncrementalAlterConfigsRequest { resources: vec![resource], validate_only };
            let answer = self.0.call_any(&request, |response, _| {
                let result = response.responses.first().ok_or_else(incomplete)?;
                check(result.error_code, result.error_message.as_deref())
            });
            answer.await?
        })
    }

    /// Raises the number of a topic's partitions to `count`.
    pub fn add_partitions<'a>(&'a self, name: &'a str, count: i32) -> Answer<'a, ()> {
        Box::pin(async move {
            let topics = vec![CreatePartitionsTopic { name: name.into(), count, assignments: None }];
            let request =
                CreatePartitionsRequest { topics, timeout_ms: CHANGE_TIMEOUT_MS, validate_only: false };
            let answer = self.0.call_any(&request, |response, _| {
                let result = response.results.first().ok_or_else(incomplete)?;
                check(result.error_code, result.error_message.as_deref())
            });
            answer.await?
        })
    }

    pub fn delete<'a>(&'a self, name: &'a str) -> Answer<'a, ()> {
        Box::pin(async move {
            let topic_names = vec![name.into()];
            let request =
                DeleteTopicsRequest { topic_names, timeout_ms: CHANGE_TIMEOUT_MS, ..Default::default() };
            let answer = self.0.call_any(&request, |response, _| {
                let result = response.responses.first().ok_or_else(incomplete)?;
                check(result.error_code, result.error_message.as_deref())
            });
            answer.await?
        })
    }

    /// Deletes the records before these offsets, with one request to each leader.
    pub fn delete_records<'a>(&'a self, starts: &'a Offsets) -> Answer<'a, ()> {
        Box::pin(async move {
            let partitions: Vec<TopicPartition> = starts.keys().cloned().collect();
            self.0.forget_leaders(&partitions);
            let leaders = self.0.leaders(&partitions).await?;
            let mut by_leader: BTreeMap<i32, Vec<TopicPartition>> = BTreeMap::new();
            for (of, leader) in partitions.into_iter().zip(leaders) {
                match leader {
                    Ok(leader) => by_leader.entry(leader).or_default().push(of),
                    Err(code) => check(code, None)?,
                }
            }
            let mut answers = Vec::new();
            for (leader, led) in &by_leader {
                answers.push(self.delete_records_at(*leader, led, starts));
            }
            let answers = join_all(answers).await;
            answers.into_iter().collect()
        })
    }

    async fn delete_records_at(
        &self,
        leader: i32,
        led: &[TopicPartition],
        starts: &Offsets,
    ) -> Result<(), TopicAdminError> {
        let asked = |of: &TopicPartition| {
            (
                Arc::clone(&of.topic),
                DeleteRecordsPartition { partition_index: of.partition, offset: starts[of] },
            )
        };
        let mut topics = Vec::new();
        for (name, partitions) in by_topic(led.iter().map(asked)) {
            topics.push(DeleteRecordsTopic { name: Cow::Owned(name.to_string()), partitions });
        }
        let request = DeleteRecordsRequest { topics, timeout_ms: CHANGE_TIMEOUT_MS };
        let answer = self.0.call_leader(leader, led, REQUEST_TIMEOUT, &request, |response, _| {
            if response.topics.is_empty() {
                return Err(incomplete());
            }
            let mut results = response.topics.iter().flat_map(|topic| &topic.partitions);
            results.try_for_each(|result| check(result.error_code, None))
        });
        answer.await?
    }
}

fn config_of<'a>(pairs: impl Iterator<Item = (Cow<'a, str>, Option<Cow<'a, str>>)>) -> TopicConfig {
    pairs.filter_map(|(key, value)| Some((key.into_owned(), value?.into_owned()))).gather()
}

fn incomplete() -> TopicAdminError {
    TopicAdminError::Refused("the broker's answer does not name the topic".to_owned())
}

fn check(code: ErrorCode, message: Option<&str>) -> Result<(), TopicAdminError> {
    let text = || match message.filter(|message| !message.is_empty()) {
        Some(message) => format!("{code}: {}", message.trim_end_matches('.')),
        None => code.to_string(),
    };
    Err(match code {
        ErrorCode::NONE => return Ok(()),
        ErrorCode::TOPIC_ALREADY_EXISTS => TopicAdminError::Exists,
        ErrorCode::UNKNOWN_TOPIC_OR_PARTITION => TopicAdminError::Unknown,
        ErrorCode::TOPIC_AUTHORIZATION_FAILED
        | ErrorCode::CLUSTER_AUTHORIZATION_FAILED
        | ErrorCode::POLICY_VIOLATION
        | ErrorCode::TOPIC_DELETION_DISABLED => TopicAdminError::Forbidden(text()),
        code if code.is_retriable() => TopicAdminError::Unavailable(text()),
        _ => TopicAdminError::Refused(text()),
    })
}
