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
    use std::sync::Arc;
    use std::task::{Context, Poll, Wake, Waker};
    use std::thread::{self, Thread};

    struct Unpark(Thread);

    impl Wake for Unpark {
        fn wake(self: Arc<Self>) {
            self.0.unpark();
        }
    }

    let waker = Waker::from(Arc::new(Unpark(thread::current())));
    let mut context = Context::from_waker(&waker);
    let mut operation = std::pin::pin!(operation);
    loop {
        match operation.as_mut().poll(&mut context) {
            Poll::Ready(value) => return value,
            // If the wake-up comes between the poll and this call, `park` returns at once.
            Poll::Pending => thread::park(),
        }
    }
}
