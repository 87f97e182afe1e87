//! One of the two chains of a shadow, with its private state.

use std::sync::Arc;
use std::time::Duration;

use super::feed::{Step, Work};
use super::{Gap, Shadow};
use crate::batch::{InputBatch, Position};
use crate::clock::SharedClock;
use crate::environment::Replay;
use crate::plugin::PluginError;
use crate::stage::Deletes;
use crate::stage::chain::Chain;
use crate::stage::output::assemble::parsed;
use crate::stage::rejection::Rejection;
use crate::stage::rejection::halving::Halving;
use crate::stage::spec::StageSpec;
use crate::stage::status::StageShared;
use crate::state::{
    PartitionState, StageStates, StateChanges, TIMER_CALLS_MAX, TIMERS_MAX, TimerClock, timer_batch,
    timers_of,
};

/// The most memory for the results of a step, and for all changes of the state.
const RESULT_BYTES_MAX: usize = 64 << 20;
const STATE_BYTES_MAX: usize = 128 << 20;
/// About the memory of a result beside its bytes, also while it is compared.
const RESULT_BYTES: usize = 256;
/// A slow version must not time out: its next instance would get other random bytes than the other version.
const CALL_RECORDS_MAX: usize = 64;

pub(super) struct Twin {
    shared: StageShared,
    chain: Chain,
    replay: Arc<Replay>,
    state_bytes: usize,
    pub(super) results: Results,
}

/// The results that are not compared yet.
#[derive(Default)]
pub(super) struct Results {
    pub(super) outputs: Vec<(Origin, Output)>,
    pub(super) errors: Vec<(Origin, RecordError)>,
    pub(super) cpu: Duration,
    /// The number of processed records, if the last one has timed out. Each further one might take as long.
    pub(super) cut: Option<usize>,
    bytes: usize,
}

/// Pairs the results of the versions.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Origin {
    /// The index in the batch.
    Record(usize),
    /// The key of the output, or that of a timer that fails. The versions may have different timers.
    Timer(Vec<u8>),
}

#[derive(PartialEq, Eq, Hash)]
pub(super) struct Output {
    pub(super) topic: Arc<str>,
    pub(super) partition: Option<i32>,
    pub(super) timestamp: i64,
    pub(super) body: Vec<u8>,
}

pub(super) struct RecordError {
    pub(super) is_rejection: bool,
    pub(super) reason: String,
}

impl Twin {
    pub(super) async fn start(
        shadow: &Shadow,
        mut spec: StageSpec,
        clock: SharedClock,
        replay: &Arc<Replay>,
    ) -> Result<Self, Gap> {
        let mut environment = shadow.stage.environment.clone().with_answers(&[]);
        environment.replay = Some(Arc::clone(replay));
        // For the node's log. The name of a view is also that of its schema's subject.
        if spec.position != Position::View {
            spec.name.push_str(" (diff)");
        }
        let mut shared = StageShared::for_trial(spec, &clock, environment);
        shared.prefixes = shadow.stage.prefixes.clone();
        if shared.spec.has_state() {
            let states = StageStates::new(shadow.backend.clone(), clock, shared.spec.changelog(), Vec::new());
            shared.states = Some(Arc::new(states));
        }
        let chain = Chain::start(&shared, &shared.spec.plugins).await.map_err(|(_, error)| error)?;
        Ok(Self { shared, chain, replay: Arc::clone(replay), state_bytes: 0, results: Results::default() })
    }

    fn state(&self, partition: i32) -> Option<Arc<PartitionState>> {
        self.shared.states.as_ref()?.of(partition)
    }

    pub(super) fn last_timer(&self, partition: i32, clock: TimerClock) -> Result<Option<i64>, Gap> {
        let Some(state) = self.state(partition) else { return Ok(None) };
        Ok(state.due(clock, i64::MAX, TIMER_CALLS_MAX * TIMERS_MAX)?.last().map(|timer| timer.at))
    }

    pub(super) async fn run(&mut self, step: &Step) -> Result<(), Gap> {
        if let Some(states) = self.shared.states.as_ref().filter(|states| states.of(step.partition).is_none())
        {
            states.insert(step.snapshot.overlay(step.partition)?);
        }
        let state = self.state(step.partition).inspect(|state| state.advance(step.event_time));
        match (&step.work, state) {
            (Work::Batch(input), _) => self.map(input).await,
            (Work::Timers(clock), Some(state)) => self.fire(&state, *clock).await,
            (Work::Timers(_), None) => Ok(()),
        }
    }

    async fn fire(&mut self, state: &PartitionState, clock: TimerClock) -> Result<(), Gap> {
        let now = match clock {
            TimerClock::Event => state.event_time().unwrap_or(i64::MIN),
            TimerClock::Wall | TimerClock::Expiry => self.shared.clock.wall_ms(),
        };
        while !self.has_ended()
            && let Some(input) = timer_batch(clock, state.partition(), &state.due(clock, now, TIMERS_MAX)?)
        {
            self.map(&input).await?;
        }
        Ok(())
    }

    fn has_ended(&self) -> bool {
        self.results.cut.is_some() || self.replay.has_unanswered()
    }

    /// Maps a batch, and finds the single records at which a plugin fails.
    async fn map(&mut self, input: &InputBatch) -> Result<(), Gap> {
        // A request may be made of all records of a batch.
        let size = if self.chain.records_for_calls.is_some() { input.len() } else { CALL_RECORDS_MAX };
        let size = size.min(self.shared.spec.keys.call_records_max.unwrap_or(size));
        let parts = (0..input.len()).step_by(size).map(|start| start..input.len().min(start + size));
        let mut halving = Halving::new(parts);
        while !self.has_ended()
            && let Some(range) = halving.next_part()
        {
            let part = input.slice(range.clone());
            tokio::task::yield_now().await;
            self.chain.pay().await;
            let before = self.shared.clock.thread_cpu();
            let Err((plugin, error)) = self.chain.transform(&part).await else {
                self.results.cpu += self.shared.clock.thread_cpu().saturating_sub(before);
                self.keep(&part, range.start)?;
                continue;
            };
            if error.is_plugin_crash() {
                self.chain.restart(plugin).await?;
            } else if error.is_crash() {
                return Err(error.into());
            }
            if !halving.halve(&range) {
                self.fail(&part, range.start, &error)?;
            }
        }
        Ok(())
    }

    /// Keeps the results of a part that begins at this index of its batch.
    fn keep(&mut self, part: &InputBatch, start: usize) -> Result<(), Gap> {
        let StageSpec { keys, to, .. } = &self.shared.spec;
        let mapped = self.chain.output(part);
        let origin =
            |index: u32, body: &[u8]| Origin::of(mapped.is_of_timers(), start + index as usize, body);
        let rejections = Rejection::first_of_each(mapped.rejected.to_vec());
        // The outputs of a rejected row are those of its tombstone.
        let has_rows = keys.deleting_plugins > 0 || keys.deletes.contains(&Deletes::Checked);
        for record in mapped.records() {
            let rejection = rejections.binary_search_by_key(&record.origin, |of| of.origin);
            if has_rows || !rejection.is_ok_and(|at| rejections[at].output.is_none()) {
                self.results.reserve(record.body.len())?;
                let topic = Arc::clone(&to[usize::from(record.topic)]);
                let output = Output {
                    topic,
                    partition: record.partition,
                    timestamp: record.timestamp,
                    body: record.body.to_vec(),
                };
                self.results.outputs.push((origin(record.origin, record.body), output));
            }
        }
        for rejection in rejections {
            let origin = origin(rejection.origin, part.body(&part.records[rejection.origin as usize]));
            self.results.add_error(
                origin,
                RecordError { is_rejection: true, reason: rejection.reason.to_string() },
            )?;
        }
        self.state_bytes += self.chain.changes.take().map_or(0, |changes| changes.apply(None).1);
        if self.state_bytes > STATE_BYTES_MAX { Err(Gap::Limit("changes of state")) } else { Ok(()) }
    }

    fn fail(&mut self, record: &InputBatch, index: usize, error: &PluginError) -> Result<(), Gap> {
        if let Some(state) = self.state(record.partition) {
            StateChanges::without_timers(state, record).apply(None);
        }
        self.results.cut = matches!(error, PluginError::Timeout { .. }).then_some(index + 1);
        let origin = Origin::of(timers_of(record).is_some(), index, record.body(&record.records[0]));
        self.results.add_error(origin, RecordError { is_rejection: false, reason: error.to_string() })
    }
}

impl Origin {
    fn of(is_timer: bool, index: usize, body: &[u8]) -> Self {
        if is_timer {
            Self::Timer(parsed(body).fields().0.unwrap_or_default().to_vec())
        } else {
            Self::Record(index)
        }
    }
}

impl Results {
    fn reserve(&mut self, bytes: usize) -> Result<(), Gap> {
        self.bytes += RESULT_BYTES + bytes;
        if self.bytes > RESULT_BYTES_MAX { Err(Gap::Limit("the outputs of one batch")) } else { Ok(()) }
    }

    fn add_error(&mut self, origin: Origin, error: RecordError) -> Result<(), Gap> {
        self.reserve(error.reason.len())?;
        self.errors.push((origin, error));
        Ok(())
    }
}
