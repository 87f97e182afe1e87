//! The configuration. One table defines every key. The typed views, the documentation and DescribeConfigs are made from
//! it.
//!
//! `broker_keys.rs` and `topic.rs` hold the two halves of the table. An entry has Kafka's name, the type, default, range and
//! documentation; a topic key also has the broker keys that it falls back to. A macro (`table.rs`) makes the typed view
//! (`BrokerConfig`, `TopicConfig`) and the list of definitions from each half, so a key can't be missing in one of
//! them. `group.rs` has the keys of groups. Of the broker keys, the defaults of topics (`defaults.rs`) and those in
//! `dynamic.rs` can change while brokers run.
//!
//! Flags override the environment, the environment overrides the file, and the file overrides the defaults. An unknown
//! key is an error that names the nearest known one. A key that only Kafka's brokers know (`kafka_keys.rs`) is a
//! warning, unless it is about security (`unhonoured.rs`). A test writes `docs/reference/configuration.md` from the same table.
//!
//! Defaults of topics are read only through `TopicDefaults`, because they change while brokers run.

#[macro_use]
mod table;
mod broker;
mod broker_keys;
mod cipher_suites;
mod conflicts;
mod defaults;
mod definition;
mod describe;
mod dynamic;
mod group;
mod kafka_keys;
mod listener;
mod listener_settings;
mod load;
mod providers;
#[cfg(test)]
pub(crate) mod reference;
#[cfg(test)]
mod tests;
mod topic;
mod unhonoured;
mod value;

pub use broker::{BROKER_CONFIGS, BrokerConfig, INTER_BROKER};
pub use defaults::{TopicDefaults, coarser_keys, default_config, default_configs};
pub use definition::{ConfigDef, ConfigError, ConfigType, Effect, InvalidValue, Synonym, Unit, Valid};
pub use describe::{
    ConfigSource, ConfigSynonym, DescribedConfig, describe_broker, describe_defaults, describe_topic,
};
pub use dynamic::{
    DYNAMIC_BROKER_CONFIGS, DynamicBrokerConfig, describe_dynamic, dynamic_config, validate_dynamic_config,
};
pub use group::{
    GROUP_CONFIGS, GroupConfig, GroupConfigs, describe_group, group_config, validate_group_configs,
};
pub use listener::{HostPort, Listener, ListenerProtocol};
pub use load::{ENVIRONMENT_PREFIX, LoadError, Loaded, Origin, Sources};
pub use millstream_auth::{
    InvalidJaas, JaasConfig, PropertiesError, Property, SaslMechanism, SecurityProtocol, parse_jaas,
    parse_properties,
};
pub use topic::{TOPIC_CONFIGS, TopicConfig, TopicConfigs, topic_config, validate_topic_config};
pub use unhonoured::Unhonoured;
pub use value::{
    CleanupPolicy, CompressionType, ConfigValue, MigrationPolicy, ReplicaSelector, SignaturePolicy,
    TimestampType,
};
