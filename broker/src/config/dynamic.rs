//! The broker keys that can change while brokers run, for one broker or for all: the throttles of replication, and the
//! voters. `defaults.rs` has those that can only change for all.

use std::collections::BTreeMap;

use super::broker::BROKER_CONFIGS;
use super::defaults::{default_config, default_in_place_of, validate_default};
use super::definition::{ConfigDef, ConfigError, Valid, nearest};
use super::describe::{ConfigSource, ConfigSynonym, DescribedConfig};
use super::kafka_keys::is_kafka_key;

config_table! {
    /// A broker's effective value: its own, else the one for all brokers, else the default.
    #[derive(Debug)]
    pub struct DynamicBrokerConfig, DYNAMIC_BROKER_CONFIGS;

    cluster_controllers: Option<Vec<i32>>, "cluster.controllers" = null, Valid::Any, Served, [],
        "The 1, 3 or 5 brokers that vote on the cluster's metadata. The key can only be set for all brokers. If it is unset, the controller chooses three. `millstream cluster controllers` shows and changes them.";
    leader_replication_throttled_rate: i64, "leader.replication.throttled.rate" = "9223372036854775807", Valid::AtLeast(0), Served, [],
        "The most bytes per second that a broker sends as the leader of replicas that leader.replication.throttled.replicas names. Followers in sync are never throttled.";
    follower_replication_throttled_rate: i64, "follower.replication.throttled.rate" = "9223372036854775807", Valid::AtLeast(0), Served, [],
        "The most bytes per second that a broker receives for its replicas that follower.replication.throttled.replicas names. Replicas in sync are never throttled.";
    replica_alter_log_dirs_io_max_bytes_per_second: i64, "replica.alter.log.dirs.io.max.bytes.per.second" = "9223372036854775807", Valid::AtLeast(0), Accepted, [],
        "Bytes per second of replicas that move between log dirs. Replicas never move between log dirs.";
}

/// The values that are set, by key.
type Set = BTreeMap<String, String>;

impl DynamicBrokerConfig {
    /// `own` is set for the broker, and `all` for all brokers. Invalid values, which another version accepted, are
    /// ignored.
    pub fn effective(own: Option<&Set>, all: Option<&Set>) -> Self {
        Self::from_texts(&|key| {
            let def = dynamic_config(key)?;
            [own, all].into_iter().find_map(|set| valid(def, set)).map(str::to_owned)
        })
    }
}

fn valid<'a>(def: &ConfigDef, set: Option<&'a Set>) -> Option<&'a str> {
    set?.get(def.name).map(String::as_str).filter(|value| def.validate(value).is_ok())
}

/// Returns the definition of a key that can change while brokers run.
pub fn dynamic_config(name: &str) -> Option<&'static ConfigDef> {
    DYNAMIC_BROKER_CONFIGS.iter().find(|def| def.name == name)
}

/// Checks a value that AlterConfigs sets for brokers. `None` resets the key.
pub fn validate_dynamic_config(name: &str, value: Option<&str>) -> Result<(), ConfigError> {
    if let Some(def) = dynamic_config(name) {
        return value.map_or(Ok(()), |value| def.validate(value));
    }
    if let Some(def) = default_config(name) {
        return value.map_or(Ok(()), |value| validate_default(def, value));
    }
    let name = name.to_owned();
    Err(match default_in_place_of(&name) {
        Some(instead) => ConfigError::OtherKey { name, instead },
        None if BROKER_CONFIGS.iter().any(|def| def.name == name) => ConfigError::ReadOnly { name },
        None if is_kafka_key(&name) => ConfigError::Unused { name },
        None => {
            let known = DYNAMIC_BROKER_CONFIGS.iter().chain(BROKER_CONFIGS).map(|def| def.name);
            ConfigError::Unknown { nearest: nearest(&name, known), name }
        }
    })
}

/// Describes these keys for one broker, as DescribeConfigs returns them.
pub fn describe_dynamic(own: Option<&Set>, all: Option<&Set>) -> Vec<DescribedConfig> {
    let describe = |def: &ConfigDef| {
        let set = [(own, ConfigSource::DynamicBroker), (all, ConfigSource::DynamicDefaultBroker)];
        let set = set.into_iter().filter_map(|(set, source)| Some((valid(def, set)?, source)));
        let default = def.default.map(|value| (value, ConfigSource::Default));
        let synonym = |(value, source): (&str, _)| ConfigSynonym::new(def.name, value, source);
        DescribedConfig::new(def, set.chain(default).map(synonym).collect())
    };
    DYNAMIC_BROKER_CONFIGS.iter().map(describe).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn set(configs: &[(&str, &str)]) -> Set {
        configs.iter().map(|(key, value)| ((*key).to_owned(), (*value).to_owned())).collect()
    }

    #[test]
    fn a_brokers_own_value_outranks_that_of_all() {
        let key = "leader.replication.throttled.rate";
        let rate = |own: &[_], all: &[_]| {
            let (own, all) = (set(own), set(all));
            let config = DynamicBrokerConfig::effective(Some(&own), Some(&all));
            let described = describe_dynamic(Some(&own), Some(&all));
            let described = described.into_iter().find(|config| config.name == key).unwrap();
            assert_eq!(described.value.unwrap(), config.leader_replication_throttled_rate.to_string());
            (config.leader_replication_throttled_rate, described.source)
        };
        assert_eq!(rate(&[], &[]), (i64::MAX, ConfigSource::Default));
        assert_eq!(rate(&[], &[(key, "7")]), (7, ConfigSource::DynamicDefaultBroker));
        assert_eq!(rate(&[(key, "5")], &[(key, "7")]), (5, ConfigSource::DynamicBroker));
        // Another version accepted this value.
        assert_eq!(rate(&[(key, "-5")], &[(key, "7")]), (7, ConfigSource::DynamicDefaultBroker));
    }

    #[test]
    fn other_keys_are_fixed_while_the_broker_runs() {
        let check = |name, value, expected: &str| {
            let found = validate_dynamic_config(name, value).err().map(|error| error.to_string());
            assert_eq!(found.unwrap_or_default(), expected);
        };
        check("follower.replication.throttled.rate", Some("0"), "");
        check("follower.replication.throttled.rate", None, "");
        check("num.partitions", Some("2"), "");
        let restart = "node.id can't be set while the broker runs: set it in the broker's configuration, and restart the broker";
        check("node.id", Some("2"), restart);
        let hours =
            "log.retention.hours can't be set for all brokers while they run: set log.retention.ms instead";
        check("log.retention.hours", Some("2"), hours);
        let zero =
            "log.retention.ms is \"0\", which would delete the records of all topics: -1 keeps them for ever";
        check("log.retention.ms", Some("0"), zero);
        check(
            "num.io.threads",
            Some("2"),
            "num.io.threads is a key of Apache Kafka that Millstream does not use",
        );
        check(
            "leader.replication.throttled.rat",
            Some("2"),
            "unknown key \"leader.replication.throttled.rat\"; did you mean \"leader.replication.throttled.rate\"?",
        );
        let negative = "invalid value \"-1\" for configuration leader.replication.throttled.rate: the value must be at least 0";
        check("leader.replication.throttled.rate", Some("-1"), negative);
    }
}
