//! Tests the table, the loading and the describing of configurations.

use std::collections::BTreeSet;
use std::path::Path;

use super::*;

#[test]
fn the_table_is_sound() {
    for table in [TOPIC_CONFIGS, BROKER_CONFIGS, DYNAMIC_BROKER_CONFIGS, GROUP_CONFIGS] {
        let names: BTreeSet<_> = table.iter().map(|def| def.name).collect();
        assert_eq!(names.len(), table.len(), "a key is defined twice");
        for def in table {
            if let Some(default) = def.default {
                def.validate(default).unwrap();
            }
            assert!(def.doc.ends_with('.') && !def.doc.contains('\n'), "{}: {}", def.name, def.doc);
        }
    }
    for def in TOPIC_CONFIGS {
        for synonym in def.synonyms {
            let broker = BROKER_CONFIGS.iter().find(|broker| broker.name == synonym.name);
            let broker = broker.unwrap_or_else(|| panic!("{} falls back to {}", def.name, synonym.name));
            assert_eq!(broker.effect, def.effect, "{}", broker.name);
            // A broker that sets nothing gives its topics the topic key's default.
            if let Some(default) = broker.default {
                assert_eq!(Some(synonym.unit.convert(default).as_str()), def.default, "{}", def.name);
            }
        }
    }
}

/// Kafka 4.4's topic configurations, which tools expect to see.
#[test]
fn every_topic_configuration_of_kafka_is_known() {
    let names = "cleanup.policy compression.gzip.level compression.lz4.level compression.type \
        compression.zstd.level delete.retention.ms errors.deadletterqueue.group.enable \
        file.delete.delay.ms flush.messages flush.ms follower.replication.throttled.replicas \
        index.interval.bytes leader.replication.throttled.replicas local.retention.bytes \
        local.retention.ms max.compaction.lag.ms max.decompressed.message.bytes max.message.bytes \
        message.timestamp.after.max.ms message.timestamp.before.max.ms message.timestamp.type \
        min.cleanable.dirty.ratio min.compaction.lag.ms min.insync.replicas preallocate \
        remote.copy.lag.bytes remote.copy.lag.ms remote.log.copy.disable remote.log.delete.on.disable \
        remote.storage.enable retention.bytes retention.ms segment.bytes segment.index.bytes \
        segment.jitter.ms segment.ms unclean.leader.election.enable";
    let known: BTreeSet<_> = TOPIC_CONFIGS.iter().map(|def| def.name).collect();
    assert_eq!(names.split_whitespace().collect::<BTreeSet<_>>(), known);
}

#[test]
fn topic_values_are_checked() {
    #[track_caller]
    fn check(name: &str, value: &str, expected: Result<(), &str>) {
        let found = validate_topic_config(name, value).map_err(|e| e.to_string());
        assert_eq!(found, expected.map_err(str::to_owned));
    }
    check("retention.ms", "-1", Ok(()));
    check("retention.ms", " 7 ", Ok(()));
    check("cleanup.policy", "compact,delete", Ok(()));
    check("cleanup.policy", "", Ok(()));
    check("leader.replication.throttled.replicas", "0:1,1:2", Ok(()));
    check("leader.replication.throttled.replicas", "*", Ok(()));
    check("preallocate", "TRUE", Ok(()));
    check("errors.deadletterqueue.group.enable", "false", Ok(()));
    let invalid = |name, value, reason| format!("invalid value {value:?} for configuration {name}: {reason}");
    let bad = |name, value, reason| check(name, value, Err(&invalid(name, value, reason)));
    bad("retention.ms", "-2", "the value must be at least -1");
    bad("retention.ms", "soon", "not a number of type long");
    bad("max.message.bytes", "3000000000", "the value must be no more than 2147483647");
    bad("compression.lz4.level", "18", "the value must be no more than 17");
    bad("min.cleanable.dirty.ratio", "1.5", "the value must lie between 0 and 1");
    bad("min.cleanable.dirty.ratio", "NaN", "the value must lie between 0 and 1");
    bad("cleanup.policy", "shred", "expected one of compact, delete");
    bad("cleanup.policy", "delete,delete", "\"delete\" is listed twice");
    bad("cleanup.policy", "delete,", "an entry of the list is empty");
    bad("message.timestamp.type", "createtime", "expected one of CreateTime, LogAppendTime");
    bad("leader.replication.throttled.replicas", "0-1", "expected * or partition:broker pairs");
    bad("preallocate", "yes", "expected true or false");
    bad("errors.deadletterqueue.group.enable", "true", "expected one of false");
    check("retention.msec", "1", Err("unknown key \"retention.msec\"; did you mean \"retention.ms\"?"));
    check("colour", "1", Err("unknown key \"colour\""));
}

fn load(file: &str, environment: &[(&str, &str)], flags: &[(&str, &str)]) -> Result<BrokerConfig, String> {
    load_with_warnings(file, environment, flags).map(|loaded| loaded.config)
}

fn load_with_warnings(
    file: &str,
    environment: &[(&str, &str)],
    flags: &[(&str, &str)],
) -> Result<Loaded, String> {
    let owned = |(k, v): &(&str, &str)| ((*k).to_owned(), (*v).to_owned());
    BrokerConfig::load(&Sources {
        file: Some((Path::new("server.properties"), file)),
        environment: environment.iter().map(owned).collect(),
        flags: flags.iter().map(|(k, v)| (*k, (*v).to_owned())).collect(),
        ..Sources::default()
    })
    .map_err(|e| e.to_string())
}

#[test]
fn flags_outrank_the_environment_outranks_the_file() {
    let environment = [("MILLSTREAM_CONFIG_NUM_PARTITIONS", "3"), ("PATH", "/bin")];
    let config =
        |file, environment: &[_], flags: &[_]| load(file, environment, flags).unwrap().num_partitions;
    assert_eq!(config("", &[], &[]), 1);
    assert_eq!(config("num.partitions=2", &[], &[]), 2);
    assert_eq!(config("num.partitions=2", &environment, &[]), 3);
    assert_eq!(config("num.partitions=2", &environment, &[("num.partitions", "4")]), 4);
}

#[test]
fn the_debug_output_has_no_secrets() {
    let module = "org.apache.kafka.common.security.plain.PlainLoginModule";
    let file = format!(
        "ssl.keystore.key=secret\nlistener.name.a.ssl.keystore.key=secret\n\
         listener.name.a.plain.sasl.jaas.config={module} required user_alice=\"secret\";\n"
    );
    let loaded = load_with_warnings(&file, &[], &[]).unwrap();
    assert_eq!(loaded.config.plain_users("A").len(), 1);
    assert_eq!(format!("{:?}", loaded.config), "BrokerConfig { node_id: 1, .. }");
}

#[test]
fn the_file_that_secures_a_node_is_outranked_by_the_configuration() {
    let secured = "ssl.keystore.location=broker.pem\nssl.truststore.location=/own/ca.pem\nsuper.users=User:admin\n\
        listener.security.protocol.map=ADMIN:SASL_SSL,INTER_BROKER:SSL\n";
    let path = Path::new("/d/security/broker.properties");
    let load = |file: &str, data_dir: Option<&str>| {
        let sources = Sources {
            security: Some((path, secured)),
            file: Some((Path::new("server.properties"), file)),
            flags: data_dir.map(|dir| ("data.dir", dir.to_owned())).into_iter().collect(),
            ..Sources::default()
        };
        (BrokerConfig::data_dir_of(&sources), BrokerConfig::load(&sources).map(|loaded| loaded.config))
    };
    let (data_dir, config) = load("super.users=User:alice", Some("/d"));
    assert_eq!(data_dir.unwrap(), Path::new("/d"));
    let config = config.unwrap();
    assert_eq!(config.super_users, "User:alice");
    assert_eq!(config.ssl_keystore_location.as_deref(), Some(Path::new("/d/security/broker.pem")));
    assert_eq!(config.ssl_truststore_location.as_deref(), Some(Path::new("/own/ca.pem")));
    // This listener lacks its protocol, which the file in the data directory may have.
    let (data_dir, config) = load("listeners=OUTSIDE://:9092", None);
    assert_eq!(data_dir.unwrap(), BrokerConfig::default().data_dir);
    assert!(config.is_err());
    let protocols = |file: &str| {
        let map = load(file, None).1.unwrap().listener_security_protocol_map.unwrap();
        map.iter().map(|pair| format!("{}:{}", pair.name, pair.protocol)).collect::<Vec<_>>()
    };
    assert_eq!(protocols(""), ["ADMIN:SASL_SSL", "INTER_BROKER:SSL"]);
    let own = "listener.security.protocol.map=OUTSIDE:SSL,admin:PLAINTEXT";
    assert_eq!(protocols(own), ["OUTSIDE:SSL", "ADMIN:PLAINTEXT", "INTER_BROKER:SSL"]);
    let (_, repeated) = load("super.users=User:a\nsuper.users=User:b", None);
    assert!(matches!(repeated, Err(LoadError::Repeated { earlier: 1, line: 2, .. })));
}

#[test]
fn errors_name_the_place_of_the_mistake() {
    #[track_caller]
    fn check(file: &str, environment: &[(&str, &str)], flags: &[(&str, &str)], expected: &str) {
        assert_eq!(load(file, environment, flags).unwrap_err(), expected);
    }
    let unknown = "unknown key \"log.retenton.ms\"; did you mean \"log.retention.ms\"?";
    check("\n\nlog.retenton.ms=1", &[], &[], &format!("server.properties:3: {unknown}"));
    check(
        "",
        &[("MILLSTREAM_CONFIG_LOG_RETENTON_MS", "1")],
        &[],
        &format!("environment variable MILLSTREAM_CONFIG_LOG_RETENTON_MS: {unknown}"),
    );
    check("", &[], &[("log.retenton.ms", "1")], &format!("command line: {unknown}"));
    check("node.id=1\nnode.id=2", &[], &[], "server.properties:2: node.id is already set on line 1");
    check("a=\\u1", &[], &[], "server.properties:1: \\u needs four hexadecimal digits of a character");
    check(
        "node.id=1\nbroker.id=2",
        &[],
        &[],
        "server.properties:2: broker.id is \"2\", which differs from node.id",
    );
    check(
        "listeners=",
        &[],
        &[],
        "server.properties:1: listeners is \"\", which leaves the broker without a listener for clients",
    );
    check(
        "listeners=TLS://:9093",
        &[],
        &[],
        "server.properties:1: invalid value \"TLS://:9093\" for configuration listeners: unknown security protocol \
         \"TLS\"; valid are PLAINTEXT, SSL, SASL_PLAINTEXT and SASL_SSL",
    );
    check(
        "",
        &[],
        &[("admin.listener", "::1:9644")],
        "command line: invalid value \"::1:9644\" for configuration admin.listener: expected host:port",
    );
}

/// Symptom: clients got the address of `listeners`, and a listener did not ask for certificates, although the file said
/// otherwise. Cause: settings of a listener that is not served, such as a misspelt one, were ignored silently. Fix: a
/// warning names them.
#[test]
fn settings_of_unknown_listeners_have_a_warning() {
    let file = "listeners=INSIDE://:9092,CONTROLLER://:9093\nadvertised.listeners=INSIDES://a:9092\n\
        listener.security.protocol.map=INSIDE:SSL,INSIDES:SSL,INSID:SSL\ncontroller.listener.names=CONTROLLER\n\
        listener.name.insid.ssl.client.auth=required\nlistener.name.inside.ssl.client.auth=required\n\
        listener.name.controller.ssl.client.auth=required\nlistener.name.admin.ssl.client.auth=required\n\
        listener.name.inter_broker.ssl.keystore.location=a.pem\n";
    let expected = [
        "clients are not told to connect to INSIDES://a:9092 (advertised.listeners): listeners has no INSIDES",
        "listener.name.insid.* has no effect: listeners has no INSID",
    ];
    assert_eq!(load_with_warnings(file, &[], &[]).unwrap().warnings, expected);
}

/// Regression: a Kafka broker's own file was refused at `process.roles`.
#[test]
fn a_kafka_brokers_file_is_loaded() {
    let file = "process.roles=broker,controller\nnode.id=3\ncontroller.quorum.bootstrap.servers=localhost:9093\n\
        listeners=PLAINTEXT://:9092,CONTROLLER://:9093\ninter.broker.listener.name=PLAINTEXT\n\
        advertised.listeners=CONTROLLER://localhost:9093,PLAINTEXT://localhost:9092\n\
        controller.listener.names=CONTROLLER\nlistener.security.protocol.map=CONTROLLER:SSL,PLAINTEXT:PLAINTEXT\n\
        num.io.threads=8\nlog.dir=/d\nnum.partitions=2\nlog.retention.hours=1\nqueued.max.request.bytes=-1\n\
        connections.max.idle.ms=-1\n";
    let Loaded { config, warnings, .. } = load_with_warnings(file, &[], &[]).unwrap();
    assert_eq!((config.node_id, config.num_partitions, config.log_retention_hours), (3, 2, 1));
    let texts = |listeners: &[Listener]| listeners.iter().map(ToString::to_string).collect::<Vec<_>>();
    assert_eq!(texts(&config.listeners), ["PLAINTEXT://:9092"]);
    assert_eq!(texts(config.advertised()), ["PLAINTEXT://localhost:9092"]);
    assert_eq!(config.log_dir_paths(), [Path::new("/d")]);
    let ignored = "Millstream ignores these keys of Apache Kafka: process.roles, \
        controller.quorum.bootstrap.servers, inter.broker.listener.name, num.io.threads";
    assert_eq!(warnings, [ignored]);
}

#[test]
fn warnings_name_the_differences_from_a_kafka_broker() {
    #[track_caller]
    fn check(file: &str, flags: &[(&str, &str)], expected: &[&str]) {
        assert_eq!(load_with_warnings(file, &[], flags).unwrap().warnings, expected);
    }
    check("num.partitions=2", &[], &[]);
    let zookeeper = "server.properties:2: zookeeper.connect is ignored: there is no ZooKeeper: brokers keep the \
        metadata themselves, and cluster.join names the cluster of a new broker";
    let ignored = "Millstream ignores these keys of Apache Kafka: zookeeper.connection.timeout.ms";
    let file = "zookeeper.connection.timeout.ms=1\nzookeeper.connect=localhost:2181\nzookeeper.connection.timeout.ms=2";
    check(file, &[], &[zookeeper, ignored]);
    let voters = "controller.quorum.voters=1@a:9093,2@b:9093";
    let own_cluster = "server.properties:1: controller.quorum.voters is ignored: a new broker begins a cluster of its \
        own unless cluster.join names a broker";
    check(voters, &[], &[own_cluster]);
    let ignored = "Millstream ignores these keys of Apache Kafka: controller.quorum.voters";
    check(voters, &[("cluster.join", "a:9192")], &[ignored]);
    let quotes = [
        "server.properties:2: the quotes are part of the value of broker.rack",
        "command line: the quotes are part of the value of data.dir",
    ];
    check("num.partitions=2\nbroker.rack='a'", &[("data.dir", "\"/d\"")], &quotes);
    let one =
        "server.properties:1: semicolons separate the principals of super.users: with a comma, they are one";
    check("super.users=User:alice, User:bob", &[], &[one]);
    check("super.users=User:CN=alice,O=Users;User:bob", &[], &[]);
    check(
        "listeners=INSIDE://:9092,OUTSIDE://:9094\nadvertised.listeners=OUTSIDE://o:9094,INSIDE://i:9092\n\
         listener.security.protocol.map=INSIDE:PLAINTEXT,outside:plaintext",
        &[],
        &[],
    );
    check(
        "listeners=PLAINTEXT://:9092\nadvertised.listeners=PLAINTEXT://a:9092",
        &[("listeners", "127.0.0.1:9192")],
        &["clients are told to connect to a:9092 (advertised.listeners), but 127.0.0.1:9192 is served"],
    );
}

#[test]
fn listeners_that_clients_cant_use_are_refused() {
    #[track_caller]
    fn check(file: &str, expected: &str) {
        assert_eq!(load(file, &[], &[]).unwrap_err(), format!("server.properties:1: {expected}"));
    }
    let controllers = "\"CONTROLLER://:9093\", which leaves the broker without a listener for clients";
    check(
        "listeners=CONTROLLER://:9093\ncontroller.listener.names=CONTROLLER",
        &format!("listeners is {controllers}"),
    );
    let unknown =
        "unknown security protocol \"KERBEROS\"; valid are PLAINTEXT, SSL, SASL_PLAINTEXT and SASL_SSL";
    check(
        "listeners=OUTSIDE://:9093\nlistener.security.protocol.map=OUTSIDE:KERBEROS",
        &format!("invalid value \"OUTSIDE://:9093\" for configuration listeners: {unknown}"),
    );
    check("process.role=broker", "unknown key \"process.role\"; did you mean \"process.roles\"?");
}

#[test]
fn kafkas_rack_aware_selector_is_the_only_one() {
    let selector = |class: &str| {
        let file = format!("replica.selector.class={class}");
        load(&file, &[], &[]).map(|config| config.replica_selector_class)
    };
    let class = "org.apache.kafka.common.replica.RackAwareReplicaSelector";
    assert_eq!(selector(""), Ok(ReplicaSelector::Leader));
    assert_eq!(selector(class), Ok(ReplicaSelector::RackAware));
    let refused = "invalid value \"com.example.Own\" for configuration replica.selector.class";
    let expected = format!("server.properties:1: {refused}: expected one of {class}");
    assert_eq!(selector("com.example.Own"), Err(expected));
}

#[test]
fn addresses_and_directories_are_read() {
    let config =
        load("broker.id=7\nlisteners=PLAINTEXT://[::1]:9092,:9093", &[], &[("data.dir", "/d")]).unwrap();
    assert_eq!(config.node_id, 7);
    let listeners: Vec<_> = config.listeners.iter().map(ToString::to_string).collect();
    assert_eq!(listeners, ["PLAINTEXT://[::1]:9092", "PLAINTEXT://:9093"]);
    assert_eq!(config.advertised(), config.listeners);
    assert_eq!(config.log_dir_paths(), [Path::new("/d/log-0")]);
    let config = load("log.dirs=/a, /b", &[], &[]).unwrap();
    assert_eq!(config.log_dir_paths(), [Path::new("/a"), Path::new("/b")]);
}

#[test]
fn configurations_are_described_with_sources_and_synonyms() {
    let broker = load("log.retention.hours=2", &[], &[]).unwrap();
    let topic = |own: &[(&str, &str)]| {
        let own = own.iter().map(|(k, v)| ((*k).to_owned(), (*v).to_owned())).collect();
        describe_topic(&own, TopicDefaults::new(&broker, None))
            .into_iter()
            .find(|config| config.name == "retention.ms")
            .unwrap()
    };
    let text = |config: DescribedConfig| {
        let synonyms: Vec<_> = config
            .synonyms
            .iter()
            .map(|s| format!("{}={} {:?}", s.name, s.value.as_deref().unwrap_or("null"), s.source))
            .collect();
        (config.value.unwrap(), config.source, synonyms.join("; "))
    };
    let default = "log.retention.hours=2 StaticBroker; log.retention.hours=168 Default";
    assert_eq!(text(topic(&[])), ("7200000".to_owned(), ConfigSource::StaticBroker, default.to_owned()));
    assert_eq!(
        text(topic(&[("retention.ms", "5")])),
        ("5".to_owned(), ConfigSource::DynamicTopic, format!("retention.ms=5 DynamicTopic; {default}"))
    );

    let described = describe_broker(TopicDefaults::new(&load("broker.id=4", &[], &[]).unwrap(), None));
    assert_eq!(described.len(), BROKER_CONFIGS.len());
    let node_id = described.into_iter().find(|config| config.name == "node.id").unwrap();
    assert_eq!(
        text(node_id),
        (
            "4".to_owned(),
            ConfigSource::StaticBroker,
            "broker.id=4 StaticBroker; node.id=1 Default".to_owned()
        )
    );
}

#[test]
fn times_and_sizes_with_units_become_numbers() {
    let load = |text| {
        let file = Some((std::path::Path::new("node.properties"), text));
        BrokerConfig::load(&Sources { file, ..Sources::default() }).map(|loaded| loaded.config)
    };
    let config = load("tail.cache.bytes=50MiB\nlog.retention.hours=7d").unwrap();
    assert_eq!(config.explicit_value("tail.cache.bytes"), Some("52428800"));
    assert_eq!(config.explicit_value("log.retention.hours"), Some("168"));
    let config = load("listener.name.a.connections.max.reauth.ms=1h").unwrap();
    assert_eq!(config.of_listener("A").connections_max_reauth_ms, 3_600_000);
    let error = load("log.retention.hours=90m").unwrap_err().to_string();
    assert!(error.ends_with("log.retention.hours: the value must be a whole number of hours"), "{error}");
}

#[test]
fn a_data_dir_with_two_log_dirs_keeps_both() {
    let dir = tempfile::tempdir().unwrap();
    let config = BrokerConfig::from_flags(&[("data.dir", dir.path().to_str().unwrap())]).unwrap();
    let [first, second] = ["log-0", "log-1"].map(|name| dir.path().join(name));
    std::fs::create_dir(&second).unwrap();
    assert_eq!(config.log_dir_paths(), [first, second]);
}
