//! The defaults of topics, which administrators change for the whole cluster while it runs.
//!
//! A topic's own value outranks the cluster's, that outranks the broker's configuration, and that the table's default.

use std::collections::BTreeMap;

use super::broker::{BrokerConfig, broker_config};
use super::definition::{ConfigDef, ConfigError, Synonym, Unit};
use super::describe::ConfigSource;
use super::topic::TOPIC_CONFIGS;
use super::value::ConfigValue;

const PARTITIONS: &str = "num.partitions";
const REPLICATION_FACTOR: &str = "default.replication.factor";
const AUTO_CREATE: &str = "auto.create.topics.enable";

/// The values that a topic inherits.
#[derive(Debug, Clone, Copy)]
pub struct TopicDefaults<'a> {
    pub(super) broker: &'a BrokerConfig,
    /// The values that are set for all brokers.
    cluster: Option<&'a BTreeMap<String, String>>,
    is_managed: bool,
}

impl<'a> TopicDefaults<'a> {
    pub fn new(broker: &'a BrokerConfig, cluster: Option<&'a BTreeMap<String, String>>) -> Self {
        Self { broker, cluster, is_managed: false }
    }

    /// Returns the defaults of the topics in which the cluster stores its own data. They take only those values of the
    /// cluster that can't delete or refuse any: `min.insync.replicas`, and a higher `message.max.bytes`.
    pub fn of_managed_topics(self) -> Self {
        Self { is_managed: true, ..self }
    }

    /// Returns the number of partitions of a new topic.
    pub fn partitions(self) -> i32 {
        self.parsed(PARTITIONS).unwrap_or(self.broker.num_partitions)
    }

    /// Returns the number of replicas of a new topic. -1 means that it depends on the number of brokers.
    pub fn replication_factor(self) -> i16 {
        self.parsed(REPLICATION_FACTOR).unwrap_or(self.broker.default_replication_factor)
    }

    /// Returns true if a topic is created when a client requests its metadata.
    pub fn auto_creates_topics(self) -> bool {
        self.parsed(AUTO_CREATE).unwrap_or(self.broker.auto_create_topics_enable)
    }

    fn parsed<T: ConfigValue>(self, name: &str) -> Option<T> {
        T::parse(self.cluster_value(name)?).ok()
    }

    /// Returns the cluster's value of a broker key. Invalid values, which another version accepted, are ignored.
    pub(super) fn cluster_value(self, name: &str) -> Option<&'a str> {
        let value = self.cluster?.get(name)?;
        let applies = match name {
            _ if !self.is_managed => true,
            "min.insync.replicas" => true,
            "unclean.leader.election.enable" => value.trim().eq_ignore_ascii_case("false"),
            "message.max.bytes" => i32::parse(value).is_ok_and(|max| max > self.broker.message_max_bytes),
            _ => false,
        };
        (applies && validate_default(default_config(name)?, value).is_ok()).then_some(value.as_str())
    }

    /// Returns the values that are set for these broker keys, the strongest first.
    pub(super) fn values(
        self,
        keys: impl IntoIterator<Item = Synonym>,
    ) -> impl Iterator<Item = (Synonym, &'a str, ConfigSource)> {
        keys.into_iter().flat_map(move |key| {
            let layers = [
                (self.cluster_value(key.name), ConfigSource::DynamicDefaultBroker),
                (self.broker.explicit_value(key.name), ConfigSource::StaticBroker),
            ];
            layers.into_iter().filter_map(move |(value, source)| Some((key, value?, source)))
        })
    }

    /// Returns the value that a topic key inherits, in its own unit; none if that is the table's default.
    pub(super) fn inherited(self, def: &ConfigDef) -> Option<String> {
        let (key, value, _) = self.values(def.synonyms.iter().copied()).next()?;
        Some(key.unit.convert(value))
    }
}

/// Returns the broker keys that can be set for the whole cluster as defaults of topics. Keys in minutes or hours are not
/// among them, as in Kafka.
pub fn default_configs() -> impl Iterator<Item = &'static ConfigDef> {
    default_names().filter_map(|name| broker_config(name).ok())
}

fn default_names() -> impl Iterator<Item = &'static str> {
    let inherited = TOPIC_CONFIGS.iter().filter_map(|def| def.synonyms.first()).map(|key| key.name);
    [AUTO_CREATE, PARTITIONS, REPLICATION_FACTOR].into_iter().chain(inherited)
}

/// Returns the definition of a broker key, if it can be set for the whole cluster as a default of topics.
pub fn default_config(name: &str) -> Option<&'static ConfigDef> {
    broker_config(default_names().find(|known| *known == name)?).ok()
}

/// Returns the broker keys in minutes and hours that count if this one is not set, the strongest first.
pub fn coarser_keys(name: &str) -> &'static [Synonym] {
    let mut families = TOPIC_CONFIGS.iter().filter_map(|def| def.synonyms.split_first());
    families.find(|(first, _)| first.name == name).map_or(&[], |(_, coarser)| coarser)
}

/// Returns the key to set for the cluster in place of a topic's key, or of a key in minutes or hours.
pub(super) fn default_in_place_of(name: &str) -> Option<&'static str> {
    let is_coarser = |key: &Synonym| key.name == name && key.unit != Unit::Same;
    let def = TOPIC_CONFIGS.iter().find(|def| def.name == name || def.synonyms.iter().any(is_coarser))?;
    Some(def.synonyms.first()?.name)
}

/// Checks a value for the whole cluster.
pub(super) fn validate_default(def: &ConfigDef, value: &str) -> Result<(), ConfigError> {
    def.validate(value)?;
    let conflict = match def.name {
        "log.retention.ms" => "would delete the records of all topics: -1 keeps them for ever",
        REPLICATION_FACTOR => "leaves new topics without a replica: -1 means 3, or the number of brokers",
        _ => return Ok(()),
    };
    match i64::parse(value) {
        Ok(0) => Err(ConfigError::Conflict { name: def.name, value: value.to_owned(), conflict }),
        _ => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::super::{TopicConfig, describe_broker, describe_topic};
    use super::*;

    fn set(pairs: &[(&str, &str)]) -> BTreeMap<String, String> {
        pairs.iter().map(|(key, value)| ((*key).to_owned(), (*value).to_owned())).collect()
    }

    #[test]
    fn the_cluster_outranks_the_file_but_not_the_topic() {
        let file = [("log.retention.hours", "2"), ("num.partitions", "4")];
        let broker = BrokerConfig::from_flags(&file).unwrap();
        let check = |cluster: &[(&str, &str)], own: &[(&str, &str)], expected: i64, source| {
            let (cluster, own) = (set(cluster), set(own));
            let defaults = TopicDefaults::new(&broker, Some(&cluster));
            assert_eq!(TopicConfig::effective(&own, defaults).retention_ms, expected);
            let described = describe_topic(&own, defaults);
            let described = described.into_iter().find(|config| config.name == "retention.ms").unwrap();
            assert_eq!((described.value, described.source), (Some(expected.to_string()), source));
        };
        let cluster = [("log.retention.ms", "7")];
        check(&[], &[], 7_200_000, ConfigSource::StaticBroker);
        check(&cluster, &[], 7, ConfigSource::DynamicDefaultBroker);
        check(&cluster, &[("retention.ms", "9")], 9, ConfigSource::DynamicTopic);
        // Another version accepted these values.
        check(
            &[("log.retention.ms", "soon"), ("log.retention.minutes", "1")],
            &[],
            7_200_000,
            ConfigSource::StaticBroker,
        );

        let cluster = set(&[("log.retention.ms", "7"), ("num.partitions", "5")]);
        let defaults = TopicDefaults::new(&broker, Some(&cluster));
        assert_eq!(defaults.partitions(), 5);
        let described = describe_broker(defaults);
        let find = |name: &str| described.iter().find(|config| config.name == name).unwrap();
        let sources: Vec<_> =
            find("log.retention.ms").synonyms.iter().map(|key| (key.name, key.source as i8)).collect();
        assert_eq!(
            sources,
            [("log.retention.ms", 3), ("log.retention.hours", 4), ("log.retention.hours", 5)]
        );
        assert!(!find("log.retention.ms").is_read_only && find("log.retention.hours").is_read_only);
    }

    #[test]
    fn managed_topics_take_no_default_that_loses_data() {
        let broker = BrokerConfig::default();
        let managed = |cluster: &[(&str, &str)]| {
            let cluster = set(cluster);
            TopicConfig::effective(&set(&[]), TopicDefaults::new(&broker, Some(&cluster)).of_managed_topics())
        };
        let harmful = [
            ("log.retention.ms", "1"),
            ("log.retention.bytes", "1"),
            ("log.cleanup.policy", "compact"),
            ("log.cleaner.delete.retention.ms", "0"),
            ("log.message.timestamp.before.max.ms", "0"),
            ("message.max.bytes", "100"),
            ("unclean.leader.election.enable", "true"),
        ];
        assert_eq!(managed(&harmful), managed(&[]));
        let safer = managed(&[("min.insync.replicas", "2"), ("message.max.bytes", "5000000")]);
        assert_eq!((safer.min_insync_replicas, safer.max_message_bytes), (2, 5_000_000));
    }
}
