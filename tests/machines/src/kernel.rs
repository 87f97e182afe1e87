//! The state of all simulated machines. Only the thread that has the turn uses it.

pub(crate) mod descriptors;
pub(crate) mod disk;
pub(crate) mod epoll;
pub(crate) mod file;
pub(crate) mod files;
pub(crate) mod network;
pub(crate) mod sockets;
pub(crate) mod threads;

use std::collections::BTreeMap;
use std::hash::{DefaultHasher, Hash};
use std::time::Duration;

use rand::rngs::SmallRng;
use rand::{RngExt as _, SeedableRng as _};

use self::descriptors::{Descriptors, Object};
use self::disk::Disk;
use self::network::Network;
use self::threads::{ThreadId, Threads, Timing};

/// The wall clock at the start: 2027-01-01.
const START: Duration = Duration::from_secs(1_798_761_600);

pub(crate) type Errno = i32;
pub(crate) type Result<T> = std::result::Result<T, Errno>;
/// An index of [`Kernel::machines`].
pub(crate) type MachineId = usize;

pub(crate) struct Kernel {
    /// The monotonic clock of all machines.
    pub(crate) now: Duration,
    pub(crate) random: SmallRng,
    pub(crate) machines: Vec<MachineState>,
    pub(crate) threads: Threads,
    pub(crate) descriptors: Descriptors,
    pub(crate) network: Network,
    /// The number keeps events of one time in their order.
    events: BTreeMap<(Duration, u64), Event>,
    events_made: u64,
    /// A hash of each message and write, with its time.
    pub(crate) history: DefaultHasher,
    pub(crate) counts: BTreeMap<String, u64>,
}

pub(crate) struct MachineState {
    pub(crate) has_power: bool,
    /// Its threads get no turn, as after SIGSTOP.
    pub(crate) is_paused: bool,
    /// False while its threads must reach their next calls.
    pub(crate) is_interruptible: bool,
    /// The beginning of the names of the threads that wake late, and their longest delay.
    pub(crate) late_threads: Option<(&'static str, Duration)>,
    pub(crate) clock_error_ms: i64,
    pub(crate) cores: usize,
    pub(crate) disk: Disk,
    /// The lengths of its large reservations of address space, by their addresses.
    pub(crate) reservations: BTreeMap<usize, usize>,
}

pub(crate) enum Event {
    /// Ends the wait of a thread.
    Timeout(ThreadId),
    /// Delivers the next segment that a socket has sent.
    Deliver(Object),
    /// Checks if the peer of a socket still exists.
    Keepalive(Object),
    /// Only keeps the clock from jumping over its time.
    Nothing,
}

impl Kernel {
    pub(crate) fn new(seed: u64, timing: Timing) -> Self {
        Self {
            // Some programs subtract from their first instant.
            now: Duration::from_secs(3600),
            random: SmallRng::seed_from_u64(seed),
            machines: Vec::new(),
            threads: Threads::new(timing),
            descriptors: Descriptors::default(),
            network: Network::default(),
            events: BTreeMap::new(),
            events_made: 0,
            history: DefaultHasher::new(),
            counts: BTreeMap::new(),
        }
    }

    pub(crate) fn add_machine(&mut self, cores: usize) -> MachineId {
        let (disk, reservations) = Default::default();
        self.machines.push(MachineState {
            has_power: true,
            is_paused: false,
            is_interruptible: true,
            late_threads: None,
            clock_error_ms: 0,
            cores,
            disk,
            reservations,
        });
        self.machines.len() - 1
    }

    /// Returns the time since the Unix epoch, as the clock of a machine shows it.
    pub(crate) fn wall(&self, machine: MachineId) -> Duration {
        let error_ms = self.machines[machine].clock_error_ms;
        let error = Duration::from_millis(error_ms.unsigned_abs());
        if error_ms < 0 { START + self.now - error } else { START + self.now + error }
    }

    /// Returns the key with which the event can be cancelled.
    fn schedule(&mut self, at: Duration, event: Event) -> (Duration, u64) {
        self.events_made += 1;
        self.events.insert((at, self.events_made), event);
        (at, self.events_made)
    }

    fn run_due_events(&mut self) {
        while let Some(due) = self.events.first_entry().filter(|first| first.key().0 <= self.now) {
            match due.remove() {
                Event::Timeout(thread) => self.time_out(thread),
                Event::Deliver(socket) => self.deliver(socket),
                Event::Keepalive(socket) => self.keep_alive(socket),
                Event::Nothing => {}
            }
        }
    }

    /// Returns a time up to `longest`. Each order of magnitude from 10 µs on is as likely as the others.
    pub(crate) fn some_time(&mut self, longest: Duration) -> Duration {
        self.time_between(Duration::from_micros(10).min(longest), longest)
    }

    fn time_between(&mut self, shortest: Duration, longest: Duration) -> Duration {
        if shortest == longest {
            return longest;
        }
        shortest.mul_f64(longest.div_duration_f64(shortest).powf(self.random.random()))
    }

    fn note(&mut self, what: impl Hash) {
        (self.now, what).hash(&mut self.history);
    }

    pub(crate) fn count(&mut self, name: &str) {
        *self.counts.entry(name.to_owned()).or_default() += 1;
    }

    /// Ends the process of a machine. The system closes its sockets, and keeps what it has written.
    pub(crate) fn kill(&mut self, machine: MachineId) {
        self.end_threads(machine);
        self.close_all(machine);
        self.machines[machine].is_paused = false;
    }

    /// The peers of its sockets get no answer, and its disk loses some of what is not synced.
    pub(crate) fn cut_power(&mut self, machine: MachineId) {
        self.kill(machine);
        self.forget_segments_of(machine);
        self.machines[machine].has_power = false;
        for loss in self.machines[machine].disk.lose_power(&mut self.random) {
            self.count(loss);
        }
    }
}
