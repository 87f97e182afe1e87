//! Units: the work of one commit, and the limits after which it is committed.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use millstream_port::{Commit, CommittedOffset, OutputBatch, TopicPartition};
use millstream_record::Compression;
use tokio::time::Instant;
use tokio_util::sync::{CancellationToken, DropGuard};

use super::Topology;
use super::processor::Halt;
use crate::batch::InputBatch;
use crate::stage::COMMIT_INTERVAL_MAX;
use crate::stage::output::assemble::Assembler;
use crate::state::{PartitionState, SentChanges, StateChanges};

/// The content of one commit.
#[derive(Default)]
pub(in crate::stage) struct Unit {
    pub(in crate::stage) commit: Commit,
    pub(in crate::stage) counts: UnitCounts,
    /// The number of jobs that are complete with this unit. It is 0 if the unit was full before its job was complete.
    pub(in crate::stage) jobs: usize,
    /// Set if the worker has ended. `commit` then contains its last results.
    pub(in crate::stage) ending: Option<Halt>,
    /// The changes of state that `commit` contains.
    pub(in crate::stage) changes: Vec<SentChanges>,
    /// Tells the worker when the task is done with this unit.
    _in_flight: Option<DropGuard>,
}

impl Unit {
    /// Creates the unit of a worker that ended before its first batch.
    pub(in crate::stage) fn ending(ending: Halt) -> Self {
        Self { ending: Some(ending), ..Self::default() }
    }
}

/// The numbers that a unit adds to the stage's counters when it is committed.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct UnitCounts {
    pub(crate) records_in: u64,
    pub(crate) records_out: u64,
    pub(crate) records_rejected: u64,
    pub(crate) records_late: u64,
    pub(crate) bytes_in: u64,
    pub(crate) bytes_out: u64,
    pub(crate) batches_in: u64,
}

/// Gathers the results of batches for the next unit.
#[derive(Default)]
pub(in crate::stage) struct UnitBuilder {
    topology: Arc<Topology>,
    compression: Compression,
    /// Bytes, read or written, after which a unit is committed even if more jobs are queued. A single batch may exceed this
    /// by the limit on a call's outputs. So both limits together bound the memory of a stage.
    bytes_max: usize,
    pub(in crate::stage) assembler: Assembler,
    outputs: Vec<OutputBatch>,
    next_offsets: BTreeMap<TopicPartition, (i64, Arc<str>)>,
    /// The number of complete jobs.
    pub(super) jobs: usize,
    counts: UnitCounts,
    /// Bytes of the input, uncompressed.
    bytes_read: usize,
    /// The time at which its first batch was started.
    begun: Option<Duration>,
    /// The end of its commit interval.
    due: Option<Instant>,
    /// The partitions whose state has changed.
    states: BTreeMap<i32, Arc<PartitionState>>,
    /// Memory of the changes.
    state_bytes: usize,
    /// Cancelled when the task is done with the previous unit.
    previous: Option<CancellationToken>,
}

impl UnitBuilder {
    pub(in crate::stage) fn new(topology: Arc<Topology>, compression: Compression, bytes_max: usize) -> Self {
        let assembler = Assembler::new(&topology.outputs, compression);
        Self { assembler, topology, compression, bytes_max, ..Self::default() }
    }

    /// Adds the changes of state of a batch. Returns the state.
    pub(in crate::stage) fn change_state(&mut self, changes: StateChanges) -> Arc<PartitionState> {
        self.counts.records_late = self.counts.records_late.saturating_add(changes.late);
        let (state, bytes) = changes.apply(None);
        self.include(&state);
        self.state_bytes += bytes;
        state
    }

    /// Adds the changes that a state has gathered so far.
    pub(in crate::stage) fn include(&mut self, state: &Arc<PartitionState>) {
        self.states.insert(state.partition(), Arc::clone(state));
    }

    /// Uses the current topology for later batches.
    pub(in crate::stage) fn use_topology(&mut self, topology: &Arc<Topology>) {
        if self.topology != *topology {
            self.close_assembler(Assembler::new(&topology.outputs, self.compression));
            self.topology = Arc::clone(topology);
        }
    }

    pub(in crate::stage) fn begin_batch(&mut self, now: Duration) {
        self.begun.get_or_insert(now);
    }

    /// Counts a batch. The unit contains all of its results, or they were dropped.
    pub(in crate::stage) fn end_batch(&mut self, counts: BatchCounts) {
        let BatchCounts { records, rejected, bytes, bytes_uncompressed } = counts;
        self.counts.batches_in += 1;
        self.counts.records_in += records as u64;
        self.counts.records_rejected += rejected as u64;
        self.counts.bytes_in += bytes as u64;
        self.bytes_read += bytes.max(bytes_uncompressed);
    }

    /// Sets the next offset of a partition. `metadata` has the plugin versions that did the work, and the note about time.
    pub(in crate::stage) fn move_to(
        &mut self,
        partition: TopicPartition,
        next_offset: i64,
        metadata: Arc<str>,
    ) {
        self.next_offsets.insert(partition, (next_offset, metadata));
    }

    /// True if the unit must be committed before more is added.
    pub(in crate::stage) fn is_full(&self, now: Duration) -> bool {
        let written = self.counts.bytes_out as usize + self.assembler.bytes;
        let age = self.begun.map_or(Duration::ZERO, |begun| now.saturating_sub(begun));
        self.bytes_read.max(written).max(self.state_bytes) >= self.bytes_max || age >= COMMIT_INTERVAL_MAX
    }

    pub(in crate::stage) fn is_empty(&self) -> bool {
        self.jobs == 0 && self.next_offsets.is_empty()
    }

    /// Resolves when the task is done with all earlier units, and the commit interval has ended. Intervals end at multiples of
    /// their length, so that the stages of a node share their syncs.
    pub(in crate::stage) fn until_due(
        &mut self,
        interval: Duration,
        now_ms: i64,
    ) -> impl Future<Output = ()> + use<> {
        let passed_ms = now_ms.unsigned_abs().checked_rem(interval.as_millis() as u64);
        let due = passed_ms.filter(|_| !self.next_offsets.is_empty()).map(|passed_ms| {
            *self.due.get_or_insert_with(|| Instant::now() + (interval - Duration::from_millis(passed_ms)))
        });
        let previous = self.previous.clone();
        async move {
            if let Some(due) = due {
                tokio::time::sleep_until(due).await;
            }
            if let Some(previous) = previous {
                previous.cancelled().await;
            }
        }
    }

    /// Returns the unit, and starts the next one.
    pub(in crate::stage) fn take(&mut self, ending: Option<Halt>, now_ms: i64) -> Unit {
        let next = Self::new(Arc::clone(&self.topology), self.compression, self.bytes_max);
        let mut done = std::mem::replace(self, next);
        let in_flight = self.previous.insert(CancellationToken::new()).clone().drop_guard();
        done.close_assembler(Assembler::default());
        let mut changes = Vec::new();
        for state in done.states.values() {
            let Some((sent, batches)) = state.send(done.compression, now_ms) else { continue };
            let (topic, partition) = (state.topic(), state.partition());
            let output =
                |(records, bytes)| OutputBatch { topic: Arc::clone(topic), partition, records, bytes };
            done.outputs.extend(batches.into_iter().map(output));
            changes.push(sent);
        }
        let offset = |(TopicPartition { topic, partition }, (next_offset, metadata))| CommittedOffset {
            topic,
            partition,
            next_offset,
            metadata,
        };
        let offsets = done.next_offsets.into_iter().map(offset).collect();
        let commit = Commit { outputs: done.outputs, offsets, position: None };
        Unit { commit, counts: done.counts, jobs: done.jobs, ending, changes, _in_flight: Some(in_flight) }
    }

    fn close_assembler(&mut self, next: Assembler) {
        let mut assembler = std::mem::replace(&mut self.assembler, next);
        self.counts.records_out += assembler.records;
        let mut finished = assembler.take();
        self.counts.bytes_out += finished.iter().map(|batch| batch.bytes.len() as u64).sum::<u64>();
        self.outputs.append(&mut finished);
    }
}

/// The counts of one input batch.
#[derive(Default)]
pub(in crate::stage) struct BatchCounts {
    pub(in crate::stage) records: usize,
    pub(in crate::stage) rejected: usize,
    pub(in crate::stage) bytes: usize,
    pub(in crate::stage) bytes_uncompressed: usize,
}

impl BatchCounts {
    /// Counts the records of a call, of which `bytes` count as read.
    pub(super) fn of(input: &InputBatch, bytes: usize) -> Self {
        Self { records: input.len(), rejected: 0, bytes, bytes_uncompressed: input.section.len() }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::state::StateBudget;

    #[test]
    fn a_small_budget_for_state_makes_each_unit_smaller() {
        for (budget, mebibytes) in [(1 << 20, 2), (256 << 20, 4), (u64::MAX, 8)] {
            let bytes_max = StateBudget::new(budget).commit_bytes_max();
            let mut unit = UnitBuilder::new(Arc::default(), Compression::default(), bytes_max);
            unit.take(None, 0);
            for count in 1..=mebibytes {
                unit.end_batch(BatchCounts { bytes: 1 << 20, ..BatchCounts::default() });
                assert_eq!(unit.is_full(Duration::ZERO), count == mebibytes, "{budget}");
            }
        }
    }

    #[tokio::test(start_paused = true)]
    async fn later_batches_do_not_move_the_end_of_the_commit_interval() {
        let interval = Duration::from_millis(500);
        let began = Instant::now();
        let mut unit = UnitBuilder::default();
        unit.until_due(interval, 7100).await;
        unit.move_to(TopicPartition { topic: "in".into(), partition: 0 }, 1, "".into());
        unit.until_due(Duration::ZERO, 7100).await;
        assert_eq!(began.elapsed(), Duration::ZERO, "only offsets wait, and only with an interval");

        drop(unit.until_due(interval, 7100));
        unit.until_due(interval, 7501).await;
        assert_eq!(began.elapsed(), Duration::from_millis(400));
    }
}
