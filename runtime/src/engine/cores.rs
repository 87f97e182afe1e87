//! Limits the number of plugins that compute at the same time. Each plugin has its own thread, and the operating
//! system cannot tell them apart from the node's other threads: a dozen plugins that compute without a pause would
//! leave those only a fraction of the machine. A plugin holds a core while it computes. It releases the core when it
//! waits, and when a tick of the epoch ends its time slice.
//!
//! There are two queues. Instances that compute only now and then go before those that have computed for at least a
//! slice. So a call that takes microseconds waits for one slice of one busy plugin at most, not for all of them.

use std::collections::BTreeMap;
use std::pin::Pin;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard};
use std::task::{Context, Poll, Waker, ready};
use std::thread::Thread;
use std::time::Duration;

use crate::clock::{SharedClock, nanoseconds};

/// If both queues have waiting instances, one of this many released cores goes to the long-running ones, so that they
/// do not starve.
const LONG_EVERY: u32 = 4;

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
        let state =
            State { free: max, next_ticket: 0, short, long, skipped: 0, was_taken: false, ticker: None };
        Arc::new(Self { max, state: Mutex::new(state), clock, slice_min, waited_nanos: AtomicU64::new(0) })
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
        };
        Place {
            cores: Arc::clone(self),
            queued: None,
            held: Arc::new(held),
            compute_debt: Duration::ZERO,
            released_at: self.clock.monotonic(),
            waited: Duration::ZERO,
        }
    }

    /// Returns the total time that plugins have waited for a core.
    pub(super) fn waited(&self) -> Duration {
        Duration::from_nanos(self.waited_nanos.load(Ordering::Relaxed))
    }

    /// True if no core was held since the last call. Then `ticker` is unparked as soon as one is taken.
    pub(super) fn may_sleep(&self, ticker: impl FnOnce() -> Thread) -> bool {
        let mut state = self.state();
        let is_unused = !std::mem::take(&mut state.was_taken) && state.free == self.max;
        state.ticker = is_unused.then(ticker);
        is_unused
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().expect("no code panics while it holds this lock")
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
        self.waited = Duration::ZERO;
        self.held.state_nanos.store(0, Ordering::Relaxed);
        Computing(self)
    }

    fn poll_core(&mut self, context: &mut Context<'_>) -> Poll<()> {
        let now = self.cores.clock.monotonic();
        let Some(queued) = &self.queued else {
            self.compute_debt = self.compute_debt.saturating_sub(now.saturating_sub(self.released_at));
            let is_long = self.compute_debt >= self.cores.slice_min;
            let mut state = self.cores.state();
            if state.free > 0 {
                state.free -= 1;
                state.was_taken = true;
                if let Some(ticker) = state.ticker.take() {
                    drop(state);
                    ticker.unpark();
                }
                return Poll::Ready(());
            }
            let ticket = state.next_ticket;
            state.next_ticket += 1;
            state.queue(is_long).insert(ticket, context.waker().clone());
            self.queued = Some(Queued { ticket, is_long, since: now });
            return Poll::Pending;
        };
        let mut state = self.cores.state();
        if let Some(waker) = state.queue(queued.is_long).get_mut(&queued.ticket) {
            waker.clone_from(context.waker());
            return Poll::Pending;
        }
        drop(state);
        let waited = now.saturating_sub(queued.since);
        self.waited += waited;
        self.cores.waited_nanos.fetch_add(nanoseconds(waited), Ordering::Relaxed);
        self.queued = None;
        Poll::Ready(())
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
        ready!(place.poll_core(context));
        let core = Core(&place.cores);
        place.held.begin();
        let polled = work.poll(context);
        let held = place.held.end();
        drop(core);
        place.compute_debt = (place.compute_debt + held.time).min(COMPUTE_DEBT_MAX);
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
        if cores.state().queue(queued.is_long).remove(&queued.ticket).is_none() {
            drop(Core(cores));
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
struct Core<'a>(&'a Cores);

impl Drop for Core<'_> {
    fn drop(&mut self) {
        let next = self.0.state().give_back();
        if let Some(waker) = next {
            waker.wake();
        }
    }
}

#[cfg(test)]
mod tests {
    use std::future::poll_fn;
    use std::pin::pin;
    use std::sync::atomic::AtomicBool;
    use std::task::Wake;

    use super::*;
    use crate::clock::ManualClock;

    const SLICE: Duration = Duration::from_millis(5);

    fn cores(max: u32) -> (Arc<Cores>, Arc<ManualClock>) {
        let clock = Arc::new(ManualClock::default());
        (Cores::new(max, Arc::clone(&clock) as SharedClock, SLICE), clock)
    }

    #[test]
    fn reads_of_state_extend_a_call_up_to_a_bound() {
        let (cores, clock) = cores(1);
        let mut place = cores.place();
        let held = place.held();
        let budget = Duration::from_millis(100);
        clock.advance(budget);
        held.read_state(|| clock.advance(3 * budget));
        assert_eq!(held.state_time(budget), 3 * budget);
        held.read_state(|| clock.advance(Duration::from_secs(60)));
        assert_eq!(held.state_time(budget), STATE_TIME_FACTOR * budget);
        assert_eq!(held.state_time(Duration::from_secs(5)), STATE_TIME_MAX);
        drop(place.computing());
        assert_eq!(held.state_time(budget), Duration::ZERO, "the next call begins anew");
    }

    #[derive(Default)]
    struct Woken(AtomicBool);

    impl Wake for Woken {
        fn wake(self: Arc<Self>) {
            self.0.store(true, Ordering::Relaxed);
        }
    }

    /// An instance that computes forever, for `time` per poll.
    struct Looping<'a> {
        computing: Computing<'a>,
        clock: Arc<ManualClock>,
        time: Duration,
        woken: Arc<Woken>,
    }

    impl<'a> Looping<'a> {
        fn new(place: &'a mut Place, clock: &Arc<ManualClock>, time: Duration) -> Self {
            let computing = place.computing();
            Self { computing, clock: Arc::clone(clock), time, woken: Arc::default() }
        }

        /// Returns true if the instance got a core and computed.
        fn poll(&mut self) -> bool {
            self.woken.0.store(false, Ordering::Relaxed);
            let waker = Arc::clone(&self.woken).into();
            let mut computed = false;
            let work = pin!(poll_fn::<(), _>(|_| {
                computed = true;
                self.clock.advance(self.time);
                Poll::Pending
            }));
            assert!(self.computing.poll(&mut Context::from_waker(&waker), work).is_pending());
            computed
        }

        fn is_woken(&self) -> bool {
            self.woken.0.load(Ordering::Relaxed)
        }
    }

    fn hold(cores: &Arc<Cores>) -> Place {
        let mut place = cores.place();
        assert!(place.poll_core(&mut Context::from_waker(Waker::noop())).is_ready());
        place
    }

    fn give_back(place: Place) {
        drop(Core(&place.cores));
    }

    #[test]
    fn plugins_compute_on_no_more_than_the_allowed_cores() {
        let (cores, clock) = cores(2);
        let (first, second) = (hold(&cores), hold(&cores));
        let mut place = cores.place();
        let mut third = Looping::new(&mut place, &clock, SLICE);
        assert!(!third.poll());
        clock.advance(Duration::from_millis(7));
        assert_eq!(third.computing.waited(), Duration::from_millis(7));
        give_back(first);
        assert!(third.is_woken());
        assert!(third.poll());
        assert_eq!(third.computing.waited(), Duration::from_millis(7));
        assert_eq!((cores.waited(), third.computing.0.held.total()), (Duration::from_millis(7), SLICE));
        give_back(second);
        assert_eq!(cores.state().free, 2);
    }

    #[test]
    fn the_ticker_sleeps_only_while_no_core_is_held() {
        let (cores, _) = cores(2);
        let may_sleep = || cores.may_sleep(std::thread::current);
        assert!(may_sleep());
        let holder = hold(&cores);
        assert!(cores.state().ticker.is_none(), "it is woken");
        assert!(!may_sleep() && !may_sleep());
        give_back(holder);
        assert!(may_sleep());
        give_back(hold(&cores));
        assert!(!may_sleep() && may_sleep(), "short calls keep it awake for one more tick");
    }

    /// Symptom: on a busy machine, plugins crashed because they exceeded their time limit.
    #[test]
    fn time_in_which_the_thread_does_not_run_counts_as_waiting() {
        let (cores, clock) = cores(1);
        let mut place = cores.place();
        let held = place.held();
        let mut computing = place.computing();
        let work = pin!(async {
            clock.advance(SLICE);
            clock.advance_without_cpu(SLICE * 2);
            assert_eq!((held.total(), held.total_cpu()), (SLICE * 3, SLICE));
        });
        assert!(computing.poll(&mut Context::from_waker(Waker::noop()), work).is_ready());
        assert_eq!(computing.waited(), SLICE * 2);
        assert_eq!((held.total(), held.total_cpu()), (SLICE * 3, SLICE));
    }

    /// Otherwise an instance that computes without a pause would get the core again before any other instance was
    /// polled.
    #[test]
    fn a_returning_instance_queues_behind_waiting_ones() {
        let (cores, clock) = cores(1);
        let first = hold(&cores);
        let [mut other, mut greedy] = [cores.place(), cores.place()];
        let mut other = Looping::new(&mut other, &clock, SLICE);
        assert!(!other.poll());
        give_back(first);
        let mut greedy = Looping::new(&mut greedy, &clock, SLICE);
        assert!(!greedy.poll(), "the core is the other's, which did not look yet");
        assert!(other.is_woken() && !greedy.is_woken());
        assert!(other.poll());
        assert!(greedy.is_woken());
    }

    /// Symptom: a call that takes microseconds waited for each busy plugin of the node in turn.
    #[test]
    fn short_instances_go_first_but_do_not_starve_long_running_ones() {
        let (cores, clock) = cores(1);
        let mut places: Vec<_> = (0..7).map(|_| cores.place()).collect();
        let (last, places) = places.split_last_mut().unwrap();
        let mut long = Looping::new(last, &clock, SLICE);
        assert!(long.poll());
        let holder = hold(&cores);
        assert!(!long.poll());
        let mut shorts: Vec<_> =
            places.iter_mut().map(|place| Looping::new(place, &clock, SLICE / 10)).collect();
        assert!(!shorts.iter_mut().any(Looping::poll));
        give_back(holder);
        for turn in 1..=7 {
            if turn == LONG_EVERY {
                assert!(long.is_woken() && long.poll());
                continue;
            }
            let woken = shorts.iter().position(Looping::is_woken).unwrap();
            assert!(turn > LONG_EVERY || !long.is_woken());
            assert!(shorts.remove(woken).poll());
        }
        assert!(shorts.is_empty());
    }

    /// Symptom: busy plugins were queued with short ones, because the tick came a little early, or because they
    /// waited briefly now and then.
    #[test]
    fn an_instance_that_rests_less_than_it_computes_is_long_running() {
        let is_long = |computes: Duration, rests: Duration| {
            let (cores, clock) = cores(1);
            let mut place = cores.place();
            let mut looping = Looping::new(&mut place, &clock, computes);
            for _ in 0..100 {
                assert!(looping.poll());
                clock.advance(rests);
            }
            let holder = hold(&cores);
            assert!(!looping.poll());
            let is_long = !cores.state().long.is_empty();
            drop(looping);
            give_back(holder);
            is_long
        };
        assert!(is_long(SLICE / 2, SLICE / 4));
        assert!(is_long(SLICE * 2, Duration::from_micros(1)));
        assert!(!is_long(SLICE / 2, SLICE / 2));
        assert!(!is_long(SLICE * 10, SLICE * 10));
    }

    #[test]
    fn an_instance_that_is_dropped_while_queued_keeps_no_core() {
        let (cores, clock) = cores(1);
        let holder = hold(&cores);
        let mut place = cores.place();
        let mut queued = Looping::new(&mut place, &clock, SLICE);
        assert!(!queued.poll());
        drop(queued);
        assert!(cores.state().short.is_empty());
        let mut given = Looping::new(&mut place, &clock, SLICE);
        assert!(!given.poll());
        give_back(holder);
        assert_eq!(cores.state().free, 0);
        drop(given);
        assert_eq!(cores.state().free, 1);
    }
}
