//! Passes each step to both versions.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};
use std::time::Duration;

use millstream_api::diff::StageDiff;

use super::compare::{compare, count_field, note_calls};
use super::feed::{Step, Work};
use super::twin::Twin;
use super::{Gap, Shadow};
use crate::batch::InputBatch;
use crate::clock::{Clock, SharedClock};
use crate::environment::Replay;
use crate::stage::narrowing::originals::Originals;
use crate::stage::narrowing::reader::has_marks;
use crate::stage::spec::StageSpec;
use crate::state::TimerClock;

/// A timer may set a later one, and some do so for ever.
const FLUSH_ROUNDS: usize = 4;

pub(super) struct Pair {
    running: Twin,
    new: Twin,
    originals: Originals,
    clock: Arc<StepClock>,
    replay: Arc<Replay>,
    /// The last step of each partition, without its records.
    last_steps: BTreeMap<i32, Step>,
}

/// Shows the time of day of the present step.
struct StepClock {
    wall_ms: AtomicI64,
    node: SharedClock,
}

impl Clock for StepClock {
    fn wall(&self) -> Duration {
        Duration::from_millis(self.wall_ms.load(Ordering::Relaxed).unsigned_abs())
    }

    fn monotonic(&self) -> Duration {
        self.node.monotonic()
    }

    fn thread_cpu(&self) -> Duration {
        self.node.thread_cpu()
    }
}

impl Pair {
    pub(super) async fn start(
        shadow: &Shadow,
        running: StageSpec,
        replay: &Arc<Replay>,
    ) -> Result<Self, Gap> {
        let node = Arc::clone(&shadow.stage.clock);
        let clock = Arc::new(StepClock { wall_ms: node.wall_ms().into(), node });
        let running = Twin::start(shadow, running, Arc::clone(&clock) as _, replay).await?;
        let new = Twin::start(shadow, shadow.new.clone(), Arc::clone(&clock) as _, replay).await?;
        let originals = Originals::of(&shadow.stage.spec, Some(shadow.backend.clone()));
        Ok(Self { running, new, originals, clock, replay: Arc::clone(replay), last_steps: BTreeMap::new() })
    }

    pub(super) async fn step(&mut self, mut step: Step, diff: &mut StageDiff) -> Result<(), Gap> {
        // The new version may read other fields.
        if let Work::Batch(input) = &mut step.work
            && has_marks(input)
        {
            *input = self.originals.restore(input).await?;
        }
        self.run(&step, diff).await?;
        let input = match &step.work {
            Work::Batch(input) => Some(input),
            Work::Timers(_) => None,
        };
        self.compare(step.partition, input, diff)?;
        self.last_steps.insert(step.partition, Step { work: Work::Timers(TimerClock::Wall), ..step });
        Ok(())
    }

    /// Fires the timers that are not due yet. Otherwise a change of a long window would go unnoticed.
    pub(super) async fn flush(&mut self, diff: &mut StageDiff) -> Result<(), Gap> {
        for (partition, mut step) in std::mem::take(&mut self.last_steps) {
            for clock in [TimerClock::Event, TimerClock::Wall].repeat(FLUSH_ROUNDS) {
                let last =
                    self.running.last_timer(partition, clock)?.max(self.new.last_timer(partition, clock)?);
                match (last, clock) {
                    (None, _) => continue,
                    (Some(_), TimerClock::Event) => step.event_time = last,
                    (Some(last), _) => step.wall_ms = step.wall_ms.max(last),
                }
                step.work = Work::Timers(clock);
                self.run(&step, diff).await?;
            }
            self.compare(partition, None, diff)?;
        }
        Ok(())
    }

    async fn run(&mut self, step: &Step, diff: &mut StageDiff) -> Result<(), Gap> {
        self.clock.wall_ms.store(step.wall_ms, Ordering::Relaxed);
        self.running.run(step).await?;
        let known = self.replay.take_calls();
        if let Some(call) = known.values().find(|call| !call.is_answered) {
            return Err(Gap::Unanswered(call.target.clone()));
        }
        self.new.run(step).await?;
        step.snapshot.unpin_tables();
        let mut calls = self.replay.take_calls();
        let left_out = known.keys().filter(|request| !calls.contains_key(*request)).count();
        calls.retain(|request, _| !known.contains_key(request));
        if calls.is_empty() && left_out > 0 {
            count_field(diff, "calls that are left out", left_out as u64);
        }
        let Some(call) = calls.values().next() else { return Ok(()) };
        note_calls(diff, step.partition, &call.target, calls.len());
        Err(Gap::NewCalls)
    }

    fn compare(
        &mut self,
        partition: i32,
        input: Option<&InputBatch>,
        diff: &mut StageDiff,
    ) -> Result<(), Gap> {
        let running = std::mem::take(&mut self.running.results);
        let new = std::mem::take(&mut self.new.results);
        let cut = running.cut.into_iter().chain(new.cut).min();
        if input.is_some() || cut.is_none() {
            compare(diff, partition, input, [running, new], cut);
        }
        cut.map_or(Ok(()), |_| Err(Gap::Timeout))
    }
}
