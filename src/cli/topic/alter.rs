//! `millstream topic alter`.

use std::time::Duration;

use clap::Args;
use millstream_api::pipelines::Growth;
use millstream_api::route;
use rdkafka::admin::NewPartitions;
use rdkafka::error::RDKafkaErrorCode;
use serde::Serialize;

use super::{admin_options, refusal, wait};
use crate::admin::client::{AdminClient, AdminConnection};
use crate::kafka::connection::Connection;
use crate::kafka::queries::Cluster;
use crate::terminal::failure::Failure;
use crate::terminal::output::{Output, remark};

/// How long the admin listener may take to name the stages. Other Kafka clusters have none.
const ADMIN_TIMEOUT: Duration = Duration::from_secs(5);

#[derive(Debug, Args)]
pub(crate) struct AlterArgs {
    #[command(flatten)]
    connection: Connection,

    #[command(flatten)]
    admin: AdminConnection,

    /// The new number of partitions. It can't be decreased again
    #[arg(long, short, value_name = "N", value_parser = clap::value_parser!(i32).range(1..))]
    partitions: i32,

    /// Only check the change, and show the stages that it would stop
    #[arg(long)]
    dry_run: bool,

    /// Add the partitions although a sink that updates rows lags, and may overwrite them with older values
    #[arg(long)]
    force: bool,

    /// The topics to change
    #[arg(required = true, value_name = "TOPIC")]
    topics: Vec<String>,
}

#[derive(Serialize)]
struct Altered<'a> {
    topic: &'a str,
    partitions: usize,
    partitions_before: usize,
    altered: bool,
    /// None if the admin listener did not answer.
    warnings: Option<Vec<String>>,
}

pub(super) fn run(args: &AlterArgs, output: &mut Output) -> Result<(), Failure> {
    let cluster = Cluster::connect(&args.connection)?;
    let partitions = args.partitions.unsigned_abs() as usize;
    for topic in &args.topics {
        let before = cluster.topic(topic)?.partitions.len();
        if partitions < before {
            let reason = format!(
                "it has {before} partitions, and partitions can't be removed: create another topic with {partitions}"
            );
            return Err(Failure::client(action(topic), reason));
        }
        let mut warnings = Some(Vec::new());
        if partitions > before {
            warnings = check(args, topic)?;
            add_partitions(args, topic, partitions)?;
        }
        let altered = partitions > before && !args.dry_run;
        if altered {
            cluster.wait_for_leaders(topic, partitions)?;
        }
        if output.json() {
            output.document(&Altered { topic, partitions, partitions_before: before, altered, warnings })?;
        } else if partitions == before {
            output.line(format_args!("topic {topic} has {partitions} partitions already"))?;
        } else {
            let verb = if altered { "has" } else { "would have" };
            output.line(format_args!("topic {topic} {verb} {partitions} partitions instead of {before}"))?;
        }
    }
    Ok(())
}

/// Prints the warnings about the stages that use the topic, and returns them.
fn check(args: &AlterArgs, topic: &str) -> Result<Option<Vec<String>>, Failure> {
    match AdminClient::with_timeout(&args.admin, ADMIN_TIMEOUT).call(&route::CheckGrowth::request(topic)) {
        Ok(Growth { refusal: Some(reason), .. }) if !args.force && !args.dry_run => {
            Err(Failure::client(action(topic), reason))
        }
        Ok(Growth { warnings, .. }) => {
            warnings.iter().for_each(|warning| remark(format!("warning: {warning}")));
            Ok(Some(warnings))
        }
        Err(failure) => {
            remark(format!(
                "warning: stages with state that read {topic} stop if it gets more partitions, and they can't be listed: \
                 {failure}"
            ));
            Ok(None)
        }
    }
}

fn add_partitions(args: &AlterArgs, topic: &str, partitions: usize) -> Result<(), Failure> {
    let (admin, options) = (args.connection.admin()?, admin_options().validate_only(args.dry_run));
    let results = wait(admin.create_partitions([&NewPartitions::new(topic, partitions)], &options))
        .map_err(|error| Failure::kafka(action(topic), &error))?;
    let Some((_, code)) = results.into_iter().find_map(Result::err) else { return Ok(()) };
    let is_explained = code != RDKafkaErrorCode::TopicAuthorizationFailed;
    Err(match is_explained.then(|| refusal::of_growth(&args.connection, topic, args.partitions)).flatten() {
        Some(reason) => Failure::client(action(topic), reason),
        None => Failure::Kafka { action: action(topic), code },
    })
}

fn action(topic: &str) -> String {
    format!("change the partitions of topic {topic}")
}
