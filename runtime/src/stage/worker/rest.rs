//! A worker without work has no thread. Its instances wait in a task of the node's runtime, which starts a thread as soon as
//! a job comes, a timer is due or another version is deployed. No plugin is called without that thread.

use std::future::pending;
use std::sync::{Arc, Weak};
use std::time::Duration;

use millstream_port::on_beat;
use tokio::sync::mpsc;

use super::Job;
use super::processor::BatchProcessor;
use super::timers::WAIT_MAX;
use crate::stage::status::StageShared;
use crate::stage::task::event_time::Moment;
use crate::state::PartitionState;

/// The time without a job after which a worker ends its thread.
pub(super) const REST_AFTER: Duration = Duration::from_secs(1);

/// A worker that has sent all its results, and has no thread.
pub(super) struct Resting {
    processor: BatchProcessor,
    jobs: mpsc::Receiver<Job>,
    /// The job that has ended the rest.
    job: Option<Job>,
    /// The times of the node's clock and of event time before which no timer is due.
    wall_timer: Option<i64>,
    event_timer: Option<i64>,
    /// The open states, and the event time that they have missed.
    states: Vec<Weak<PartitionState>>,
    missed_time: Option<i64>,
}

impl Resting {
    /// Processes jobs, beginning with `first`. Returns none if the worker has ended. Blocks.
    pub(super) async fn after_work(
        mut processor: BatchProcessor,
        mut jobs: mpsc::Receiver<Job>,
        first: Option<Job>,
    ) -> Option<Self> {
        if !processor.run(&mut jobs, first).await {
            return None;
        }
        let partitions = processor.owned.partitions().into_iter();
        let states: Vec<_> = partitions.filter_map(|partition| processor.state_of(partition)).collect();
        // Before its first job, a worker can't fire timers.
        let has_job = !processor.topology.sources.is_empty();
        Some(Self {
            wall_timer: processor.next_timer().filter(|at| has_job && *at < i64::MAX),
            event_timer: states.iter().filter_map(|state| state.first_event_timer()).min(),
            states: states.iter().map(Arc::downgrade).collect(),
            missed_time: None,
            job: None,
            processor,
            jobs,
        })
    }

    /// Waits until there is work. Returns false if no more jobs can come. Never blocks.
    pub(super) async fn until_needed(&mut self) -> bool {
        let (shared, generation) = (Arc::clone(&self.processor.shared), self.processor.chains.generation());
        let (checked, has_job) = (self.processor.checked, !self.processor.topology.sources.is_empty());
        tokio::select! {
            biased;
            job = self.jobs.recv() => {
                self.job = job;
                return self.job.is_some();
            }
            () = shared.deployments.replaced(generation) => {}
            () = until_wall_time(&shared, self.wall_timer) => {}
            () = until_slices(&shared, &self.states), if has_job => {}
            () = until_moment(&shared, checked, self.event_timer, &mut self.missed_time), if has_job => {}
        }
        true
    }

    /// Continues on a thread, as [`Self::after_work`] does.
    pub(super) async fn wake(self) -> Option<Self> {
        let Self { processor, jobs, job, states, missed_time, .. } = self;
        states.iter().filter_map(Weak::upgrade).for_each(|state| state.advance(missed_time));
        Self::after_work(processor, jobs, job).await
    }
}

/// Waits until one of the states must be written to its changelog again.
async fn until_slices(shared: &StageShared, open: &[Weak<PartitionState>]) {
    let Some(states) = &shared.states else { return pending().await };
    states.until_slices(open).await;
}

async fn until_wall_time(shared: &StageShared, at: Option<i64>) {
    let Some(at) = at else { return pending().await };
    while let wait_ms @ 1.. = at.saturating_sub(shared.clock.wall_ms()) {
        let wait = Duration::from_millis(wait_ms.unsigned_abs());
        tokio::time::sleep(if wait > 2 * WAIT_MAX { on_beat(WAIT_MAX) } else { wait.min(WAIT_MAX) }).await;
    }
}

/// Waits for a flush, or until the event time has moved to `timer`. `missed` is the latest event time until then.
async fn until_moment(shared: &StageShared, checked: Moment, timer: Option<i64>, missed: &mut Option<i64>) {
    let Some(event_time) = &shared.event_time else { return pending().await };
    let mut moments = event_time.moment.subscribe();
    let is_due = |moment: &Moment| {
        *missed = moment.time.max(*missed);
        let left_ms = timer.zip(moment.time).map(|(timer, time)| timer.saturating_sub(time));
        left_ms.into_iter().for_each(|left_ms| event_time.expect_timer(left_ms));
        *moment != checked && (moment.flush != checked.flush || left_ms.is_some_and(|left_ms| left_ms <= 0))
    };
    // This can't fail, because the stage has the sender.
    let _ = moments.wait_for(is_due).await;
}
