//! Host calls of a sink whose records the [queue](crate::runner::queue) schedules.

use std::collections::BTreeSet;
use std::pin::pin;
use std::time::Duration;

use futures_util::FutureExt as _;
use millstream_planner::queue::QueueSpec;
use tokio::sync::oneshot;
use tokio::time::{Instant, sleep_until, timeout_at};

use super::{Result, Session, SessionError};
use crate::grants::RunnerKind;
use crate::outputs::cut;
use crate::runner::outgoing::Outgoing;
use crate::runner::poison::Suspicion;
use crate::runner::port_task::{Answer, Request};
use crate::runner::queue::{Effect, Failure, Offer, Parking, Queue, Record};
use crate::stage::{OnError, OutputBatch, Polled, StageFailure, TopicPartition};
use crate::state::{SentChanges, StateError};

/// The least default of the concurrency. A plugin that works on one record at a time takes so many together.
const CONCURRENCY_MIN: u32 = 64;
/// A busy sink commits, and asks the group for a rebalance, in this interval. Its offers last as long.
const BEAT: Duration = Duration::from_millis(200);
/// Limits of a single wait. Due records that can't begin yet must not make it spin.
const WAIT_MIN: Duration = Duration::from_millis(5);
const WAIT_MAX: Duration = Duration::from_secs(1);
/// The longest wait for running records at a rebalance. The group waits half a minute.
const LEAVE_TIME_MAX: Duration = Duration::from_secs(20);
/// The records that are moved from the fetched batches at a time.
const INPUT_RECORDS: usize = 256;

/// The state of an instance that has called `take`.
pub(in crate::runner) struct Queueing {
    pub(in crate::runner) queue: Queue,
    next_beat: Instant,
    /// The poll that is under way. It outlasts a wait that an answer to a call ends, or its records would be lost.
    polling: Option<oneshot::Receiver<Answer<Polled>>>,
    /// A revocation that waits for the running records, and the end of that wait.
    pub(super) leaving: Option<(Polled, Instant)>,
    /// Changes of parked records whose commit has not succeeded yet.
    pub(super) staged: Vec<(SentChanges, Vec<OutputBatch>)>,
    /// The committed offsets when the lines were opened.
    pub(super) starts: Vec<(TopicPartition, i64)>,
    /// True if messages of finished records are queued.
    pub(super) has_effects: bool,
    /// Set while commits fail. Their content would grow with each further record.
    pub(super) commit_error: Option<String>,
    /// The partitions that are not fetched, because their lines are held up.
    pub(super) paused: BTreeSet<TopicPartition>,
    /// True from the last commit of the lines on, which has their marks.
    pub(super) is_closing: bool,
    /// False after an error that has left the lines and the queued outputs at odds. Nothing may be committed then.
    pub(super) is_sound: bool,
}

impl Session {
    /// Returns offers. Returns none after `timeout`, or when `answered` resolves.
    pub(in crate::runner) async fn take(
        &mut self,
        records_max: usize,
        timeout: Duration,
        answered: impl Future<Output = ()>,
    ) -> Result<Vec<Offer>> {
        self.begin_queueing()?;
        let (deadline, mut answered) = (Instant::now() + timeout, pin!(answered));
        loop {
            self.check_running()?;
            self.queue().withdraw();
            let is_draining = self.drain().await?;
            if !is_draining {
                if Instant::now() >= self.queueing().next_beat {
                    self.beat().await?;
                    continue;
                }
                let offers = self.offers(records_max).await?;
                if !offers.is_empty() {
                    return Ok(offers);
                }
                if self.queue().is_full() && self.advance_queue(Parking::Early).await? {
                    continue;
                }
            }
            if (&mut answered).now_or_never().is_some() || Instant::now() >= deadline {
                return Ok(Vec::new());
            }
            let is_idle = self.queue().running().len() == 0;
            // A commit would wait for the poll.
            if is_idle && self.queueing().polling.is_none() {
                self.commit_queue(Parking::Usual).await?;
            }
            if is_idle && !is_draining && records_max > 0 && self.skips_time() {
                continue;
            }
            let until = deadline.min(self.next_event(is_idle || is_draining));
            let ending = self.rounds.ending.clone();
            tokio::select! {
                biased;
                () = &mut answered => return Ok(Vec::new()),
                () = ending.cancelled(), if !is_draining => {}
                waited = self.wait_for_records(until, is_draining) => waited?,
            }
        }
    }

    fn begin_queueing(&mut self) -> Result<()> {
        self.check_running()?;
        self.check_kind(RunnerKind::Sink)?;
        if self.queueing.is_some() {
            return Ok(());
        }
        if self.input.has_uncommitted() {
            return Err(SessionError::Invalid("records that were polled are not committed".to_owned()));
        }
        let mut spec = self.shared.spec.queue().cloned().unwrap_or_else(QueueSpec::implied);
        spec.bytes_max = spec.bytes_max.min(self.plugin().limits.state_bytes_max);
        // The calls of further records wait for a slot, so that none is idle while the plugin computes.
        let usual = CONCURRENCY_MIN.max(2 * self.plugin().limits.calls.concurrency);
        let concurrency = spec.concurrency.unwrap_or(usual) as usize;
        self.queueing = Some(Queueing {
            queue: Queue::new(spec, concurrency),
            next_beat: Instant::now(),
            polling: None,
            leaving: None,
            staged: Vec::new(),
            starts: Vec::new(),
            has_effects: false,
            commit_error: None,
            paused: BTreeSet::new(),
            is_closing: false,
            is_sound: true,
        });
        Ok(())
    }

    /// Returns true while running records must end before a stop or a rebalance. Makes that change when they have.
    async fn drain(&mut self) -> Result<bool> {
        let is_busy = self.queue().running().len() > 0;
        if self.rounds.ending.is_cancelled() {
            if !is_busy {
                self.stop.cancel();
            }
            return self.check_running().map(|()| true);
        }
        match self.queueing().leaving.as_ref().map(|(_, until)| Instant::now() < *until) {
            None => Ok(false),
            Some(true) if is_busy => Ok(true),
            Some(false) if is_busy => {
                // They must not go on beside the attempts of the next owner.
                Err(self.replace_instance("records were still running at a rebalance, and will be repeated"))
            }
            Some(_) => self.close_lines().await.map(|()| false),
        }
    }

    /// Does the periodic work.
    async fn beat(&mut self) -> Result<()> {
        if self.queueing().polling.is_none() {
            self.begin_poll(Instant::now()).await?;
        }
        self.end_poll().await?;
        self.commit_queue(Parking::Usual).await?;
        self.queueing().next_beat = Instant::now() + BEAT;
        Ok(())
    }

    async fn offers(&mut self, records_max: usize) -> Result<Vec<Offer>> {
        if !self.open_lines().await? {
            self.queueing().next_beat = Instant::now();
            return Ok(Vec::new());
        }
        self.resume_lines().await?;
        while !self.input.is_empty() && self.queue().wants_input() {
            match self.input.take(INPUT_RECORDS, None) {
                Ok(taken) => {
                    self.check_order(&taken.batches).await?;
                    self.count_poll(&taken.batches, 0, taken.bytes);
                    taken.batches.iter().for_each(|batch| self.queue().add(batch));
                    self.pause_lines().await?;
                }
                Err(unreadable) => self.reject_undeliverable(unreadable).await?,
            }
        }
        self.obey_orders()?;
        let now_ms = self.shared.clock.wall_ms();
        self.in_queue(|queue| queue.wake(now_ms))?;
        let stops = self.shared.spec.on_error == OnError::Stop;
        if let Some((number, record, reason)) = self.in_queue(|queue| queue.give_up(stops, now_ms))? {
            return Err(self.stop_at_record(number, &record, &reason));
        }
        let alone = usize::from(self.queue().running().len() == 0);
        let records_max = if self.suspects.has_any() { records_max.min(alone) } else { records_max };
        let records_max = if self.queueing().commit_error.is_some() { 0 } else { records_max };
        Ok(self.queue().offer(records_max, now_ms))
    }

    pub(super) fn obey_orders(&mut self) -> Result<()> {
        let (now_ms, shared) = (self.shared.clock.wall_ms(), self.shared.clone());
        for (place, action) in shared.take_queue_orders(|number| self.queue().has_line(number)) {
            self.in_queue(|queue| queue.obey(place, action, now_ms))?;
        }
        Ok(())
    }

    /// Stops fetching for lines that are held up, whose records would leave no room for those of the others.
    async fn pause_lines(&mut self) -> Result<()> {
        let held = self.queue().held_up();
        // A poll that is under way may bring records from before a seek.
        if held.is_empty() || self.queueing().polling.is_some() {
            return Ok(());
        }
        let mut partitions = self.input.assignment();
        partitions.retain(|of| held.contains(&of.partition) && self.queueing().paused.insert(of.clone()));
        self.pause(partitions).await
    }

    async fn resume_lines(&mut self) -> Result<()> {
        let Queueing { queue, paused, polling: None, .. } = self.queueing() else { return Ok(()) };
        if paused.is_empty() {
            return Ok(());
        }
        let held = queue.held_up();
        let free = paused.extract_if(.., |of| !held.contains(&of.partition)).collect();
        self.resume(free).await
    }

    fn skips_time(&mut self) -> bool {
        let shared = self.shared.clone();
        shared.skips_time(|| {
            let now_ms = shared.clock.wall_ms();
            // The time of records that were just parked is known only after that.
            self.in_queue(|queue| queue.wake(now_ms)).ok()?;
            self.queue().next_time_after(now_ms)
        })
    }

    fn next_event(&mut self, is_idle: bool) -> Instant {
        let left_ms = self.queue().quiet_until().saturating_sub(self.shared.clock.wall_ms());
        // A time that has passed belongs to a record that runs, or waits for room. A later one may be due soon, too.
        let wait = u64::try_from(left_ms).map_or(BEAT / 4, Duration::from_millis);
        let next = Instant::now() + wait.clamp(WAIT_MIN, WAIT_MAX);
        if is_idle { next } else { next.min(self.queueing().next_beat) }
    }

    fn has_room(&mut self) -> bool {
        self.input.assignment().is_empty() || (self.input.is_empty() && self.queue().wants_input())
    }

    /// Waits for records if there is room for them, or else for the time. This future may be dropped.
    async fn wait_for_records(&mut self, until: Instant, is_draining: bool) -> Result<()> {
        // After a revocation, another poll would release the partitions.
        if self.queueing().polling.is_none() && !is_draining && self.has_room() {
            self.begin_poll(until).await?;
        }
        let stop = self.stop.clone();
        let waited = async {
            match self.queueing().polling.is_some() {
                // A poll that another call has begun may take longer.
                true => timeout_at(until + WAIT_MIN, self.end_poll()).await.unwrap_or(Ok(())),
                false => {
                    sleep_until(until).await;
                    Ok(())
                }
            }
        };
        stop.run_until_cancelled(waited).await.unwrap_or(Err(SessionError::Stopping))
    }

    async fn begin_poll(&mut self, until: Instant) -> Result<()> {
        let (max_wait, wants_records) = (until.saturating_duration_since(Instant::now()), self.has_room());
        let (reply, answer) = oneshot::channel();
        let sent = self.requests.send(Request::Poll { max_wait, wants_records, reply }).await;
        sent.map_err(|_| SessionError::Stopping)?;
        self.queueing().polling = Some(answer);
        Ok(())
    }

    /// Waits for the answer to the poll. This future may be dropped.
    async fn end_poll(&mut self) -> Result<()> {
        let stop = self.stop.clone();
        let answer = self.queueing().polling.as_mut().expect("a poll has begun");
        let answer = stop.run_until_cancelled(answer).await.ok_or(SessionError::Stopping)?;
        self.queueing().polling = None;
        self.accept_poll(answer.map_err(|_| SessionError::Stopping)?)
    }

    /// Gives the poll up when the instance ends. An answer that has arrived may have a change of the assignment.
    pub(super) fn cancel_poll(&mut self) -> Result<()> {
        let Some(mut answer) = self.queueing().polling.take() else { return Ok(()) };
        answer.close();
        answer.try_recv().map_or(Ok(()), |polled| self.accept_poll(polled))
    }

    fn accept_poll(&mut self, polled: Answer<Polled>) -> Result<()> {
        let polled = polled.map_err(|error| {
            self.queueing().is_sound = false;
            self.forget_input();
            self.refused(error)
        })?;
        if !polled.revoked.is_empty() {
            self.queueing().leaving = Some((polled, Instant::now() + LEAVE_TIME_MAX));
            return Ok(());
        }
        self.accept(polled).map(drop)
    }

    /// Returns true if the plugin may work on an offered record now.
    pub(in crate::runner) fn begin_record(&mut self, ticket: u32, target: Option<&str>) -> bool {
        let is_stopping = self.rounds.ending.is_cancelled() || self.stop.is_cancelled();
        let Some(Queueing { queue, next_beat, .. }) = self.queueing.as_mut().filter(|_| !is_stopping) else {
            return false;
        };
        // A slow plugin returns to `take` in time for a rebalance. But each `take` lets it make progress.
        if Instant::now() >= *next_beat + BEAT {
            queue.withdraw();
        }
        let now_ms = self.shared.clock.wall_ms();
        let has_begun = self.in_queue(|queue| queue.begin(ticket, target, now_ms)).unwrap_or(false);
        if has_begun && !self.rounds.is_open() {
            self.rounds.begin(0);
        }
        has_begun
    }

    /// Returns the number of the outputs.
    pub(in crate::runner) fn record_done(&mut self, ticket: u32, outputs: Vec<u8>) -> usize {
        let now_ms = self.shared.clock.wall_ms();
        let checked = Outgoing::unpack(&outputs)
            .map_err(SessionError::Invalid)
            .and_then(|messages| self.output.check(&messages, now_ms).map(|places| places.len()));
        match checked {
            Ok(count) => {
                self.rejections_in_a_row = 0;
                self.end_attempt(ticket, |queue| queue.finish(ticket, Effect::Done(outputs), now_ms));
                return count;
            }
            Err(SessionError::Invalid(reason)) => self.reject_record(ticket, &reason),
            Err(error) => _ = self.fail(StageFailure::of_plugin("stop", &error, &self.plugin().name)),
        }
        0
    }

    pub(in crate::runner) fn retry_record(&mut self, ticket: u32, failure: Failure) {
        let now_ms = self.shared.clock.wall_ms();
        self.shared.metrics.count_error("retry");
        self.end_attempt(ticket, |queue| queue.fail(ticket, failure, now_ms));
    }

    pub(in crate::runner) fn reject_record(&mut self, ticket: u32, reason: &str) {
        let Some((number, record)) = self.queueing.as_ref().and_then(|of| of.queue.record(ticket)) else {
            return;
        };
        let reason =
            crate::stage::with_remedy(&cut(reason), record.fields(), &self.plugin().plugin).into_owned();
        if self.shared.spec.on_error == OnError::Stop {
            let record = record.clone();
            self.stop_at_record(number, &record, &format!("the plugin rejected the record: {reason}"));
            return;
        }
        let now_ms = self.shared.clock.wall_ms();
        self.end_attempt(ticket, |queue| queue.finish(ticket, Effect::Rejected(reason), now_ms));
    }

    fn end_attempt(
        &mut self,
        ticket: u32,
        end: impl FnOnce(&mut Queue) -> std::result::Result<(), StateError>,
    ) {
        let Some((partition, record)) = self.queueing.as_ref().and_then(|of| of.queue.record(ticket)) else {
            return;
        };
        if self.suspects.has_any() {
            self.suspects.acquit(TopicPartition { topic: record.topic.clone(), partition }, record.offset);
        }
        // After an error, the next `take` tells the plugin to stop.
        let _ = self.in_queue(end);
        let running = self.queue().running().len();
        match running {
            0 => self.rounds.end(),
            _ => self.rounds.progress(),
        }
    }

    fn stop_at_record(&mut self, partition: i32, record: &Record, reason: &str) -> SessionError {
        let failure = StageFailure::of_plugin("rejected", &reason, &self.plugin().name);
        self.fail(failure.at(&TopicPartition { topic: record.topic.clone(), partition }, record.offset))
    }

    /// Handles a crash. The record that has caused it is rejected, once it is known.
    pub(in crate::runner) fn blame_running(&mut self, reason: &str) {
        let Some(Queueing { queue, .. }) = &self.queueing else { return };
        let place = |(_, partition, record): (u32, i32, &Record)| {
            (TopicPartition { topic: record.topic.clone(), partition }, record.offset)
        };
        let mut running: Vec<_> = queue.running().map(place).collect();
        running.sort_unstable();
        let is_found =
            self.suspects.crashed(&running) && self.rejections_in_a_row < super::rejecting::REJECTIONS_MAX;
        let first =
            queue.running().next().map(|(ticket, number, of)| (ticket, of.batch(number, [].into_iter())));
        self.suspicion = Some(match first {
            None => Suspicion::None,
            Some((ticket, batch)) if is_found && self.shared.spec.on_error != OnError::Stop => {
                self.rejections_in_a_row += 1;
                self.reject_record(ticket, reason);
                Suspicion::Found(vec![batch])
            }
            Some(_) => Suspicion::From(running[0].0.clone(), running[0].1),
        });
    }

    pub(super) fn queueing(&mut self) -> &mut Queueing {
        self.queueing.as_mut().expect("the instance has called `take`")
    }

    pub(super) fn queue(&mut self) -> &mut Queue {
        &mut self.queueing().queue
    }

    /// Changes the queue. If its state can't be read, another instance starts from the last commit.
    pub(super) fn in_queue<T>(
        &mut self,
        change: impl FnOnce(&mut Queue) -> std::result::Result<T, StateError>,
    ) -> Result<T> {
        if !self.queueing().is_sound {
            return Err(SessionError::Stopping);
        }
        change(self.queue()).map_err(|error| {
            self.queueing().is_sound = false;
            match error {
                StateError::Fatal(reason) => self.fail(StageFailure::without_batch("state", &reason)),
                error => self.replace_instance(&error.to_string()),
            }
        })
    }
}
