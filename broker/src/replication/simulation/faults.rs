//! Injected faults, and administrators' actions.

use super::link::LinkId;
use super::world::{Event, TOPIC, World, note};
use crate::ids::{Offset, PartitionIndex};
use crate::log::testing::Faults;
use crate::metadata::{Command, Election};

/// Average time between two faults.
const INTERVAL_US: u64 = 150_000;
/// Longest network partition: long enough for a broker's session to expire.
const CUT_US: u64 = 1_500_000;

/// Faults that end after a fixed time.
#[derive(Debug, Clone, Copy)]
pub(super) enum Fault {
    SlowDisk(usize),
    SlowMetadata(usize),
}

/// The time until which messages from one broker to another are blocked. The last index is the controller.
pub(super) struct Network(Vec<Vec<u64>>);

impl Network {
    pub(super) fn new(brokers: usize) -> Self {
        Self(vec![vec![0; brokers + 1]; brokers + 1])
    }

    /// Returns the end of the block from one broker to another; none if messages pass.
    pub(super) fn blocked_until(&self, from: usize, to: usize, now: u64) -> Option<u64> {
        Some(self.0[from][to]).filter(|until| *until > now)
    }

    pub(super) fn to_controller_blocked_until(&self, from: usize, now: u64) -> Option<u64> {
        self.blocked_until(from, self.0.len() - 1, now)
    }

    pub(super) fn blocked_from_controller_until(&self, to: usize, now: u64) -> Option<u64> {
        self.blocked_until(self.0.len() - 1, to, now)
    }

    fn cut(&mut self, from: usize, to: usize, until: u64) {
        self.0[from][to] = self.0[from][to].max(until);
    }

    /// Ends all blocks. Messages that are already delayed keep their arrival time.
    fn mend(&mut self) {
        self.0.iter_mut().flatten().for_each(|until| *until = 0);
    }
}

impl World {
    pub(super) fn fault(&mut self) {
        if !self.is_chaos {
            return;
        }
        let node = self.random.below(self.nodes.len() as u64) as usize;
        let partition = self.random.below(self.partitions as u64) as i32;
        match self.random.below(100) {
            0..12 => {
                if self.nodes[node].process.is_some() {
                    self.crash(node);
                }
            }
            12..20 => self.fail_disk(node),
            20..45 => self.cut_network(node),
            45..55 => self.break_some_link(),
            55..62 => {
                self.nodes[node].sync_us = 5_000 + self.random.below(800_000);
                self.after(1_000_000, Event::Undo(Fault::SlowDisk(node)));
            }
            62..70 => {
                self.nodes[node].learn_us = 5_000 + self.random.below(1_000_000);
                self.after(1_000_000, Event::Undo(Fault::SlowMetadata(node)));
            }
            70..73 => self.nodes[node].clock.set_ahead(self.random.below(1_000_000) as i64 - 500_000),
            73..78 => {
                // The controller was stalled and fences a healthy broker.
                note!(self, "{node} is fenced although it is healthy");
                self.fence(&[node]);
            }
            78..87 => {
                let (topic_id, partition, election) = (TOPIC, PartitionIndex(partition), Election::Preferred);
                let _ = self.command(&Command::ElectLeader { topic_id, partition, election });
            }
            87..95 => {
                let count = 2 + self.random.below(2) as usize;
                let replicas = (!self.random.chance(20)).then(|| self.some_replicas(count));
                let (topic_id, partition) = (TOPIC, PartitionIndex(partition));
                let _ = self.command(&Command::ReassignPartition { topic_id, partition, replicas });
            }
            _ => self.delete_records(node, partition),
        }
        let delay = 1 + self.random.below(2 * INTERVAL_US);
        self.after(delay, Event::Fault);
    }

    fn fail_disk(&mut self, node: usize) {
        let after = self.random.below(60);
        let is_power = self.random.chance(60);
        let node = &mut self.nodes[node];
        if node.process.as_ref().is_none_or(super::node::Process::has_failed) || node.crash_after.is_some() {
            return;
        }
        let faults = match is_power {
            true => Faults { crash_after: Some(after), ..Faults::default() },
            false => Faults { fail_syncs_after: Some(after), ..Faults::default() },
        };
        node.crash_after = faults.crash_after;
        node.disk.set_faults(faults);
        note!(self, "{} will have {faults:?}", node.id);
    }

    /// Blocks the network between two brokers, or between one broker and all others, in one or both directions.
    fn cut_network(&mut self, node: usize) {
        let until = self.now + 1_000 + self.random.below(CUT_US);
        let ends = self.nodes.len() + 1;
        let others: Vec<usize> = match self.random.chance(40) {
            true => (0..ends).collect(),
            false => vec![self.random.below(ends as u64) as usize],
        };
        let (receives, sends) = match self.random.below(4) {
            0 => (true, false),
            1 => (false, true),
            _ => (false, false),
        };
        note!(
            self,
            "{node} is cut off from {others:?} until {} ms; receives {receives}, sends {sends}",
            until / 1000
        );
        let breaks = self.random.chance(50);
        for other in others.into_iter().filter(|other| *other != node) {
            if !receives {
                self.network.cut(other, node, until);
            }
            if !sends {
                self.network.cut(node, other, until);
            }
            if breaks {
                self.break_links(node, other);
            }
        }
    }

    fn break_links(&mut self, one: usize, other: usize) {
        let between = |ends: (usize, usize)| ends == (one, other) || ends == (other, one);
        let links = self.links.iter().filter(|(_, link)| between((link.follower.node, link.leader.node)));
        let links: Vec<LinkId> = links.map(|(id, _)| *id).collect();
        links.into_iter().for_each(|link| self.break_link(link));
    }

    fn break_some_link(&mut self) {
        if !self.links.is_empty() {
            let at = self.random.below(self.links.len() as u64) as usize;
            let link = *self.links.keys().nth(at).expect("there are so many");
            note!(self, "link {link} breaks");
            self.break_link(link);
        }
    }

    /// Deletes records as retention does, if the broker is the leader.
    fn delete_records(&mut self, node: usize, partition: i32) {
        let Some(replica) = self.nodes[node].replica(partition).filter(|replica| replica.is_leader()) else {
            return;
        };
        // A new replica's log may begin between a transaction's records and its marker. If the marker does not raise
        // the epoch, the replica expects sequence 0, and the producer can't continue. The same is true of Kafka.
        if self.producers.iter().any(|producer| producer.partition == partition && producer.keeps_epoch()) {
            return;
        }
        let bounds = replica.bounds();
        // Keeps unacknowledged batches: a producer can't continue if the records of a batch that it retries were
        // deleted. The same is true of Kafka.
        let unacknowledged =
            self.producers.iter().filter_map(|producer| producer.first_unacknowledged(partition));
        // New replicas don't know the transactions before the log start, so the last stable offsets would differ.
        let end = unacknowledged.min().unwrap_or(i64::MAX).min(bounds.last_stable.0);
        let committed = end - bounds.log_start.0;
        if committed > 0 {
            let start = Offset(bounds.log_start.0 + self.random.below(committed as u64 + 1) as i64);
            note!(self, "{node} deletes the records of partition {partition} before {start}");
            let _ = replica.log.advance_log_start_offset(start);
            replica.log_start_moved();
            self.wake(node);
        }
    }

    pub(super) fn undo(&mut self, fault: Fault) {
        match fault {
            Fault::SlowDisk(node) => self.nodes[node].sync_us = 2_000,
            Fault::SlowMetadata(node) => self.nodes[node].learn_us = 5_000,
        }
    }

    pub(super) fn end_faults(&mut self) {
        note!(self, "the faults end");
        self.is_chaos = false;
        self.network.mend();
        self.mend_disks();
    }
}
