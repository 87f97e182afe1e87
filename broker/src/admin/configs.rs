//! Changes the configuration of a topic, of a group, of a broker, or of all brokers.

use std::collections::BTreeMap;

use super::tiered_topics::check_default_policy;
use super::{TopicError, stored_topic};
use crate::broker::Broker;
use crate::config::{
    ConfigError, ConfigValue as _, default_config, topic_config, validate_dynamic_config,
    validate_group_configs, validate_topic_config,
};
use crate::ids::BrokerId;
use crate::metadata::{Command, ConfigResource, GroupDocument, MetadataImage, ProposeError, Rejection};

/// The cluster level from which all brokers follow defaults of topics and configurations of groups, and can compare a
/// configuration before they change it.
const CONFIGS_LEVEL: i32 = 3;
/// The most groups with values of their own. Each takes one of the metadata's documents, which pipelines need, too.
const CONFIGURED_GROUPS_MAX: usize = 2_000;

/// New values of keys. `None` resets a key to its default.
pub(crate) type ConfigChanges = BTreeMap<String, Option<String>>;

/// A change of a configuration.
pub(crate) struct ConfigEdit {
    pub(crate) changes: ConfigChanges,
    /// The values from which the changes were computed, if they were. The change fails with
    /// [`Rejection::ConfigsChanged`] if they have changed since.
    pub(crate) based_on: Option<BTreeMap<String, String>>,
}

impl Broker {
    /// Changes a topic's own configuration.
    pub(crate) async fn alter_topic_configs(
        &self,
        name: &str,
        mut edit: ConfigEdit,
        validate_only: bool,
    ) -> Result<(), TopicError> {
        let image = self.metadata.image();
        let topic = stored_topic(&image, name)?;
        // As in Kafka, a key that does not exist can be reset: it has no value either way.
        edit.changes.retain(|key, value| {
            value.is_some() || topic.configs.contains_key(key) || topic_config(key).is_some()
        });
        let mut configs = (*topic.configs).clone();
        for (key, value) in &edit.changes {
            configs.remove(key);
            if let Some(value) = value {
                validate_topic_config(key, value)?;
                configs.insert(key.clone(), value.clone());
            }
        }
        self.check_tiering(&image, name, &configs)?;
        if validate_only {
            return Ok(());
        }
        self.propose_edit(ConfigResource::Topic(topic.id), edit).await
    }

    /// Changes the configuration of a broker, or of all brokers if `broker` is `None`.
    pub(crate) async fn alter_broker_configs(
        &self,
        broker: Option<BrokerId>,
        edit: ConfigEdit,
        validate_only: bool,
    ) -> Result<(), TopicError> {
        for (key, value) in &edit.changes {
            validate_dynamic_config(key, value.as_deref())?;
        }
        let defaults = || edit.changes.iter().filter(|(key, _)| default_config(key).is_some());
        if let Some((name, _)) = defaults().find(|(_, value)| broker.is_some() && value.is_some()) {
            return Err(ConfigError::OfOneBroker { name: name.clone() }.into());
        }
        if defaults().next().is_some() {
            check_level(&self.metadata.image(), "defaults of topics", CONFIGS_LEVEL)?;
        }
        check_default_policy(&self.metadata.image(), &edit.changes)?;
        self.check_voters_config(broker, &edit.changes)?;
        if validate_only {
            return Ok(());
        }
        let values: Vec<_> = defaults().map(|(key, value)| (key.clone(), value.clone())).collect();
        self.propose_edit(ConfigResource::Broker(broker), edit).await?;
        for (key, value) in values.into_iter().filter(|_| broker.is_none()) {
            tracing::info!(key, value = value.as_deref().unwrap_or("(unset)"), "default of topics changed");
        }
        Ok(())
    }

    async fn propose_edit(&self, resource: ConfigResource, edit: ConfigEdit) -> Result<(), TopicError> {
        let ConfigEdit { changes, based_on } = edit;
        let command = match based_on.filter(|_| self.metadata.image().level() >= CONFIGS_LEVEL) {
            Some(expected) => Command::ComparedConfigChange { resource, changes, expected },
            None => Command::ConfigChange { resource, changes },
        };
        self.metadata.propose(command).await?;
        self.reconcile();
        Ok(())
    }

    /// Changes a group's own configuration. The group need not exist.
    pub(crate) async fn alter_group_configs(
        &self,
        group: &str,
        edit: ConfigEdit,
        validate_only: bool,
    ) -> Result<(), TopicError> {
        // With an older image, a reset of a key that was just set through another broker would do nothing.
        let image = self.metadata.current_image().await.unwrap_or_else(|_| self.metadata.image());
        let mut configs = image.group_configs(group);
        if edit.based_on.is_some_and(|expected| expected != configs) {
            return Err(Rejection::ConfigsChanged.into());
        }
        for (key, value) in &edit.changes {
            match value {
                // A number can have any length, with spaces or zeros.
                Some(value) => configs
                    .insert(key.clone(), i32::parse(value).map_or_else(|_| value.clone(), |n| n.to_string())),
                None => configs.remove(key),
            };
        }
        validate_group_configs(&configs, edit.changes.keys(), &self.config)?;
        let (kind, name) = (GroupDocument::KIND, GroupDocument::name(group));
        let version = image.document(kind, &name).map_or(0, |document| document.version);
        if version == 0 && !configs.is_empty() {
            check_level(&image, "configurations of groups", CONFIGS_LEVEL)?;
            if image.documents(kind).count() >= CONFIGURED_GROUPS_MAX {
                return Err(ConfigError::TooManyGroups(CONFIGURED_GROUPS_MAX).into());
            }
        }
        let stored = match (configs.is_empty(), version) {
            _ if validate_only => Ok(()),
            (true, 0) => Ok(()),
            (true, _) => self.metadata.delete_document(kind, &name, Some(version)).await,
            (false, _) => {
                let document = GroupDocument { group: group.to_owned(), configs };
                let bytes = serde_json::to_vec(&document).expect("strings are JSON");
                self.metadata.put_document(kind, &name, bytes, Some(version)).await.map(drop)
            }
        };
        stored.map_err(|error| match error {
            ProposeError::Rejected(Rejection::DocumentVersion { .. } | Rejection::UnknownDocument { .. }) => {
                Rejection::ConfigsChanged.into()
            }
            error => error.into(),
        })
    }
}

pub(crate) fn check_level(image: &MetadataImage, what: &'static str, level: i32) -> Result<(), ConfigError> {
    if image.level() >= level {
        return Ok(());
    }
    let remedy = image.cluster_level().remedy().unwrap_or_else(|| "try again in a moment".to_owned());
    Err(ConfigError::Level { what, level, remedy })
}
