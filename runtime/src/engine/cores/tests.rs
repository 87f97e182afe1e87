//! The sharing of cores, with a clock that the tests advance.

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
    assert_eq!(held.state_time(budget), Duration::ZERO, "the next call starts over");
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
    drop(Core { cores: &place.cores, is_spare: false });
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
    assert_eq!(cores.state.lock().free, 2);
}

#[test]
fn only_short_calls_of_an_instance_that_ends_its_calls_take_the_spare_core() {
    let (cores, clock) = cores(1);
    cores.add_spare();
    let (mut proven, mut new) = (cores.place(), cores.place());
    for _ in 0..SPARE_AFTER_CALLS {
        let mut context = Context::from_waker(Waker::noop());
        assert!(proven.computing().poll(&mut context, pin!(std::future::ready(()))).is_ready());
    }
    let holder = hold(&cores);
    assert!(!Looping::new(&mut new, &clock, SLICE).poll());
    let mut call = Looping::new(&mut proven, &clock, SPARE_CALL_TIME_MAX / 2);
    assert_eq!([call.poll(), call.poll(), call.poll()], [true, true, false]);
    drop(call);
    assert!(Looping::new(&mut proven, &clock, SLICE).poll(), "the next call starts over");
    give_back(holder);
    assert_eq!(cores.state.lock().free, 1);
}

#[test]
fn the_ticker_sleeps_only_while_no_core_is_held() {
    let (cores, _) = cores(2);
    let may_sleep = || cores.may_sleep(std::thread::current);
    assert!(may_sleep());
    let holder = hold(&cores);
    assert!(cores.state.lock().ticker.is_none(), "it is woken");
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
    let mut shorts: Vec<_> = places.iter_mut().map(|place| Looping::new(place, &clock, SLICE / 10)).collect();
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
        let is_long = !cores.state.lock().long.is_empty();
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
    assert!(cores.state.lock().short.is_empty());
    let mut given = Looping::new(&mut place, &clock, SLICE);
    assert!(!given.poll());
    give_back(holder);
    assert_eq!(cores.state.lock().free, 0);
    drop(given);
    assert_eq!(cores.state.lock().free, 1);
}
