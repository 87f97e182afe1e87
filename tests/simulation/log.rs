//! The log of all machines, with simulated times. Each kind of line is also a counter, which shows the paths that a seed has reached.

use std::collections::BTreeMap;
use std::fmt;
use std::thread::{self, Thread};
use std::time::Duration;

use parking_lot::Mutex;
use rand::RngExt as _;
use simulated_machines::{Machine, count, now, outside};
use tracing::field::{Field, Visit};
use tracing::{Event, Level, Subscriber};
use tracing_subscriber::layer::{Context, SubscriberExt as _};
use tracing_subscriber::{EnvFilter, Layer};

use crate::settings::random;

pub(crate) const DEFAULT_FILTER: &str = "info,openraft=off";
/// The length of a counter's name.
const NAME_CHARACTERS_MAX: usize = 100;

/// The filter decides only what is printed. The counters always see the same lines, because faults follow them.
pub(crate) fn start(filter: &str) {
    let layers = Counter
        .with_filter(EnvFilter::new(DEFAULT_FILTER))
        .and_then(Printer.with_filter(EnvFilter::new(filter)));
    let subscriber = tracing_subscriber::registry().with(layers);
    tracing::subscriber::set_global_default(subscriber).expect("a process runs one seed");
}

/// Prints each line with the simulated second and its machine. That must not count as a call or an allocation of the node.
struct Printer;

impl<S: Subscriber> Layer<S> for Printer {
    fn on_event(&self, event: &Event<'_>, _: Context<'_, S>) {
        let Some(machine) = Machine::current() else { return };
        let (second, of) = (now().as_secs_f64(), event.metadata());
        outside(|| {
            let mut line = format!("{second:.4} {} {:>5} {}:", machine.address(), of.level(), of.target());
            event.record(&mut |field: &Field, value: &dyn fmt::Debug| {
                line += &match field.name() {
                    "message" => format!(" {value:?}"),
                    name => format!(" {name}={value:?}"),
                };
            });
            line.push('\n');
            eprint!("{line}");
        });
    }
}

/// The thread that waits for a line, and the machine that has written one.
static WAIT: Mutex<(Option<Thread>, Option<Machine>)> = Mutex::new((None, None));

/// Returns just after some line of a node, with its machine.
pub(crate) fn wait_for_line(time_max: Duration) -> Option<Machine> {
    let waiting = thread::current();
    *WAIT.lock() = (Some(waiting), None);
    thread::park_timeout(time_max);
    std::mem::take(&mut *WAIT.lock()).1
}

fn end_wait() {
    // No call may come while the lock is held, because the machine could be killed there.
    let is_awaited = WAIT.lock().0.is_some();
    let is_chosen = is_awaited && random().random_bool(0.3);
    let waiting = WAIT.lock().0.take_if(|_| is_chosen);
    if let Some(waiting) = waiting {
        WAIT.lock().1 = Machine::current();
        waiting.unpark();
    }
}

/// The thread that each line of a machine wakes.
static READERS: Mutex<BTreeMap<Machine, Thread>> = Mutex::new(BTreeMap::new());

/// From now on, each line of the machine unparks this thread.
pub(crate) fn wake_at_lines_of(machine: Machine) {
    let reader = thread::current();
    outside(|| READERS.lock().insert(machine, reader));
}

fn wake_reader(machine: Machine) {
    outside(|| READERS.lock().get(&machine).cloned()).iter().for_each(Thread::unpark);
}

struct Counter;

impl<S: Subscriber> Layer<S> for Counter {
    fn on_event(&self, event: &Event<'_>, _: Context<'_, S>) {
        let line = event.metadata();
        if *line.level() <= Level::INFO
            && !line.target().starts_with("simulation")
            && let Some(machine) = Machine::current()
        {
            let mut name = Name::default();
            event.record(&mut name);
            count(&format!("log: {}{}", name.start, name.code));
            wake_reader(machine);
            end_wait();
        }
    }
}

#[derive(Default)]
struct Name {
    /// The message up to its first part that may vary.
    start: String,
    /// Kafka's name of its error, like ` (NOT_COORDINATOR)`.
    code: String,
}

impl Visit for Name {
    fn record_debug(&mut self, field: &Field, value: &dyn fmt::Debug) {
        if field.name() == "message" {
            let message = format!("{value:?}");
            // The random id of a cluster follows these words.
            let message = if message.starts_with("joining cluster") { "joining cluster" } else { &message };
            let start = message.chars().take_while(|of| !of.is_ascii_digit() && !":\"/".contains(*of));
            self.start = String::from_iter(start.take(NAME_CHARACTERS_MAX)).trim_end().to_owned();
        } else if field.name() == "error" {
            let error = format!("{value:?}");
            let is_code = |word: &&str| {
                word.contains('_') && word.bytes().all(|of| of.is_ascii_uppercase() || of == b'_')
            };
            self.code =
                error.split([' ', ':']).find(is_code).map(|code| format!(" ({code})")).unwrap_or_default();
        }
    }
}
