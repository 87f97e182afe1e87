//! Readers that follow a partition from its beginning.

use millstream_wire::ErrorCode;
use rand::RngExt as _;

use crate::kafka::{Client, Failure, Partition, Target};
use crate::story::World;

const FETCH_WAIT_MS: i32 = 1000;
/// The chance that a reader begins again, so that it reads old segments and tiered ones.
const REWIND_CHANCE: f64 = 0.01;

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
