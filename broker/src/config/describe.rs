//! Describes every key for DescribeConfigs: its value, where that comes from, and the values that it overrides.

use super::broker::{BROKER_CONFIGS, BrokerConfig, broker_config};
use super::defaults::{TopicDefaults, coarser_keys, default_config, default_configs};
use super::definition::{ConfigDef, ConfigType, Synonym, Unit};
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

impl ConfigSynonym {
    pub(super) fn new(name: &'static str, value: &str, source: ConfigSource) -> Self {
        Self { name, value: Some(value.to_owned()), source }
    }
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
pub fn describe_topic(own: &TopicConfigs, defaults: TopicDefaults<'_>) -> Vec<DescribedConfig> {
    let describe = |def: &ConfigDef| {
        let own = own_value(def, own);
        let set = own.map(|value| ConfigSynonym::new(def.name, value, ConfigSource::DynamicTopic));
        let inherited = set_values(defaults, def.synonyms.iter().copied());
        let synonyms = set.into_iter().chain(inherited).chain(default_of(def)).collect();
        let value = own.map(str::to_owned).or_else(|| defaults.inherited(def));
        let value = value.or_else(|| def.default.map(str::to_owned));
        DescribedConfig { value, ..DescribedConfig::new(def, synonyms) }
    };
    TOPIC_CONFIGS.iter().map(describe).collect()
}

/// Returns the values that the cluster and the broker set for these keys, the strongest first.
fn set_values(defaults: TopicDefaults<'_>, keys: impl IntoIterator<Item = Synonym>) -> Vec<ConfigSynonym> {
    defaults.values(keys).map(|(key, value, source)| ConfigSynonym::new(key.name, value, source)).collect()
}

/// Returns the default, under the name of the broker key that has it, as in Kafka.
fn default_of(def: &ConfigDef) -> Option<ConfigSynonym> {
    def.synonyms.iter().find_map(default_of_broker_key).or_else(|| own_default(def))
}

fn default_of_broker_key(key: &Synonym) -> Option<ConfigSynonym> {
    own_default(broker_config(key.name).ok()?)
}

fn own_default(def: &ConfigDef) -> Option<ConfigSynonym> {
    Some(ConfigSynonym::new(def.name, def.default?, ConfigSource::Default))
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
pub fn describe_broker(defaults: TopicDefaults<'_>) -> Vec<DescribedConfig> {
    let describe = |def: &ConfigDef| {
        let own = Synonym { name: def.name, unit: Unit::Same };
        let mut synonyms = set_values(defaults, std::iter::once(own).chain(def.synonyms.iter().copied()));
        synonyms.extend(own_default(def));
        let is_sensitive = SECRET.contains(&def.name) || is_provided_text(def, defaults.broker);
        for synonym in synonyms.iter_mut().filter(|_| is_sensitive) {
            synonym.value = None;
        }
        // As in Kafka, a key in milliseconds lists the keys in minutes and hours, but does not show their value.
        let value = synonyms.first().and_then(|first| first.value.clone());
        let coarser = coarser_keys(def.name);
        synonyms.extend(set_values(defaults, coarser.iter().copied()));
        synonyms.extend(coarser.iter().find_map(default_of_broker_key));
        let is_read_only = default_config(def.name).is_none();
        DescribedConfig { value, is_read_only, is_sensitive, ..DescribedConfig::new(def, synonyms) }
    };
    BROKER_CONFIGS.iter().map(describe).collect()
}

/// Describes the defaults of topics that are set for the whole cluster.
pub fn describe_defaults(defaults: TopicDefaults<'_>) -> Vec<DescribedConfig> {
    let describe = |def: &ConfigDef| {
        let set = ConfigSynonym::new(
            def.name,
            defaults.cluster_value(def.name)?,
            ConfigSource::DynamicDefaultBroker,
        );
        Some(DescribedConfig::new(def, vec![set]))
    };
    default_configs().filter_map(describe).collect()
}
