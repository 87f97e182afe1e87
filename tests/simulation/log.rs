//! The log of all machines, with simulated times. Each kind of line is also a counter, which shows the paths that a seed has reached.

use std::fmt;

use simulated_machines::{Machine, count, now};
use tracing::field::{Field, Visit};
use tracing::{Event, Level, Subscriber};
use tracing_subscriber::fmt::format::Writer;
use tracing_subscriber::fmt::time::FormatTime;
use tracing_subscriber::layer::{Context, SubscriberExt as _};
use tracing_subscriber::{EnvFilter, Layer};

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
