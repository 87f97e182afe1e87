//! Metadata: describes brokers, topics, partitions and their leaders. Creates missing topics that a client names.

use std::collections::{BTreeMap, HashMap, HashSet};
use std::sync::Arc;

use millstream_base::gather::Gather as _;
use millstream_wire::ErrorCode;
use millstream_wire::metadata_request::{MetadataRequest, MetadataRequestTopic};
use millstream_wire::metadata_response::{
    MetadataResponse, MetadataResponseBroker, MetadataResponsePartition, MetadataResponseTopic,
};

use crate::admin::TopicError;
use crate::api::error_code::of_topic;
use crate::api::{Needs, RequestContext};
use crate::config::HostPort;
use crate::ids::{BrokerId, PartitionIndex, TopicId, TopicName};
use crate::metadata::{BrokerImage, ListedTopic, MetadataImage, PartitionImage};
use crate::security::Resource;
use crate::security::acl::{Operation, ResourceType};

pub(in crate::api) const NEEDS: Needs = &[
    (Operation::Describe, ResourceType::Topic),
    (Operation::Create, ResourceType::Cluster),
    (Operation::Create, ResourceType::Topic),
    (Operation::Describe, ResourceType::Cluster),
];

const NO_LEADER: i32 = -1;
/// From this version on, a leader without an address for the client has its own error.
const LISTENER_NOT_FOUND_VERSION: i16 = 6;
/// From this version on, the answer to an unknown id has no name.
const NULL_NAME_VERSION: i16 = 12;

pub(in crate::api) async fn handle(
    context: &RequestContext,
    request: MetadataRequest<'_>,
) -> MetadataResponse<'static> {
    let broker = &context.broker;
    broker.metadata.wait_for_failover().await;
    let may_create = request.allow_auto_topic_creation
        && broker.metadata.image().defaults(&broker.config).auto_creates_topics();
    // Version 0 has no null: an empty list requests all topics.
    let asked = request.topics.filter(|topics| context.version > 0 || !topics.is_empty()).map(distinct);
    let refused = match &asked {
        Some(topics) if may_create => create_missing(context, topics).await,
        _ => HashMap::new(),
    };
    let image = broker.metadata.image();
    let has_operations = request.include_topic_authorized_operations;
    let cluster = VisibleCluster::new(context, &image, has_operations);
    let topics: Vec<_> = match &asked {
        Some(topics) => topics.iter().map(|topic| cluster.describe(topic, &refused)).collect(),
        None => cluster.describe_all(),
    };
    for topic in topics.iter().filter(|topic| topic.error_code != ErrorCode::NONE) {
        context.count_error(topic.error_code);
    }
    let cluster_authorized_operations = match request.include_cluster_authorized_operations {
        // As in Kafka: a client that may not describe the cluster may do nothing with it.
        true if !context.may(Operation::Describe, Resource::Cluster) => 0,
        is_asked => context.operations_if(is_asked, Resource::Cluster),
    };
    // Clients that ask for no topic, or for all, may be about to send a request to each broker.
    let stopped = match asked.as_ref().is_none_or(Vec::is_empty) {
        true => Vec::new(),
        false => broker.metadata.just_stopped(),
    };
    MetadataResponse {
        brokers: cluster.brokers(&stopped),
        cluster_id: Some(image.cluster_id().to_string().into()),
        controller_id: cluster.controller().map_or(NO_LEADER, |id| id.0),
        topics,
        cluster_authorized_operations,
        ..Default::default()
    }
}

/// Returns the topic's name, unless it has an id: as in Kafka, the id counts then.
fn name_of<'a>(topic: &'a MetadataRequestTopic<'_>) -> Option<&'a str> {
    topic.name.as_deref().filter(|_| topic.topic_id.is_nil())
}

/// Leaves out repetitions: a topic's name takes bytes in the request, but its partitions may take megabytes.
fn distinct(topics: Vec<MetadataRequestTopic<'_>>) -> Vec<MetadataRequestTopic<'_>> {
    let mut seen = HashSet::new();
    topics.into_iter().filter(|topic| seen.insert((topic.name.clone(), topic.topic_id))).collect()
}

/// Creates the topics that don't exist, if the client may describe and create them. Returns the errors of those that it
/// may not create, and of those that can't be created.
async fn create_missing(
    context: &RequestContext,
    topics: &[MetadataRequestTopic<'_>],
) -> HashMap<TopicName, ErrorCode> {
    let broker = &context.broker;
    let image = broker.metadata.image();
    let names = topics.iter().filter_map(name_of);
    let missing = names.filter(|name| image.listed(name).is_none());
    let missing = missing.filter(|name| context.check_topic(Operation::Describe, name).is_ok());
    let missing: Vec<TopicName> = missing.filter_map(|name| TopicName::new(name).ok()).collect();
    if missing.is_empty() {
        return HashMap::new();
    }
    let may_create_all = context.may(Operation::Create, Resource::Cluster);
    let (missing, denied): (Vec<_>, Vec<_>) = missing
        .into_iter()
        .partition(|name| may_create_all || context.check_topic(Operation::Create, name.as_str()).is_ok());
    let partitions = image.defaults(&broker.config).partitions();
    let (missing, throttled): (Vec<_>, Vec<_>) =
        missing.into_iter().partition(|_| context.take_partitions(partitions, 0).is_ok());
    let code = |error: &TopicError| match error {
        // The client retries after this code. So its next requests don't have to wait until there is a controller.
        TopicError::Propose(_) => ErrorCode::LEADER_NOT_AVAILABLE,
        error => of_topic(error),
    };
    let created = match missing.is_empty() {
        true => Vec::new(),
        false => broker.auto_create_topics(&missing).await,
    };
    let failed = missing.into_iter().zip(created);
    let failed = failed.filter_map(|(name, created)| Some((name, code(&created.err()?))));
    let denied = denied.into_iter().map(|name| (name, ErrorCode::TOPIC_AUTHORIZATION_FAILED));
    // Clients retry after this code. They don't expect the code of an exceeded quota in this response.
    let throttled = throttled.into_iter().map(|name| (name, ErrorCode::LEADER_NOT_AVAILABLE));
    failed.chain(denied).chain(throttled).collect()
}

/// The cluster as the client may see it, with the brokers that it can reach.
struct VisibleCluster<'a> {
    context: &'a RequestContext,
    image: &'a Arc<MetadataImage>,
    /// The address of each broker that is alive and serves the client's listener.
    addresses: BTreeMap<BrokerId, HostPort>,
    /// True if the topics are described with the client's authorized operations.
    has_operations: bool,
}

impl<'a> VisibleCluster<'a> {
    fn new(context: &'a RequestContext, image: &'a Arc<MetadataImage>, has_operations: bool) -> Self {
        let address = |alive: &BrokerImage| Some((alive.id, context.address_of(image, alive)?));
        let addresses = image.alive_brokers().filter_map(address).gather();
        Self { context, image, addresses, has_operations }
    }

    /// Lists the brokers that are alive, and those in `stopped`. If one response both moves a partition and drops its
    /// old leader, librdkafka may forget the new leader for a second.
    fn brokers(&self, stopped: &[BrokerId]) -> Vec<MetadataResponseBroker<'static>> {
        let address =
            |id: &BrokerId| Some((*id, self.context.address_of(self.image, self.image.broker(*id)?)?));
        let stopped: BTreeMap<_, _> =
            stopped.iter().filter(|id| !self.addresses.contains_key(id)).filter_map(address).gather();
        let describe = |(id, address): (&BrokerId, &HostPort)| MetadataResponseBroker {
            node_id: id.0,
            host: address.host.clone().into(),
            port: i32::from(address.port),
            rack: self.image.broker(*id).and_then(|broker| broker.rack.clone()).map(Into::into),
        };
        self.addresses.iter().chain(&stopped).map(describe).collect()
    }

    /// Returns the broker to which the client sends changes. Every broker passes them on to the controller, so any that
    /// the client can reach will do.
    fn controller(&self) -> Option<BrokerId> {
        let controller = self.context.broker.named_controller(self.image)?;
        match self.addresses.contains_key(&controller) {
            true => Some(controller),
            false => self.addresses.keys().next().copied(),
        }
    }

    fn may_describe(&self, name: &str) -> bool {
        self.context.may(Operation::Describe, Resource::Topic(name))
    }

    fn describe_all(&self) -> Vec<MetadataResponseTopic<'static>> {
        let visible = self.image.all_listed().filter(|topic| self.may_describe(topic.name().as_str()));
        visible.map(|topic| self.describe_topic(topic)).collect()
    }

    /// Describes a topic that the request names. If the client may not describe it, the answer does not show whether it
    /// exists.
    fn describe(
        &self,
        wanted: &MetadataRequestTopic<'_>,
        refused: &HashMap<TopicName, ErrorCode>,
    ) -> MetadataResponseTopic<'static> {
        let Some(name) = name_of(wanted) else {
            let error_code = match self.image.listed_by_id(TopicId(wanted.topic_id)) {
                Some(topic) if self.may_describe(topic.name().as_str()) => return self.describe_topic(topic),
                // As in Kafka, an id is no secret: only a client that has seen the topic knows it.
                Some(_) => ErrorCode::TOPIC_AUTHORIZATION_FAILED,
                None => ErrorCode::UNKNOWN_TOPIC_ID,
            };
            let name = match self.context.version {
                ..NULL_NAME_VERSION => Some("".into()),
                _ => None,
            };
            let topic_id = wanted.topic_id;
            return MetadataResponseTopic { error_code, name, topic_id, ..Default::default() };
        };
        let error_code = match (self.may_describe(name), self.image.listed(name), TopicName::new(name)) {
            (false, ..) => ErrorCode::TOPIC_AUTHORIZATION_FAILED,
            (true, Some(topic), _) => return self.describe_topic(topic),
            (true, None, Err(_)) => ErrorCode::INVALID_TOPIC_EXCEPTION,
            (true, None, Ok(name)) => {
                refused.get(&name).copied().unwrap_or(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION)
            }
        };
        let name_in_response = Some(name.to_owned().into());
        let failed = MetadataResponseTopic { error_code, name: name_in_response, ..Default::default() };
        match error_code {
            ErrorCode::TOPIC_AUTHORIZATION_FAILED => failed,
            _ => MetadataResponseTopic { topic_authorized_operations: self.operations(name), ..failed },
        }
    }

    fn describe_topic(&self, topic: ListedTopic<'_>) -> MetadataResponseTopic<'static> {
        let name = topic.name().as_str();
        MetadataResponseTopic {
            error_code: ErrorCode::NONE,
            name: Some(name.to_owned().into()),
            topic_id: topic.id().0,
            is_internal: topic.is_internal(),
            partitions: topic
                .partitions()
                .map(|(index, partition)| self.describe_partition(index, partition))
                .collect(),
            topic_authorized_operations: self.operations(name),
        }
    }

    fn operations(&self, topic: &str) -> i32 {
        self.context.operations_if(self.has_operations, Resource::Topic(topic))
    }

    fn describe_partition(
        &self,
        index: PartitionIndex,
        partition: &PartitionImage,
    ) -> MetadataResponsePartition {
        let ids = |ids: &[BrokerId]| ids.iter().map(|id| id.0).collect();
        let can_reach = |id: &BrokerId| self.addresses.contains_key(id);
        let (error_code, leader) = match self.image.leader_of(partition) {
            Some(leader) if can_reach(&leader) => (ErrorCode::NONE, Some(leader)),
            Some(_) if self.context.version >= LISTENER_NOT_FOUND_VERSION => {
                (ErrorCode::LISTENER_NOT_FOUND, None)
            }
            _ => (ErrorCode::LEADER_NOT_AVAILABLE, None),
        };
        MetadataResponsePartition {
            error_code,
            partition_index: index.0,
            leader_id: leader.map_or(NO_LEADER, |id| id.0),
            leader_epoch: partition.leader_epoch.0,
            replica_nodes: ids(&partition.replicas),
            isr_nodes: ids(&partition.isr),
            offline_replicas: partition.replicas.iter().filter(|id| !can_reach(id)).map(|id| id.0).collect(),
        }
    }
}
