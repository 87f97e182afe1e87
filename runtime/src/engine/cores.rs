//! Limits the number of plugins that compute at the same time. Each plugin has its own thread, and the operating
//! system cannot tell them apart from the node's other threads: a dozen plugins that compute without a pause would
//! leave those only a fraction of the machine. A plugin holds a core while it computes. It releases the core when it
//! waits, and when a tick of the epoch ends its time slice.
//!
//! There are two queues. Instances that compute only now and then go before those that have computed for at least a
//! slice. So a call that takes microseconds waits for one slice of one busy plugin at most, not for all of them.
//!
//! There may be a spare core, for which nobody waits. An instance takes it if no other core is free, and if its calls
//! are known to end. So stages work through a backlog on all cores, but plugins that loop or crash leave one free.

use std::collections::BTreeMap;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::task::{Context, Poll, Waker, ready};
use std::thread::Thread;
use std::time::Duration;

use parking_lot::Mutex;

use crate::clock::{SharedClock, nanoseconds};

/// If both queues have waiting instances, one of this many released cores goes to the long-running ones, so that they
/// do not starve.
const LONG_EVERY: u32 = 4;
/// An instance may take the spare core after this many calls. One that crashes is replaced, and starts over.
const SPARE_AFTER_CALLS: u32 = 8;
/// A call may take the spare core until it has computed for this time.
const SPARE_CALL_TIME_MAX: Duration = Duration::from_millis(50);

/// The cores that all plugins of an engine share.
pub(crate) struct Cores {
    max: u32,
    state: Mutex<State>,
    clock: SharedClock,
    slice_min: Duration,
    waited_nanos: AtomicU64,
}

/// Both queues are empty while a core is free.
struct State {
    free: u32,
    spare: Spare,
    next_ticket: u64,
    short: Queue,
    long: Queue,
    /// Number of cores that short instances got since the last one for a waiting long-running instance.
    skipped: u32,
    /// True if a core was taken since the last tick of the epoch.
    was_taken: bool,
    /// The thread that advances the epoch, while it sleeps.
    ticker: Option<Thread>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Spare {
    Absent,
    Free,
    Held,
}

/// Waiting instances by ticket, first come, first served. An instance that is no longer in its queue has been given a
/// core.
type Queue = BTreeMap<u64, Waker>;

/// The scheduling state of one instance.
pub(crate) struct Place {
    cores: Arc<Cores>,
    queued: Option<Queued>,
    held: Arc<HeldTime>,
    /// Computed time minus rested time. An instance that rests as long as it computes never becomes long-running.
    compute_debt: Duration,
    released_at: Duration,
    /// Time since `computing` was called in which the instance had work to do, but did not compute.
    waited: Duration,
    calls_ended: u32,
    /// Time for which the present call has held cores.
    call_time: Duration,
}

/// The time for which an instance has held a core. Shared with code that runs inside a call of the instance, on the
/// thread that holds the core.
pub(crate) struct HeldTime {
    clock: SharedClock,
    slice_min: Duration,
    /// Time at which the instance got the core that it holds, in nanoseconds of the clock, or `NOT_HELD`.
    began: AtomicU64,
    /// Total time for which the instance held cores before, in nanoseconds.
    nanos: AtomicU64,
    /// The thread's CPU time at which the instance got the core that it holds, in nanoseconds.
    cpu_began: AtomicU64,
    /// Total CPU time that the instance took before, in nanoseconds. It is less than `nanos` if the operating
    /// system runs other threads meanwhile.
    cpu_nanos: AtomicU64,
    /// Time in which the host has read state for the present call, in nanoseconds.
    state_nanos: AtomicU64,
    /// Time in which the present call has waited for the schema registry, or may still wait, in nanoseconds.
    excused_nanos: AtomicU64,
}

/// How long an instance has held a core, and the CPU time that it took meanwhile.
struct Held {
    time: Duration,
    cpu: Duration,
}

const NOT_HELD: u64 = u64::MAX;
/// Reads of state may take this many times a call's time limit, beside that limit. A plugin can't know whether a read needs
/// the disk. Without a bound, a plugin that reads in a loop would never be interrupted.
const STATE_TIME_FACTOR: u32 = 10;
/// Well below the time that a consumer group waits for a member in a rebalance.
const STATE_TIME_MAX: Duration = Duration::from_secs(10);
/// Maximum of `compute_debt`: after a rest of this length an instance counts as short, however long it has computed.
const COMPUTE_DEBT_MAX: Duration = Duration::from_millis(100);

/// An instance that has work to do. Dropping it leaves the queue.
pub(crate) struct Computing<'a>(&'a mut Place);

struct Queued {
    ticket: u64,
    is_long: bool,
    since: Duration,
}

impl Cores {
    /// Creates the cores. An instance may keep a core for `slice_min`. The next tick of the epoch takes the core
    /// away.
    pub(crate) fn new(max: u32, clock: SharedClock, slice_min: Duration) -> Arc<Self> {
        let (max, (short, long)) = (max.max(1), Default::default());
        let spare = Spare::Absent;
        let state = State {
            free: max,
            spare,
            next_ticket: 0,
            short,
            long,
            skipped: 0,
            was_taken: false,
            ticker: None,
        };
        Arc::new(Self { max, state: Mutex::new(state), clock, slice_min, waited_nanos: AtomicU64::new(0) })
    }

    /// Adds the spare core. Call it before the first instance computes.
    pub(super) fn add_spare(&self) {
        self.state.lock().spare = Spare::Free;
    }

    pub(crate) fn place(self: &Arc<Self>) -> Place {
        let held = HeldTime {
            clock: Arc::clone(&self.clock),
            slice_min: self.slice_min,
            began: AtomicU64::new(NOT_HELD),
            nanos: AtomicU64::new(0),
            cpu_began: AtomicU64::new(0),
            cpu_nanos: AtomicU64::new(0),
            state_nanos: AtomicU64::new(0),
            excused_nanos: AtomicU64::new(0),
        };
        Place {
            cores: Arc::clone(self),
            queued: None,
            held: Arc::new(held),
            compute_debt: Duration::ZERO,
            released_at: self.clock.monotonic(),
            waited: Duration::ZERO,
            calls_ended: 0,
            call_time: Duration::ZERO,
        }
    }

    /// Returns the total time that plugins have waited for a core.
    pub(super) fn waited(&self) -> Duration {
        Duration::from_nanos(self.waited_nanos.load(Ordering::Relaxed))
    }

    /// True if no core was held since the last call. Then `ticker` is unparked as soon as one is taken.
    pub(super) fn may_sleep(&self, ticker: impl FnOnce() -> Thread) -> bool {
        let mut state = self.state.lock();
        let is_unused =
            !std::mem::take(&mut state.was_taken) && state.free == self.max && state.spare != Spare::Held;
        state.ticker = is_unused.then(ticker);
        is_unused
    }
}

impl State {
    fn queue(&mut self, is_long: bool) -> &mut Queue {
        if is_long { &mut self.long } else { &mut self.short }
    }

    /// Releases a core, or passes it to a waiting instance and returns that instance's waker.
    fn give_back(&mut self) -> Option<Waker> {
        let is_long_next = self.short.is_empty() || self.skipped + 1 >= LONG_EVERY;
        let next = match self.long.first_entry() {
            Some(long) if is_long_next => {
                self.skipped = 0;
                Some(long.remove())
            }
            waits => {
                self.skipped += u32::from(waits.is_some());
                self.short.pop_first().map(|(_, waker)| waker)
            }
        };
        self.free += u32::from(next.is_none());
        next
    }
}

impl Place {
    pub(crate) fn held(&self) -> Arc<HeldTime> {
        Arc::clone(&self.held)
    }

    pub(crate) fn computing(&mut self) -> Computing<'_> {
        (self.waited, self.call_time) = (Duration::ZERO, Duration::ZERO);
        self.held.state_nanos.store(0, Ordering::Relaxed);
        self.held.excused_nanos.store(0, Ordering::Relaxed);
        Computing(self)
    }

    /// Takes a core. The result is true if it is the spare one.
    fn poll_core(&mut self, context: &mut Context<'_>) -> Poll<bool> {
        let now = self.cores.clock.monotonic();
        let Some(queued) = &self.queued else {
            self.compute_debt = self.compute_debt.saturating_sub(now.saturating_sub(self.released_at));
            let is_long = self.compute_debt >= self.cores.slice_min;
            let mut state = self.cores.state.lock();
            if state.free > 0 {
                state.free -= 1;
                state.was_taken = true;
                if let Some(ticker) = state.ticker.take() {
                    drop(state);
                    ticker.unpark();
                }
                return Poll::Ready(false);
            }
            let ends_calls = self.calls_ended >= SPARE_AFTER_CALLS && self.call_time < SPARE_CALL_TIME_MAX;
            // The ticker is awake, because the other cores are held.
            if ends_calls && state.spare == Spare::Free {
                state.spare = Spare::Held;
                return Poll::Ready(true);
            }
            let ticket = state.next_ticket;
            state.next_ticket += 1;
            state.queue(is_long).insert(ticket, context.waker().clone());
            self.queued = Some(Queued { ticket, is_long, since: now });
            return Poll::Pending;
        };
        let mut state = self.cores.state.lock();
        if let Some(waker) = state.queue(queued.is_long).get_mut(&queued.ticket) {
            waker.clone_from(context.waker());
            return Poll::Pending;
        }
        drop(state);
        let waited = now.saturating_sub(queued.since);
        self.waited += waited;
        self.cores.waited_nanos.fetch_add(nanoseconds(waited), Ordering::Relaxed);
        self.queued = None;
        Poll::Ready(false)
    }
}

impl Computing<'_> {
    /// Polls `work` once there is a core for it.
    pub(crate) fn poll<F: Future>(
        &mut self,
        context: &mut Context<'_>,
        work: Pin<&mut F>,
    ) -> Poll<F::Output> {
        let place = &mut *self.0;
        let is_spare = ready!(place.poll_core(context));
        let core = Core { cores: &place.cores, is_spare };
        place.held.begin();
        let polled = work.poll(context);
        let held = place.held.end();
        drop(core);
        place.compute_debt = (place.compute_debt + held.time).min(COMPUTE_DEBT_MAX);
        place.call_time += held.time;
        place.calls_ended = place.calls_ended.saturating_add(u32::from(polled.is_ready()));
        place.waited += held.time.saturating_sub(held.cpu);
        place.released_at = place.cores.clock.monotonic();
        polled
    }

    /// Returns the time for which the instance has waited for a core, or its thread for a processor.
    pub(crate) fn waited(&self) -> Duration {
        let now = |queued: &Queued| self.0.cores.clock.monotonic().saturating_sub(queued.since);
        self.0.waited + self.0.queued.as_ref().map_or(Duration::ZERO, now)
    }
}

/// An instance that is dropped while it waits leaves the queue. If it has already been given a core, it releases the
/// core.
impl Drop for Computing<'_> {
    fn drop(&mut self) {
        let Some(queued) = self.0.queued.take() else { return };
        let cores = &self.0.cores;
        if cores.state.lock().queue(queued.is_long).remove(&queued.ticket).is_none() {
            drop(Core { cores, is_spare: false });
        }
    }
}

impl HeldTime {
    /// Returns the total time for which the instance has held cores, until now.
    pub(crate) fn total(&self) -> Duration {
        Duration::from_nanos(self.nanos.load(Ordering::Relaxed)).saturating_add(self.current())
    }

    /// Returns the total CPU time that the instance has taken, until now.
    pub(crate) fn total_cpu(&self) -> Duration {
        let current = match self.began.load(Ordering::Relaxed) {
            NOT_HELD => Duration::ZERO,
            _ => self.current_cpu(),
        };
        Duration::from_nanos(self.cpu_nanos.load(Ordering::Relaxed)).saturating_add(current)
    }

    /// Runs a read of state, and measures its time.
    pub(crate) fn read_state<T>(&self, read: impl FnOnce() -> T) -> T {
        let began = self.clock.monotonic();
        let found = read();
        let time = self.clock.monotonic().saturating_sub(began);
        self.state_nanos.fetch_add(nanoseconds(time), Ordering::Relaxed);
        found
    }

    /// Returns the time by which reads of state have extended the present call, whose time limit is `budget`.
    pub(crate) fn state_time(&self, budget: Duration) -> Duration {
        let time = Duration::from_nanos(self.state_nanos.load(Ordering::Relaxed));
        time.min(budget.saturating_mul(STATE_TIME_FACTOR)).min(STATE_TIME_MAX)
    }

    /// Waits for `work`, and extends the present call by that time. While it lasts, `time_max` counts.
    pub(crate) async fn excuse<T>(&self, time_max: Duration, work: impl Future<Output = T>) -> T {
        let began = self.clock.monotonic();
        let before = self.excused_nanos.fetch_add(nanoseconds(time_max), Ordering::Relaxed);
        let done = work.await;
        let time = self.clock.monotonic().saturating_sub(began);
        self.excused_nanos.store(before.saturating_add(nanoseconds(time)), Ordering::Relaxed);
        done
    }

    pub(crate) fn excused_time(&self) -> Duration {
        Duration::from_nanos(self.excused_nanos.load(Ordering::Relaxed))
    }

    pub(crate) fn slice_min(&self) -> Duration {
        self.slice_min
    }

    /// True if the instance should release its core.
    pub(crate) fn is_slice_over(&self) -> bool {
        self.current() >= self.slice_min
    }

    /// Returns the time for which the instance has held its present core.
    fn current(&self) -> Duration {
        match self.began.load(Ordering::Relaxed) {
            NOT_HELD => Duration::ZERO,
            began => self.clock.monotonic().saturating_sub(Duration::from_nanos(began)),
        }
    }

    /// Returns the CPU time that the instance has taken since it got its present core.
    fn current_cpu(&self) -> Duration {
        let began = Duration::from_nanos(self.cpu_began.load(Ordering::Relaxed));
        self.clock.thread_cpu().saturating_sub(began)
    }

    fn begin(&self) {
        self.cpu_began.store(nanoseconds(self.clock.thread_cpu()), Ordering::Relaxed);
        self.began.store(nanoseconds(self.clock.monotonic()), Ordering::Relaxed);
    }

    fn end(&self) -> Held {
        let held = Held { time: self.current(), cpu: self.current_cpu() };
        self.nanos.fetch_add(nanoseconds(held.time), Ordering::Relaxed);
        self.cpu_nanos.fetch_add(nanoseconds(held.cpu), Ordering::Relaxed);
        self.began.store(NOT_HELD, Ordering::Relaxed);
        held
    }
}

/// A held core. It is released when dropped, however the work ended.
struct Core<'a> {
    cores: &'a Cores,
    is_spare: bool,
}

impl Drop for Core<'_> {
    fn drop(&mut self) {
        if self.is_spare {
            self.cores.state.lock().spare = Spare::Free;
            return;
        }
        let next = self.cores.state.lock().give_back();
        if let Some(waker) = next {
            waker.wake();
        }
    }
}

#[cfg(test)]
mod tests;
