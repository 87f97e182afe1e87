//! The commands. Each seed gets a process of its own, because libraries keep counters and random seeds in globals.

use std::collections::BTreeMap;
use std::io;
use std::ops::Range;
use std::os::unix::process::CommandExt as _;
use std::process::{Command, ExitCode, Stdio};
use std::sync::Mutex;
use std::thread;

use clap::Parser;
use rustix::process::{Resource, Rlimit, setrlimit};
use rustix::time::{ClockId, clock_gettime};
use serde::{Deserialize, Serialize};

use crate::settings::Settings;
use crate::{log, pipeline, story};

/// `cargo test` runs these twice.
const TESTED_SEEDS: Range<u64> = 0..4;
/// A seed that takes more CPU time than this has a loop that makes no call.
const CPU_SECONDS_MAX: u64 = 900;
/// Keeps freed memory in the process, and small blocks in their threads.
const FAST_MALLOC: &str = "glibc.malloc.tcache_count=256:glibc.malloc.trim_threshold=1073741824:\
                           glibc.malloc.mmap_threshold=33554432";
const COMMAND: &str = "cargo run --example simulation --";

#[derive(Parser)]
#[command(name = "simulation")]
enum Arguments {
    /// Runs seeds, one on each core
    Run {
        #[arg(long, default_value_t = 0)]
        first: u64,
        #[arg(long, default_value_t = 100)]
        seeds: u64,
        /// Runs each seed twice, and compares its histories
        #[arg(long)]
        twice: bool,
        /// Stops at the first seed that fails
        #[arg(long)]
        fail_fast: bool,
        /// Begins no further seed after this time
        #[arg(long)]
        seconds: Option<i64>,
        /// Skips the seeds whose settings lack this text. `replay` prints the settings first
        #[arg(long)]
        with: Vec<String>,
    },
    /// Runs one seed, and prints its log
    Replay {
        seed: u64,
        /// A filter like that of `MILLSTREAM_LOG`
        #[arg(long, default_value = log::DEFAULT_FILTER)]
        log: String,
    },
    /// Runs a seed in this process. Its log goes to stderr
    #[command(hide = true)]
    Seed { seed: u64, log: String },
}

/// The outcome of a seed, which its process prints at its end.
#[derive(Serialize, Deserialize, Default)]
pub(crate) struct Report {
    pub(crate) failure: Option<String>,
    pub(crate) hash: u64,
    pub(crate) counts: BTreeMap<String, u64>,
    /// Without the weeks that pass at once.
    pub(crate) simulated_seconds: f64,
    cpu_seconds: f64,
}

impl Report {
    /// Prints the report, and ends the process with all its simulated threads.
    #[expect(unsafe_code, reason = "`exit` would run destructors beside the threads that remain")]
    pub(crate) fn exit(mut self) -> ! {
        let cpu = clock_gettime(ClockId::ProcessCPUTime);
        self.cpu_seconds = cpu.tv_sec as f64 + cpu.tv_nsec as f64 / 1e9;
        println!("{}", serde_json::to_string(&self).expect("it has only plain values"));
        // SAFETY: the call takes no pointers.
        unsafe { libc::_exit(0) }
    }
}

#[derive(Default)]
struct Totals {
    seeds: u64,
    failures: u64,
    simulated_seconds: f64,
    cpu_seconds: f64,
    /// How often something has happened, and in how many seeds.
    counts: BTreeMap<String, (u64, u64)>,
}

pub(crate) fn main() -> ExitCode {
    let words = Vec::from_iter(std::env::args().skip(1));
    let is_command = words.first().is_some_and(|first| ["run", "replay", "seed", "help"].contains(&&**first));
    match is_command.then(Arguments::parse) {
        Some(Arguments::Seed { seed, log }) => story::run(seed, &log),
        Some(Arguments::Replay { seed, log }) => replay(seed, &log),
        Some(Arguments::Run { first, seeds, twice, fail_fast, seconds, with }) => {
            let second = || clock_gettime(ClockId::Monotonic).tv_sec;
            let end = seconds.map_or(i64::MAX, |seconds| second() + seconds);
            let is_wanted = |seed: &u64| {
                let settings = format!("{:?}", Settings::of(*seed));
                with.iter().all(|text| settings.contains(text))
            };
            let totals = run(
                (first..first + seeds).filter(is_wanted).take_while(|_| second() < end),
                twice,
                fail_fast,
            );
            println!("{:>9} {:>6}  what was reached", "times", "seeds");
            totals.counts.iter().for_each(|(name, (times, seeds))| println!("{times:9} {seeds:6}  {name}"));
            totals.conclude()
        }
        // These are the flags and filters of `cargo test`.
        None if is_chosen(&words) => run(TESTED_SEEDS, true, false).conclude(),
        None => ExitCode::SUCCESS,
    }
}

fn is_chosen(words: &[String]) -> bool {
    let mut filters = words.iter().take_while(|word| !word.starts_with('-')).peekable();
    let has_flag = |flag: &str| words.iter().any(|word| word == flag);
    !has_flag("--list")
        && !has_flag("--ignored")
        && (filters.peek().is_none() || filters.any(|of| of == "simulation"))
}

fn replay(seed: u64, filter: &str) -> ExitCode {
    pipeline::compile_plugins();
    let report = run_seed(seed, filter, 0, Stdio::inherit());
    println!(
        "seed {seed} has the history {:016x}: {}",
        report.hash,
        report.failure.as_deref().unwrap_or("it passes")
    );
    ExitCode::from(u8::from(report.failure.is_some()))
}

fn run(seeds: impl Iterator<Item = u64> + Send, twice: bool, fail_fast: bool) -> Totals {
    pipeline::compile_plugins();
    let (seeds, totals) = (Mutex::new(seeds), Mutex::new(Totals::default()));
    let next = || seeds.lock().expect("no thread panics").next();
    let work = |core| {
        while let Some(seed) = next() {
            let once = || run_seed(seed, log::DEFAULT_FILTER, core, Stdio::null());
            let mut report = once();
            if twice && once().hash != report.hash {
                report.failure.get_or_insert_with(|| "two runs have different histories".to_owned());
            }
            let mut totals = totals.lock().expect("no thread panics");
            totals.add(seed, report);
            if fail_fast && totals.failures > 0 {
                return;
            }
        }
    };
    let cores = thread::available_parallelism().map_or(1, usize::from);
    thread::scope(|scope| (0..cores).for_each(|core| drop(scope.spawn(move || work(core)))));
    totals.into_inner().expect("no thread panics")
}

#[expect(unsafe_code, reason = "the settings must be made between fork and exec")]
fn run_seed(seed: u64, filter: &str, core: usize, log: Stdio) -> Report {
    let mut command = Command::new("/proc/self/exe");
    // Arguments of one length, and one heap for all threads, give the same addresses in each run.
    command
        .args(["seed", &format!("{seed:020}"), filter])
        .env_clear()
        .env("MALLOC_ARENA_MAX", "1")
        .env("GLIBC_TUNABLES", FAST_MALLOC)
        .stderr(log);
    // SAFETY: the function makes only calls of the system, and allocates nothing.
    let output =
        unsafe { command.pre_exec(move || prepare_process(core)) }.output().expect("this program starts");
    let crashed =
        || Report { failure: Some(format!("its process ended with {}", output.status)), ..Report::default() };
    serde_json::from_slice(&output.stdout).unwrap_or_else(|_| crashed())
}

/// Keeps the threads on the allowed core with this index, which makes their turns cheaper.
#[expect(unsafe_code, reason = "rustix has no `personality`")]
fn prepare_process(core: usize) -> io::Result<()> {
    setrlimit(Resource::Cpu, Rlimit { current: Some(CPU_SECONDS_MAX), maximum: Some(CPU_SECONDS_MAX) })?;
    // SAFETY: the calls get a set of the size that they are told.
    unsafe {
        let (mut set, size): (libc::cpu_set_t, _) = (std::mem::zeroed(), size_of::<libc::cpu_set_t>());
        libc::sched_getaffinity(0, size, &raw mut set);
        if let Some(own) = (0..8 * size).filter(|cpu| libc::CPU_ISSET(*cpu, &set)).nth(core) {
            libc::CPU_ZERO(&mut set);
            libc::CPU_SET(own, &mut set);
            libc::sched_setaffinity(0, size, &raw const set);
        }
        // foldhash and parking_lot take randomness from addresses. If a container forbids this, `--twice` shows it.
        libc::personality(libc::ADDR_NO_RANDOMIZE as libc::c_ulong);
    }
    Ok(())
}

impl Totals {
    fn add(&mut self, seed: u64, report: Report) {
        if let Some(failure) = &report.failure {
            println!("seed {seed} fails: {failure}\n    {COMMAND} replay {seed}");
            self.failures += 1;
        }
        self.seeds += 1;
        self.simulated_seconds += report.simulated_seconds;
        self.cpu_seconds += report.cpu_seconds;
        for (name, times) in report.counts {
            let total = self.counts.entry(name).or_default();
            *total = (total.0 + times, total.1 + 1);
        }
    }

    fn conclude(&self) -> ExitCode {
        let Self { seeds, failures, simulated_seconds, cpu_seconds, .. } = self;
        let speed = simulated_seconds / cpu_seconds;
        println!(
            "{failures} of {seeds} seeds failed. {simulated_seconds:.0} simulated seconds took {cpu_seconds:.0} s of CPU \
             time: {speed:.1} in each"
        );
        ExitCode::from(u8::from(*failures > 0))
    }
}
