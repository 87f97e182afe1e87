//! Configurations in the metadata: those of groups, and the defaults of topics that hold for the whole cluster.

use serde::{Deserialize, Serialize};
use sha2::{Digest as _, Sha256};

use super::command::{Command, ConfigResource};
use super::image::MetadataImage;
use super::internal_topics::ManagedTopics;
use crate::config::{
    BrokerConfig, ConfigError, GroupConfig, GroupConfigs, TopicDefaults, validate_dynamic_config,
    validate_topic_config,
};

/// The values that a group sets. They stay when the group is deleted, as in Kafka.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct GroupDocument {
    pub(crate) group: String,
    pub(crate) configs: GroupConfigs,
}

impl GroupDocument {
    pub(crate) const KIND: &'static str = "group-config";

    /// Returns the name of a group's document. The id itself may be too long for that.
    pub(crate) fn name(group_id: &str) -> String {
        hex::encode(Sha256::digest(group_id))
    }
}

impl MetadataImage {
    /// Returns the defaults of users' topics.
    pub fn defaults<'a>(&'a self, broker: &'a BrokerConfig) -> TopicDefaults<'a> {
        TopicDefaults::new(broker, self.broker_configs(None))
    }

    /// Returns the defaults of the topic with this name, which need not exist.
    pub fn defaults_of<'a>(
        &'a self,
        topic: &str,
        broker: &'a BrokerConfig,
        managed: ManagedTopics,
    ) -> TopicDefaults<'a> {
        let defaults = self.defaults(broker);
        if managed.has_name(topic) { defaults.of_managed_topics() } else { defaults }
    }

    /// Returns the effective configuration of a group.
    pub fn group_config(&self, group_id: &str, broker: &BrokerConfig) -> GroupConfig {
        GroupConfig::effective(&self.group_configs(group_id), broker)
    }

    /// Returns the values that a group sets itself.
    pub(crate) fn group_configs(&self, group_id: &str) -> GroupConfigs {
        let document = self.document(GroupDocument::KIND, &GroupDocument::name(group_id));
        let found = document.and_then(|found| serde_json::from_slice::<GroupDocument>(&found.bytes).ok());
        found.map(|found| found.configs).unwrap_or_default()
    }

    /// Returns the ids of the groups that set a value.
    pub(crate) fn configured_groups(&self) -> impl Iterator<Item = String> {
        let documents = self.documents(GroupDocument::KIND);
        documents
            .filter_map(|(_, found)| Some(serde_json::from_slice::<GroupDocument>(&found.bytes).ok()?.group))
    }
}

/// Validates configurations. `apply` must not do this, because the known keys and values depend on the program's
/// version.
pub(super) fn validate(command: &Command) -> Result<(), ConfigError> {
    match command {
        Command::CreateTopic { configs, .. } => {
            configs.iter().try_for_each(|(key, value)| validate_topic_config(key, value))
        }
        Command::ConfigChange { resource: ConfigResource::Topic(_), changes }
        | Command::ComparedConfigChange { resource: ConfigResource::Topic(_), changes, .. } => {
            let set = |(key, value): (&String, &Option<String>)| match value {
                Some(value) => validate_topic_config(key, value),
                // A key that another version has set can be reset.
                None => Ok(()),
            };
            changes.iter().try_for_each(set)
        }
        Command::ConfigChange { resource: ConfigResource::Broker(_), changes }
        | Command::ComparedConfigChange { resource: ConfigResource::Broker(_), changes, .. } => {
            changes.iter().try_for_each(|(key, value)| validate_dynamic_config(key, value.as_deref()))
        }
        _ => Ok(()),
    }
}
