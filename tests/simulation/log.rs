//! The log of all machines, with simulated times. Each kind of line is also a counter, which shows the paths that a seed has reached.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Mutex;

use simulated_machines::{Machine, count, now, outside};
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
    let subscriber =
        tracing_subscriber::registry().with(EnvFilter::new(filter)).with(Counter::default()).with(lines);
    tracing::subscriber::set_global_default(subscriber).expect("a process runs one seed");
}

/// The simulated second, and the address of the machine.
struct Place;

impl FormatTime for Place {
    fn format_time(&self, out: &mut Writer<'_>) -> fmt::Result {
        Machine::current().map_or(Ok(()), |own| write!(out, "{:.4} {}", now().as_secs_f64(), own.address()))
    }
}

/// The name of each line's counter, by its file and line.
#[derive(Default)]
struct Counter(Mutex<BTreeMap<&'static str, String>>);

impl<S: Subscriber> Layer<S> for Counter {
    fn on_event(&self, event: &Event<'_>, _: Context<'_, S>) {
        let line = event.metadata();
        if *line.level() > Level::INFO
            || line.target().starts_with("simulation")
            || Machine::current().is_none()
        {
            return;
        }
        let name = outside(|| {
            let mut names = self.0.lock().expect("a panic ends the process");
            names.entry(line.name()).or_insert_with(|| name_of(event)).clone()
        });
        count(&name);
    }
}

/// Returns the message up to its first part that may vary.
fn name_of(event: &Event<'_>) -> String {
    let mut message = Message(String::new());
    event.record(&mut message);
    let constant = message.0.chars().take_while(|of| !of.is_ascii_digit() && !":\"/".contains(*of));
    let constant = String::from_iter(constant.take(NAME_CHARACTERS_MAX));
    // The random id of a cluster follows these words.
    let end = constant.find("joining cluster ").map_or(constant.len(), |at| at + "joining cluster".len());
    format!("log: {}", constant[..end].trim_end())
}

struct Message(String);

impl Visit for Message {
    fn record_debug(&mut self, field: &Field, value: &dyn fmt::Debug) {
        if field.name() == "message" {
            self.0 = format!("{value:?}");
        }
    }
}
