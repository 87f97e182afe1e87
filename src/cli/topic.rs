//! `millstream topic`: creates, lists, describes, enlarges and deletes topics of any Kafka-compatible cluster, and
//! changes their defaults.

mod alter;
mod count;
mod create;
mod defaults;
mod delete;
mod describe;
mod list;
mod refusal;

use clap::Subcommand;
use rdkafka::admin::AdminOptions;

use crate::kafka::connection::REQUEST_TIMEOUT;
use crate::terminal::failure::Failure;
use crate::terminal::output::Output;

pub(crate) use self::create::{NewTopic, create_topic};
pub(crate) use self::delete::delete_topic;

#[derive(Debug, Subcommand)]
pub(crate) enum TopicCommand {
    /// Create topics
    Create(create::CreateArgs),
    /// List the topics
    List(list::ListArgs),
    /// Show partitions, leaders, offsets and the settings that differ from the defaults
    Describe(describe::DescribeArgs),
    /// Add partitions to topics, and warn about the stages that this stops
    Alter(alter::AlterArgs),
    /// Show or change the defaults of topics for the whole cluster, such as the retention
    Defaults(defaults::DefaultsArgs),
    /// Delete topics and their records
    Delete(delete::DeleteArgs),
}

pub(crate) fn run(command: TopicCommand, output: &mut Output) -> Result<(), Failure> {
    match command {
        TopicCommand::Create(args) => create::run(&args, output),
        TopicCommand::List(args) => list::run(&args, output),
        TopicCommand::Describe(args) => describe::run(&args, output),
        TopicCommand::Alter(args) => alter::run(&args, output),
        TopicCommand::Defaults(args) => defaults::run(&args, output),
        TopicCommand::Delete(args) => delete::run(&args, output),
    }
}

/// Returns options with which the broker answers when the operation is complete, not when it has begun.
pub(crate) fn admin_options() -> AdminOptions {
    AdminOptions::new().operation_timeout(Some(REQUEST_TIMEOUT)).request_timeout(Some(REQUEST_TIMEOUT))
}

/// Blocks until an admin operation is complete. The client's own thread completes it.
pub(crate) fn wait<T>(operation: impl Future<Output = T>) -> T {
    let runtime = tokio::runtime::Builder::new_current_thread().build();
    runtime.expect("a runtime without drivers needs nothing of the system").block_on(operation)
}
