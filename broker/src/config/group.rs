//! The keys that a group sets for itself (KIP-848), and the broker's keys that are their defaults and bounds.

use std::collections::BTreeMap;

use super::broker::{BrokerConfig, broker_config};
use super::definition::{ConfigDef, ConfigError, InvalidValue, Valid, nearest};
use super::describe::{ConfigSource, ConfigSynonym, DescribedConfig};
use super::value::ConfigValue as _;

/// The values that a group sets itself, by key, as clients wrote them.
pub type GroupConfigs = BTreeMap<String, String>;

config_table! {
    /// A group's effective configuration: its own value, else the broker's.
    #[derive(Debug, Copy, Eq)]
    pub struct GroupConfig, GROUP_CONFIGS;

    consumer_session_timeout_ms: i32, "consumer.session.timeout.ms" = "45000", Valid::AtLeast(1), Served,
        ["group.consumer.session.timeout.ms" Same],
        "A member that sends no heartbeat for this long is removed from the group.";
    consumer_heartbeat_interval_ms: i32, "consumer.heartbeat.interval.ms" = "1000", Valid::AtLeast(1), Served,
        ["group.consumer.heartbeat.interval.ms" Same],
        "Time between two heartbeats of a member of a stable group. It is less than the session timeout.";
    consumer_assignment_interval_ms: i32, "consumer.assignment.interval.ms" = "0", Valid::AtLeast(0), Served,
        ["group.consumer.assignment.interval.ms" Same],
        "The shortest time between two computations of the group's assignment.";
}

/// The assignors, and Kafka's classes for them.
const ASSIGNORS: [&str; 2] = ["uniform", "range"];
const ASSIGNOR_CLASSES: [&str; 2] = [
    "org.apache.kafka.coordinator.group.assignor.UniformAssignor",
    "org.apache.kafka.coordinator.group.assignor.RangeAssignor",
];

/// A key of groups, with the broker's keys of its default and its bounds.
struct Bounded {
    name: &'static str,
    default_key: &'static str,
    min_key: &'static str,
    max_key: &'static str,
    /// Returns the default, the lower bound and the upper bound.
    values: fn(&BrokerConfig) -> (i32, i32, i32),
}

const SESSION: Bounded = Bounded {
    name: "consumer.session.timeout.ms",
    default_key: "group.consumer.session.timeout.ms",
    min_key: "group.consumer.min.session.timeout.ms",
    max_key: "group.consumer.max.session.timeout.ms",
    values: |of| {
        let default = of.group_consumer_session_timeout_ms;
        (default, of.group_consumer_min_session_timeout_ms, of.group_consumer_max_session_timeout_ms)
    },
};
const HEARTBEAT: Bounded = Bounded {
    name: "consumer.heartbeat.interval.ms",
    default_key: "group.consumer.heartbeat.interval.ms",
    min_key: "group.consumer.min.heartbeat.interval.ms",
    max_key: "group.consumer.max.heartbeat.interval.ms",
    values: |of| {
        let default = of.group_consumer_heartbeat_interval_ms;
        (default, of.group_consumer_min_heartbeat_interval_ms, of.group_consumer_max_heartbeat_interval_ms)
    },
};
const ASSIGNMENT: Bounded = Bounded {
    name: "consumer.assignment.interval.ms",
    default_key: "group.consumer.assignment.interval.ms",
    min_key: "group.consumer.min.assignment.interval.ms",
    max_key: "group.consumer.max.assignment.interval.ms",
    values: |of| {
        let default = of.group_consumer_assignment_interval_ms;
        (default, of.group_consumer_min_assignment_interval_ms, of.group_consumer_max_assignment_interval_ms)
    },
};

/// In the order of the table.
const KEYS: [Bounded; 3] = [SESSION, HEARTBEAT, ASSIGNMENT];

impl Bounded {
    fn own(&self, own: &GroupConfigs) -> Option<i32> {
        i32::parse(own.get(self.name)?).ok()
    }

    /// Returns the group's value, or the default. The bounds may have changed since the group set its value, so this
    /// returns the nearest value within them.
    fn effective(&self, own: &GroupConfigs, broker: &BrokerConfig) -> i32 {
        let (default, min, max) = (self.values)(broker);
        self.own(own).map_or(default, |own| own.max(min).min(max))
    }

    /// Checks the broker's keys, and returns the default. If the default is not set, it follows the bounds.
    fn settled_default(&self, broker: &BrokerConfig) -> Result<i32, ConfigError> {
        let (default, min, max) = (self.values)(broker);
        if min > max {
            return Err(match broker.explicit_value(self.min_key) {
                Some(_) => conflict(self.min_key, min, "is more than the upper bound of the same key"),
                None => conflict(self.max_key, max, "is less than the lower bound of the same key"),
            });
        }
        // Earlier releases ignored these keys, so a default that is set outside the bounds must not stop the start.
        Ok(if broker.explicit_value(self.default_key).is_some() { default } else { default.clamp(min, max) })
    }
}

fn conflict(name: &'static str, value: i32, conflict: &'static str) -> ConfigError {
    ConfigError::Conflict { name, value: value.to_string(), conflict }
}

impl GroupConfig {
    /// Returns the effective configuration. Invalid values, which another version accepted, fall back to the broker's.
    pub fn effective(own: &GroupConfigs, broker: &BrokerConfig) -> Self {
        let mut config = Self::from_texts(&|name| {
            let key = KEYS.iter().find(|key| key.name == name)?;
            Some(key.effective(own, broker).to_string())
        });
        // A group may set only one of both, and the broker's value of the other one may have changed since.
        if config.consumer_heartbeat_interval_ms >= config.consumer_session_timeout_ms {
            config.consumer_heartbeat_interval_ms = (config.consumer_session_timeout_ms / 3).max(1);
        }
        config
    }
}

/// Returns the definition of a group key.
pub fn group_config(name: &str) -> Option<&'static ConfigDef> {
    GROUP_CONFIGS.iter().find(|def| def.name == name)
}

/// Checks the keys in `changed` of all values that a group is to have: each by itself, and together.
pub fn validate_group_configs<'a>(
    own: &GroupConfigs,
    changed: impl IntoIterator<Item = &'a String>,
    broker: &BrokerConfig,
) -> Result<(), ConfigError> {
    for (name, value) in changed.into_iter().filter_map(|name| own.get_key_value(name)) {
        let known = GROUP_CONFIGS.iter().zip(KEYS).find(|(def, _)| def.name == name);
        let Some((def, key)) = known else {
            let nearest = nearest(name, GROUP_CONFIGS.iter().map(|def| def.name));
            return Err(ConfigError::Unknown { name: name.clone(), nearest });
        };
        def.validate(value)?;
        let (_, min, max) = (key.values)(broker);
        if key.own(own).is_none_or(|value| !(min..=max).contains(&value)) {
            let Bounded { name, min_key, max_key, .. } = key;
            return Err(ConfigError::OutOfBounds { name, min, max, min_key, max_key });
        }
    }
    match HEARTBEAT.effective(own, broker) {
        heartbeat if heartbeat < SESSION.effective(own, broker) => Ok(()),
        heartbeat => Err(conflict(HEARTBEAT.name, heartbeat, "is not less than consumer.session.timeout.ms")),
    }
}

/// Describes every configuration of a group. `own` has the values that the group sets itself.
pub fn describe_group(own: &GroupConfigs, broker: &BrokerConfig) -> Vec<DescribedConfig> {
    let config = GroupConfig::effective(own, broker);
    let keys = [
        (SESSION, config.consumer_session_timeout_ms),
        (HEARTBEAT, config.consumer_heartbeat_interval_ms),
        (ASSIGNMENT, config.consumer_assignment_interval_ms),
    ];
    let describe = |(def, (key, value)): (&ConfigDef, (Bounded, i32))| {
        let default = broker_config(key.default_key).ok().and_then(|def| def.default);
        let layers = [
            (key.name, own.get(key.name).map(String::as_str), ConfigSource::DynamicGroup),
            (key.default_key, broker.explicit_value(key.default_key), ConfigSource::StaticBroker),
            (key.default_key, default, ConfigSource::Default),
        ];
        let synonyms = layers
            .into_iter()
            .filter_map(|(name, value, source)| Some(ConfigSynonym::new(name, value?, source)));
        DescribedConfig { value: Some(value.to_string()), ..DescribedConfig::new(def, synonyms.collect()) }
    };
    GROUP_CONFIGS.iter().zip(keys).map(describe).collect()
}

impl BrokerConfig {
    /// Returns true if clients may use `group.protocol=consumer`.
    pub fn serves_consumer_protocol(&self) -> bool {
        self.group_coordinator_rebalance_protocols.iter().any(|protocol| protocol == "consumer")
    }

    /// Checks how the keys of groups fit together. Moves defaults into their bounds, and replaces the classes of
    /// assignors by their names.
    pub(super) fn settle_group_keys(&mut self) -> Result<(), ConfigError> {
        let session = SESSION.settled_default(self)?;
        let heartbeat = HEARTBEAT.settled_default(self)?;
        if heartbeat >= session {
            return Err(match self.explicit_value(SESSION.default_key) {
                Some(_) => conflict(
                    SESSION.default_key,
                    session,
                    "is not more than group.consumer.heartbeat.interval.ms",
                ),
                None => conflict(
                    HEARTBEAT.default_key,
                    heartbeat,
                    "is not less than group.consumer.session.timeout.ms",
                ),
            });
        }
        self.group_consumer_session_timeout_ms = session;
        self.group_consumer_heartbeat_interval_ms = heartbeat;
        self.group_consumer_assignment_interval_ms = ASSIGNMENT.settled_default(self)?;
        if !self.group_coordinator_rebalance_protocols.iter().any(|protocol| protocol == "classic") {
            let (name, conflict) =
                ("group.coordinator.rebalance.protocols", "lacks classic, which pipelines use");
            let value = self.group_coordinator_rebalance_protocols.join(",");
            return Err(ConfigError::Conflict { name, value, conflict });
        }
        self.group_consumer_assignors = served_assignors(&self.group_consumer_assignors)?;
        Ok(())
    }

    /// Returns a warning if the configuration names Java classes of other assignors.
    pub(super) fn unserved_assignors(&self) -> Option<String> {
        let names = self.explicit_value("group.consumer.assignors")?.split(',').map(str::trim);
        let unserved: Vec<_> = names.filter(|name| name.contains('.') && assignor(name).is_none()).collect();
        let names = unserved.join(", ");
        (!names.is_empty())
            .then(|| format!("these classes of group.consumer.assignors are not served: {names}"))
    }
}

/// Returns the assignor that has this name or class.
fn assignor(name: &str) -> Option<&'static str> {
    ASSIGNORS
        .into_iter()
        .zip(ASSIGNOR_CLASSES)
        .find(|(own, class)| name == *own || name == *class)
        .map(|(own, _)| own)
}

/// Returns the names of the assignors, or of all if none of them is served. Unknown classes are left out, so that a
/// Kafka broker's file loads.
fn served_assignors(names: &[String]) -> Result<Vec<String>, ConfigError> {
    let mut served = Vec::new();
    for name in names {
        match assignor(name) {
            Some(name) if !served.contains(&name) => served.push(name),
            None if !name.contains('.') => {
                let (value, reason) = (names.join(","), InvalidValue::NotOneOf(&ASSIGNORS));
                return Err(ConfigError::Invalid { name: "group.consumer.assignors", value, reason });
            }
            _ => {}
        }
    }
    let served = if served.is_empty() { ASSIGNORS.to_vec() } else { served };
    Ok(served.into_iter().map(str::to_owned).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn own(pairs: &[(&str, &str)]) -> GroupConfigs {
        pairs.iter().map(|(key, value)| ((*key).to_owned(), (*value).to_owned())).collect()
    }

    /// Returns the session timeout and the heartbeat interval, and checks that they are described.
    fn effective(flags: &[(&str, &str)], pairs: &[(&str, &str)]) -> (i32, i32) {
        let (broker, own) = (BrokerConfig::from_flags(flags).unwrap(), own(pairs));
        let config = GroupConfig::effective(&own, &broker);
        let found = (config.consumer_session_timeout_ms, config.consumer_heartbeat_interval_ms);
        let described = describe_group(&own, &broker);
        assert_eq!(described[0].value, Some(found.0.to_string()));
        assert_eq!(described[1].value, Some(found.1.to_string()));
        found
    }

    #[test]
    fn the_table_has_the_defaults_of_the_broker() {
        assert_eq!(
            GroupConfig::effective(&GroupConfigs::new(), &BrokerConfig::default()),
            GroupConfig::from_texts(&|_| None)
        );
        for (def, key) in GROUP_CONFIGS.iter().zip(KEYS) {
            assert_eq!((def.name, def.synonyms[0].name), (key.name, key.default_key));
        }
    }

    #[test]
    fn the_group_outranks_the_broker_within_its_bounds() {
        let slow = (HEARTBEAT.default_key, "9000");
        assert_eq!(effective(&[slow], &[]), (45_000, 9_000));
        assert_eq!(effective(&[slow], &[(HEARTBEAT.name, "200")]), (45_000, 200));
        assert_eq!(effective(&[slow], &[(HEARTBEAT.name, "soon")]), (45_000, 9_000));
        // The broker's keys have changed since the group set its value.
        assert_eq!(effective(&[slow], &[(SESSION.name, "6000")]), (6_000, 2_000));
        assert_eq!(effective(&[slow], &[(SESSION.name, "70000")]), (60_000, 9_000));
        // Kafka's lower bound is above our default.
        assert_eq!(effective(&[(HEARTBEAT.min_key, "5000")], &[]), (45_000, 5_000));
    }

    #[test]
    fn values_of_groups_are_checked() {
        let check = |pairs: &[(&str, &str)], expected: &str| {
            let own = own(pairs);
            let found = validate_group_configs(&own, own.keys(), &BrokerConfig::default());
            let found = found.map_or_else(|error| error.to_string(), |()| "valid".to_owned());
            assert!(found.contains(expected), "{found}");
        };
        check(&[(SESSION.name, "60000"), (ASSIGNMENT.name, "0")], "valid");
        check(&[(SESSION.name, "60001")], "must be from 5000 to 60000");
        check(&[(SESSION.name, "soon")], "not a number");
        check(&[(SESSION.name, "6000"), (HEARTBEAT.name, "6000")], "is not less than");
        check(&[("consumer.session.timeout", "6000")], "did you mean \"consumer.session.timeout.ms\"");
    }

    #[test]
    fn assignors_have_names_or_classes() {
        let served = |value: &str| {
            let config = BrokerConfig::from_flags(&[("group.consumer.assignors", value)]).ok()?;
            Some((config.group_consumer_assignors.join(","), config.unserved_assignors().is_some()))
        };
        assert_eq!(
            served(&format!("{},uniform,range", ASSIGNOR_CLASSES[1])),
            Some(("range,uniform".into(), false))
        );
        assert_eq!(served("com.example.Mine"), Some(("uniform,range".into(), true)));
        assert_eq!(served("unifrom"), None);
    }
}
