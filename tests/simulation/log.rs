//! The log of all machines, with simulated times. Each kind of line is also a counter, which shows the paths that a seed has reached.

use std::fmt;
use std::thread::{self, Thread};
use std::time::Duration;

use parking_lot::Mutex;
use rand::RngExt as _;
use simulated_machines::{Machine, count, now};
use tracing::field::{Field, Visit};
use tracing::{Event, Level, Subscriber};
use tracing_subscriber::fmt::format::Writer;
use tracing_subscriber::fmt::time::FormatTime;
use tracing_subscriber::layer::{Context, SubscriberExt as _};
use tracing_subscriber::{EnvFilter, Layer};

use crate::settings::random;

pub(crate) const DEFAULT_FILTER: &str = "info,openraft=off";
/// The length of a counter's name.
const NAME_CHARACTERS_MAX: usize = 100;

pub(crate) fn start(filter: &str) {
    let lines =
        tracing_subscriber::fmt::layer().with_ansi(false).with_timer(Place).with_writer(std::io::stderr);
    let subscriber = tracing_subscriber::registry().with(EnvFilter::new(filter)).with(Counter).with(lines);
    tracing::subscriber::set_global_default(subscriber).expect("a process runs one seed");
}

/// The simulated second, and the address of the machine.
struct Place;

impl FormatTime for Place {
    fn format_time(&self, out: &mut Writer<'_>) -> fmt::Result {
        Machine::current().map_or(Ok(()), |own| write!(out, "{:.4} {}", now().as_secs_f64(), own.address()))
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

struct Counter;

impl<S: Subscriber> Layer<S> for Counter {
    fn on_event(&self, event: &Event<'_>, _: Context<'_, S>) {
        let line = event.metadata();
        if *line.level() <= Level::INFO
            && !line.target().starts_with("simulation")
            && Machine::current().is_some()
        {
            let mut name = Name::default();
            event.record(&mut name);
            count(&format!("log: {}{}", name.start, name.code));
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
