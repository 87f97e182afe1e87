//! The command line of `millstream`: the commands, and the module that runs each.
//!
//! `topic`, `produce`, `consume`, `group`, `txn` and `bench` are Kafka clients and work against any cluster that speaks
//! the protocol. Commands print through [`Output`]. A command that fails returns a [`Failure`], which decides
//! the exit code: 0 for success, 1 for a failure, 2 for a wrong command line, 3 if approval is pending.

mod acl;
mod backup;
mod bench;
mod cases;
mod cluster;
mod completions;
mod consume;
mod demo;
mod dlq;
mod explain;
mod group;
mod limits;
mod login;
mod man;
mod pipeline;
mod plugin;
mod produce;
mod record_schemas;
mod run;
mod schema;
mod sql;
mod state;
mod storage;
mod tap;
mod test;
mod top;
mod topic;
mod txn;
mod up;
mod user;

use std::io::IsTerminal as _;
use std::process::ExitCode;

use clap::{Parser, Subcommand};
use millstream_runtime::engine::compile_plugin;
use tracing_subscriber::EnvFilter;

use crate::admin::client::AdminConnection;
use crate::terminal::failure::Failure;
use crate::terminal::log_lines::LogLines;
use crate::terminal::output::{self, Output};

const EXIT_CODES: &str =
    "Exit codes: 0 success, 1 failure, 2 wrong command line, 3 waiting for approval, 4 plan has changes.";

/// A Kafka-compatible streaming platform that runs WebAssembly plugins beside the data.
#[derive(Debug, Parser)]
#[command(version, propagate_version = true, after_help = EXIT_CODES, max_term_width = 100)]
pub(crate) struct Cli {
    /// Print JSON, for scripts
    #[arg(long, global = true)]
    json: bool,

    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// Run a node, until SIGTERM or Ctrl-C
    Up(up::UpArgs),
    /// Run pipeline files on a node of their own, until Ctrl-C or the end of their input
    Run(run::RunArgs),
    /// Try it out: start a node with a pipeline that reads a web server's access log
    Demo(demo::DemoArgs),
    /// Operate a cluster: show its state, move replicas, elect leaders, remove brokers
    #[command(subcommand)]
    Cluster(cluster::ClusterCommand),
    /// Create, list, describe and delete topics
    #[command(subcommand)]
    Topic(topic::TopicCommand),
    /// Send lines as records to a topic; gives up if the cluster does not acknowledge a record for 60 s
    Produce(produce::ProduceArgs),
    /// Print the records of topics
    Consume(consume::ConsumeArgs),
    /// Answer a SQL query over topics, or over CSV and JSON files without a node
    Sql(Box<sql::SqlArgs>),
    /// List, get, register, check, delete and import the schemas of the schema registry
    #[command(subcommand)]
    Schema(schema::SchemaCommand),
    /// List, describe, delete and reset consumer groups
    #[command(subcommand)]
    Group(group::GroupCommand),
    /// List, describe and abort transactions
    #[command(subcommand)]
    Txn(txn::TxnCommand),
    /// Measure the throughput and the latency of a cluster
    #[command(subcommand)]
    Bench(bench::BenchCommand),
    /// Check a pipeline file against the topics of a node
    Validate(pipeline::ValidateArgs),
    /// Show what applying pipeline files would change, and how the cluster has drifted from them
    Plan(pipeline::PlanArgs),
    /// Apply pipeline files: the node runs each pipeline as its file describes it
    Apply(pipeline::ApplyArgs),
    /// Run the test cases beside pipeline files, without a node
    Test(test::TestArgs),
    /// Show the status of a node and of the stages of its pipelines
    Status(AdminConnection),
    /// Watch pipelines, stages and plugins: rates, errors, lag, CPU time and memory
    Top(top::TopArgs),
    /// Show live records of a stage, an ingest or a view: its input, its output, and what happened to each record
    Tap(tap::TapArgs),
    /// Show how a stage came to an output: its inputs, the versions of its plugins, and its state before and after
    Explain(explain::ExplainArgs),
    /// List, retry or reject the records that wait in the queue of a sink
    #[command(subcommand)]
    Queue(state::queue::QueueCommand),
    /// Read the state of stages: the values that their plugins store
    #[command(subcommand)]
    State(state::StateCommand),
    /// Create, list, pause, resume, reset, flush and delete pipelines
    #[command(subcommand)]
    Pipeline(pipeline::PipelineCommand),
    /// Create, build, test, push, pull and deploy plugins
    #[command(subcommand)]
    Plugin(plugin::PluginCommand),
    /// List, show and replay dead letters: records that a stage could not process
    #[command(subcommand)]
    Dlq(dlq::DlqCommand),
    /// Log in at a node's admin interface. Other commands use the login
    Login(login::LoginArgs),
    /// Log out of a node
    Logout(AdminConnection),
    /// Create, list and delete users, and set their passwords
    #[command(subcommand)]
    User(user::UserCommand),
    /// Add, remove and list access control entries: what principals may do
    #[command(subcommand)]
    Acl(acl::AclCommand),
    /// Set, list and delete limits on CPU, memory and state for all pipelines with a prefix
    #[command(subcommand)]
    Limits(limits::LimitsCommand),
    /// Create, list, verify, delete and restore backups of a running cluster
    #[command(subcommand)]
    Backup(backup::BackupCommand),
    /// Inspect, verify and salvage the log dirs of a stopped node
    #[command(subcommand)]
    Storage(storage::StorageCommand),
    /// Print the completion script for a shell
    Completions(completions::CompletionsArgs),
    /// Write the man pages of all commands to a directory
    Man(man::ManArgs),
    /// Compile a plugin from standard input to standard output. Nodes run this command in a process of its own
    #[command(name = compile_plugin::COMMAND, hide = true)]
    CompilePlugin,
}

impl Command {
    /// Returns the log filter that applies if `MILLSTREAM_LOG` is not set. A client reports its own failure in one
    /// line, which librdkafka's log messages would bury.
    fn default_log_filter(&self) -> &'static str {
        match self {
            // The command reports a plugin that fails, and a case may even expect it.
            Self::Plugin(plugin::PluginCommand::Test(_)) | Self::Test(_) | Self::Sql(_) => "off",
            // The command reports a stage that has failed.
            Self::Run(_) => "error,plugin=warn,millstream_runtime::stage::status=off,openraft=off",
            Self::Up(_) => "info,openraft=off,object_store=off",
            _ => "error,librdkafka=off",
        }
    }
}

/// Runs the command and returns its exit code.
pub(crate) fn run(cli: Cli) -> ExitCode {
    // This command prints code and runs in a limited process: it needs no logging and no `Output`.
    if matches!(cli.command, Command::CompilePlugin) {
        return compile_plugin::run();
    }
    start_logging(cli.command.default_log_filter());
    let mut output = Output::to_stdout(cli.json);
    let outcome = dispatch(cli.command, &mut output).and_then(|()| output.flush());
    match outcome {
        // The reader of the output has seen enough, as in `millstream consume | head`.
        Ok(()) | Err(Failure::ReaderGone) => ExitCode::SUCCESS,
        Err(failure) => {
            // The partial answer comes before the reason why it is incomplete.
            let _ = output.flush();
            output::print_error(&failure);
            ExitCode::from(failure.exit_code())
        }
    }
}

fn dispatch(command: Command, output: &mut Output) -> Result<(), Failure> {
    match command {
        Command::Cluster(command) => cluster::run(command, output),
        Command::Topic(command) => topic::run(command, output),
        Command::Produce(args) => produce::run(&args, output),
        Command::Consume(args) => consume::run(&args, output),
        Command::Sql(args) => sql::run(&args, output),
        Command::Schema(command) => schema::run(command, output),
        Command::Group(command) => group::run(command, output),
        Command::Txn(command) => txn::run(command, output),
        Command::Bench(command) => bench::run(command, output),
        Command::Up(args) => up::run(&args, output),
        Command::Run(args) => run::run(&args, output),
        Command::Demo(args) => demo::run(&args, output),
        Command::Validate(args) => pipeline::validate(&args, output),
        Command::Plan(args) => pipeline::plan(&args, output),
        Command::Apply(args) => pipeline::apply(&args, output),
        Command::Status(args) => pipeline::status(&args, output),
        Command::Top(args) => top::run(&args, output),
        Command::Test(args) => test::run(&args, output),
        Command::Tap(args) => tap::run(&args, output),
        Command::Queue(command) => state::queue::run(&command, output),
        Command::Explain(args) => explain::run(&args, output),
        Command::State(command) => state::run(command, output),
        Command::Pipeline(command) => pipeline::run(command, output),
        Command::Plugin(command) => plugin::run(command, output),
        Command::Dlq(command) => dlq::run(command, output),
        Command::Login(args) => login::login(&args, output),
        Command::Logout(args) => login::logout(&args, output),
        Command::User(command) => user::run(command, output),
        Command::Acl(command) => acl::run(command, output),
        Command::Limits(command) => limits::run(command, output),
        Command::Backup(command) => backup::run(command, output),
        Command::Storage(command) => storage::run(command, output),
        Command::Completions(args) => completions::run(&args, output),
        Command::Man(args) => man::run(&args, output),
        Command::CompilePlugin => unreachable!("it was run before there was an output"),
    }
}

fn start_logging(default_filter: &str) {
    let filter = EnvFilter::try_from_env("MILLSTREAM_LOG").unwrap_or_else(|_| EnvFilter::new(default_filter));
    // Failed requests of plugins belong in the plugin's own log, which has limits.
    let filter = filter.add_directive("wasmtime_wasi_http=off".parse().expect("it is a directive"));
    let colours = std::io::stderr().is_terminal();
    // A line that can't be written is lost. By default, the subscriber would report that on stderr, and panic if it
    // can't.
    let log = tracing_subscriber::fmt().with_env_filter(filter).with_ansi(colours).log_internal_errors(false);
    log.with_writer(|| LogLines(std::io::stderr())).init();
}

#[cfg(test)]
mod tests {
    use clap::CommandFactory;

    use super::Cli;

    #[test]
    fn the_definitions_are_consistent() {
        Cli::command().debug_assert();
    }
}
