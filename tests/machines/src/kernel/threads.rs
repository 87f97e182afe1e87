//! Decides which thread runs next, and wakes those that wait.

use std::collections::{BTreeMap, VecDeque};
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::AtomicU32;
use std::time::Duration;

use rand::RngExt as _;

use super::descriptors::Object;
use super::{Event, Kernel, MachineId};

/// Computing takes no time. Each call takes some, so that a loop that waits for the clock ends.
const CALL_TIME: Duration = Duration::from_micros(1);
/// A stall in rare code lasts long enough for other machines to act.
const RARE_STALL_MIN: Duration = Duration::from_millis(10);

/// An index of [`Threads::all`].
pub(crate) type ThreadId = usize;

/// How a simulation disturbs the order of its threads.
#[derive(Debug, Clone, Copy)]
pub struct Timing {
    /// The chance that a call gives the turn to another thread that can run.
    pub switch_chance: f64,
    /// The chance that a call stalls its thread, for up to `stall_max`.
    pub stall_chance: f64,
    /// The same between two calls, for some of the allocations.
    pub preemption_chance: f64,
    pub stall_max: Duration,
    /// The chance that an allocation in code that has seldom run stalls its thread, for up to `rare_stall_max`.
    pub rare_stall_chance: f64,
    /// The same for a call. Such code makes few calls, and most of them let another thread or machine act.
    pub rare_call_stall_chance: f64,
    pub rare_stall_max: Duration,
}

/// The event that a thread waits for.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Wait {
    Time,
    /// The end of a sync, or of a stall at a call.
    Delay,
    /// The end of a stall between two calls.
    Computing(MachineId),
    Futex(usize),
    End(ThreadId),
    Epoll(Object),
    /// Any change of a socket on this machine.
    Sockets(MachineId),
}

pub(crate) struct Threads {
    pub(crate) timing: Timing,
    all: Vec<Thread>,
    ready: Vec<ThreadId>,
    waiting: BTreeMap<Wait, VecDeque<ThreadId>>,
    /// The thread of the system that has just ended, and that the next one must join.
    pub(crate) ended: Option<libc::pthread_t>,
    pub(crate) calls: u64,
}

pub(crate) struct Thread {
    pub(crate) machine: MachineId,
    pub(crate) name: Vec<u8>,
    /// Is 1 from the moment at which it gets the turn until it has woken up.
    pub(crate) turn: Arc<AtomicU32>,
    pub(crate) has_ended: bool,
    pub(crate) has_timed_out: bool,
    /// True while it stands between two calls.
    pub(crate) is_computing: bool,
    pub(crate) cpu_time: Duration,
    /// Since its last other call.
    pub(crate) clock_reads: u32,
    /// An address in the stack on which it has waited last.
    pub(crate) stack: usize,
    starves_until: Duration,
    wait: Option<Wait>,
    timeout: Option<(Duration, u64)>,
}

impl Threads {
    pub(super) fn new(timing: Timing) -> Self {
        Self { timing, all: Vec::new(), ready: Vec::new(), waiting: BTreeMap::new(), ended: None, calls: 0 }
    }
}

impl Kernel {
    pub(crate) fn thread(&mut self, id: ThreadId) -> &mut Thread {
        &mut self.threads.all[id]
    }

    pub(crate) fn has_stack_in(&self, addresses: &Range<usize>) -> bool {
        self.threads.all.iter().any(|thread| addresses.contains(&thread.stack))
    }

    /// Adds a thread that can run.
    pub(crate) fn add_thread(&mut self, machine: MachineId) -> ThreadId {
        self.threads.all.push(Thread {
            machine,
            name: Vec::new(),
            turn: Arc::default(),
            has_ended: false,
            has_timed_out: false,
            is_computing: false,
            cpu_time: Duration::ZERO,
            clock_reads: 0,
            stack: 0,
            starves_until: Duration::ZERO,
            wait: None,
            timeout: None,
        });
        self.threads.ready.push(self.threads.all.len() - 1);
        self.threads.all.len() - 1
    }

    pub(crate) fn charge(&mut self, id: ThreadId) {
        self.now += CALL_TIME;
        self.threads.calls += 1;
        self.thread(id).cpu_time += CALL_TIME;
    }

    /// Returns the time for which a call gives its turn away, if it does.
    pub(crate) fn interruption(&mut self, is_rare: bool) -> Option<Duration> {
        let Timing { switch_chance, stall_chance, stall_max, rare_call_stall_chance, rare_stall_max, .. } =
            self.threads.timing;
        if is_rare && self.random.random_bool(rare_call_stall_chance) {
            self.count("thread: stalled at a rare call");
            return Some(self.time_between(RARE_STALL_MIN, rare_stall_max));
        }
        if self.random.random_bool(stall_chance) {
            return Some(self.some_time(stall_max));
        }
        self.run_due_events();
        (!self.threads.ready.is_empty() && self.random.random_bool(switch_chance)).then_some(Duration::ZERO)
    }

    pub(crate) fn interruption_of_computation(&mut self, id: ThreadId, is_rare: bool) -> Option<Duration> {
        let (timing, machine) = (self.threads.timing, self.thread(id).machine);
        if !self.machines[machine].is_interruptible {
            return None;
        }
        let time = if is_rare && self.random.random_bool(timing.rare_stall_chance) {
            self.count("thread: stalled in rare code");
            self.time_between(RARE_STALL_MIN, timing.rare_stall_max)
        } else if self.random.random_bool(timing.preemption_chance) {
            self.some_time(timing.stall_max)
        } else {
            return None;
        };
        self.thread(id).is_computing = true;
        Some(time)
    }

    /// Gives a share of a machine's threads no turn, each for a random time up to `longest`.
    pub(crate) fn starve_threads(&mut self, machine: MachineId, share: f64, longest: Duration) {
        for id in 0..self.threads.all.len() {
            let Thread { machine: own, has_ended, .. } = *self.thread(id);
            if own == machine && !has_ended && self.random.random_bool(share) {
                self.starve(id, longest);
            }
        }
    }

    fn starve(&mut self, id: ThreadId, longest: Duration) {
        let until = self.thread(id).starves_until.max(self.now + longest.mul_f64(self.random.random()));
        self.thread(id).starves_until = until;
        self.schedule(until, Event::Nothing);
    }

    pub(crate) fn is_at_rest(&self, machine: MachineId) -> bool {
        // An interrupted computation on any machine may hold a lock that all machines share.
        let is_busy = |thread: &Thread| {
            thread.is_computing
                || (thread.machine == machine && matches!(thread.wait, None | Some(Wait::Delay)))
        };
        !self.machines[machine].is_paused && !self.threads.all.iter().any(|of| !of.has_ended && is_busy(of))
    }

    /// Returns false if the machine has no interrupted computation.
    pub(crate) fn wake_computations(&mut self, machine: MachineId) -> bool {
        self.wake(Wait::Computing(machine), usize::MAX);
        self.threads.all.iter().any(|thread| thread.machine == machine && thread.is_computing)
    }

    pub(crate) fn begin_wait(&mut self, id: ThreadId, wait: Wait, deadline: Option<Duration>) {
        if !matches!(wait, Wait::Time | Wait::Delay) {
            self.threads.waiting.entry(wait).or_default().push_back(id);
        }
        let timeout = deadline.map(|deadline| self.schedule(deadline, Event::Timeout(id)));
        let thread = self.thread(id);
        (thread.wait, thread.timeout, thread.has_timed_out) = (Some(wait), timeout, false);
    }

    fn end_wait(&mut self, id: ThreadId) {
        if let Some(timeout) = self.thread(id).timeout.take() {
            self.events.remove(&timeout);
        }
        if let Some(wait) = self.thread(id).wait.take()
            && let Some(others) = self.threads.waiting.get_mut(&wait)
        {
            others.retain(|other| *other != id);
            if others.is_empty() {
                self.threads.waiting.remove(&wait);
            }
        }
    }

    /// Wakes the threads that have waited longest, and returns how many.
    pub(crate) fn wake(&mut self, wait: Wait, at_most: usize) -> usize {
        let mut woken = 0;
        while woken < at_most
            && let Some(&id) = self.threads.waiting.get(&wait).and_then(VecDeque::front)
        {
            self.end_wait(id);
            self.threads.ready.push(id);
            let machine = self.thread(id).machine;
            if let (Wait::Futex(_), Some((name, longest))) = (wait, self.machines[machine].late_threads)
                && self.thread(id).name.starts_with(name.as_bytes())
            {
                self.count("thread: woke late");
                self.starve(id, longest);
            }
            woken += 1;
        }
        woken
    }

    pub(super) fn time_out(&mut self, id: ThreadId) {
        self.end_wait(id);
        self.thread(id).has_timed_out = true;
        self.threads.ready.push(id);
    }

    pub(crate) fn end_thread(&mut self, id: ThreadId) {
        self.end_wait(id);
        self.threads.ready.retain(|other| *other != id);
        self.thread(id).has_ended = true;
        self.wake(Wait::End(id), usize::MAX);
    }

    /// These threads never get a turn again, so they run no destructor.
    pub(super) fn end_threads(&mut self, machine: MachineId) {
        for id in 0..self.threads.all.len() {
            if self.thread(id).machine == machine && !self.thread(id).has_ended {
                self.end_thread(id);
            }
        }
    }

    /// Chooses the thread that gets the turn, and lets time pass until one can run.
    pub(crate) fn next_thread(&mut self) -> ThreadId {
        loop {
            self.run_due_events();
            let Threads { all, ready, .. } = &mut self.threads;
            let can_run = |at: &usize| {
                let thread = &all[ready[*at]];
                !self.machines[thread.machine].is_paused && thread.starves_until <= self.now
            };
            let count = (0..ready.len()).filter(can_run).count();
            if count > 0 {
                let chosen = (0..ready.len()).filter(can_run).nth(self.random.random_range(0..count));
                return ready.swap_remove(chosen.expect("it was counted"));
            }
            let ((at, _), _) = self.events.first_key_value().expect("all threads wait for each other");
            self.now = *at;
        }
    }
}
