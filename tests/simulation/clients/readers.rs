//! Readers that follow a partition from its beginning, and an observer of the leaders that brokers name.

use std::thread::sleep;
use std::time::Duration;

use millstream_wire::ErrorCode;
use rand::RngExt as _;

use crate::kafka::{Client, Failure, Partition, Target};
use crate::settings::about;
use crate::story::World;

const FETCH_WAIT_MS: i32 = 1000;
/// The chance that a reader begins again, so that it reads old segments and tiered ones.
const REWIND_CHANCE: f64 = 0.01;
const OBSERVER_INTERVAL: Duration = Duration::from_millis(700);

pub(super) fn run(world: &World, partition: Partition) {
    let (mut client, mut position) = (Client::new(&world.cluster), 0);
    while world.has_load() {
        match client.fetch(Target::Leader(partition), partition, position, FETCH_WAIT_MS) {
            Ok(fetched) => {
                let mut history = world.history.lock();
                let seen = history.seen.entry(partition).or_default();
                for (offset, record) in fetched.records {
                    let first = seen.entry(offset).or_insert_with(|| record.clone());
                    assert!(*first == record, "offset {offset} of {partition:?} has had two records");
                }
                position = if client.random.random_bool(REWIND_CHANCE) { 0 } else { fetched.next_offset };
            }
            Err(Failure::Code(ErrorCode::OFFSET_OUT_OF_RANGE)) => {
                panic!("a reader of {partition:?} was told that its position {position} is out of range")
            }
            Err(_) => {}
        }
    }
}

pub(super) fn observe_leaders(world: &World) {
    let mut client = Client::new(&world.cluster);
    while world.has_load() {
        let broker = client.random.random_range(0..world.cluster.brokers.len());
        for (topic, partitions) in
            client.topics(Target::Broker(world.cluster.brokers[broker].id)).unwrap_or_default()
        {
            // The topics of a pipeline are deleted and created again, with new epochs.
            let is_lasting = !topic.contains('.');
            for of in partitions.iter().filter(|of| is_lasting && of.leader_id >= 0) {
                let epoch = (topic.clone(), of.partition_index, of.leader_epoch);
                let first = *world.history.lock().leaders.entry(epoch.clone()).or_insert(of.leader_id);
                assert!(
                    first == of.leader_id,
                    "the leader epoch {epoch:?} has the leaders {first} and {}",
                    of.leader_id
                );
            }
        }
        sleep(about(&mut client.random, OBSERVER_INTERVAL));
    }
}
