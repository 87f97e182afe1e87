//! One pass of a rerun. Each input passes all stages before the next one, and each call has the records of one key. So the
//! caller learns which inputs an output depends on.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

use millstream_port::{FetchedPartition, OutputBatch, TopicPartition};
use millstream_record::{BatchBuilder, RecordBatch, RecordIter};
use tokio::sync::{Semaphore, mpsc};
use tokio_util::sync::CancellationToken;

use super::{Rerun, RerunStates};
use crate::batch::owned::{TrialRecord, append, record};
use crate::clock::{Clock as _, SharedClock, TrialClock};
use crate::stage::REPARTITION_PREFIX;
use crate::stage::status::StageShared;
use crate::stage::worker::processor::{BatchProcessor, Halt};
use crate::stage::worker::unit::Unit;
use crate::stage::worker::{Assignment, Job, Topology};
use crate::state::{PartitionState, SentChanges, Snapshot, StageStates};
use crate::time::TimeNote;

/// The most rounds of timers after one call. A plugin can set a due timer again and again.
const TIMER_ROUNDS_MAX: usize = 1000;
/// How many times the end moves the event time to the last timer. A timer may set a later one.
const END_ROUNDS: usize = 4;
/// The most bytes that the calls of one step may write.
const STEP_BYTES_MAX: usize = 64 << 20;

/// A record, and its place. An output has no offset.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PlacedRecord {
    pub of: TopicPartition,
    pub offset: Option<i64>,
    pub record: TrialRecord,
}

/// Moves the clocks, fires the timers that are due, and then maps the input.
#[derive(Debug, Clone, Default)]
pub struct RerunStep {
    pub wall_ms: i64,
    pub event_time: Option<i64>,
    /// True if all windows close, as in a flush.
    pub is_end: bool,
    pub input: Option<PlacedRecord>,
}

/// The work of one stage on the records of one key, or on its due timers.
#[derive(Debug, Default)]
pub struct RerunCall {
    pub stage: usize,
    /// None for timers. Records without a key have an empty one.
    pub key: Option<Vec<u8>>,
    /// The indexes of the step's earlier calls that have shuffled its records. None stands for the step's input.
    pub causes: Vec<Option<usize>>,
    /// Its records for the topics of the file.
    pub outputs: Vec<PlacedRecord>,
    /// Its records for the changelog.
    pub changes: Vec<PlacedRecord>,
    pub rejection: Option<String>,
}

pub struct RerunPass {
    stages: Vec<PassStage>,
    clock: Arc<TrialClock>,
    start: RerunStates,
    shuffle_ends: BTreeMap<TopicPartition, i64>,
    /// The event time that each partition of an input has reached.
    input_times: HashMap<TopicPartition, i64>,
    is_traced: bool,
}

struct PassStage {
    shared: Arc<StageShared>,
    topology: Arc<Topology>,
    processor: BatchProcessor,
    units: mpsc::Receiver<Unit>,
    /// The notes that its next job brings.
    notes: Vec<(TopicPartition, TimeNote)>,
    /// By partition, each with the snapshot that it began as.
    states: Vec<(Arc<PartitionState>, Arc<Snapshot>)>,
}

/// The calls of a step so far, and the records that they have shuffled.
#[derive(Default)]
struct Cascade {
    calls: Vec<RerunCall>,
    waiting: Vec<(Option<usize>, PlacedRecord)>,
    bytes: usize,
}

impl Rerun {
    /// Starts the plugins. If the pass `is_traced`, it notes what they read of `start` and of tables.
    pub async fn pass(&self, start: &RerunStates, is_traced: bool) -> Result<RerunPass, String> {
        let clock = Arc::new(TrialClock::standing(0));
        let mut stages = Vec::new();
        for (stage, states) in self.stages.iter().zip(&start.states) {
            let (spec, clock) = (&stage.spec, Arc::clone(&clock) as SharedClock);
            let mut shared = StageShared::for_trial(spec.clone(), &clock, self.environment.clone());
            (shared.prefixes, shared.backend) = (self.prefixes.clone(), Some(self.backend.clone()));
            let own = StageStates::new(self.backend.clone(), clock, spec.changelog(), Vec::new());
            let mut overlays = Vec::new();
            for (partition, state) in (0..).zip(states) {
                let snapshot = Snapshot::of_resting(state, is_traced);
                let overlay = snapshot.overlay(partition).map_err(|error| error.to_string())?;
                // Timers wait for an offset.
                overlay.move_to(&spec.from[0], 0);
                own.insert(overlay);
                overlays.push((own.of(partition).expect("it was just inserted"), snapshot));
            }
            shared.states = spec.has_state().then(|| Arc::new(own));
            let topology = self.topology(spec).map_err(|error| error.to_string())?;
            stages.push(PassStage::start(Arc::new(shared), topology, overlays).await?);
        }
        let (start, shuffle_ends) = (start.clone(), start.shuffle_ends.clone());
        Ok(RerunPass { stages, clock, start, shuffle_ends, input_times: HashMap::new(), is_traced })
    }
}

impl RerunPass {
    /// Returns the calls in their order. After an error the pass can't continue.
    pub async fn step(&mut self, step: &RerunStep) -> Result<Vec<RerunCall>, String> {
        self.clock.advance(step.wall_ms.saturating_sub(self.clock.wall_ms()).max(0).unsigned_abs());
        let mut cascade = Cascade::default();
        for at in 0..self.stages.len() {
            self.map_waiting(at, &mut cascade).await?;
            self.fire_timers(at, step, &mut cascade).await?;
        }
        cascade.waiting = Vec::from_iter(step.input.clone().map(|input| (None, input)));
        for at in 0..self.stages.len() {
            self.map_waiting(at, &mut cascade).await?;
        }
        if !self.is_traced {
            self.stages.iter().flat_map(|stage| &stage.states).for_each(|of| of.1.unpin_tables());
        }
        Ok(cascade.calls)
    }

    async fn fire_timers(
        &mut self,
        at: usize,
        step: &RerunStep,
        cascade: &mut Cascade,
    ) -> Result<(), String> {
        for _ in 0..if step.is_end { END_ROUNDS } else { 1 } {
            for (state, _) in &self.stages[at].states {
                state.advance(step.event_time);
                if step.is_end {
                    state.advance(state.last_event_timer().map_err(|error| error.to_string())?);
                }
            }
            if self.stages[at].processor.has_due_timers() {
                self.call(RerunCall { stage: at, ..RerunCall::default() }, Vec::new(), cascade).await?;
            }
        }
        Ok(())
    }

    async fn map_waiting(&mut self, at: usize, cascade: &mut Cascade) -> Result<(), String> {
        let from = &self.stages[at].shared.spec.from;
        let mut groups: Vec<(RerunCall, TopicPartition, Option<i64>, Vec<TrialRecord>)> = Vec::new();
        let mut places = HashMap::new();
        for (cause, PlacedRecord { of, offset, record }) in &cascade.waiting {
            if from.contains(&of.topic) {
                let group = *places.entry((of, &record.key)).or_insert(groups.len());
                if group == groups.len() {
                    let key = Some(record.key.clone().unwrap_or_default());
                    groups.push((
                        RerunCall { stage: at, key, ..RerunCall::default() },
                        of.clone(),
                        *offset,
                        Vec::new(),
                    ));
                }
                groups[group].0.causes.push(*cause);
                groups[group].3.push(record.clone());
            }
        }
        for (mut call, of, offset, records) in groups {
            call.causes.dedup();
            let position = offset.unwrap_or_else(|| {
                let end = self.shuffle_ends.entry(of.clone()).or_default();
                std::mem::replace(end, *end + records.len() as i64)
            });
            self.call(call, vec![fetched(of, position, &records)?], cascade).await?;
        }
        Ok(())
    }

    async fn call(
        &mut self,
        mut call: RerunCall,
        mut fetched: Vec<FetchedPartition>,
        cascade: &mut Cascade,
    ) -> Result<(), String> {
        let stage = &mut self.stages[call.stage];
        for _ in 0..TIMER_ROUNDS_MAX {
            let (topology, notes) = (Arc::clone(&stage.topology), std::mem::take(&mut stage.notes));
            let job = Job { fetched: std::mem::take(&mut fetched), topology, notes };
            Box::pin(stage.processor.work(&job)).await.map_err(reason_of)?;
            stage.processor.send_unit(None).await;
            while let Ok(Unit { commit, counts, changes, .. }) = stage.units.try_recv() {
                changes.iter().for_each(SentChanges::confirm);
                if counts.records_rejected > 0 {
                    call.rejection = stage.shared.status().last_rejection;
                }
                for offset in commit.offsets.iter().filter(|of| !of.topic.starts_with(REPARTITION_PREFIX)) {
                    let of = TopicPartition { topic: Arc::clone(&offset.topic), partition: offset.partition };
                    self.input_times.extend(
                        TimeNote::of_metadata(&offset.metadata).and_then(|note| Some((of, note.clock?))),
                    );
                }
                for batch in &commit.outputs {
                    cascade.take(&stage.shared, batch, &mut call)?;
                }
            }
            if !stage.processor.has_due_timers() {
                cascade.calls.push(call);
                return Ok(());
            }
        }
        Err("its timers never end".to_owned())
    }

    /// Returns the event time that the records of an input's partition have reached.
    pub fn input_time(&self, of: &TopicPartition) -> Option<i64> {
        self.input_times.get(of).copied()
    }

    pub fn uses_event_time(&self) -> bool {
        self.stages.iter().flat_map(|stage| &stage.states).any(|(state, _)| state.uses_event_time())
    }

    /// Returns the entries that a traced pass has read of the states at its start, as records of changelogs, by stage. None
    /// if they are too many.
    pub fn read_entries(&self) -> Option<Vec<Vec<PlacedRecord>>> {
        let of_stage = |stage: &PassStage| {
            let (mut entries, topic) = (Vec::new(), stage.shared.spec.changelog().topic);
            for (partition, (_, snapshot)) in (0..).zip(&stage.states) {
                let of = TopicPartition { topic: Arc::clone(&topic), partition };
                entries.extend(snapshot.read_entries()?.iter().flat_map(|batch| records_in(&of, batch)));
            }
            Some(entries)
        };
        self.stages.iter().map(of_stage).collect()
    }

    /// Returns the rows that a traced pass has looked up, by the topics of their tables and their keys.
    pub fn read_rows(&self) -> BTreeMap<(Arc<str>, Vec<u8>), Vec<u8>> {
        let mut rows = BTreeMap::new();
        for PassStage { shared, states, .. } in &self.stages {
            for (name, key, value) in states.iter().flat_map(|(_, snapshot)| snapshot.read_rows()) {
                let table = shared.spec.tables.iter().find(|table| table.name == *name);
                rows.insert(
                    (Arc::clone(&table.expect("the states have the stage's tables").topic), key),
                    value,
                );
            }
        }
        rows
    }

    pub fn into_states(self) -> RerunStates {
        let states = self.stages.into_iter().map(|stage| stage.states.into_iter().map(|of| of.0).collect());
        RerunStates {
            states: states.collect(),
            shuffle_ends: self.shuffle_ends,
            _below: Some(Box::new(self.start)),
        }
    }
}

impl PassStage {
    async fn start(
        shared: Arc<StageShared>,
        topology: Topology,
        states: Vec<(Arc<PartitionState>, Arc<Snapshot>)>,
    ) -> Result<Self, String> {
        // The units of a job are taken after it, so the processor must never wait for room.
        let ((sender, units), owned) = (mpsc::channel(Semaphore::MAX_PERMITS), Assignment::default());
        owned.set((0..).take(states.len()));
        let started = BatchProcessor::start(Arc::clone(&shared), 0, owned, sender, CancellationToken::new());
        let processor = Box::pin(started).await.map_err(reason_of)?;
        let mut notes = Vec::new();
        for (topic, partitions) in &topology.sources {
            let of =
                |partition| (TopicPartition { topic: Arc::clone(topic), partition }, TimeNote::default());
            notes.extend((0..*partitions).map(of));
        }
        Ok(Self { shared, topology: Arc::new(topology), processor, units, notes, states })
    }
}

impl Cascade {
    /// Takes a batch that `call` has written. That will be the next call in the list.
    fn take(&mut self, stage: &StageShared, batch: &OutputBatch, call: &mut RerunCall) -> Result<(), String> {
        self.bytes += batch.bytes.len();
        if self.bytes > STEP_BYTES_MAX {
            return Err(format!("one record or one moment causes over {STEP_BYTES_MAX} bytes of results"));
        }
        let of = TopicPartition { topic: Arc::clone(&batch.topic), partition: batch.partition };
        let records = records_in(&of, &batch.bytes);
        if of.topic.starts_with(REPARTITION_PREFIX) {
            self.waiting.extend(records.into_iter().map(|record| (Some(self.calls.len()), record)));
        } else if stage.spec.to.contains(&of.topic) {
            call.outputs.extend(records);
        } else if stage.spec.on_error.dead_letter() != Some(&of.topic) {
            call.changes.extend(records);
        }
        Ok(())
    }
}

fn fetched(of: TopicPartition, position: i64, records: &[TrialRecord]) -> Result<FetchedPartition, String> {
    let mut batch = BatchBuilder::new(usize::MAX).base_offset(position);
    records.iter().try_for_each(|record| append(&mut batch, record))?;
    Ok(FetchedPartition {
        topic: of.topic,
        partition: of.partition,
        position,
        log_start_offset: 0,
        last_stable_offset: position + records.len() as i64,
        batches: batch.finish().map_err(|error| error.to_string())?.into(),
    })
}

fn records_in(of: &TopicPartition, batch: &[u8]) -> Vec<PlacedRecord> {
    let batch = RecordBatch::new(batch).expect("a stage has built it");
    let section = batch.uncompressed_records(usize::MAX).expect("a stage has built it");
    let found = RecordIter::new(&section).map(|found| found.expect("a stage has built it"));
    let records = found.map(|found| record(batch.timestamp_of(&found), found.body));
    records.map(|record| PlacedRecord { of: of.clone(), offset: None, record }).collect()
}

fn reason_of(halt: Halt) -> String {
    match halt {
        Halt::Failed(failure) => failure.reason,
        Halt::NoRoom(reason) => reason,
        Halt::Asked => unreachable!("nobody has the token that would ask"),
    }
}
