//! CreateTopics: creates topics. Each of them succeeds or fails on its own. A topic that is named twice fails.

use std::collections::{BTreeMap, HashMap};

use millstream_base::gather::Gather as _;
use millstream_wire::ErrorCode;
use millstream_wire::create_topics_request::{CreatableTopic, CreateTopicsRequest};
use millstream_wire::create_topics_response::{
    CreatableTopicConfigs, CreatableTopicResult, CreateTopicsResponse,
};

use crate::admin::{NewTopic, TopicError};
use crate::api::error_code::refusal;
use crate::api::{Needs, Refused, RequestContext, admin_timeout};
use crate::config::describe_topic;
use crate::ids::BrokerId;
use crate::metadata::TopicImage;
use crate::security::Resource;
use crate::security::acl::{Operation, ResourceType};

pub(in crate::api) const NEEDS: Needs = &[
    (Operation::Create, ResourceType::Cluster),
    (Operation::Create, ResourceType::Topic),
    (Operation::DescribeConfigs, ResourceType::Topic),
];

/// From this version on, a request is refused if the client's quota is used up. In older versions, the client is only
/// throttled.
const STRICT_SINCE: i16 = 6;

pub(in crate::api) async fn handle(
    context: &RequestContext,
    request: CreateTopicsRequest<'_>,
) -> CreateTopicsResponse<'static> {
    let mut named: HashMap<String, usize> = HashMap::new();
    for topic in &request.topics {
        *named.entry(topic.name.clone().into_owned()).or_default() += 1;
    }
    let may_create_all = context.may(Operation::Create, Resource::Cluster);
    let may_create = |name: &str| may_create_all || context.may(Operation::Create, Resource::Topic(name));
    let (mut asked, mut wanted) = (Vec::with_capacity(request.topics.len()), Vec::new());
    for topic in &request.topics {
        let name = topic.name.clone().into_owned();
        let new = match named.remove(&name) {
            Some(1) if !may_create(&name) => Err(context.denied(ErrorCode::TOPIC_AUTHORIZATION_FAILED)),
            Some(1) => new_topic(topic).and_then(|new| within_quota(context, &name, new)),
            // All entries of a name share one result, as in Kafka.
            None => continue,
            Some(_) => Err((ErrorCode::INVALID_REQUEST, "the request names the topic twice".to_owned())),
        };
        asked.push((name.clone(), new.map(|new| wanted.push((name, new)))));
    }
    let created = match request.validate_only {
        true => wanted.into_iter().map(|(name, new)| context.broker.check_new_topic(&name, new)).collect(),
        false => context.broker.create_topics(wanted, admin_timeout(request.timeout_ms)).await,
    };
    let mut created = created.into_iter();
    let answer = |(name, asked): (String, Result<(), Refused>)| {
        let outcome = asked.and_then(|()| created.next().expect("a topic has its outcome").map_err(refusal));
        match outcome {
            Ok(topic) => result(context, &topic),
            Err((code, message)) => {
                context.count_error(code);
                CreatableTopicResult {
                    name: name.into(),
                    error_code: code,
                    error_message: Some(message.into()),
                    ..Default::default()
                }
            }
        }
    };
    CreateTopicsResponse { topics: asked.into_iter().map(answer).collect(), ..Default::default() }
}

/// Charges the client's quota for the partitions of a new topic.
fn within_quota(context: &RequestContext, name: &str, new: NewTopic) -> Result<NewTopic, Refused> {
    if context.has_quota() {
        // The number of partitions may be a default. A topic that can't be created costs nothing.
        let planned = context.broker.check_new_topic(name, new.clone()).map_err(refusal)?;
        context.take_partitions(planned.partition_count(), STRICT_SINCE)?;
    }
    Ok(new)
}

fn new_topic(topic: &CreatableTopic<'_>) -> Result<NewTopic, Refused> {
    let configs = topic.configs.iter().map(|config| {
        let missing = || (ErrorCode::INVALID_CONFIG, format!("{} is given no value", config.name));
        let value = config.value.as_deref().ok_or_else(missing)?;
        Ok::<_, Refused>((config.name.to_string(), value.to_owned()))
    });
    let configs = configs.collect::<Result<_, _>>()?;
    let assignment = match topic.assignments.is_empty() {
        true => None,
        false if (topic.num_partitions, topic.replication_factor) != (-1, -1) => {
            let message =
                "an assignment says how many partitions and replicas there are: both numbers must be -1";
            return Err((ErrorCode::INVALID_REQUEST, message.to_owned()));
        }
        false => Some(assignment(topic).map_err(refusal)?),
    };
    Ok(NewTopic {
        partitions: topic.num_partitions,
        replication_factor: topic.replication_factor,
        assignment,
        configs,
    })
}

/// Returns the replicas of each partition. The request may list the partitions in any order.
fn assignment(topic: &CreatableTopic<'_>) -> Result<Vec<Vec<BrokerId>>, TopicError> {
    let by_index: BTreeMap<i32, Vec<BrokerId>> = topic
        .assignments
        .iter()
        .map(|assigned| {
            (assigned.partition_index, assigned.broker_ids.iter().map(|&id| BrokerId(id)).collect())
        })
        .gather();
    let consecutive =
        by_index.len() == topic.assignments.len() && by_index.keys().copied().eq(0..by_index.len() as i32);
    match consecutive {
        true => Ok(by_index.into_values().collect()),
        false => Err(TopicError::Assignment("partitions are not numbered from 0 without a gap")),
    }
}

fn result(context: &RequestContext, topic: &TopicImage) -> CreatableTopicResult<'static> {
    let name = topic.name.as_str();
    let created =
        CreatableTopicResult { name: name.to_owned().into(), topic_id: topic.id.0, ..Default::default() };
    if !context.may(Operation::DescribeConfigs, Resource::Topic(name)) {
        let topic_config_error_code = ErrorCode::TOPIC_AUTHORIZATION_FAILED;
        return CreatableTopicResult { topic_config_error_code, ..created };
    }
    let image = context.broker.metadata.image();
    let configs =
        describe_topic(&topic.configs, context.broker.defaults_of(&image, name)).into_iter().map(|config| {
            CreatableTopicConfigs {
                name: config.name.into(),
                value: config.value.map(Into::into),
                read_only: config.is_read_only,
                config_source: config.source as i8,
                is_sensitive: config.is_sensitive,
            }
        });
    CreatableTopicResult {
        num_partitions: topic.partition_count(),
        replication_factor: topic.partitions.first().map_or(0, |partition| partition.replicas.len() as i16),
        configs: Some(configs.collect()),
        ..created
    }
}
