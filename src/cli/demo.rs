//! `millstream demo`: shows the whole path of a record. It starts a node, applies a pipeline of four stages,
//! produces an access log, and prints the pipeline's output while it runs.

mod feed;
mod report;

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use clap::Args;
use millstream_api::pipelines::ApplyRequest;
use millstream_api::stage::StageState;
use millstream_broker::config::BrokerConfig;
use millstream_node::{Node, SECURITY_DIR};
use millstream_runtime::stage::StageStatus;

use self::feed::{Sent, arrived, follow, send_lines};
use self::report::Report;
use super::up::runtime;
use crate::admin::client::DEFAULT_ADMIN;
use crate::admin::console::console_url;
use crate::kafka::connection::Connection;
use crate::terminal::clock::Stopwatch;
use crate::terminal::failure::{Failure, chain};
use crate::terminal::interrupt::Interrupt;
use crate::terminal::output::Output;

const PIPELINE_FILE: &str = "examples/access-log/pipeline.yaml";
const PIPELINE_NAME: &str = "access-log";
const PIPELINE: &str = include_str!("../../examples/access-log/pipeline.yaml");
const SAMPLE: &[u8] = include_bytes!("../../examples/access-log/access.log");

const INPUT_TOPIC: &str = "access-log";
const OUTPUT_TOPIC: &str = "access-log.errors";
const MINUTES_TOPIC: &str = "access-log.per-minute";
const HOURS_TOPIC: &str = "access-log.per-hour";
const PARSE_STAGE: &str = "parse";
const ERRORS_STAGE: &str = "errors";
const MINUTES_STAGE: &str = "per-minute";
const HOURS_STAGE: &str = "per-hour";
/// The state of the stage that counts by minute.
const MINUTES_STORE: &str = "access-log/per-minute/totals";

/// Pause between two checks of the stages' counters.
const LOOK_INTERVAL: Duration = Duration::from_millis(20);
/// The demo fails if the counters do not change for this long.
const STALL_MAX: Duration = Duration::from_secs(30);

/// `millstream demo`.
#[derive(Debug, Args)]
pub(crate) struct DemoArgs {
    /// A web server's access log to read instead of the sample
    #[arg(long, value_name = "FILE")]
    pub(crate) input: Option<PathBuf>,

    /// Keep the node running after the demo, until Ctrl-C
    #[arg(long)]
    pub(crate) keep_running: bool,

    /// Keep the data in this directory [default: a temporary directory, which is deleted]
    #[arg(long, value_name = "DIR")]
    pub(crate) data_dir: Option<PathBuf>,

    /// Address for Kafka clients; port 0 takes a free port
    #[arg(long, default_value = "127.0.0.1:9092", value_name = "HOST:PORT")]
    pub(crate) listen: String,

    /// Address of the admin interface (HTTP); port 0 takes a free port
    #[arg(long, default_value = DEFAULT_ADMIN, value_name = "HOST:PORT")]
    pub(crate) admin: String,

    /// Let other machines use these addresses: everyone on the network can do everything
    #[arg(long)]
    pub(crate) insecure: bool,
}

pub(super) fn run(args: &DemoArgs, output: &mut Output) -> Result<(), Failure> {
    let interrupt = Interrupt::watch().map_err(Failure::Signals)?;
    // The directory is deleted at the end, unless the user has named it.
    let (dir, temporary) = match &args.data_dir {
        Some(dir) if dir.join(SECURITY_DIR).exists() => {
            let why = format!("{} belongs to a secured node, and the demo has no security", dir.display());
            return Err(Failure::Usage(why));
        }
        Some(dir) => (dir.clone(), None),
        None => {
            let made = tempfile::Builder::new().prefix("millstream-demo-").tempdir();
            let made =
                made.map_err(|error| Failure::Node(format!("can't make a data directory: {error}")))?;
            (made.path().to_owned(), Some(made))
        }
    };
    let dir_text = dir.display().to_string();
    let config = config(args, &dir_text)?;
    let runtime = runtime()?;
    let node = runtime.block_on(Node::start(config)).map_err(|error| {
        Failure::Node(format!("{}; --listen 127.0.0.1:0 takes a free port", chain(&error)))
    })?;
    let shown = show(args, &node, &runtime, &interrupt, output);
    let shown = shown.and_then(|()| match args.keep_running {
        true => keep_running(&node, &dir_text, &interrupt, output),
        false => Ok(()),
    });
    runtime.block_on(node.stop());
    if shown.is_ok() && temporary.is_none() {
        output.line(format_args!(
            "the data is kept in {dir_text}: `millstream up --data-dir {dir_text}` goes on with it"
        ))?;
    }
    shown
}

fn config(args: &DemoArgs, dir: &str) -> Result<BrokerConfig, Failure> {
    let insecure = args.insecure.to_string();
    let flags = [
        ("data.dir", dir),
        ("listeners", &args.listen),
        ("admin.listener", &args.admin),
        ("insecure.listeners", &insecure),
    ];
    BrokerConfig::from_flags(&flags).map_err(|error| Failure::Usage(chain(&error)))
}

fn show(
    args: &DemoArgs,
    node: &Node,
    runtime: &tokio::runtime::Runtime,
    interrupt: &Interrupt,
    output: &mut Output,
) -> Result<(), Failure> {
    let address = node.kafka_address().to_string();
    let parts = &node.parts;
    // The plugins of the example ship with this binary.
    let request =
        ApplyRequest { file: PIPELINE_FILE.into(), text: PIPELINE.into(), plugins: BTreeMap::new() };
    let applied = runtime.block_on(parts.pipelines.apply(request));
    applied.map_err(|error| Failure::Node(chain(&error)))?;
    if !output.json() {
        output.line(format_args!(
            "node     Kafka clients on {address}, admin on http://{}",
            node.admin_address()
        ))?;
        output.line("pipeline access-log -> [access-log-parser] -> access-log.parsed -> [access-log-errors] -> access-log.errors")?;
        output.line("         access-log.errors -> [aggregate] -> access-log.per-minute")?;
        output.line(
            "         access-log.parsed -> [aggregate, in windows of an hour] -> access-log.per-hour",
        )?;
        match &args.input {
            Some(path) => output.line(format_args!("input    {}", path.display()))?,
            None => output.line("input    the example's sample; --input FILE takes your own access log")?,
        }
        output.line("")?;
        output.flush()?;
    }
    let connection = Connection::plain(&address);
    let errors = follow(&connection, OUTPUT_TOPIC)?;
    let minutes = follow(&connection, MINUTES_TOPIC)?;
    let hours = follow(&connection, HOURS_TOPIC)?;
    // The followers see all results that come after this.
    let before = parts.queries.stages();
    let watch = Stopwatch::start();
    let sent = send_lines(&connection, args.input.as_deref(), interrupt)?;
    let mut report = Report::default();
    let mut seconds = None;
    let mut last = Counts::default();
    let mut unchanged = Stopwatch::start();
    loop {
        while let Some(error) = arrived(&errors)? {
            report.show(error, output)?;
        }
        while let Some(minute) = arrived(&minutes)? {
            report.count(minute);
        }
        while let Some(hour) = arrived(&hours)? {
            report.add(hour);
        }
        let stages = parts.queries.stages();
        if let Some(failed) = stages.iter().find_map(failure) {
            return Err(Failure::Incomplete(failed));
        }
        let new = counts(&before, &stages);
        if interrupt.requested() || (seconds.is_some() && report.in_windows + new.late >= new.parsed) {
            break;
        }
        if seconds.is_none() && new.is_done(&sent, report.complete()) {
            seconds = Some(watch.seconds());
            // The log has ended, so no later line closes its last hour.
            let flushed = runtime.block_on(parts.pipelines.flush(PIPELINE_NAME, None));
            flushed.map_err(|error| Failure::Node(chain(&error)))?;
            unchanged = Stopwatch::start();
        }
        if std::mem::replace(&mut last, new) != new {
            unchanged = Stopwatch::start();
        } else if unchanged.seconds() > STALL_MAX.as_secs_f64() {
            return Err(Failure::Incomplete(format!("the pipeline made no progress for {STALL_MAX:?}")));
        }
        std::thread::sleep(LOOK_INTERVAL);
    }
    let seconds = seconds.unwrap_or_else(|| watch.seconds());
    report.finish(&sent, &counts(&before, &parts.queries.stages()), seconds, output)
}

fn failure(stage: &StageStatus) -> Option<String> {
    let reason = stage.reason.as_ref().filter(|_| stage.state == StageState::Failed)?;
    Some(format!("stage {} failed: {reason}", stage.stage))
}

/// Record counters of the stages.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
struct Counts {
    read: u64,
    parsed: u64,
    rejected: u64,
    examined: u64,
    kept: u64,
    grouped: u64,
    windowed: u64,
    late: u64,
}

/// Returns the records that the stages have counted between two of their statuses.
fn counts(before: &[StageStatus], now: &[StageStatus]) -> Counts {
    let new = |name: &str, count: fn(&StageStatus) -> u64| {
        let of = |stages: &[StageStatus]| stages.iter().find(|stage| stage.stage == name).map_or(0, count);
        of(now) - of(before)
    };
    Counts {
        read: new(PARSE_STAGE, |stage| stage.records_in),
        parsed: new(PARSE_STAGE, |stage| stage.records_out.saturating_sub(stage.records_rejected)),
        rejected: new(PARSE_STAGE, |stage| stage.records_rejected),
        examined: new(ERRORS_STAGE, |stage| stage.records_in),
        kept: new(ERRORS_STAGE, |stage| stage.records_out),
        grouped: new(MINUTES_STAGE, |stage| stage.records_in),
        windowed: new(HOURS_STAGE, |stage| stage.records_in),
        late: new(HOURS_STAGE, |stage| stage.records_late),
    }
}

impl Counts {
    /// Returns true if every line has passed all stages, and the report has every result: `complete` errors. All
    /// counters of a stage are from the same commit, so a result that is not committed yet is missing from both sides
    /// of a comparison.
    fn is_done(&self, sent: &Sent, complete: u64) -> bool {
        self.read >= sent.lines
            && self.examined >= self.parsed
            && self.grouped >= self.kept
            && self.windowed >= self.parsed
            && complete >= self.kept
    }
}

fn keep_running(node: &Node, dir: &str, interrupt: &Interrupt, output: &mut Output) -> Result<(), Failure> {
    let (kafka, admin) = (Arc::new(node.kafka_address()), node.admin_address());
    output.line("")?;
    output.line(format_args!("the node runs until Ctrl-C, its data is in {dir}; look around:"))?;
    output.line(format_args!("  kcat -b {kafka} -L"))?;
    output.line(format_args!("  kcat -b {kafka} -C -t {OUTPUT_TOPIC} -o beginning -e"))?;
    output.line(format_args!(
        "  millstream consume --bootstrap {kafka} --topic access-log.parsed --from beginning"
    ))?;
    output.line(format_args!("  millstream state scan {MINUTES_STORE} --admin {admin}"))?;
    output.line(format_args!("  millstream status --admin {admin}"))?;
    output.line(format_args!("  curl http://{admin}/metrics"))?;
    output.line(format_args!("console: {}", console_url(&admin.to_string())))?;
    output.flush()?;
    while !interrupt.requested() {
        std::thread::sleep(LOOK_INTERVAL);
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::*;

    #[derive(Debug, Parser)]
    struct Command {
        #[command(flatten)]
        args: DemoArgs,
    }

    /// Symptom: other machines could not reach the demo any more. Cause: it refused such addresses, and its error
    /// advised an option that only `up` had. Fix: the demo has the option, too.
    #[test]
    fn the_demo_can_be_open_to_the_network() {
        let is_allowed = |arguments: &[&str]| {
            let Command { args } = Command::try_parse_from(arguments.iter().copied()).unwrap();
            config(&args, "dir").unwrap().insecure_listeners
        };
        assert!(is_allowed(&["demo", "--admin", "0.0.0.0:9644", "--insecure"]));
        assert!(!is_allowed(&["demo", "--admin", "0.0.0.0:9644"]));
    }
}
