//! `millstream topic delete`.

use clap::Args;
use rdkafka::admin::AdminClient;
use rdkafka::error::RDKafkaErrorCode;
use serde::Serialize;

use super::{admin_options, refusal, wait};
use crate::kafka::connection::{Connection, LogToTracing};
use crate::terminal::failure::Failure;
use crate::terminal::output::Output;

#[derive(Debug, Args)]
pub(crate) struct DeleteArgs {
    #[command(flatten)]
    connection: Connection,

    /// Do not fail if a topic does not exist
    #[arg(long)]
    if_exists: bool,

    /// The topics to delete
    #[arg(required = true, value_name = "TOPIC")]
    topics: Vec<String>,
}

#[derive(Serialize)]
struct Deleted<'a> {
    topic: &'a str,
    deleted: bool,
}

pub(super) fn run(args: &DeleteArgs, output: &mut Output) -> Result<(), Failure> {
    let admin = args.connection.admin()?;
    for topic in &args.topics {
        let deleted = match delete_topic(&admin, topic) {
            Ok(()) => true,
            Err(Failure::UnknownTopic { .. }) if args.if_exists => false,
            Err(Failure::Kafka { action, code }) if is_explained(code) => {
                match refusal::delete_again(&args.connection, topic) {
                    Some(Ok(())) => true,
                    Some(Err(reason)) => return Err(Failure::Client { action, reason }),
                    None => return Err(Failure::Kafka { action, code }),
                }
            }
            Err(failure) => return Err(failure),
        };
        let line =
            if deleted { format!("deleted topic {topic}") } else { format!("topic {topic} does not exist") };
        output.result(&Deleted { topic, deleted }, line)?;
    }
    Ok(())
}

/// Returns true if the broker's message says more than the code: that the topic is a view, or which view or stage needs it.
fn is_explained(code: RDKafkaErrorCode) -> bool {
    matches!(code, RDKafkaErrorCode::PolicyViolation | RDKafkaErrorCode::InvalidTopic)
}

pub(crate) fn delete_topic(admin: &AdminClient<LogToTracing>, name: &str) -> Result<(), Failure> {
    let action = || format!("delete topic {name}");
    let results = wait(admin.delete_topics(&[name], &admin_options()))
        .map_err(|error| Failure::kafka(action(), &error))?;
    match results.into_iter().find_map(Result::err) {
        Some((_, RDKafkaErrorCode::UnknownTopicOrPartition)) => {
            Err(Failure::UnknownTopic { topic: name.to_owned() })
        }
        Some((_, code)) => Err(Failure::Kafka { action: action(), code }),
        None => Ok(()),
    }
}
