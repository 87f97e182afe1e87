//! The queue from a stage to its shadow. The stage never waits for room: a full queue ends the sample.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Weak};
use std::time::Duration;

use parking_lot::{Mutex, RwLock};
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc};

use crate::batch::InputBatch;
use crate::environment::Replay;
use crate::stage::status::StageShared;
use crate::state::{Snapshot, TimerClock, timers_of};

const QUEUE_BYTES_MAX: usize = 64 << 20;

/// The feeds of a stage's shadows, each with its end on the monotonic clock.
#[derive(Default)]
pub(crate) struct Feeds(RwLock<Vec<(Weak<Feed>, Duration)>>);

pub(super) struct Feed {
    pub(super) replay: Arc<Replay>,
    room: Arc<Semaphore>,
    queue: Mutex<Queue>,
    /// The partitions with a call that began after the feed. The answers of earlier calls were not recorded.
    begun: Mutex<BTreeSet<i32>>,
    snapshots: Mutex<BTreeMap<i32, Arc<Snapshot>>>,
    snapshot_bytes: Arc<Mutex<usize>>,
}

struct Queue {
    /// None when the sample is complete.
    sender: Option<mpsc::UnboundedSender<(Step, OwnedSemaphorePermit)>>,
    records_left: usize,
    has_overflowed: bool,
}

pub(super) struct Steps(mpsc::UnboundedReceiver<(Step, OwnedSemaphorePermit)>);

/// Work that the stage has done in a partition, and that both versions repeat.
#[derive(Clone)]
pub(super) struct Step {
    pub(super) partition: i32,
    pub(super) snapshot: Arc<Snapshot>,
    pub(super) wall_ms: i64,
    pub(super) event_time: Option<i64>,
    pub(super) work: Work,
}

#[derive(Clone)]
pub(super) enum Work {
    Batch(InputBatch),
    /// Each version fires its own due timers.
    Timers(TimerClock),
}

impl Steps {
    pub(super) async fn recv(&mut self) -> Option<Step> {
        // A yield would look like an empty queue to a timeout.
        tokio::task::unconstrained(self.0.recv()).await.map(|(step, _)| step)
    }
}

impl Feed {
    pub(super) fn new(records: usize) -> (Arc<Self>, Steps) {
        let (sender, receiver) = mpsc::unbounded_channel();
        let feed = Self {
            replay: Arc::new(Replay::new()),
            room: Arc::new(Semaphore::new(QUEUE_BYTES_MAX)),
            queue: Mutex::new(Queue { sender: Some(sender), records_left: records, has_overflowed: false }),
            begun: Mutex::default(),
            snapshots: Mutex::default(),
            snapshot_bytes: Arc::default(),
        };
        (Arc::new(feed), Steps(receiver))
    }

    pub(super) fn push(&self, mut step: Step) {
        let mut queue = self.queue.lock();
        let Some(sender) = queue.sender.take() else { return };
        let mut bytes = size_of::<Step>();
        if let Work::Batch(input) = &mut step.work {
            bytes += input.section.len() + size_of_val(input.records.as_slice());
            if input.len() > queue.records_left {
                *input = input.slice(0..queue.records_left);
            }
            queue.records_left -= input.len();
        }
        let room = Arc::clone(&self.room).try_acquire_many_owned(bytes.try_into().unwrap_or(u32::MAX));
        let Some(room) = room.ok().filter(|_| !self.replay.is_full()) else {
            queue.has_overflowed = true;
            return;
        };
        if sender.send((step, room)).is_ok() && queue.records_left > 0 {
            queue.sender = Some(sender);
        }
    }

    pub(super) fn close(&self) {
        self.queue.lock().sender = None;
    }

    pub(super) fn is_open(&self) -> bool {
        self.queue.lock().sender.is_some()
    }

    pub(super) fn has_overflowed(&self) -> bool {
        self.queue.lock().has_overflowed
    }
}

impl Feeds {
    /// Notes that the plugins are about to be called.
    pub(crate) fn begin(&self, partition: i32) {
        for feed in self.0.read().iter().filter_map(|(feed, _)| feed.upgrade()) {
            feed.begun.lock().insert(partition);
        }
    }
}

impl StageShared {
    pub(super) fn open_feed(&self, feed: &Arc<Feed>, time: Duration) {
        if let Some(recorder) = &self.environment.recorder {
            recorder.add(&feed.replay);
        }
        let mut feeds = self.feeds.0.write();
        feeds.retain(|(feed, _)| feed.strong_count() > 0);
        feeds.push((Arc::downgrade(feed), self.clock.monotonic() + time));
    }

    /// Passes on a batch whose changes are not yet applied to the state.
    pub(crate) fn feed_batch(&self, input: &InputBatch) {
        self.feed(input.partition, None, || timers_of(input).is_none().then(|| Work::Batch(input.clone())));
    }

    /// Passes on that all timers up to `now` have fired.
    pub(crate) fn feed_timers(&self, partition: i32, clock: TimerClock, now: i64) {
        // Expired values can't be read, so a shadow need not delete them.
        if clock != TimerClock::Expiry {
            self.feed(partition, (clock == TimerClock::Wall).then_some(now), || Some(Work::Timers(clock)));
        }
    }

    fn feed(&self, partition: i32, wall_ms: Option<i64>, work: impl Fn() -> Option<Work>) {
        for (feed, end) in self.feeds.0.read().iter() {
            let Some(feed) = feed.upgrade() else { continue };
            if self.clock.monotonic() > *end {
                feed.close();
            }
            if !feed.is_open() || !feed.begun.lock().contains(&partition) {
                continue;
            }
            let state = self.states.as_ref().and_then(|states| states.of(partition));
            let take =
                || state.as_ref().map(|state| Snapshot::of(state, &feed.snapshot_bytes)).unwrap_or_default();
            let snapshot = Arc::clone(feed.snapshots.lock().entry(partition).or_insert_with(take));
            let Some(work) = work() else { continue };
            let wall_ms = wall_ms.unwrap_or_else(|| self.clock.wall_ms());
            let event_time = state.and_then(|state| state.event_time());
            feed.push(Step { partition, snapshot, wall_ms, event_time, work });
        }
    }
}
