//! `millstream topic describe`.

use clap::Args;
use rdkafka::admin::{AdminClient, ConfigEntry, ConfigSource, ResourceSpecifier};
use serde::Serialize;

use super::count::{Uncounted, count};
use super::{admin_options, wait};
use crate::kafka::connection::{Connection, LogToTracing};
use crate::kafka::queries::{Cluster, Offsets, Partition, TopicPartition};
use crate::terminal::failure::Failure;
use crate::terminal::output::{Output, Table, joined};
use millstream_api::position::Position;

#[derive(Debug, Args)]
pub(crate) struct DescribeArgs {
    #[command(flatten)]
    connection: Connection,

    /// Also show settings that have their default value
    #[arg(long)]
    all_configs: bool,

    /// The topics to describe
    #[arg(required = true, value_name = "TOPIC")]
    topics: Vec<String>,
}

#[derive(Serialize)]
struct Description {
    topic: String,
    /// The number of committed records. None if they were not counted.
    records: Option<i64>,
    partitions: Vec<PartitionRow>,
    configs: Vec<ConfigRow>,
}

#[derive(Serialize)]
struct PartitionRow {
    #[serde(flatten)]
    partition: Partition,
    log_start_offset: i64,
    log_end_offset: i64,
}

#[derive(Serialize)]
struct ConfigRow {
    name: String,
    value: Option<String>,
    source: &'static str,
}

pub(super) fn run(args: &DescribeArgs, output: &mut Output) -> Result<(), Failure> {
    let cluster = Cluster::connect(&args.connection)?;
    let admin = args.connection.admin()?;
    for name in &args.topics {
        let mut description = describe(&cluster, &admin, name, args.all_configs)?;
        description.records = records(&args.connection, &cluster, &description);
        if output.json() {
            output.document(&description)?;
        } else {
            print(&description, output)?;
        }
    }
    Ok(())
}

fn describe(
    cluster: &Cluster,
    admin: &AdminClient<LogToTracing>,
    name: &str,
    all_configs: bool,
) -> Result<Description, Failure> {
    let topic = cluster.topic(name)?;
    let mut partitions: Vec<TopicPartition> = topic.topic_partitions().collect();
    let starts = match cluster.offsets(&partitions, Position::Beginning) {
        // A partition that has not got a leader meanwhile is shown without offsets.
        Err(_) if topic.partitions.iter().any(|partition| partition.leader < 0) => {
            let led = topic.partitions.iter().filter(|partition| partition.leader >= 0);
            partitions = led.map(|partition| (name.to_owned(), partition.index)).collect();
            cluster.offsets(&partitions, Position::Beginning)?
        }
        starts => starts?,
    };
    let ends = cluster.offsets(&partitions, Position::End)?;
    let offset = |offsets: &Offsets, index| offsets.get(&(name.to_owned(), index)).copied().unwrap_or(-1);
    let partitions = topic
        .partitions
        .into_iter()
        .map(|partition| PartitionRow {
            log_start_offset: offset(&starts, partition.index),
            log_end_offset: offset(&ends, partition.index),
            partition,
        })
        .collect();
    let mut configs =
        configs(admin, &ResourceSpecifier::Topic(name), || format!("read the settings of topic {name}"))?;
    configs.retain(|entry| all_configs || !matches!(entry.source, ConfigSource::Default));
    configs.sort_by(|a, b| a.name.cmp(&b.name));
    let configs = configs
        .into_iter()
        .map(|entry| ConfigRow { name: entry.name, value: entry.value, source: source_name(&entry.source) })
        .collect();
    Ok(Description { topic: topic.name, records: None, partitions, configs })
}

fn records(connection: &Connection, cluster: &Cluster, description: &Description) -> Option<i64> {
    let addresses = cluster.addresses(&description.topic).ok()?;
    let partitions = description.partitions.iter().map(|row| {
        let leader = addresses.get(&row.partition.leader)?;
        Some(Uncounted {
            partition: row.partition.index,
            leader,
            offsets: row.log_start_offset..row.log_end_offset,
        })
    });
    count(connection, &description.topic, partitions.collect::<Option<_>>()?)
}

pub(super) fn configs(
    admin: &AdminClient<LogToTracing>,
    of: &ResourceSpecifier<'_>,
    action: impl Fn() -> String,
) -> Result<Vec<ConfigEntry>, Failure> {
    let results = wait(admin.describe_configs([of], &admin_options()))
        .map_err(|error| Failure::kafka(action(), &error))?;
    let mut entries = Vec::new();
    for result in results {
        entries.extend(result.map_err(|code| Failure::Kafka { action: action(), code })?.entries);
    }
    Ok(entries)
}

pub(super) fn source_name(source: &ConfigSource) -> &'static str {
    match source {
        ConfigSource::Unknown => "unknown",
        ConfigSource::DynamicTopic => "topic",
        ConfigSource::DynamicBroker | ConfigSource::DynamicDefaultBroker => "cluster",
        ConfigSource::StaticBroker => "broker",
        ConfigSource::Default => "default",
    }
}

fn print(description: &Description, output: &mut Output) -> Result<(), Failure> {
    let Description { topic, partitions: rows, .. } = description;
    let offsets: i64 = rows.iter().map(|row| row.log_end_offset - row.log_start_offset).sum();
    let records = match description.records {
        Some(records) => records.to_string(),
        None if rows.iter().any(|row| row.log_end_offset < 0) => "an unknown number of".to_owned(),
        None => format!("at most {offsets}"),
    };
    output.line(format_args!("topic {topic}: {} partition(s), {records} record(s)", rows.len()))?;
    let mut partitions = Table::new(["PARTITION", "LEADER", "REPLICAS", "ISR", "START", "END"]);
    for PartitionRow { partition, log_start_offset: start, log_end_offset: end } in rows {
        let Partition { index, leader, replicas, isr } = partition;
        partitions.row([index, leader, &joined(replicas, ","), &joined(isr, ","), start, end]);
    }
    output.line(partitions)?;
    if description.configs.is_empty() {
        return Ok(());
    }
    output.line("")?;
    let mut configs = Table::new(["CONFIG", "VALUE", "SET BY"]);
    for row in &description.configs {
        configs.row([&row.name, &row.value.clone().unwrap_or_default(), &row.source]);
    }
    output.line(configs)
}
