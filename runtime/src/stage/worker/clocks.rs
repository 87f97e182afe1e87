//! The clocks of a worker's partitions, and the notes that it commits about them.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use millstream_port::TopicPartition;
use millstream_record::RecordBatch;

use super::processor::{BatchProcessor, Halt};
use crate::batch::InputBatch;
use crate::plugin::PluginError;
use crate::stage::REPARTITION_PREFIX;
use crate::state::{PartitionState, StateChanges, TimerClock, timers_of};
use crate::time::{
    Basis, Beside, Flow, FlowInput, OriginClock, STAGE_EPOCH, TimeNote, Timing, missing_clock,
};

/// Other pipelines may begin to write an input at any time, so its writers are looked up again after this time.
const WRITERS_AGE_MS_MAX: u64 = 1000;

/// The clock of each partition of a worker.
#[derive(Default)]
pub(super) struct Clocks {
    partitions: BTreeMap<TopicPartition, PartitionClock>,
    /// The inputs that stages write, if this stage provides for producers whose clocks are unknown.
    writers: BTreeMap<Arc<str>, Writers>,
    writers_read_ms: i64,
    awaits_producers: bool,
    /// True for each transactional producer that is no stage. It is emptied when the writers are looked up.
    producers: BTreeMap<i64, bool>,
}

#[derive(Clone, Copy)]
struct Writers {
    /// True if each batch that they write outside of transactions has the epoch of stages.
    mark_batches: bool,
}

#[derive(Default)]
struct PartitionClock {
    clock: OriginClock,
    /// True if a plugin gives records other timestamps than they come with.
    follows_outputs: bool,
    /// The offsets of the batches in work that producers have written beside a stage, and the clock of such batches.
    foreign: Vec<Range<i64>>,
    foreign_clock: OriginClock,
    /// The next note, without the clock and the timer.
    note: TimeNote,
    committed: TimeNote,
}

impl PartitionClock {
    fn observe<T: Iterator<Item = i64>>(
        &mut self,
        times: impl Fn() -> T,
        may_lack_clocks: bool,
        now_ms: i64,
    ) {
        self.clock.observe(times(), now_ms);
        if may_lack_clocks {
            self.note.lows.observe(times(), now_ms);
        }
    }

    /// Moves the clock of the producers beside a stage. If the stage sets the times, the lows stand in for it.
    fn observe_foreign(&mut self, input: &InputBatch, now_ms: i64) {
        self.foreign.retain(|batch| batch.end > input.base_offset);
        if self.foreign.is_empty() {
            return;
        }
        let is_foreign = |offset: i64| self.foreign.iter().any(|batch| batch.contains(&offset));
        let records = input.records.iter().filter(|record| is_foreign(input.offset(record)));
        self.foreign_clock.observe(records.map(|record| record.timestamp), now_ms);
        if let Some(beside) = &mut self.note.beside {
            beside.clock = self.foreign_clock.time();
        }
    }
}

impl Clocks {
    /// Continues with the notes of partitions that were assigned.
    pub(super) fn restore(&mut self, notes: Vec<(TopicPartition, TimeNote)>, has_field: bool, now_ms: i64) {
        for (partition, note) in notes {
            let clock = OriginClock::restored(note.clock, note.live, now_ms);
            let follows_outputs = note.basis == Basis::Set && !has_field;
            let committed = note.clone();
            let foreign_clock = OriginClock::restored(note.beside.and_then(|of| of.clock), None, now_ms);
            let foreign = Vec::new();
            self.partitions.insert(
                partition,
                PartitionClock { clock, follows_outputs, foreign, foreign_clock, note, committed },
            );
        }
    }

    /// Returns the next notes of the partitions with this number.
    pub(super) fn notes(&mut self, number: i32) -> impl Iterator<Item = &mut TimeNote> {
        self.partitions
            .iter_mut()
            .filter(move |(of, _)| of.partition == number)
            .map(|(_, clock)| &mut clock.note)
    }
}

impl BatchProcessor {
    /// Moves the clock of a partition by a batch that was mapped.
    pub(super) fn observe_times(&mut self, input: &InputBatch) {
        let (chain, now_ms) = (self.chains.of(input.partition), self.shared.clock.wall_ms());
        let stamps = &chain.stamps;
        let timers = timers_of(input);
        if chain.has_timers() && timers.iter().flatten().all(|timer| timer.clock == TimerClock::Event) {
            let output = chain.output(input);
            let delay = output
                .records()
                .filter(|record| record.timestamp >= 0)
                .map(|record| stamps.at_timers(record.origin).min(now_ms).saturating_sub(record.timestamp))
                .fold(0, i64::max);
            for note in self.clocks.notes(input.partition) {
                note.delay = note.delay.max(Some(delay).filter(|delay| *delay > 0));
                note.latest = note.latest.max(stamps.passed().max().filter(|_| timers.is_none()));
            }
        }
        let Some(of) = self.clocks.partitions.get_mut(&self.reading).filter(|_| timers.is_none()) else {
            return;
        };
        // One output of a query can stand for many records, so its timestamp says nothing about them.
        of.follows_outputs =
            self.shared.spec.keys.piece.is_none() && (of.follows_outputs || stamps.are_moved());
        if (of.follows_outputs || self.shared.spec.reads_times()) && of.note.basis != Basis::Set {
            (of.clock, of.note.basis) = (OriginClock::default(), Basis::Set);
        } else if of.note.basis == Basis::Input && stamps.passed().next().is_some() {
            of.note.basis = Basis::Kept;
        }
        let agrees = of.note.agrees.into_iter().chain(stamps.ticks_agree).min();
        of.note.agrees = agrees.filter(|_| self.shared.spec.time.field.is_none());
        // Records that a plugin drops advance the partition's clock, too.
        let is_written = self.clocks.writers.contains_key(&self.reading.topic);
        let may_lack_clocks = is_written && of.note.basis == Basis::Set;
        match of.follows_outputs {
            _ if self.shared.spec.keys.ticks != 0 => of.observe(|| stamps.ticks(), may_lack_clocks, now_ms),
            true => of.observe(|| stamps.passed(), may_lack_clocks, now_ms),
            false => of.observe(|| stamps.entered(), may_lack_clocks, now_ms),
        }
        of.note.drops = of.note.drops || (self.clocks.awaits_producers && stamps.has_dropped());
        of.note.misses_times |= of.note.drops && of.follows_outputs;
        of.observe_foreign(input, now_ms);
    }

    /// Returns the metadata of a partition's offset: the versions of the plugins, and the note.
    pub(super) fn metadata(&mut self, partition: &TopicPartition) -> Arc<str> {
        let (note, versions) = (self.note(partition), &self.chains.of(partition.partition).versions);
        let (Some(note), Some(of)) = (note, self.clocks.partitions.get_mut(partition)) else {
            return Arc::clone(versions);
        };
        of.committed = note;
        of.committed.after(versions).into()
    }

    /// Asks who has written a transactional batch of the partition that is being read, unless that is known or needless.
    pub(super) async fn find_producer(&mut self, batch: &RecordBatch<'_>) {
        let id = batch.producer_id();
        if self.needs_producer(batch)
            && let Some(event_time) = &self.shared.event_time
        {
            let is_foreign = event_time.flows.is_foreign_producer(id).await;
            self.clocks.producers.insert(id, is_foreign);
        }
    }

    /// True if [`Self::find_producer`] has to ask.
    pub(super) fn needs_producer(&self, batch: &RecordBatch<'_>) -> bool {
        batch.is_transactional()
            && !self.clocks.producers.contains_key(&batch.producer_id())
            && self.writers_of_shared().is_some()
    }

    /// Returns the stages that write the partition that is being read, if producers can write it, too.
    fn writers_of_shared(&self) -> Option<Writers> {
        let topic = &self.reading.topic;
        self.clocks.writers.get(topic).copied().filter(|_| !topic.starts_with(REPARTITION_PREFIX))
    }

    /// Notes what a batch of the partition that is being read shows about its producer.
    pub(super) fn note_producer(&mut self, batch: &RecordBatch<'_>) {
        let is_foreign = self.writers_of_shared().is_some_and(|writers| match batch.is_transactional() {
            true => self.clocks.producers.get(&batch.producer_id()) == Some(&true),
            false => {
                batch.producer_id() < 0 || (writers.mark_batches && batch.producer_epoch() != STAGE_EPOCH)
            }
        });
        let Some(of) = self.clocks.partitions.get_mut(&self.reading) else { return };
        if !batch.is_transactional() && self.shared.spec.keys.is_planned {
            self.has_all_clocks &= std::mem::replace(&mut of.note.plain, true);
        }
        if is_foreign {
            // The batch may have a late record, which is checked before the clock moves.
            self.has_all_clocks &= of.note.beside.is_some();
            let (idle, now_ms) = (self.shared.spec.time.idle, self.shared.clock.wall_ms());
            of.note.beside = Some(Beside::after(of.note.beside, of.foreign_clock.time(), idle, now_ms));
            of.foreign.push(batch.base_offset()..batch.next_offset());
        }
    }

    /// Looks up the stages that write the inputs, if that is due.
    pub(super) fn find_writers(&mut self) {
        let (spec, now_ms) = (&self.shared.spec, self.shared.clock.wall_ms());
        if now_ms.abs_diff(self.clocks.writers_read_ms) < WRITERS_AGE_MS_MAX {
            return;
        }
        self.clocks.writers_read_ms = now_ms;
        let flow = self.shared.event_time.as_ref().and_then(|of| of.flows.flow(&spec.pipeline, &spec.name));
        let stages = flow.filter(Flow::awaits_producers).unwrap_or_default().stages;
        let inputs = stages.last().into_iter().flat_map(|own| &own.inputs);
        let writers_of = |input: &FlowInput| {
            // Release 0.4 may have written the batches of a legacy stage.
            let marks = |at: &usize| stages[*at].is_transactional || stages[*at].awaits_producers;
            (Arc::clone(&input.topic), Writers { mark_batches: input.writers.iter().all(marks) })
        };
        self.clocks.awaits_producers = !stages.is_empty();
        self.clocks.producers.clear();
        self.clocks.writers = inputs.filter(|input| !input.writers.is_empty()).map(writers_of).collect();
    }

    /// Stops at a late record of the batch that was just mapped, if the pipeline may be the cause and nobody has chosen its fate.
    pub(super) async fn check_late(&mut self, input: &InputBatch) -> Result<(), Halt> {
        let spec = &self.shared.spec;
        let Some((plugin, has_description)) = self.chains.of(input.partition).loses_late_records() else {
            return Ok(());
        };
        let Some(event_time) =
            self.shared.event_time.as_ref().filter(|_| spec.keys.is_planned && !self.has_all_clocks)
        else {
            return Ok(());
        };
        let Some(flow) = event_time.flows.flow(&spec.pipeline, &spec.name) else { return Ok(()) };
        if !has_description && !flow.awaits_producers() {
            return Ok(());
        }
        let mut inputs = flow.stages.iter().flat_map(|stage| &stage.inputs);
        let keeps_time = flow.stages.last().is_some_and(|own| own.timing == Timing::Keeps);
        if inputs
            .any(|of| !(of.writers.is_empty() || (keeps_time && of.topic.starts_with(REPARTITION_PREFIX))))
        {
            let mut readings = event_time.flows.read(&flow).await.map_err(Halt::NoRoom)?;
            // The notes of this worker are ahead of its commits.
            for (topic, partitions) in spec.from.iter().zip(readings.last_mut().into_iter().flatten()) {
                for (partition, reading) in (0..).zip(partitions) {
                    reading.note = self
                        .note(&TopicPartition { topic: Arc::clone(topic), partition })
                        .or(reading.note.take());
                }
            }
            if let Some(cause) = missing_clock(&flow, &readings) {
                let reason = format!(
                    "a record is late, perhaps only because {cause}, and reset the pipeline; or accept late records with \"late\" \
                 in {}",
                    if spec.keys.piece.is_some() { "the stage" } else { "the plugin's \"config\"" }
                );
                return Err(self.stopped(input.partition, plugin, PluginError::Stop(reason)));
            }
        }
        self.has_all_clocks = true;
        Ok(())
    }

    fn note(&self, partition: &TopicPartition) -> Option<TimeNote> {
        let PartitionClock { clock, note, .. } = self.clocks.partitions.get(partition)?;
        let has_timers = self.chains.of(partition.partition).has_timers();
        let timer = self
            .state_of(partition.partition)
            .filter(|_| has_timers)
            .and_then(|state| state.first_event_timer());
        let captured = self.shared.has_captured.load(Ordering::Relaxed);
        Some(TimeNote { clock: clock.time(), live: clock.live_offset(), timer, captured, ..note.clone() })
    }

    /// Commits the offsets of a state again if their time notes have changed and later stages wait for the change.
    pub(super) fn renew_notes(&mut self, state: &Arc<PartitionState>) {
        let is_outdated = |(topic, _): (Arc<str>, i64)| {
            let partition = TopicPartition { topic, partition: state.partition() };
            let notes = self.note(&partition).zip(self.clocks.partitions.get(&partition));
            notes.is_some_and(|(now, of)| {
                (now.timer, now.flushed) != (of.committed.timer, of.committed.flushed)
            })
        };
        if self.owned.contains(state.partition()) && state.positions().into_iter().any(is_outdated) {
            // A state with changes is not closed before they are committed, so the offsets can't follow those of a later owner.
            self.change_by_timers(StateChanges::of_event_time(Arc::clone(state)));
        }
    }
}
