//! The event time of a stage on this node. A task follows it for all workers, as soon as the plugin uses it.

use std::convert::Infallible;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicI64, Ordering};
use std::time::Duration;

use millstream_port::{PortError, TopicPartition, on_beat};
use tokio::sync::{Notify, watch};
use tokio::time::{Instant, sleep, sleep_until};

use crate::stage::status::{StageShared, StageState};
use crate::time::{Flows, Now, TimeNote, Tracker};

/// The interval at which the flow is read. Under load, event time lags by one interval for each stage of the flow.
const READ_INTERVAL: Duration = Duration::from_millis(60);
/// The interval while all inputs are idle, or the plugin uses no event time.
const REST_INTERVAL: Duration = Duration::from_millis(250);
/// The longest interval. It grows to this while the flow does not change, no worker works, and no timer is near.
const CALM_INTERVAL: Duration = Duration::from_secs(4);
/// A broker that delays a reading for this time delays producers, too. They get as long again before the next reading.
const SLOW_READING: Duration = Duration::from_secs(1);
/// A timer is near if the event time may reach it before the second reading from now.
const NEAR_MS: i64 = 2 * CALM_INTERVAL.as_millis() as i64;
/// The shortest time between two log lines about late records.
const LATE_LOG_INTERVAL: Duration = Duration::from_secs(60);

/// The event time and the flush that the workers of a stage act on.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(in crate::stage) struct Moment {
    pub(in crate::stage) time: Option<i64>,
    pub(in crate::stage) flush: Option<Flush>,
}

/// A request to close all windows.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(in crate::stage) struct Flush {
    pub(in crate::stage) number: u64,
    /// How long the plugin lets records wait.
    pub(in crate::stage) delay_ms: i64,
}

/// The event time of a stage, shared by its workers.
pub(crate) struct EventTime {
    pub(in crate::stage) flows: Arc<dyn Flows>,
    pub(in crate::stage) moment: watch::Sender<Moment>,
    held_by: watch::Sender<Option<String>>,
    is_used: AtomicBool,
    /// The latest event time of a partition's state. A flush or an earlier owner can have moved it beyond the moment.
    reached: AtomicI64,
    /// Notified when a worker needs the event time without delay.
    needed: Notify,
}

impl EventTime {
    pub(crate) fn new(flows: Arc<dyn Flows>) -> Self {
        let (moment, held_by, is_used) = Default::default();
        Self { flows, moment, held_by, is_used, reached: AtomicI64::new(-1), needed: Notify::new() }
    }

    /// Notes that the plugin uses event time in a partition, which has reached `time`.
    pub(in crate::stage) fn use_at(&self, time: Option<i64>) {
        self.is_used.store(true, Ordering::Relaxed);
        self.reached.fetch_max(time.unwrap_or(-1), Ordering::Relaxed);
        self.needed.notify_one();
    }

    /// Notes that the event time has moved, and is this far before a timer.
    pub(in crate::stage) fn expect_timer(&self, left_ms: i64) {
        if left_ms <= NEAR_MS {
            self.needed.notify_one();
        }
    }

    /// Returns the event time, and the input that delays it.
    pub(in crate::stage) fn status(&self) -> (Option<i64>, Option<String>) {
        let time = Some(self.reached.load(Ordering::Relaxed)).filter(|time| *time >= 0);
        (time.max(self.moment.borrow().time), self.held_by.borrow().clone())
    }
}

impl StageShared {
    /// Lets the stages start that look up the records of this source.
    pub(crate) async fn note_caught_up(&self) {
        if let Some(EventTime { flows, .. }) = &self.event_time {
            flows.note_caught_up(&self.spec.pipeline, &self.spec.name, &self.spec.to).await;
        }
    }

    /// Waits until the parts that fill the tables of this stage have caught up. Returns true if they had not.
    pub(super) async fn until_loaded(&self) -> bool {
        let has_waited = AtomicBool::new(false);
        if let Some(EventTime { flows, .. }) = &self.event_time
            && !self.spec.tables.is_empty()
        {
            let report = |reason| {
                has_waited.store(true, Ordering::Relaxed);
                self.set_state(StageState::Waiting { reason });
            };
            flows.until_loaded(&self.spec.pipeline, &self.spec.name, &report).await;
        }
        has_waited.into_inner()
    }

    /// Returns the notes with which the last owner has left these partitions.
    pub(in crate::stage) async fn committed_notes(
        &self,
        partitions: &[TopicPartition],
    ) -> Result<Vec<(TopicPartition, TimeNote)>, PortError> {
        let Some(EventTime { flows, .. }) = &self.event_time else { return Ok(Vec::new()) };
        let named: Vec<_> = partitions.iter().map(|of| (Arc::clone(&of.topic), of.partition)).collect();
        let notes = flows.notes(&self.spec.group, &named).await.map_err(PortError::Unavailable)?;
        if notes.iter().flatten().any(|note| note.captured) {
            self.has_captured.store(true, std::sync::atomic::Ordering::Relaxed);
        }
        Ok(partitions.iter().cloned().zip(notes.into_iter().map(Option::unwrap_or_default)).collect())
    }

    /// Follows the event time of a stage with state.
    pub(crate) async fn follow_event_time(self: Arc<Self>) -> Infallible {
        let Some(event_time) = &self.event_time else { std::future::pending().await };
        let (mut tracker, mut logged) = (Tracker::default(), (self.metrics.records_late.get(), None));
        let mut needed_at = self.clock.monotonic();
        loop {
            let next_flush = event_time.flows.next_flush();
            let now = Now { monotonic: self.clock.monotonic(), wall_ms: self.clock.wall_ms() };
            let is_used = self.read_event_time(event_time, &mut tracker, now).await;
            self.log_late(event_time, &mut logged);
            if event_time.moment.borrow().flush.is_some() {
                needed_at = now.monotonic;
            }
            let is_slow = self.clock.monotonic().saturating_sub(now.monotonic) >= SLOW_READING;
            let shortest = if is_slow {
                SLOW_READING
            } else if is_used && !tracker.is_at_rest() {
                READ_INTERVAL
            } else {
                REST_INTERVAL
            };
            let mut interval = CALM_INTERVAL.min(now.monotonic.saturating_sub(needed_at) / 2);
            if is_used {
                interval = interval.min(tracker.patience(self.spec.time.idle));
            }
            let earliest = Instant::now() + shortest;
            let needed = async {
                event_time.needed.notified().await;
                needed_at = self.clock.monotonic();
                sleep_until(earliest).await;
            };
            tokio::select! {
                biased;
                () = next_flush => {}
                () = needed => {}
                () = sleep(on_beat(interval.max(shortest))) => {}
            }
        }
    }

    /// Reads the flow once, and passes the next moment to the workers. Returns true if the plugin uses event time.
    pub(super) async fn read_event_time(
        &self,
        event_time: &EventTime,
        tracker: &mut Tracker,
        now: Now,
    ) -> bool {
        let EventTime { flows, moment, held_by, is_used, .. } = event_time;
        let (pipeline, stage) = (&self.spec.pipeline, &self.spec.name);
        let (is_used, flush) = (is_used.load(Ordering::Relaxed), flows.flush(pipeline, stage));
        if is_used {
            flows.find_upstream().await;
        }
        let flow = (is_used || flush.is_some()).then(|| flows.flow(pipeline, stage)).flatten();
        if let Some(flow) = flow.as_ref().filter(|_| is_used) {
            let read = flows.read(flow).await;
            match (read, flows.fault(flow)) {
                (Ok(readings), None) => tracker.read(flow, &readings, &self.spec.time, now),
                (Ok(_), Some(fault)) => tracker.hold(fault, now.monotonic),
                (Err(reason), _) => {
                    tracker.miss(format!("inputs that can't be read: {reason}"), now.monotonic)
                }
            }
            held_by.send_replace(tracker.held_by.clone());
        }
        let delay_ms = flow.and_then(|flow| Some(flow.stages.last()?.wait_ms)).unwrap_or(0);
        let time = tracker.time.max(flows.given_time(stage));
        let next = Moment { time, flush: flush.map(|number| Flush { number, delay_ms }) };
        moment.send_if_modified(|moment| std::mem::replace(moment, next) != next);
        is_used
    }

    /// `logged` has the number of late records at the last line, and its time.
    fn log_late(&self, event_time: &EventTime, logged: &mut (u64, Option<Duration>)) {
        let (late, now) = (self.metrics.records_late.get(), self.clock.monotonic());
        if late <= logged.0 || logged.1.is_some_and(|at| now.saturating_sub(at) < LATE_LOG_INTERVAL) {
            return;
        }
        let (event_time_ms, held_back_by) = event_time.status();
        tracing::warn!(
            pipeline = self.spec.pipeline,
            stage = self.spec.name,
            records = late - logged.0,
            event_time_ms,
            held_back_by,
            "late records are missing from the results: raise `grace` or `idle`, or send them to a dead letter topic with \
             `late: reject`"
        );
        *logged = (late, Some(now));
    }
}
