//! Lets a test start threads on simulated machines, and cause faults.

use std::collections::BTreeMap;
use std::hash::Hasher as _;
use std::net::Ipv4Addr;
use std::sync::{Mutex, PoisonError};
use std::thread::{self, JoinHandle};
use std::time::Duration;

use rand::seq::IndexedRandom as _;

use crate::calls::release_reservations;
use crate::kernel::disk::{Disk, DiskFaults, ROOT};
use crate::kernel::file::{Content, File};
use crate::kernel::network::{Link, address_of};
use crate::kernel::threads::Timing;
use crate::kernel::{Kernel, MachineId};
use crate::turns::{self, CALLER, Caller, caller, with};

/// The hash and the counters of a simulation so far.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Summary {
    /// A hash of all messages and writes, with their times.
    pub hash: u64,
    /// How often each fault has had an effect, and what [`count`] was told.
    pub counts: BTreeMap<String, u64>,
}

/// Runs `test` on a machine of its own. The threads that remain when it returns never run again.
///
/// Some libraries take randomness from addresses or from counters of the process. So a seed is sure to repeat its history
/// only as the first simulation of a process whose addresses are not randomised.
pub fn simulate<T: Send>(seed: u64, timing: Timing, test: impl FnOnce() -> T + Send) -> T {
    static ONE_AT_A_TIME: Mutex<()> = Mutex::new(());
    let _turn = ONE_AT_A_TIME.lock().unwrap_or_else(PoisonError::into_inner);
    crate::places::forget_visits();
    let mut kernel = Kernel::new(seed, timing);
    let machine = kernel.add_machine(1);
    let thread = kernel.add_thread(machine);
    assert_eq!(kernel.next_thread(), thread);
    turns::replace_kernel(Some(kernel));
    let run = || {
        CALLER.set(Some(Caller { thread, machine }));
        let result = std::panic::catch_unwind(std::panic::AssertUnwindSafe(test));
        CALLER.set(None);
        result
    };
    // A new thread has not drawn the keys of its hash maps yet.
    let result = thread::scope(|scope| scope.spawn(run).join()).flatten();
    result.unwrap_or_else(|panic| std::panic::resume_unwind(panic))
}

/// Runs code that reaches the real machine, such as a write to a real file. No other thread runs meanwhile.
pub fn outside<T>(run: impl FnOnce() -> T) -> T {
    turns::outside(run)
}

/// Returns the monotonic clock. Unlike `Instant::now`, it changes nothing.
pub fn now() -> Duration {
    with(|kernel| kernel.now)
}

/// Moves all clocks, while no thread runs.
pub fn pass_time(time: Duration) {
    with(|kernel| kernel.now += time);
}

pub fn set_timing(timing: Timing) {
    with(|kernel| kernel.threads.timing = timing);
}

pub fn count(name: &str) {
    with(|kernel| kernel.count(name));
}

/// Returns the number of simulated calls so far.
pub fn calls() -> u64 {
    with(|kernel| kernel.threads.calls)
}

pub fn history() -> Summary {
    with(|kernel| Summary { hash: kernel.history.finish(), counts: kernel.counts.clone() })
}

/// A computer with one process, an address, a clock and a disk.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Machine(MachineId);

impl Machine {
    pub fn new(cores: usize) -> Self {
        Self(with(|kernel| kernel.add_machine(cores)))
    }

    /// Returns the machine of this thread, if it is simulated.
    pub fn current() -> Option<Self> {
        CALLER.get().map(|caller| Self(caller.machine))
    }

    pub fn address(self) -> Ipv4Addr {
        address_of(self.0)
    }

    /// Starts a thread, and turns the power on. Joining it panics if the machine was killed meanwhile.
    pub fn spawn<T: Send + 'static>(self, run: impl FnOnce() -> T + Send + 'static) -> JoinHandle<T> {
        with(|kernel| kernel.machines[self.0].has_power = true);
        let own = CALLER.replace(Some(Caller { machine: self.0, ..caller() }));
        let thread = thread::Builder::new().stack_size(16 << 20).spawn(run);
        CALLER.set(own);
        thread.expect("a simulated thread starts")
    }

    /// Ends all its threads where they are, like SIGKILL.
    pub fn kill(self) {
        assert_ne!(Some(self), Self::current(), "another machine must do that");
        turns::finish_computations(self.0);
        with(|kernel| kernel.kill(self.0));
        release_reservations(self.0);
    }

    /// Also loses or tears writes that are not synced, and closes no connection.
    pub fn cut_power(self) {
        assert_ne!(Some(self), Self::current(), "another machine must do that");
        turns::finish_computations(self.0);
        with(|kernel| kernel.cut_power(self.0));
        release_reservations(self.0);
    }

    /// Like SIGSTOP and SIGCONT.
    pub fn set_paused(self, is_paused: bool) {
        turns::finish_computations(self.0);
        with(|kernel| kernel.machines[self.0].is_paused = is_paused);
    }

    /// Gives a share of its threads no turn, each for a random time up to `longest`, as on a machine that swaps.
    pub fn starve_threads(self, share: f64, longest: Duration) {
        turns::finish_computations(self.0);
        with(|kernel| kernel.starve_threads(self.0, share, longest));
    }

    /// Lets the threads whose names begin like this get to each new work late, by up to that time. It outlasts the process.
    pub fn set_late_threads(self, late: Option<(&'static str, Duration)>) {
        with(|kernel| kernel.machines[self.0].late_threads = late);
    }

    /// Returns true if each of its threads waits for a message, for its own timer or for another thread. It has then done all
    /// that it can do by itself.
    pub fn is_at_rest(self) -> bool {
        with(|kernel| kernel.is_at_rest(self.0))
    }

    pub fn set_clock_error_ms(self, error_ms: i64) {
        with(|kernel| kernel.machines[self.0].clock_error_ms = error_ms);
    }

    /// Changes the way to another machine, but not the way back.
    pub fn set_link(self, to: Self, link: Link) {
        with(|kernel| kernel.network.links.insert((self.0, to.0), link));
    }

    pub fn reset_connections(self, to: Self) {
        with(|kernel| kernel.reset_connections(self.0, to.0));
    }

    fn on_disk<T>(self, run: impl FnOnce(&mut Disk) -> T) -> T {
        with(|kernel| run(&mut kernel.machines[self.0].disk))
    }

    pub fn change_disk(self, change: impl FnOnce(&mut DiskFaults)) {
        self.on_disk(|disk| change(&mut disk.faults));
    }

    /// Returns how many writes and syncs have failed since the last call.
    pub fn take_failed_writes(self) -> u64 {
        self.on_disk(|disk| std::mem::take(&mut disk.failed_writes))
    }

    pub fn has_failed_writes(self) -> bool {
        self.on_disk(|disk| disk.failed_writes > 0)
    }

    pub fn used_disk_bytes(self) -> u64 {
        self.on_disk(|disk| disk.used_bytes())
    }

    /// Adds a durable file, and the directories above it.
    pub fn add_file(self, path: &str, content: Content) {
        self.on_disk(|disk| {
            let (dirs, name) = path.rsplit_once('/').expect("the path is absolute");
            let mut above = ROOT;
            for dir in dirs.split('/').skip(1) {
                let entry = (above, dir.as_bytes().to_vec());
                let inode =
                    disk.inode(&entry).or_else(|_| disk.create(entry, None)).expect("it can be created");
                disk.sync_dir(std::mem::replace(&mut above, inode));
            }
            disk.create((above, name.into()), Some(File::with(content))).expect("the file is new");
            disk.sync_dir(above);
        });
    }

    /// Removes the files whose paths begin like this. The machine must have no process.
    pub fn remove_files(self, prefix: &str) {
        self.on_disk(|disk| {
            for (path, _) in
                disk.files_below(ROOT, "").into_iter().filter(|(path, _)| path.starts_with(prefix))
            {
                let entry = disk.entry(ROOT, path.as_bytes()).expect("it was listed");
                let dir = entry.0;
                disk.remove(entry, false).expect("it was listed");
                disk.sync_dir(dir);
            }
        });
    }

    /// Returns each file with its absolute path.
    pub fn files(self) -> Vec<(String, Content)> {
        self.on_disk(|disk| {
            let files = disk.files_below(ROOT, "").into_iter();
            files.filter_map(|(path, inode)| Some((path, disk.file(inode).ok()?.cached.clone()))).collect()
        })
    }

    /// Changes a byte in one of the files that `may_damage` accepts, and returns its path.
    pub fn damage_file(self, may_damage: impl Fn(&str) -> bool) -> Option<String> {
        with(|kernel| {
            let disk = &mut kernel.machines[self.0].disk;
            let files =
                Vec::from_iter(disk.files_below(ROOT, "").into_iter().filter(|(path, _)| may_damage(path)));
            let (path, inode) = files.choose(&mut kernel.random)?;
            disk.file(*inode).ok()?.damage(&mut kernel.random).then(|| path.clone())
        })
    }
}
