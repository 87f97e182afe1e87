//! DescribeConfigs: lists the configuration of a topic, a group or a broker, and where each value comes from.

use std::borrow::Cow;
use std::collections::HashSet;

use millstream_wire::ErrorCode;
use millstream_wire::describe_configs_request::{DescribeConfigsRequest, DescribeConfigsResource};
use millstream_wire::describe_configs_response::{
    DescribeConfigsResourceResult, DescribeConfigsResponse, DescribeConfigsResult, DescribeConfigsSynonym,
};

use super::config_target::{check_config, check_group_name};
use crate::admin::TopicError;
use crate::api::error_code::of_topic;
use crate::api::{Needs, Refused, RequestContext};
use crate::config::{
    ConfigSource, DescribedConfig, describe_broker, describe_defaults, describe_dynamic, describe_group,
    describe_topic,
};
use crate::hooks::QUERY_TOPIC;
use crate::ids::TopicName;
use crate::metadata::replication_factor;
use crate::security::acl::{Operation, ResourceType};

pub(in crate::api) const NEEDS: Needs = &[
    (Operation::DescribeConfigs, ResourceType::Topic),
    (Operation::DescribeConfigs, ResourceType::Group),
    (Operation::DescribeConfigs, ResourceType::Cluster),
];

/// `ConfigResource.Type` of Kafka.
pub(in crate::api) const TOPIC: i8 = 2;
pub(in crate::api) const BROKER: i8 = 4;
pub(in crate::api) const GROUP: i8 = 32;
/// The resources of these types have no keys here.
pub(in crate::api) const BROKER_LOGGER: i8 = 8;
pub(in crate::api) const CLIENT_METRICS: i8 = 16;

/// Tools read these values as numbers of replicas. A configured value may mean that the number depends on the brokers,
/// so the response has the number that a new topic gets.
const REPLICATION_FACTORS: [&str; 2] = ["default.replication.factor", "offsets.topic.replication.factor"];

/// A string of the protocol has less than 32 KiB.
const ANSWER_PART_BYTES: usize = 30_000;

/// The optional parts of a response.
#[derive(Clone, Copy)]
struct Include {
    synonyms: bool,
    documentation: bool,
}

pub(in crate::api) async fn handle(
    context: &RequestContext,
    request: DescribeConfigsRequest<'_>,
) -> DescribeConfigsResponse<'static> {
    if let Some(result) = answer_query(context, &request).await {
        return DescribeConfigsResponse { results: vec![result], ..Default::default() };
    }
    let include =
        Include { synonyms: request.include_synonyms, documentation: request.include_documentation };
    let describe = |resource: DescribeConfigsResource<'_>| {
        let (resource_type, name) = (resource.resource_type, resource.resource_name.clone().into_owned());
        let result =
            DescribeConfigsResult { resource_type, resource_name: name.into(), ..Default::default() };
        match described(context, &resource) {
            Ok(configs) => {
                let wanted = wanted_keys(&resource);
                let configs = configs
                    .into_iter()
                    .filter(|config| wanted.as_ref().is_none_or(|wanted| wanted.contains(config.name)))
                    .map(|config| config_result(config, include))
                    .collect();
                DescribeConfigsResult { configs, ..result }
            }
            Err((code, message)) => {
                context.count_error(code);
                DescribeConfigsResult { error_code: code, error_message: Some(message.into()), ..result }
            }
        }
    };
    // Each resource is described once: its name takes bytes in the request, but its description takes kilobytes.
    let mut seen = HashSet::new();
    let resources = request
        .resources
        .into_iter()
        .filter(|resource| seen.insert((resource.resource_type, resource.resource_name.clone())));
    DescribeConfigsResponse { results: resources.map(describe).collect(), ..Default::default() }
}

/// Returns the node's answer, if the request is a query of a command.
async fn answer_query(
    context: &RequestContext,
    request: &DescribeConfigsRequest<'_>,
) -> Option<DescribeConfigsResult<'static>> {
    let [resource] = &request.resources[..] else { return None };
    let [query] = resource.configuration_keys.as_deref()? else { return None };
    if resource.resource_type != TOPIC || resource.resource_name != QUERY_TOPIC {
        return None;
    }
    let peer = &context.peer;
    let answer =
        context.broker.hooks.clients.answer_client(peer.principal.clone(), peer.address.ip(), query).await?;
    let mut configs = Vec::new();
    let mut rest = answer.as_str();
    while !rest.is_empty() {
        let (part, after) = rest.split_at(rest.floor_char_boundary(ANSWER_PART_BYTES));
        configs.push(DescribeConfigsResourceResult {
            value: Some(part.to_owned().into()),
            ..Default::default()
        });
        rest = after;
    }
    let resource_name = QUERY_TOPIC.into();
    Some(DescribeConfigsResult { resource_type: TOPIC, resource_name, configs, ..Default::default() })
}

/// Returns the requested keys, or `None` for all. An empty list requests all keys too, as in Kafka.
fn wanted_keys<'a>(resource: &'a DescribeConfigsResource<'_>) -> Option<HashSet<&'a str>> {
    let named = resource.configuration_keys.as_ref().filter(|keys| !keys.is_empty());
    named.map(|keys| keys.iter().map(Cow::as_ref).collect())
}

fn described(
    context: &RequestContext,
    resource: &DescribeConfigsResource<'_>,
) -> Result<Vec<DescribedConfig>, Refused> {
    let broker = &context.broker;
    let name = &*resource.resource_name;
    check_config(context, Operation::DescribeConfigs, resource.resource_type, name)?;
    let image = broker.metadata.image();
    match resource.resource_type {
        TOPIC => match (TopicName::new(name), image.listed(name)) {
            (_, Some(topic)) => {
                let defaults = broker.defaults_of(&image, topic.stored.name.as_str());
                let configs = describe_topic(&topic.stored.configs, defaults).into_iter();
                // A view has the configuration of its source, and it can only be changed there.
                let is_read_only = topic.view.is_some();
                Ok(configs.map(|config| DescribedConfig { is_read_only, ..config }).collect())
            }
            (Err(error), None) => Err((ErrorCode::INVALID_TOPIC_EXCEPTION, error.to_string())),
            (Ok(_), None) => {
                let error = TopicError::Unknown(name.to_owned());
                Err((of_topic(&error), error.to_string()))
            }
        },
        GROUP => check_group_name(name).map(|()| describe_group(&image.group_configs(name), &broker.config)),
        BROKER if name.is_empty() => {
            let mut configs = describe_dynamic(None, image.broker_configs(None));
            configs.retain(|config| config.source == ConfigSource::DynamicDefaultBroker);
            configs.extend(describe_defaults(image.defaults(&broker.config)));
            Ok(configs)
        }
        BROKER if name.parse() == Ok(broker.config.id().0) => {
            let id = broker.config.id();
            let mut configs = describe_broker(image.defaults(&broker.config));
            for config in configs.iter_mut().filter(|config| REPLICATION_FACTORS.contains(&config.name)) {
                let configured = config.value.as_deref().and_then(|value| value.parse().ok());
                config.value = configured.map(|factor| replication_factor(&image, factor).to_string());
            }
            configs.extend(describe_dynamic(image.broker_configs(Some(id)), image.broker_configs(None)));
            Ok(configs)
        }
        BROKER_LOGGER if name.parse() == Ok(broker.config.id().0) => Ok(Vec::new()),
        BROKER | BROKER_LOGGER => {
            let message = format!("this is broker {}, ask broker {name} itself", broker.config.id());
            Err((ErrorCode::INVALID_REQUEST, message))
        }
        CLIENT_METRICS => Ok(Vec::new()),
        other => {
            Err((ErrorCode::INVALID_REQUEST, format!("resource type {other} has no configuration here")))
        }
    }
}

fn config_result(config: DescribedConfig, include: Include) -> DescribeConfigsResourceResult<'static> {
    let synonym = |synonym: crate::config::ConfigSynonym| DescribeConfigsSynonym {
        name: synonym.name.into(),
        value: synonym.value.map(Into::into),
        source: synonym.source as i8,
    };
    let synonyms = if include.synonyms { config.synonyms } else { Vec::new() };
    DescribeConfigsResourceResult {
        name: config.name.into(),
        value: config.value.map(Into::into),
        read_only: config.is_read_only,
        config_source: config.source as i8,
        is_sensitive: config.is_sensitive,
        synonyms: synonyms.into_iter().map(synonym).collect(),
        config_type: config.config_type as i8,
        documentation: include.documentation.then(|| config.documentation.into()),
    }
}
