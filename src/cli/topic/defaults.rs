//! `millstream topic defaults`: shows and changes the values that topics inherit from the cluster.

use std::collections::BTreeMap;

use clap::{ArgGroup, Args};
use millstream_base::gather::Gather as _;
use millstream_broker::config::{
    ConfigDef, Effect, TOPIC_CONFIGS, coarser_keys, default_configs, topic_config,
};
use millstream_client::Target;
use millstream_wire::ErrorCode;
use millstream_wire::incremental_alter_configs_request::{
    AlterConfigsResource, AlterableConfig, IncrementalAlterConfigsRequest,
};
use rdkafka::admin::{ConfigEntry, ConfigSource, ResourceSpecifier};
use serde::Serialize;

use super::describe::{configs, source_name};
use crate::input::units;
use crate::kafka::connection::{Connection, REQUEST_TIMEOUT};
use crate::kafka::queries::Cluster;
use crate::terminal::failure::Failure;
use crate::terminal::output::{Output, Table, or_dash};

/// Kafka's `ConfigResource.Type` of brokers. Without a name, it stands for all of them.
const BROKER_RESOURCE: i8 = 4;
const SET: i8 = 0;
const DELETE: i8 = 1;
/// A version of IncrementalAlterConfigs that every Kafka since 2.3 has.
const ALTER_VERSION: i16 = 0;

#[derive(Debug, Args)]
#[command(group(ArgGroup::new("changes").multiple(true)))]
pub(crate) struct DefaultsArgs {
    #[command(flatten)]
    connection: Connection,

    /// Set a default for the cluster, such as log.retention.ms=7d or retention.ms=7d. Existing topics without a value of
    /// their own follow it; may be repeated
    #[arg(long, value_name = "NAME=VALUE", value_parser = units::topic_setting, group = "changes")]
    set: Vec<(String, String)>,

    /// Remove the cluster's default, so that each broker's configuration counts again; may be repeated
    #[arg(long, value_name = "NAME", group = "changes")]
    unset: Vec<String>,

    /// Only check the change
    #[arg(long, requires = "changes")]
    dry_run: bool,
}

#[derive(Serialize)]
struct DefaultRow {
    name: &'static str,
    value: Option<String>,
    source: &'static str,
    /// The key with which a topic sets its own value.
    topic_setting: Option<&'static str>,
}

#[derive(Serialize)]
struct Changed<'a> {
    /// Null for a default that is removed.
    defaults: BTreeMap<&'a str, Option<&'a str>>,
    altered: bool,
}

pub(super) fn run(args: &DefaultsArgs, output: &mut Output) -> Result<(), Failure> {
    let broker = Cluster::connect(&args.connection)?.any_broker()?;
    match args.set.is_empty() && args.unset.is_empty() {
        true => show(&args.connection, broker, output),
        false => change(args, output),
    }
}

fn show(connection: &Connection, broker: i32, output: &mut Output) -> Result<(), Failure> {
    let action = || "read the defaults of topics".to_owned();
    let admin = connection.admin()?;
    let entries = configs(&admin, &ResourceSpecifier::Broker(broker), action)?;
    let mut rows: Vec<_> = default_configs().filter_map(|def| row_of(def, &entries)).collect();
    if rows.is_empty() {
        // librdkafka's binding drops the error code of a resource.
        let reason = "the broker shows none: you need the permission DESCRIBE_CONFIGS on the cluster";
        return Err(Failure::client(action(), reason));
    }
    rows.sort_by_key(|row| row.name);
    let mut table = Table::new(["DEFAULT", "VALUE", "SET BY", "SETTING OF A TOPIC"]);
    for DefaultRow { name, value, source, topic_setting } in &rows {
        table.row([&name, &value.as_deref().unwrap_or_default(), &source, &or_dash(*topic_setting)]);
    }
    output.result(&rows, table)
}

/// Returns the value in force; none for a key without an effect that nobody has set.
fn row_of(def: &ConfigDef, entries: &[ConfigEntry]) -> Option<DefaultRow> {
    let entry = |name: &str| entries.iter().find(|entry| entry.name == name);
    let own = entry(def.name)?;
    let own_value = own.value.clone().map(|value| (value, &own.source));
    let in_minutes_or_hours = || {
        coarser_keys(def.name).iter().find_map(|key| {
            let entry = entry(key.name)?;
            Some((key.unit.convert(entry.value.as_deref()?), &entry.source))
        })
    };
    let (value, source) = own_value.or_else(in_minutes_or_hours).unzip();
    let source = source.unwrap_or(&own.source);
    let inherits = |topic: &&ConfigDef| topic.synonyms.iter().any(|key| key.name == def.name);
    let topic_setting = TOPIC_CONFIGS.iter().find(inherits).map(|topic| topic.name);
    (def.effect == Effect::Served || *source != ConfigSource::Default).then(|| DefaultRow {
        name: def.name,
        value,
        source: source_name(source),
        topic_setting,
    })
}

/// Returns the broker's key for a topic's key. Other names stay as they are.
fn broker_key(name: &str) -> &str {
    topic_config(name).and_then(|def| def.synonyms.first()).map_or(name, |key| key.name)
}

fn change(args: &DefaultsArgs, output: &mut Output) -> Result<(), Failure> {
    let set = args.set.iter().map(|(name, value)| (broker_key(name), Some(value.as_str())));
    let changes: Vec<_> = set.chain(args.unset.iter().map(|name| (broker_key(name), None))).collect();
    let configs = changes.iter().map(|&(name, value)| AlterableConfig {
        name: name.into(),
        config_operation: if value.is_some() { SET } else { DELETE },
        value: value.map(Into::into),
    });
    let resource = AlterConfigsResource {
        resource_type: BROKER_RESOURCE,
        resource_name: "".into(),
        configs: configs.collect(),
    };
    let request = IncrementalAlterConfigsRequest { resources: vec![resource], validate_only: args.dry_run };
    let requests = args.connection.requests()?;
    let call = requests.cluster.call_in_version(Target::Any, ALTER_VERSION, &request, |response, _| {
        let result = response.responses.into_iter().next()?;
        Some((result.error_code, result.error_message.map(|message| message.into_owned())))
    });
    // The answer may have to wait for an election.
    let refusal = match requests.wait_at_most(REQUEST_TIMEOUT, call)?.flatten() {
        Some((ErrorCode::NONE, _)) => None,
        Some((code, message)) => Some(message.unwrap_or_else(|| code.to_string())),
        None => {
            Some("no broker has answered; `millstream topic defaults` shows the values in force".to_owned())
        }
    };
    if let Some(reason) = refusal {
        return Err(Failure::client("change the defaults of topics", reason));
    }
    if output.json() {
        return output.document(&Changed { defaults: changes.into_iter().gather(), altered: !args.dry_run });
    }
    let verb = if args.dry_run { "would be" } else { "is" };
    changes.into_iter().try_for_each(|(name, value)| match value {
        Some(value) => {
            output.line(format_args!("{name} {verb} {value} for all topics without a value of their own"))
        }
        None => output.line(format_args!("{name} {verb} taken from the configuration of each broker")),
    })
}
