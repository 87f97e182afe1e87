//! Keys of Apache Kafka's brokers that Millstream does not use. A Kafka broker's own file starts a broker here, with a
//! warning. `unhonoured.rs` has the exceptions.

/// One key on each line, sorted: those of Kafka 4.4, those that were removed since 1.1, and those of its authorizer and
/// its metrics.
const KEYS: &str = include_str!("kafka_keys.txt");

/// Kafka allows any names after these prefixes. Confluent's distribution adds keys of its own.
const PREFIXES: [&str; 5] =
    ["config.providers.", "confluent.", "listener.name.", "rlmm.config.", "rsm.config."];

/// The consequences of ignored keys, where they concern more than speed or disk space.
const CONSEQUENCES: [(&str, &str); 1] = [(
    "zookeeper.connect",
    "there is no ZooKeeper: brokers keep the metadata themselves, and cluster.join names the cluster of a new broker",
)];

/// The keys that name the controllers of a Kafka cluster.
const QUORUM: [&str; 2] = ["controller.quorum.bootstrap.servers", "controller.quorum.voters"];

pub(super) fn kafka_keys() -> impl Iterator<Item = &'static str> {
    KEYS.lines()
}

pub(super) fn is_kafka_key(name: &str) -> bool {
    PREFIXES.iter().any(|prefix| name.starts_with(prefix)) || kafka_keys().any(|key| key == name)
}

/// Returns the consequence of ignoring the key, if an operator must know it.
pub(super) fn consequence(name: &str) -> Option<&'static str> {
    CONSEQUENCES.iter().find(|(key, _)| *key == name).map(|(_, consequence)| *consequence)
}

/// Returns the key that shows that a Kafka broker with these settings belongs to a cluster of several nodes. `ignored`
/// has keys and their values.
pub(super) fn names_other_nodes<'a>(ignored: &[(&'a str, &str)]) -> Option<&'a str> {
    let has_controller = ignored
        .iter()
        .filter(|(name, _)| *name == "process.roles")
        .all(|(_, roles)| roles.split(',').any(|role| role.trim() == "controller"));
    let names_others = |nodes: &str| !has_controller || nodes.contains(',');
    let found = ignored.iter().find(|(name, nodes)| QUORUM.contains(name) && names_others(nodes));
    found.map(|(name, _)| *name)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_keys_are_sorted() {
        assert!(kafka_keys().is_sorted_by(|one, next| one < next));
        for (key, _) in CONSEQUENCES {
            assert!(is_kafka_key(key), "{key}");
        }
        assert!(QUORUM.into_iter().chain(["process.roles", "listener.name.x.ssl.key"]).all(is_kafka_key));
        assert!(!is_kafka_key("process.role"));
    }

    #[test]
    fn a_node_of_a_cluster_is_distinguished_from_a_single_node() {
        let (voters, servers) = (QUORUM[1], QUORUM[0]);
        let check = |ignored: &[(&'static str, &str)], expected: Option<&str>| {
            assert_eq!(names_other_nodes(ignored), expected, "{ignored:?}");
        };
        check(&[("process.roles", "broker,controller"), (servers, "localhost:9093")], None);
        check(&[("process.roles", "broker, controller"), (voters, "1@a:9093,2@b:9093")], Some(voters));
        check(&[("process.roles", "broker"), (servers, "localhost:9093")], Some(servers));
        check(&[("process.roles", "broker")], None);
    }
}
