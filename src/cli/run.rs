//! `millstream run`: starts a node, applies pipeline files, and follows them until Ctrl-C or the end of their input.
//!
//! ```text
//! node       starts the node. All other modules use only its admin listener and a Kafka connection
//! worker     starts a worker on an existing cluster in its place
//! access     lets the node's plugins use the user's files, secrets and cache
//! files      loads and applies the files, and notices their changes
//! session    the loop: status, changes of files, back-pressure, the end
//!   stdin, stdout   builtin:stdin and builtin:stdout, each a thread with a Kafka client
//!   ending          finishes the parts one after the other, from the sources to the sinks
//!   flow_control    limits the records that wait on disk
//!   progress, summary   the reports on stderr
//! ```

mod access;
mod dead_letters;
mod ending;
mod files;
mod flow_control;
mod node;
mod offsets;
mod parts;
mod progress;
mod session;
mod stdin;
mod stdout;
mod summary;
mod worker;

use std::path::PathBuf;

use clap::Args;
use millstream_node::Owner;
use serde_json::json;
use tempfile::TempDir;

use self::files::{Applier, Files};
use self::node::{Settings, Started};
use self::offsets::Kafka;
use self::session::Session;
use self::worker::WorkerArgs;
use super::up::runtime;
use crate::admin::client::AdminClient;
use crate::admin::console::console_url;
use crate::input::variables::VariableArgs;
use crate::terminal::failure::Failure;
use crate::terminal::interrupt::Interrupt;
use crate::terminal::output::{Output, remark};

const FREE_PORT: &str = "127.0.0.1:0";

/// `millstream run`.
#[derive(Debug, Args)]
pub(crate) struct RunArgs {
    /// Pipeline files
    #[arg(required = true, value_name = "FILE")]
    files: Vec<PathBuf>,

    /// Read all inputs to their end, close the windows, stop the sinks, and exit
    #[arg(long)]
    until_end: bool,

    /// Apply a changed file even if that duplicates outputs, or leaves state or open windows behind
    #[arg(long)]
    force: bool,

    #[command(flatten)]
    variables: VariableArgs,

    #[command(flatten)]
    worker: WorkerArgs,

    /// Keep the data in this directory; the next run continues there [default: a temporary directory, which is deleted]
    #[arg(long, value_name = "DIR")]
    data_dir: Option<PathBuf>,

    /// Address for Kafka clients; port 0 takes a free port
    #[arg(long, default_value = FREE_PORT, value_name = "HOST:PORT")]
    listen: String,

    /// Address of the admin interface (HTTP); port 0 takes a free port
    #[arg(long, default_value = FREE_PORT, value_name = "HOST:PORT")]
    admin: String,

    /// Report only problems on stderr: no addresses, no progress, and no table of records
    #[arg(long, short)]
    quiet: bool,
}

pub(super) fn run(args: &RunArgs, output: &mut Output) -> Result<(), Failure> {
    let files = Files::load(&args.files, &args.variables)?;
    if args.until_end {
        files.loaded().try_for_each(parts::refuse_endless_sources)?;
    }
    let (dir, temporary) = data_dir(args)?;
    let to_delete = temporary.as_ref().map(|_| dir.clone());
    let interrupt = Interrupt::watch_with(move || drop(to_delete.map(std::fs::remove_dir_all)));
    let interrupt = interrupt.map_err(Failure::Signals)?;
    let token = access::token()?;
    let settings = Settings {
        keys: access::keys(files.loaded(), args.worker.file(files.loaded())?.is_some()),
        dir,
        is_temporary: temporary.is_some(),
        admin: args.admin.clone(),
        owner: Owner::new(&token).applying(files.loaded().map(|file| file.spec.name.clone())),
    };
    let runtime = runtime()?;
    let node = match args.worker.file(files.loaded())? {
        Some(file) => worker::start(&args.worker, file, &settings, &runtime)?,
        None => node::start(&args.listen, &settings, &runtime)?,
    };
    report_addresses(&node, args, output);
    let client = AdminClient::with_token(&node.admin, &token);
    // Each run with a temporary node starts from the beginning anyway.
    let force = args.force || (settings.is_temporary && !node.is_shared);
    let applier = Applier { client: &client, settings: &settings, node: &node, force };
    let kafka = Kafka::new(&node.connector, runtime.handle());
    let session = Session::start(args, output.json(), files, applier, kafka);
    let ran = session.and_then(|session| session.run(&interrupt, output));
    runtime.block_on(node.stop);
    // A thread that is blocked on a pipe may still use the runtime, so the runtime ends with the process.
    std::mem::forget(runtime);
    ran
}

/// Returns the data directory. A temporary one is deleted when the second value is dropped.
fn data_dir(args: &RunArgs) -> Result<(PathBuf, Option<TempDir>), Failure> {
    if let Some(dir) = &args.data_dir {
        return Ok((dir.clone(), None));
    }
    let made = tempfile::Builder::new().prefix("millstream-run-").permissions(access::private()).tempdir();
    let made = made.map_err(|error| {
        Failure::Node(format!("can't make a temporary directory: {error}; set TMPDIR, or use --data-dir"))
    })?;
    Ok((made.path().to_owned(), Some(made)))
}

fn report_addresses(Started { admin, kafka, .. }: &Started, args: &RunArgs, output: &Output) {
    let console = console_url(admin);
    match (args.quiet, output.json()) {
        (true, _) => {}
        (false, true) => remark(json!({"ready": true, "kafka": kafka, "admin": admin, "console": console})),
        (false, false) => {
            remark(format_args!("ready: Kafka clients on {kafka}, admin on http://{admin}"));
            remark(format_args!("console: {console}"));
        }
    }
}
