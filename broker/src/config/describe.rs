//! Describes every key for DescribeConfigs: its value, where that comes from, and the values that it overrides.

use super::broker::{BROKER_CONFIGS, BrokerConfig, broker_config};
use super::definition::{ConfigDef, ConfigType, Synonym};
use super::topic::{TOPIC_CONFIGS, TopicConfigs, own_value};

/// Kafka's `DescribeConfigsResponse.ConfigSource`, with its numbers.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ConfigSource {
    DynamicTopic = 1,
    DynamicBroker = 2,
    DynamicDefaultBroker = 3,
    StaticBroker = 4,
    Default = 5,
    DynamicGroup = 8,
}

/// A value that a key could have, and its source. The first one of a list is in force.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ConfigSynonym {
    pub name: &'static str,
    pub value: Option<String>,
    pub source: ConfigSource,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DescribedConfig {
    pub name: &'static str,
    pub value: Option<String>,
    pub source: ConfigSource,
    pub synonyms: Vec<ConfigSynonym>,
    pub config_type: ConfigType,
    pub documentation: &'static str,
    /// Fixed while the broker runs.
    pub is_read_only: bool,
    /// A value that must not be shown.
    pub is_sensitive: bool,
}

impl DescribedConfig {
    /// Describes a key that can be changed. The first of the synonyms is in force.
    pub(super) fn new(def: &ConfigDef, synonyms: Vec<ConfigSynonym>) -> Self {
        Self {
            name: def.name,
            value: synonyms.first().and_then(|first| first.value.clone()),
            source: synonyms.first().map_or(ConfigSource::Default, |first| first.source),
            synonyms,
            config_type: def.config_type,
            documentation: def.doc,
            is_read_only: false,
            is_sensitive: false,
        }
    }
}

/// Describes every configuration of a topic. `own` has the values that the topic sets itself.
pub fn describe_topic(own: &TopicConfigs, broker: &BrokerConfig) -> Vec<DescribedConfig> {
    let describe = |def: &ConfigDef| {
        let mut synonyms = Vec::new();
        if let Some(value) = own_value(def, own) {
            synonyms.push(ConfigSynonym {
                name: def.name,
                value: Some(value.to_owned()),
                source: ConfigSource::DynamicTopic,
            });
        }
        let mut value = synonyms.first().and_then(|own| own.value.clone());
        let mut source = synonyms.first().map(|own| own.source);
        for synonym in def.synonyms {
            if let Some(set) = broker.explicit_value(synonym.name) {
                value.get_or_insert_with(|| synonym.unit.convert(set));
                source.get_or_insert(ConfigSource::StaticBroker);
                synonyms.push(ConfigSynonym {
                    name: synonym.name,
                    value: Some(set.to_owned()),
                    source: ConfigSource::StaticBroker,
                });
            }
        }
        synonyms.extend(default_of(def));
        DescribedConfig {
            name: def.name,
            value: value.or_else(|| def.default.map(str::to_owned)),
            source: source.unwrap_or(ConfigSource::Default),
            synonyms,
            config_type: def.config_type,
            documentation: def.doc,
            is_read_only: false,
            is_sensitive: false,
        }
    };
    TOPIC_CONFIGS.iter().map(describe).collect()
}

/// Returns the default, under the name of the broker key that has it, as in Kafka.
fn default_of(def: &ConfigDef) -> Option<ConfigSynonym> {
    let carries = |synonym: &Synonym| {
        let default = broker_config(synonym.name).ok()?.default?;
        Some((synonym.name, default))
    };
    let (name, value) =
        def.synonyms.iter().find_map(carries).or(def.default.map(|value| (def.name, value)))?;
    Some(ConfigSynonym { name, value: Some(value.to_owned()), source: ConfigSource::Default })
}

/// Keys whose values are secret: they are reported without.
const SECRET: [&str; 4] =
    ["ssl.key.password", "ssl.keystore.key", "ssl.keystore.password", "ssl.truststore.password"];

/// Returns true if a provider has given the key a text, which may be a secret. Numbers and defaults of topics are none.
fn is_provided_text(def: &ConfigDef, broker: &BrokerConfig) -> bool {
    let is_of_topics =
        || TOPIC_CONFIGS.iter().flat_map(|topic| topic.synonyms).any(|key| key.name == def.name);
    broker.explicit.get(def.name).is_some_and(|setting| setting.written.is_some())
        && matches!(def.config_type, ConfigType::String | ConfigType::List)
        && !is_of_topics()
}

/// Describes every configuration of this broker.
pub fn describe_broker(broker: &BrokerConfig) -> Vec<DescribedConfig> {
    let describe = |def: &ConfigDef| {
        let set = std::iter::once(def.name)
            .chain(def.synonyms.iter().map(|synonym| synonym.name))
            .filter_map(|name| Some((name, broker.explicit_value(name)?)))
            .map(|(name, value)| (name, value, ConfigSource::StaticBroker));
        let default = def.default.map(|value| (def.name, value, ConfigSource::Default));
        let is_sensitive = SECRET.contains(&def.name) || is_provided_text(def, broker);
        let synonyms: Vec<_> = set
            .chain(default)
            .map(|(name, value, source)| {
                let value = (!is_sensitive).then(|| value.to_owned());
                ConfigSynonym { name, value, source }
            })
            .collect();
        DescribedConfig {
            name: def.name,
            value: synonyms.first().and_then(|first| first.value.clone()),
            source: synonyms.first().map_or(ConfigSource::Default, |first| first.source),
            synonyms,
            config_type: def.config_type,
            documentation: def.doc,
            is_read_only: true,
            is_sensitive,
        }
    };
    BROKER_CONFIGS.iter().map(describe).collect()
}
