//! `millstream top`: shows the activity of pipelines, stages and plugins, one frame after another.
//!
//! The node only counts. Rates are the differences between two answers of `/v1/status`.

mod frame;
mod rows;
mod screen;
mod status;

use std::io::IsTerminal as _;
use std::time::Duration;

use clap::Args;
use millstream_api::route;

use self::frame::{Frame, Style};
use self::rows::Rows;
use self::screen::Screen;
use self::status::Sample;
use crate::admin::client::{AdminClient, AdminConnection};
use crate::input::units;
use crate::terminal::clock::Stopwatch;
use crate::terminal::failure::Failure;
use crate::terminal::interrupt::Interrupt;
use crate::terminal::output::Output;

/// How long a node may take to answer. After that, the screen says that it does not answer.
const ANSWER_TIME_MAX: Duration = Duration::from_secs(5);
/// Time between two checks for keys and signals.
const POLL: Duration = Duration::from_millis(50);
/// With a shorter interval, answering would keep the node busy.
const INTERVAL_MIN: Duration = Duration::from_millis(100);
const INTERVAL_MAX: Duration = Duration::from_secs(3600);

#[derive(Debug, Args)]
pub(crate) struct TopArgs {
    #[command(flatten)]
    connection: AdminConnection,

    /// Time between two frames, like 500ms or in seconds
    #[arg(long, short, value_name = "TIME", default_value = "1", value_parser = interval)]
    interval: Duration,

    /// Print the frame of one interval, and end
    #[arg(long)]
    once: bool,
}

fn interval(text: &str) -> Result<Duration, String> {
    units::seconds(text).ok().filter(|interval| (INTERVAL_MIN..=INTERVAL_MAX).contains(interval)).ok_or_else(
        || format!("write a time from {}s to {}s", INTERVAL_MIN.as_secs_f64(), INTERVAL_MAX.as_secs()),
    )
}

pub(crate) fn run(args: &TopArgs, output: &mut Output) -> Result<(), Failure> {
    let interrupt = Interrupt::watch().map_err(Failure::Signals)?;
    let client = AdminClient::with_timeout(&args.connection, ANSWER_TIME_MAX);
    let mut samples = Samples { client: &client, watch: Stopwatch::start(), last: None };
    if args.once {
        samples.take()?;
        wait(args.interval, &interrupt);
        return print(&samples.take()?, output);
    }
    let is_terminal = std::io::stdout().is_terminal() && std::io::stdin().is_terminal();
    if !output.json() && is_terminal {
        return watch(args, &mut samples, &interrupt, output);
    }
    while !interrupt.requested() {
        print(&samples.take()?, output)?;
        output.flush()?;
        wait(args.interval, &interrupt);
    }
    Ok(())
}

/// Queries the node, and keeps its last answer to calculate rates.
struct Samples<'a> {
    client: &'a AdminClient,
    watch: Stopwatch,
    last: Option<Sample>,
}

impl Samples<'_> {
    fn take(&mut self) -> Result<Rows, Failure> {
        let status = self.client.call(&route::GetStatus::request())?;
        let mut status = Sample::new(status, self.watch.seconds());
        let rows = Rows::new(self.last.as_ref(), &status);
        if let Some(before) = self.last.take() {
            status.remember(before);
        }
        self.last = Some(status);
        Ok(rows)
    }
}

fn print(rows: &Rows, output: &mut Output) -> Result<(), Failure> {
    if output.json() {
        return output.document(rows);
    }
    // A file or a pipe has no limited width.
    let columns = if std::io::stdout().is_terminal() { screen::columns() } else { usize::MAX };
    Frame::new(rows).lines(columns).iter().try_for_each(|(line, _)| output.line(line))?;
    // An empty line separates frames.
    output.line("")
}

fn wait(interval: Duration, interrupt: &Interrupt) {
    let watch = Stopwatch::start();
    while !interrupt.requested() && watch.seconds() < interval.as_secs_f64() {
        std::thread::sleep(POLL.min(interval));
    }
}

/// Updates the screen of a terminal until the user quits. If the node does not answer, it is queried again.
fn watch(
    args: &TopArgs,
    samples: &mut Samples<'_>,
    interrupt: &Interrupt,
    output: &mut Output,
) -> Result<(), Failure> {
    // An error of the first request appears on the normal screen, where it stays visible after the command has ended.
    let mut frame = Frame::new(&samples.take()?);
    let mut screen = Screen::open(output)?;
    loop {
        screen.show(&frame)?;
        let shown = Stopwatch::start();
        while shown.seconds() < args.interval.as_secs_f64() {
            if interrupt.requested() || screen.quit_requested(POLL, &frame)? {
                return Ok(());
            }
        }
        match samples.take() {
            Ok(rows) => frame = Frame::new(&rows),
            Err(failure) => frame.head = (failure.to_string(), Style::Bad),
        }
    }
}
