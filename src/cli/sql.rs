//! `millstream sql`: answers a query over topics and local files, in this process.
//!
//! ```text
//! inputs ──> file ──> csv ──> cells      print
//! opens topics and files                 writes a table, CSV or JSON
//! ```
//! [`millstream_ad_hoc_sql`] runs the query.

mod cells;
mod csv;
mod file;
mod inputs;
mod print;

use std::io::{self, IsTerminal as _};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::thread;
use std::time::Duration;

use clap::Args;
use millstream_ad_hoc_sql::declaration::topic_entry;
use millstream_ad_hoc_sql::input::plan;
use millstream_ad_hoc_sql::rows::can_change;
use millstream_ad_hoc_sql::run::{Run, Settings};
use millstream_ad_hoc_sql::{QueryError, problem};
use millstream_api::error::Severity;
use millstream_runtime::clock::SystemClock;
use millstream_sql::{Options, Purpose};
use millstream_stores::StateStores;
use tempfile::TempDir;
use tokio_util::sync::CancellationToken;

use self::inputs::{InputArgs, Opener};
use self::print::{PrintArgs, Printer};
use crate::cli::plugin::compile;
use crate::input::text::{Utf8Reader, read_text};
use crate::input::units;
use crate::terminal::failure::Failure;
use crate::terminal::interrupt::Interrupt;
use crate::terminal::output::{Output, remark, safe};

/// More state than this goes to a temporary directory.
const STATE_MEMORY_BYTES: u64 = 256 << 20;
const OPEN_STORES_MAX: usize = 128;
const ROW_BYTES_MAX: usize = 1 << 30;
const FOLLOW_INTERVAL: Duration = Duration::from_millis(250);
const INTERRUPT_INTERVAL: Duration = Duration::from_millis(50);
/// The most characters that an error quotes on each side of its place.
const QUOTED_MAX: usize = 60;

#[derive(Debug, Args)]
pub(crate) struct SqlArgs {
    /// A SELECT in PostgreSQL's dialect. FROM names topics, or files like 'orders.csv' [default: standard input]
    #[arg(value_name = "QUERY")]
    query: Option<String>,

    /// Read the query from this file
    #[arg(long, short, value_name = "FILE", conflicts_with = "query")]
    file: Option<PathBuf>,

    /// Print the `columns` of a topic or a file for a pipeline, and run no query
    #[arg(long, value_name = "TOPIC|FILE", conflicts_with_all = ["query", "file", "follow"])]
    describe: Option<String>,

    /// Keep the result up to date while records arrive in the topics, until Ctrl-C
    #[arg(long)]
    follow: bool,

    /// With --follow: how far a record may lag behind the event time
    #[arg(long, value_name = "TIME", requires = "follow", value_parser = units::seconds)]
    grace: Option<Duration>,

    /// Leave out rows that fail, and count them
    #[arg(long)]
    skip_errors: bool,

    /// The time zone of the session, like Europe/Berlin [default: UTC]
    #[arg(long, value_name = "ZONE")]
    zone: Option<String>,

    #[command(flatten)]
    print: PrintArgs,

    #[command(flatten)]
    inputs: InputArgs,
}

pub(super) fn run(args: &SqlArgs, output: &mut Output) -> Result<(), Failure> {
    let stop = CancellationToken::new();
    let mut opener = Opener::new(&args.inputs, &stop);
    if let Some(name) = &args.describe {
        return describe(name, &mut opener, output);
    }
    let text = QueryText::read(args)?;
    let failure = |error| text.failure(error);
    let names = millstream_sql::inputs(&text.text).map_err(|error| failure(error.into()))?;
    args.inputs.check(&names.iter().map(|(name, _)| name.as_str()).collect::<Vec<_>>())?;
    let mut inputs = opener.open_all(&names, &text.text).map_err(failure)?;
    if args.follow && !opener.has_topics() {
        return Err(Failure::usage("--follow needs a topic: files are read once"));
    }
    let now_ms = SystemClock::shared().wall_ms();
    let options = Options {
        purpose: if args.follow { Purpose::Follow } else { Purpose::Once { now_ms } },
        grace_ms: i64::try_from(args.grace.unwrap_or_default().as_millis()).unwrap_or(i64::MAX),
        zone: args.zone.clone(),
        ..Options::default()
    };
    let (query, warnings) = plan(&text.text, &mut inputs, &options).map_err(failure)?;
    warnings.into_iter().for_each(|warning| remark(problem(&text.name, Severity::Warning, warning)));
    let mut printer =
        Printer::new(&args.print, &query.columns.columns, args.follow && can_change(&query), output)?;
    let dir = state_dir(&stop)?;
    let settings = Settings {
        stores: Arc::new(StateStores::new(
            dir.path(),
            STATE_MEMORY_BYTES,
            OPEN_STORES_MAX,
            SystemClock::shared(),
        )),
        state_bytes_max: u64::MAX,
        row_bytes_max: ROW_BYTES_MAX,
        skips_errors: args.skip_errors,
        now_ms,
        stop: stop.clone(),
    };
    let engine = compile::engine();
    let mut run = Run::start(&query, inputs, settings, &engine, &stop).map_err(failure)?;
    compile::trim_cache(&engine);
    let outcome =
        if args.follow { follow(&mut run, &mut printer) } else { run.finish(&mut |row| printer.row(row)) };
    let printed = match outcome {
        Ok(()) => printer.finish(),
        Err(QueryError::Stopped) if args.follow => printer.outcome(),
        Err(error) => printer.outcome().and(Err(failure(error))),
    };
    run.omissions().into_iter().for_each(remark);
    printed
}

fn follow(run: &mut Run, printer: &mut Printer<'_>) -> Result<(), QueryError> {
    let mut reported = 0;
    loop {
        run.follow(SystemClock::shared().wall_ms(), &mut |row| printer.row(row))?;
        if !printer.update(run.changed_rows()) || run.is_complete() {
            return Ok(());
        }
        let omissions = run.omissions();
        if omissions.len() > std::mem::replace(&mut reported, omissions.len()) {
            omissions.into_iter().for_each(remark);
        }
        thread::sleep(FOLLOW_INTERVAL);
    }
}

fn describe(name: &str, opener: &mut Opener<'_>, output: &mut Output) -> Result<(), Failure> {
    opener.args.check(&[name])?;
    let open = opener.open(name, None).map_err(|error| QueryText::default().failure(error))?;
    if open.input.columns.columns.is_empty() {
        return Err(Failure::Incomplete(format!("{name} is empty or not JSON, so its columns are unknown")));
    }
    let stem = Path::new(name).file_stem().and_then(|stem| stem.to_str()).filter(|_| !opener.has_topics());
    let entry = topic_entry(stem.unwrap_or(name), &open);
    output.result(&open.columns(), safe(format_args!("topics:\n{}", entry.trim_end())))
}

/// Creates the directory for state. From here on, a signal cancels `stop`, so that the directory is deleted.
fn state_dir(stop: &CancellationToken) -> Result<TempDir, Failure> {
    let dir = TempDir::with_prefix("millstream-sql-").map_err(Failure::writing(&std::env::temp_dir()))?;
    let path = dir.path().to_owned();
    let interrupt =
        Interrupt::watch_with(move || drop(std::fs::remove_dir_all(path))).map_err(Failure::Signals)?;
    let stop = stop.clone();
    // The thread ends with the process.
    thread::spawn(move || {
        while !interrupt.requested() {
            thread::sleep(INTERRUPT_INTERVAL);
        }
        stop.cancel();
    });
    Ok(dir)
}

#[derive(Default)]
struct QueryText {
    /// Its name in errors.
    name: String,
    text: String,
}

impl QueryText {
    fn read(args: &SqlArgs) -> Result<Self, Failure> {
        if let Some(path) = args.file.as_ref().filter(|path| path.as_os_str() != "-") {
            let text = read_text(path).map_err(Failure::reading(path))?;
            return Ok(Self { name: path.display().to_string(), text });
        }
        let text = match args.query.as_deref() {
            None if args.file.is_none() && io::stdin().is_terminal() => {
                return Err(Failure::usage(
                    "give a query, like `millstream sql \"SELECT * FROM orders LIMIT 10\"`",
                ));
            }
            None | Some("-") => {
                io::read_to_string(Utf8Reader::new(io::stdin())).map_err(Failure::reading("stdin"))?
            }
            Some(path) if Path::new(path).is_file() => {
                return Err(Failure::usage(format!("{path} is a file: to run the query in it, pass --file")));
            }
            Some(text) => text.to_owned(),
        };
        Ok(Self { name: "query".to_owned(), text })
    }

    fn failure(&self, error: QueryError) -> Failure {
        Failure::Incomplete(match error {
            QueryError::Text(error) => {
                let millstream_sql::Place { line, column } = error.place;
                let remedy = error.remedy.map(|remedy| format!("; {remedy}")).unwrap_or_default();
                let quote = self.quote(line as usize, column as usize).unwrap_or_default();
                format!("{}:{line}:{column}: {}{remedy}{quote}", self.name, error.message)
            }
            QueryError::Row(what) => format!("{what}; --skip-errors leaves out such rows"),
            QueryError::TooLarge(why) => {
                format!("the query is too large, {why}: select less, or make it a pipeline")
            }
            QueryError::Refused(refused) => refused.1,
            QueryError::Stopped => "interrupted".to_owned(),
        })
    }

    /// Returns a line of the query, with a mark below a column.
    fn quote(&self, line: usize, column: usize) -> Option<String> {
        let line = self.text.lines().nth(line.checked_sub(1)?)?.replace('\t', " ");
        let skipped = column.saturating_sub(QUOTED_MAX);
        let shown: String = line.chars().skip(skipped).take(2 * QUOTED_MAX).collect();
        Some(format!("\n  {shown}\n  {:>1$}", "^", column - skipped))
    }
}
