//! The common part of AlterConfigs and IncrementalAlterConfigs. Both change the configuration of a topic, of a group,
//! of a broker, or of all brokers, if the client has permission for it.

use std::borrow::Cow;
use std::collections::BTreeMap;

use millstream_wire::ErrorCode;
use millstream_wire::alter_configs_response::AlterConfigsResourceResponse;

use super::describe_configs::{BROKER, GROUP, TOPIC};
use crate::admin::{ConfigEdit, TopicError};
use crate::api::error_code::of_topic;
use crate::api::repeated::repeated;
use crate::api::{Needs, Refused, RequestContext};
use crate::broker::Broker;
use crate::config::{
    ConfigDef, default_config, describe_broker, describe_dynamic, describe_group, describe_topic,
    dynamic_config, group_config, topic_config,
};
use crate::ids::{BrokerId, TopicName};
use crate::metadata::{MetadataImage, Rejection};
use crate::security::Resource;
use crate::security::acl::{Operation, ResourceType};

/// The most attempts at a change that depends on the old values. An attempt fails if another change comes first.
const ATTEMPTS_MAX: usize = 100;

/// Returns the change that a request asks for. `C` is the type of one key's change in that request.
type ToEdit<C> = fn(&Broker, &MetadataImage, &ConfigTarget<'_>, &[C]) -> Result<ConfigEdit, Refused>;

/// A resource of a request, with the keys to change.
pub(in crate::api) struct RequestedResource<'a, C> {
    pub(in crate::api) resource_type: i8,
    pub(in crate::api) resource_name: Cow<'a, str>,
    pub(in crate::api) configs: Vec<C>,
}

/// Alters each resource on its own. Those that the request names twice stay as they are.
pub(in crate::api) async fn alter_each<C>(
    context: &RequestContext,
    resources: Vec<RequestedResource<'_, C>>,
    to_edit: ToEdit<C>,
    validate_only: bool,
) -> Vec<AlterConfigsResourceResponse<'static>> {
    let key =
        |resource: &RequestedResource<'_, C>| (resource.resource_type, resource.resource_name.to_string());
    let repeated = repeated(resources.iter().map(key));
    let mut results = Vec::with_capacity(resources.len());
    for resource in resources {
        let altered = match repeated.contains(&key(&resource)) {
            true => Err((ErrorCode::INVALID_REQUEST, "the request names the resource twice".to_owned())),
            false => alter(context, &resource, to_edit, validate_only).await,
        };
        let (error_code, error_message) = context.error_fields(altered);
        results.push(AlterConfigsResourceResponse {
            error_code,
            error_message,
            resource_type: resource.resource_type,
            resource_name: resource.resource_name.into_owned().into(),
        });
    }
    results
}

async fn alter<C>(
    context: &RequestContext,
    resource: &RequestedResource<'_, C>,
    to_edit: ToEdit<C>,
    validate_only: bool,
) -> Result<(), Refused> {
    let broker = &context.broker;
    let target = ConfigTarget::new(context, resource.resource_type, &resource.resource_name)?;
    let mut attempts = 0;
    loop {
        attempts += 1;
        let edit = to_edit(broker, &broker.metadata.image(), &target, &resource.configs)?;
        match target.alter(broker, edit, validate_only).await {
            Err(TopicError::Rejected(Rejection::ConfigsChanged)) if attempts < ATTEMPTS_MAX => {}
            altered => return altered.map_err(|error| (of_topic(&error), error.to_string())),
        }
    }
}

/// The permissions for changes of configurations.
pub(in crate::api) const ALTER_NEEDS: Needs = &[
    (Operation::AlterConfigs, ResourceType::Topic),
    (Operation::AlterConfigs, ResourceType::Group),
    (Operation::AlterConfigs, ResourceType::Cluster),
];

/// Refuses a client that may not do this with the configuration of a resource. The answer does not reveal whether the
/// resource exists.
pub(in crate::api) fn check_config(
    context: &RequestContext,
    operation: Operation,
    resource_type: i8,
    name: &str,
) -> Result<(), Refused> {
    let (resource, error_code) = match resource_type {
        TOPIC => (Resource::Topic(name), ErrorCode::TOPIC_AUTHORIZATION_FAILED),
        GROUP => (Resource::Group(name), ErrorCode::GROUP_AUTHORIZATION_FAILED),
        // Brokers, their loggers, and metrics of clients.
        _ => (Resource::Cluster, ErrorCode::CLUSTER_AUTHORIZATION_FAILED),
    };
    match context.may(operation, resource) {
        true => Ok(()),
        false => Err(context.denied(error_code)),
    }
}

pub(in crate::api) fn check_group_name(name: &str) -> Result<(), Refused> {
    match name.is_empty() {
        true => Err((
            ErrorCode::INVALID_REQUEST,
            "the group has no name: the brokers' group.consumer.* keys are the defaults of groups".to_owned(),
        )),
        false => Ok(()),
    }
}

pub(in crate::api) enum ConfigTarget<'a> {
    Topic(&'a str),
    Group(&'a str),
    /// `None` is every broker.
    Broker(Option<BrokerId>),
}

impl<'a> ConfigTarget<'a> {
    /// Returns the target, if the client may change its configuration.
    fn new(context: &RequestContext, resource_type: i8, name: &'a str) -> Result<Self, Refused> {
        check_config(context, Operation::AlterConfigs, resource_type, name)?;
        match resource_type {
            TOPIC => match TopicName::new(name) {
                Ok(_) => Ok(Self::Topic(name)),
                Err(error) => Err((ErrorCode::INVALID_TOPIC_EXCEPTION, error.to_string())),
            },
            GROUP => check_group_name(name).map(|()| Self::Group(name)),
            BROKER if name.is_empty() => Ok(Self::Broker(None)),
            BROKER => {
                let id = name.parse().ok().map(BrokerId);
                match id.filter(|id| context.broker.metadata.image().broker(*id).is_some()) {
                    Some(id) => Ok(Self::Broker(Some(id))),
                    None => Err((ErrorCode::INVALID_REQUEST, format!("no broker is registered as {name:?}"))),
                }
            }
            other => {
                Err((ErrorCode::INVALID_REQUEST, format!("resource type {other} has no configuration here")))
            }
        }
    }

    /// Returns the values that are set for the target itself, without inherited ones.
    pub(in crate::api) fn own(&self, image: &MetadataImage) -> BTreeMap<String, String> {
        match self {
            Self::Topic(name) => image.topic(name).map(|topic| (*topic.configs).clone()),
            Self::Group(name) => Some(image.group_configs(name)),
            Self::Broker(id) => image.broker_configs(*id).cloned(),
        }
        .unwrap_or_default()
    }

    pub(in crate::api) fn definition(&self, key: &str) -> Option<&'static ConfigDef> {
        match self {
            Self::Topic(_) => topic_config(key),
            Self::Group(_) => group_config(key),
            Self::Broker(_) => dynamic_config(key).or_else(|| default_config(key)),
        }
    }

    /// Returns the value in force, if the key can be changed.
    pub(in crate::api) fn value(&self, broker: &Broker, image: &MetadataImage, key: &str) -> Option<String> {
        self.definition(key)?;
        let described = match self {
            Self::Topic(name) => describe_topic(&self.own(image), broker.defaults_of(image, name)),
            Self::Group(_) => describe_group(&self.own(image), &broker.config),
            Self::Broker(_) if default_config(key).is_some() => {
                describe_broker(image.defaults(&broker.config))
            }
            Self::Broker(id) => describe_dynamic(image.broker_configs(*id), image.broker_configs(None)),
        };
        described.into_iter().find(|known| known.name == key)?.value
    }

    async fn alter(&self, broker: &Broker, edit: ConfigEdit, validate_only: bool) -> Result<(), TopicError> {
        match self {
            Self::Topic(name) => broker.alter_topic_configs(name, edit, validate_only).await,
            Self::Group(name) => broker.alter_group_configs(name, edit, validate_only).await,
            Self::Broker(id) => broker.alter_broker_configs(*id, edit, validate_only).await,
        }
    }
}
