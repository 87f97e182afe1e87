//! The load. Each client is a thread that runs until the round ends, and then completes what it has begun.
//!
//! A client panics at an answer that Kafka's promises rule out.

mod copier;
mod inspectors;
mod members;
mod producers;
mod readers;
mod transactions;

use std::sync::Arc;
use std::thread::JoinHandle;

use serde_json::json;

use crate::history::{EVENTS, PAYMENTS, ROWS};
use crate::pipeline;
use crate::story::World;

pub(crate) use self::members::GROUP;
pub(crate) use self::transactions::{PAYER, PAYER_OFFSET};

/// The values of the field `g`, by which totals are grouped.
pub(crate) const GROUPS: i64 = 5;

/// Starts the clients of a round, and returns each with its name.
pub(crate) fn start(world: &Arc<World>, round: usize) -> Vec<(String, JoinHandle<()>)> {
    let mut threads = Vec::new();
    let mut spawn = |name: String, run: Box<dyn FnOnce(&World) + Send>| {
        let (machine, world) =
            (world.client_machines[threads.len() % world.client_machines.len()], Arc::clone(world));
        threads.push((name, machine.spawn(move || run(&world))));
    };
    for (at, topic) in [EVENTS, EVENTS, ROWS].into_iter().enumerate() {
        spawn(
            format!("the producer of {topic}"),
            Box::new(move |world| producers::run(world, topic, 3 * round + at)),
        );
    }
    let read = [EVENTS].into_iter().chain(world.settings.has_transactions.then_some(PAYMENTS));
    for partition in read.flat_map(|topic| (0..world.settings.partitions).map(move |index| (topic, index))) {
        spawn(format!("the reader of {partition:?}"), Box::new(move |world| readers::run(world, partition)));
    }
    if world.settings.stages.contains(&"lookup") {
        spawn("the writer of names".to_owned(), Box::new(pipeline::change_unused_name));
    }
    if world.settings.has_transactions {
        spawn("the producer of transactions".to_owned(), Box::new(transactions::run));
    }
    if let Some(delivery) = world.settings.copier {
        spawn("the copier".to_owned(), Box::new(move |world| copier::run(world, round, delivery)));
    }
    for member in (0..members::MEMBERS).filter(|_| world.settings.has_group) {
        spawn(format!("member {member} of the group"), Box::new(move |world| members::run(world, member)));
    }
    for at in 0..world.cluster.brokers.len() {
        let world = Arc::clone(world);
        let inspector = std::thread::spawn(move || inspectors::run(&world, &world.cluster.brokers[at]));
        threads.push((format!("the inspector of broker {}", at + 1), inspector));
    }
    threads
}

/// Returns a value that stages can sum up. `id` makes it unique.
fn value(world: &World, random: &mut impl rand::RngExt, id: &str) -> String {
    let padding = "x".repeat(random.random_range(0..=world.settings.padding_bytes_max));
    json!({"id": id, "g": random.random_range(0..GROUPS), "x": random.random_range(1..1000), "pad": padding})
        .to_string()
}
