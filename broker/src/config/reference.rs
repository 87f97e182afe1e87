//! Writes `docs/reference/configuration.md` from the table. The test fails if the file differs from it.

use std::fmt::Write as _;
use std::path::Path;

use super::broker::BROKER_CONFIGS;
use super::defaults::default_configs;
use super::definition::{ConfigDef, Effect, Unit, Valid};
use super::dynamic::DYNAMIC_BROKER_CONFIGS;
use super::group::GROUP_CONFIGS;
use super::load::ENVIRONMENT_PREFIX;
use super::topic::TOPIC_CONFIGS;

/// The keys that operators set most often, in the order in which they need them.
const OFTEN_SET: [&str; 10] = [
    "node.id",
    "listeners",
    "advertised.listeners",
    "admin.listener",
    "cluster.join",
    "data.dir",
    "log.dirs",
    "min.insync.replicas",
    "num.partitions",
    "log.retention.hours",
];

fn reference() -> String {
    let mut page = format!(
        "# Configuration\n\n\
         This page is written from the table in `broker/src/config` by a test: `MILLSTREAM_UPDATE=1 cargo test -p \
         millstream-broker config::reference` writes it again.\n\n\
         A broker reads its configuration from these places; a later one wins:\n\n\
         1. the defaults below\n\
         2. `security/broker.properties` in the data directory, which `--secure` writes ([Security](../guides/security.md))\n\
         3. a file of `key=value` lines, the format of Kafka's `server.properties` (`--config FILE`)\n\
         4. the environment: `log.retention.ms` is `{ENVIRONMENT_PREFIX}LOG_RETENTION_MS`\n\
         5. the command line\n\n\
         A key that only Kafka's brokers use is ignored with a warning, unless it is about security \
         ([Security](../guides/security.md#settings-that-stop-the-start)). Any other unknown key is an error. In the name of a \
         variable, `__` stands for `_`, and `___` for `-`.\n\n\
         A key with a unit in its name also takes a [time or a size](pipeline-file.md#values) in the file and \
         in the environment, like `log.retention.ms=7d` or `tail.cache.bytes=50MiB`. DescribeConfigs \
         shows the number.\n\n\
         `listener.name.NAME.KEY` sets an `ssl.…` or `sasl.…` key for one listener \
         ([Security](../guides/security.md#listeners)).\n\n\
         ## The keys that people set\n\n\
         | key | default | meaning |\n| --- | --- | --- |\n"
    );
    for name in OFTEN_SET {
        let def = BROKER_CONFIGS.iter().find(|def| def.name == name).unwrap();
        writeln!(page, "| `{name}` | {} | {} |", default(def), def.doc).unwrap();
    }
    page.push_str(
        "\nA Kafka broker's own `server.properties` starts a broker. Four things differ. The listeners of controllers \
         are left out. A listener without authentication that other machines can reach needs \
         `insecure.listeners=true`. `log.dirs` holds the partitions, and the metadata stays in `data.dir`. A new \
         broker joins the cluster that `cluster.join` names, whatever controllers or ZooKeeper the file names.\n",
    );
    tables(&mut page);
    page.push_str(
        "\n## Keys that change nothing\n\n\
         A broker stores, checks and reports these keys of Kafka, so that Kafka's tools and files work. It does not use \
         their values.\n\n\
         | key | of | type | default | valid | meaning |\n| --- | --- | --- | --- | --- | --- |\n",
    );
    for (of, defs) in
        [("broker", BROKER_CONFIGS), ("broker", DYNAMIC_BROKER_CONFIGS), ("topic", TOPIC_CONFIGS)]
    {
        for def in defs.iter().filter(|def| def.effect == Effect::Accepted) {
            let (name, kind, default, valid) = (def.name, def.config_type, default(def), valid(def.valid));
            writeln!(page, "| `{name}` | {of} | {kind} | {default} | {valid} | {} |", def.doc).unwrap();
        }
    }
    page
}

fn tables(page: &mut String) {
    page.push_str("\n## Broker\n\nFixed while the broker runs, except for the [defaults of topics](#defaults-of-topics).\n\n");
    table(page, BROKER_CONFIGS);
    page.push_str("\n## Broker, while it runs\n\nSet through AlterConfigs (`kafka-configs.sh --entity-type brokers`) for one broker or for all, and kept in the cluster's metadata.\n\n");
    table(page, DYNAMIC_BROKER_CONFIGS);
    page.push_str("\n## Defaults of topics\n\nThese keys of brokers can be [set for the whole cluster while it runs](../guides/production.md#defaults-of-topics). The cluster's value outranks each broker's configuration.\n\n");
    for def in default_configs().filter(|def| def.effect == Effect::Served) {
        writeln!(page, "- `{}`", def.name).unwrap();
    }
    page.push_str("\n## Topic\n\nSet when a topic is created or altered. Where a topic sets nothing, the broker's key in the last column holds.\n\n");
    table(page, TOPIC_CONFIGS);
    page.push_str("\n## Group\n\nSet with `kafka-configs.sh --entity-type groups --entity-name GROUP`, also before the group exists, and kept when it is deleted. They apply to members with `group.protocol=consumer`, from their next heartbeat on. The brokers' `group.consumer.min.…` and `group.consumer.max.…` are their bounds.\n\n");
    table(page, GROUP_CONFIGS);
}

/// Adds a table of the keys that have an effect.
fn table(page: &mut String, defs: &[ConfigDef]) {
    page.push_str(
        "| key | type | default | valid | meaning | falls back to |\n| --- | --- | --- | --- | --- | --- |\n",
    );
    for def in defs.iter().filter(|def| def.effect == Effect::Served) {
        let synonyms: Vec<_> = def.synonyms.iter().map(|s| format!("`{}`{}", s.name, unit(s.unit))).collect();
        writeln!(
            page,
            "| `{}` | {} | {} | {} | {} | {} |",
            def.name,
            def.config_type,
            default(def),
            valid(def.valid),
            def.doc,
            synonyms.join(", "),
        )
        .unwrap();
    }
}

fn default(def: &ConfigDef) -> String {
    match def.default {
        Some("") => "empty".to_owned(),
        Some(value) => format!("`{value}`"),
        None => String::new(),
    }
}

fn unit(unit: Unit) -> &'static str {
    match unit {
        Unit::Same => "",
        Unit::Minutes => " (minutes)",
        Unit::Hours => " (hours)",
    }
}

fn valid(valid: Valid) -> String {
    match valid {
        Valid::Any => String::new(),
        Valid::AtLeast(min) => format!("≥ {min}"),
        Valid::Between(min, max) => format!("{min} to {max}"),
        Valid::Ratio => "0 to 1".to_owned(),
        Valid::OneOf(names) => names.join(", "),
        Valid::EachOf(names) => format!("any of {}", names.join(", ")),
        Valid::ThrottledReplicas => "`*` or partition:broker pairs".to_owned(),
    }
}

/// Compares a page of `docs` with its expected text. Writes the page first if `MILLSTREAM_UPDATE` is set.
pub(crate) fn check_page(name: &str, expected: &str) {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("../docs").join(name);
    if std::env::var_os("MILLSTREAM_UPDATE").is_some() {
        std::fs::write(&path, expected).unwrap();
    }
    let found = std::fs::read_to_string(&path).unwrap_or_default();
    assert!(
        found == expected,
        "docs/{name} has drifted from the code: run this test with MILLSTREAM_UPDATE=1"
    );
}

#[test]
fn the_reference_matches_the_table() {
    check_page("reference/configuration.md", &reference());
}
