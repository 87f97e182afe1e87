//! The topic of a bench: an existing one, or a new one that is deleted afterwards.

use std::hash::{BuildHasher, Hasher, RandomState};

use super::TopicArgs;
use crate::cli::topic::{NewTopic, create_topic, delete_topic};
use crate::kafka::connection::Connection;
use crate::kafka::queries::{Cluster, TopicPartition};
use crate::terminal::failure::Failure;
use crate::terminal::interrupt::Interrupt;
use crate::terminal::output::remark;

/// The topic, with the means to reach it and to stop early.
pub(super) struct BenchTopic<'a> {
    pub(super) connection: &'a Connection,
    pub(super) cluster: &'a Cluster,
    pub(super) interrupt: &'a Interrupt,
    pub(super) name: String,
    pub(super) partitions: Vec<TopicPartition>,
    /// True if the topic was created for this bench. Then it is empty.
    pub(super) created: bool,
}

/// Runs `bench` with the topic that `args` name. A topic that had to be created is deleted, even if the bench fails.
pub(super) fn with_topic(
    args: &TopicArgs,
    bench: impl FnOnce(&BenchTopic<'_>) -> Result<(), Failure>,
) -> Result<(), Failure> {
    let interrupt = &Interrupt::watch().map_err(Failure::Signals)?;
    let connection = &args.connection;
    let cluster = &Cluster::connect(connection)?;
    let name = args.topic.clone().unwrap_or_else(unique_name);
    let existing = if args.topic.is_some() { cluster.find_topic(&name)? } else { None };
    if let Some(topic) = existing {
        let partitions = topic.topic_partitions().collect();
        return bench(&BenchTopic { connection, cluster, interrupt, name, partitions, created: false });
    }
    let admin = connection.admin()?;
    let shape = NewTopic {
        partitions: Some(args.partitions),
        replication_factor: args.replication_factor,
        config: args.config.clone(),
    };
    create_topic(&admin, &name, &shape)?;
    let partitions = (0..args.partitions).map(|partition| (name.clone(), partition)).collect();
    let topic = BenchTopic { connection, cluster, interrupt, name, partitions, created: true };
    let outcome = cluster.wait_for_leaders(&topic.name, topic.partitions.len()).and_then(|()| bench(&topic));
    if args.keep {
        return outcome;
    }
    let deleted = delete_topic(&admin, &topic.name);
    // The failure of the bench matters more than the topic that is left behind.
    if let (Err(failure), Err(_)) = (&deleted, &outcome) {
        remark(failure);
    }
    outcome.and(deleted)
}

/// Returns a name that no other bench has.
pub(super) fn unique_name() -> String {
    // The hasher's keys are random, and a name needs nothing better.
    format!("millstream-bench-{:016x}", RandomState::new().build_hasher().finish())
}
