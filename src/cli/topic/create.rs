//! `millstream topic create`.

use clap::Args;
use rdkafka::admin::{AdminClient, TopicReplication};
use rdkafka::error::RDKafkaErrorCode;
use serde::Serialize;

use super::{admin_options, refusal, wait};
use crate::input::units;
use crate::kafka::connection::{Connection, LogToTracing};
use crate::terminal::failure::Failure;
use crate::terminal::output::Output;

#[derive(Debug, Args)]
pub(crate) struct CreateArgs {
    #[command(flatten)]
    connection: Connection,

    #[command(flatten)]
    shape: NewTopic,

    /// Do not fail if a topic already exists
    #[arg(long)]
    if_not_exists: bool,

    /// The topics to create
    #[arg(required = true, value_name = "TOPIC")]
    topics: Vec<String>,
}

/// The partitions, replicas and settings of a new topic.
#[derive(Clone, Debug, Args)]
pub(crate) struct NewTopic {
    /// Number of partitions [default: the cluster's default]
    #[arg(long, short, value_name = "N", value_parser = clap::value_parser!(i32).range(1..))]
    pub(crate) partitions: Option<i32>,

    /// Number of replicas of each partition [default: the cluster's default]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(i32).range(1..))]
    pub(crate) replication_factor: Option<i32>,

    /// A setting of the topic, such as retention.ms=3600000; may be repeated
    #[arg(long, value_name = "NAME=VALUE", value_parser = units::topic_setting)]
    pub(crate) config: Vec<(String, String)>,
}

#[derive(Serialize)]
struct Created<'a> {
    topic: &'a str,
    created: bool,
}

pub(super) fn run(args: &CreateArgs, output: &mut Output) -> Result<(), Failure> {
    let admin = args.connection.admin()?;
    for topic in &args.topics {
        let created = match create_topic(&admin, topic, &args.shape) {
            Ok(()) => true,
            Err(Failure::Kafka { code: RDKafkaErrorCode::TopicAlreadyExists, .. }) if args.if_not_exists => {
                false
            }
            Err(Failure::Kafka { action, code: code @ RDKafkaErrorCode::InvalidConfig }) => {
                let reason = refusal::of_creation(&args.connection, topic, &args.shape);
                let Some(reason) = reason else { return Err(Failure::Kafka { action, code }) };
                let reason = format!("the cluster refuses one of the settings: {reason}");
                return Err(Failure::Client { action, reason });
            }
            Err(failure) => return Err(failure),
        };
        let line =
            if created { format!("created topic {topic}") } else { format!("topic {topic} exists already") };
        output.result(&Created { topic, created }, line)?;
    }
    Ok(())
}

pub(crate) fn create_topic(
    admin: &AdminClient<LogToTracing>,
    name: &str,
    shape: &NewTopic,
) -> Result<(), Failure> {
    // -1 stands for the cluster's default.
    let replication = TopicReplication::Fixed(shape.replication_factor.unwrap_or(-1));
    let mut topic = rdkafka::admin::NewTopic::new(name, shape.partitions.unwrap_or(-1), replication);
    for (name, value) in &shape.config {
        topic = topic.set(name, value);
    }
    let action = || format!("create topic {name}");
    let results = wait(admin.create_topics([&topic], &admin_options()))
        .map_err(|error| Failure::kafka(action(), &error))?;
    let Some((_, code)) = results.into_iter().find_map(Result::err) else { return Ok(()) };
    Err(Failure::Kafka { action: action(), code })
}
