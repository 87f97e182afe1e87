//! Consumers, which read from the broker that they believe to be the leader, and sometimes from any replica. Half of
//! them read only committed records, up to the last stable offset; the others read up to the high watermark.

use super::invariants::records;
use super::world::{Event, World, note};
use crate::ids::{LeaderEpoch, Offset};
use crate::log::read::ReadRequest;
use crate::partition::{PositionError, ReadFrom};

const INTERVAL_US: u64 = 30_000;
/// Part of the reads that go to any replica.
const ANY_REPLICA_PERCENT: u64 = 30;

pub(super) struct Consumer {
    partition: i32,
    position: i64,
    /// The newest leader epoch that the consumer knows (KIP-320).
    epoch: i32,
    reads_committed: bool,
}

impl Consumer {
    pub(super) fn new(partition: i32, reads_committed: bool) -> Self {
        Self { partition, position: 0, epoch: 0, reads_committed }
    }
}

impl World {
    pub(super) fn consume(&mut self, index: usize) {
        let delay = 1 + self.random.below(2 * INTERVAL_US);
        self.after(delay, Event::Consume(index));
        let partition = self.consumers[index].partition;
        let Some((leader, epoch)) = self.known_leader(partition) else { return };
        let (node, read_from) = match self.random.chance(ANY_REPLICA_PERCENT) {
            true => (self.random.below(self.nodes.len() as u64) as usize, ReadFrom::AnyReplica),
            false => (leader, ReadFrom::Leader),
        };
        let consumer = &mut self.consumers[index];
        consumer.epoch = consumer.epoch.max(epoch);
        let Some(replica) = self.nodes[node].replica(partition) else { return };
        let (from, leads) = (Offset(consumer.position), replica.is_leader());
        let bounds = match replica.check_position(read_from, from, Some(LeaderEpoch(consumer.epoch))) {
            Ok(bounds) => bounds,
            Err(PositionError::OutOfRange { log_start, .. }) if from < log_start => {
                // Its records were deleted.
                consumer.position = log_start.0;
                return;
            }
            Err(PositionError::OutOfRange { log_end, .. }) if leads => {
                return self.invariants.going_back.out_of_range(partition, consumer.epoch, from.0, log_end.0);
            }
            Err(_) => return,
        };
        let (high_watermark, last_stable) = (bounds.high_watermark, bounds.last_stable);
        if leads {
            self.invariants.going_back.bounds(partition, consumer.epoch, [high_watermark.0, last_stable.0]);
        }
        let upper_bound = if consumer.reads_committed { last_stable } else { high_watermark };
        if from >= upper_bound {
            return;
        }
        let request = ReadRequest { from, upper_bound, bytes_max: 2_000, min_one_batch: true };
        let Ok((outcome, aborted)) = replica.log.read_committed_blocking(&request, false) else { return };
        let outcome = outcome.in_memory();
        let batches = outcome.data.concat();
        let records = records(&batches);
        self.invariants.one_value.read(partition, from.0, &records);
        if consumer.reads_committed {
            self.invariants.outcomes.read(partition, &batches, &aborted);
        }
        if let Some((_, next)) = outcome.offsets {
            note!(self, "consumer {index} reads partition {partition} from {from} to {next} of {node}");
            self.summary.read += records.len() as u64;
            consumer.position = next.0;
        }
    }
}
