//! Arguments of the commands that run a node, or query one through its admin interface.

use std::path::PathBuf;

use clap::builder::NonEmptyStringValueParser;
use clap::{Args, Subcommand};
use millstream_runtime::pipeline::{yaml_error, yaml_options};

use super::plugin::{
    Language, NewName, PluginApproveArgs, PluginKeygenArgs, PluginLimitsArgs, PluginRejectArgs,
    PluginSignArgs, Role,
};
use super::text_input::read_text;
use crate::position::Position;

pub(crate) const DEFAULT_ADMIN: &str = "127.0.0.1:9644";

/// `millstream up`. The flags have no defaults here, because a configuration file takes precedence over the defaults.
#[derive(Debug, Args)]
pub(crate) struct UpArgs {
    /// Directory for records and metadata [default: ./millstream-data]
    #[arg(long, value_name = "DIR")]
    pub(crate) data_dir: Option<PathBuf>,

    /// Address for Kafka clients [default: 127.0.0.1:9092]
    #[arg(long, value_name = "HOST:PORT")]
    pub(crate) listen: Option<String>,

    /// Address of the admin interface (HTTP) [default: 127.0.0.1:9644]
    #[arg(long, value_name = "HOST:PORT")]
    pub(crate) admin: Option<String>,

    /// Address for other brokers [default: the host of --listen, and its port + 100]
    #[arg(long, value_name = "HOST:PORT")]
    pub(crate) inter_broker: Option<String>,

    /// Number of this broker in its cluster [default: 1]
    #[arg(long, value_name = "N")]
    pub(crate) node_id: Option<u32>,

    /// Run a cluster of N brokers on this machine. Broker n uses the directory broker-n, and its ports are n - 1 higher
    /// than the given ones
    #[arg(long, value_name = "N", conflicts_with_all = ["node_id", "join"], value_parser = clap::value_parser!(u16).range(1..=100))]
    pub(crate) brokers: Option<u16>,

    /// Stop when standard input ends, too
    #[arg(long, hide = true)]
    pub(crate) while_stdin_is_open: bool,

    /// Join the cluster of the broker with this --inter-broker address; may be repeated. Its --listen address works,
    /// too, if that port is 100 lower. With --secure, this is the token that `millstream cluster invite` prints
    #[arg(long, value_name = "HOST:PORT|TOKEN")]
    pub(crate) join: Vec<String>,

    /// Secure the node: the first start creates certificates, a user with a password, and files for clients. Later
    /// starts need no flag
    #[arg(long)]
    pub(crate) secure: bool,

    /// Write the password of the first user to this new file, and don't show it
    #[arg(long, value_name = "FILE")]
    pub(crate) password_file: Option<PathBuf>,

    /// Let other machines use listeners without authentication: everyone on the network can do everything
    #[arg(long, conflicts_with = "secure")]
    pub(crate) insecure: bool,

    /// Configuration file; flags take precedence over it
    #[arg(long, value_name = "FILE")]
    pub(crate) config: Option<PathBuf>,
}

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

/// The running node that a command sends its requests to.
#[derive(Debug, Clone, Args)]
pub(crate) struct AdminConnection {
    /// Address of the node's admin interface, with https:// before it if the node is secured. Separate the addresses of
    /// several brokers of a cluster with commas: the first broker that is ready is used
    #[arg(long, value_name = "HOST:PORT", default_value = DEFAULT_ADMIN, env = "MILLSTREAM_ADMIN")]
    pub(crate) admin: String,
}

/// `millstream validate`.
#[derive(Debug, Args)]
pub(crate) struct ValidateArgs {
    #[command(flatten)]
    pub(crate) connection: AdminConnection,

    /// A pipeline file
    pub(crate) file: PathBuf,
}

/// `millstream apply`.
#[derive(Debug, Args)]
pub(crate) struct ApplyArgs {
    #[command(flatten)]
    pub(crate) connection: AdminConnection,

    /// A pipeline file
    pub(crate) file: PathBuf,
}

/// `millstream status`.
#[derive(Debug, Args)]
pub(crate) struct StatusArgs {
    #[command(flatten)]
    pub(crate) connection: AdminConnection,
}

/// `millstream plugin`.
#[derive(Debug, Subcommand)]
pub(crate) enum PluginCommand {
    /// Create a plugin project from a template
    New(PluginNewArgs),
    /// Build the plugin of a project
    Build(PluginBuildArgs),
    /// Show a plugin's role, and which capabilities it needs
    Inspect(PluginInspectArgs),
    /// Run test cases against a plugin, without a node: input records and expected output records
    Test(PluginTestArgs),
    /// List the plugins of all pipelines with their active versions, or the plugins that ship with this binary
    List(PluginListArgs),
    /// List the deployed versions of a plugin
    Versions(PluginVersionsArgs),
    /// Show the logs of plugins
    Logs(PluginLogsArgs),
    /// Deploy another version of a plugin. It replaces the running one between two batches, and is rolled back if it
    /// crashes. A version that needs more than the plugin is granted waits for approval (exit code 3). Without
    /// arguments, in the directory of a project: apply the project's pipeline
    Deploy(PluginDeployArgs),
    /// Promote a canary: run the version that is tried on some partitions on all partitions
    Promote(PluginVersionsArgs),
    /// Roll back to the previous version, or end a canary
    Rollback(PluginRollbackArgs),
    /// Approve the waiting version of a plugin: grant what it needs, and run it
    // `--version` is the version of the plugin here.
    #[command(disable_version_flag = true)]
    Approve(PluginApproveArgs),
    /// Reject the waiting version of a plugin
    #[command(disable_version_flag = true)]
    Reject(PluginRejectArgs),
    /// Show the limits of a plugin, or change them while it runs
    Limits(PluginLimitsArgs),
    /// Create a key to sign plugins with
    Keygen(PluginKeygenArgs),
    /// Sign a plugin, for nodes that require signatures. Commands that upload the plugin send the signature with it
    Sign(PluginSignArgs),
}

/// A plugin of an applied pipeline.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct PluginName {
    pub(crate) pipeline: String,
    pub(crate) plugin: String,
}

impl std::str::FromStr for PluginName {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        match text.split_once('/') {
            Some((pipeline, plugin)) if !pipeline.is_empty() && !plugin.is_empty() => {
                Ok(Self { pipeline: pipeline.to_owned(), plugin: plugin.to_owned() })
            }
            _ => Err("write PIPELINE/PLUGIN, as `millstream plugin list` shows it"),
        }
    }
}

/// Parses JSON, or a file of JSON or YAML after `@`. Clap's own parser would accept any text as a JSON string.
fn json(text: &str) -> Result<serde_json::Value, String> {
    let Some(file) = text.strip_prefix('@') else {
        return serde_json::from_str(text).map_err(|error| error.to_string());
    };
    let text = read_text(file.as_ref()).map_err(|error| format!("read {file}: {error}"))?;
    // Every JSON text is YAML, too.
    serde_saphyr::from_str_with_options(&text, yaml_options())
        .map_err(|error| format!("{file}: {}", yaml_error(&error, &text)))
}

/// Parses a time like 500ms, 30s or 2m. Returns milliseconds.
fn milliseconds(text: &str) -> Result<u32, &'static str> {
    let number = text.trim_end_matches(|character: char| character.is_ascii_alphabetic());
    let unit = match &text[number.len()..] {
        "ms" => Some(1),
        "" | "s" => Some(1000),
        "m" => Some(60_000),
        _ => None,
    };
    let time = unit.and_then(|unit| number.parse::<u32>().ok()?.checked_mul(unit));
    time.ok_or("not a time: write it like 500ms, 30s or 2m")
}

#[derive(Debug, Args)]
pub(crate) struct PluginListArgs {
    #[command(flatten)]
    pub(crate) connection: AdminConnection,

    /// List the plugins that ship with this binary, which pipelines name as builtin:NAME. This needs no running node
    #[arg(long)]
    pub(crate) builtin: bool,
}

#[derive(Debug, Args)]
pub(crate) struct PluginVersionsArgs {
    #[command(flatten)]
    pub(crate) connection: AdminConnection,

    /// The plugin
    #[arg(value_name = "PIPELINE/PLUGIN")]
    pub(crate) name: PluginName,
}

/// The plugins whose log lines are shown: those of a pipeline, of a stage, or a single one.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct LogsOf {
    pub(crate) pipeline: String,
    pub(crate) stage: Option<String>,
    pub(crate) plugin: Option<String>,
}

impl std::str::FromStr for LogsOf {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let names: Vec<&str> = text.split('/').collect();
        if names.len() > 3 || names.iter().any(|name| name.is_empty()) {
            return Err(
                "write PIPELINE, PIPELINE/STAGE or PIPELINE/STAGE/PLUGIN, as `millstream top` shows them",
            );
        }
        let name = |at: usize| names.get(at).map(|name| (*name).to_owned());
        Ok(Self { pipeline: name(0).unwrap_or_default(), stage: name(1), plugin: name(2) })
    }
}

#[derive(Debug, Args)]
pub(crate) struct PluginLogsArgs {
    #[command(flatten)]
    pub(crate) connection: AdminConnection,

    /// Show the logs of this pipeline; of one of its stages, ingests or views; or of a single plugin there
    #[arg(value_name = "PIPELINE[/STAGE[/PLUGIN]]")]
    pub(crate) of: LogsOf,

    /// How many of the latest lines to show
    #[arg(short = 'n', long = "lines", value_name = "N", default_value = "100",
          value_parser = clap::value_parser!(u32).range(0..=1000))]
    pub(crate) lines: u32,

    /// Keep showing new lines, until Ctrl-C
    #[arg(long, short)]
    pub(crate) follow: bool,
}

#[derive(Debug, Args)]
pub(crate) struct PluginDeployArgs {
    #[command(flatten)]
    pub(crate) connection: AdminConnection,

    /// The plugin
    #[arg(value_name = "PIPELINE/PLUGIN")]
    pub(crate) name: Option<PluginName>,

    /// A WebAssembly component, or builtin:NAME [default: the component of the project in this directory; without a
    /// project, --config keeps the component of the active version]
    pub(crate) file: Option<PathBuf>,

    /// Configuration of the new version [default: that of the active version]; JSON, or a file of JSON or YAML
    #[arg(long, value_name = "JSON|@FILE", value_parser = json, requires = "name")]
    pub(crate) config: Option<serde_json::Value>,

    /// First try the version on these partitions of the stages' input only, like 0,3
    #[arg(long, value_name = "PARTITIONS", value_delimiter = ',', requires = "name")]
    pub(crate) partitions: Option<Vec<i32>>,

    /// Wait this long, like 30s, and fail if the version crashes in this time; 5m at most
    #[arg(long, value_name = "TIME", value_parser = milliseconds, requires = "name")]
    pub(crate) wait: Option<u32>,
}

#[derive(Debug, Args)]
pub(crate) struct PluginRollbackArgs {
    #[command(flatten)]
    pub(crate) connection: AdminConnection,

    /// The plugin
    #[arg(value_name = "PIPELINE/PLUGIN")]
    pub(crate) name: PluginName,

    /// The number of the version to roll back to [default: the previous one]
    #[arg(long, value_name = "NUMBER")]
    pub(crate) to: Option<u32>,
}

#[derive(Debug, Args)]
pub(crate) struct PluginInspectArgs {
    /// Accepted as by the other commands, but not used: the file is inspected without a node.
    #[command(flatten)]
    pub(crate) connection: AdminConnection,

    /// A WebAssembly component, or builtin:NAME. If the file FILE.sig exists, it is read as the signature
    pub(crate) file: PathBuf,

    /// Check the signature against this list of trusted keys, which has the format of plugin.signature.keys
    #[arg(long, value_name = "KEYS")]
    pub(crate) keys: Option<PathBuf>,
}

#[derive(Debug, Args)]
pub(crate) struct PluginTestArgs {
    /// A WebAssembly component or builtin:NAME [default: the component of the project in this directory], and files of
    /// test cases in YAML or JSON [default: those in the directory `cases`]
    #[arg(value_name = "FILE")]
    pub(crate) files: Vec<PathBuf>,
}

#[derive(Debug, Args)]
pub(crate) struct PluginNewArgs {
    /// The name of the plugin and of its directory, like my-filter
    pub(crate) name: NewName,

    /// The language of the plugin
    #[arg(long, value_enum)]
    pub(crate) lang: Language,

    /// The plugin's role
    #[arg(long, value_enum, default_value_t = Role::Transform)]
    pub(crate) role: Role,
}

#[derive(Debug, Args)]
pub(crate) struct PluginBuildArgs {
    /// The directory of the project [default: this one]
    pub(crate) dir: Option<PathBuf>,
    /// Optimise fully, for production. The build takes longer
    #[arg(long)]
    pub(crate) release: bool,
}

/// `millstream pipeline`.
#[derive(Debug, Subcommand)]
pub(crate) enum PipelineCommand {
    /// List the applied pipelines
    List(StatusArgs),
    /// Pause a stage, a source or a sink, or a whole pipeline, until it is resumed
    Pause(PipelinePauseArgs),
    /// Resume a paused stage, source or sink, or a whole pipeline, at the committed offsets
    Resume(PipelinePauseArgs),
    /// Move the committed offsets of a paused stage or sink, or delete the stored position of a paused source
    Reset(PipelineResetArgs),
    /// Wait until no stage of a pipeline lags, then close its open windows and end the waits of its joins
    Flush(PipelineFlushArgs),
    /// Delete a pipeline and stop its stages. Its topics and its committed offsets stay
    Delete(PipelineDeleteArgs),
}

/// The name of a pipeline, or of one of its stages, sources or sinks.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct StageName {
    pub(crate) pipeline: String,
    pub(crate) stage: Option<String>,
}

impl std::str::FromStr for StageName {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let (pipeline, stage) = match text.split_once('/') {
            Some((pipeline, stage)) => (pipeline, Some(stage)),
            None => (text, None),
        };
        if pipeline.is_empty() || stage.is_some_and(|stage| stage.is_empty() || stage.contains('/')) {
            return Err("write PIPELINE or PIPELINE/STAGE, as `millstream top` shows them");
        }
        Ok(Self { pipeline: pipeline.to_owned(), stage: stage.map(str::to_owned) })
    }
}

#[derive(Debug, Args)]
pub(crate) struct PipelinePauseArgs {
    #[command(flatten)]
    pub(crate) connection: AdminConnection,

    /// The pipeline, or one of its stages, sources or sinks
    #[arg(value_name = "NAME[/STAGE]")]
    pub(crate) name: StageName,
}

#[derive(Debug, Args)]
pub(crate) struct PipelineResetArgs {
    #[command(flatten)]
    pub(crate) connection: AdminConnection,

    /// The stage, source or sink, or the pipeline to reset all of them
    #[arg(value_name = "NAME[/STAGE]")]
    pub(crate) name: StageName,

    /// The new position: beginning, end, an offset, or @TIME (like 2026-01-31T12:00, or seconds or milliseconds since
    /// 1970). A source can only go back to the beginning
    #[arg(long, value_name = "POSITION")]
    pub(crate) to: Position,

    /// Reset the offsets of this input topic only; may be repeated
    #[arg(long = "topic", short, value_name = "TOPIC")]
    pub(crate) topics: Vec<String>,

    /// Reset the offsets of this partition only; may be repeated
    #[arg(long = "partition", short, value_name = "N")]
    pub(crate) partitions: Vec<i32>,
}

#[derive(Debug, Args)]
pub(crate) struct PipelineFlushArgs {
    #[command(flatten)]
    pub(crate) connection: AdminConnection,

    /// The pipeline
    pub(crate) name: String,
}

#[derive(Debug, Args)]
pub(crate) struct PipelineDeleteArgs {
    #[command(flatten)]
    pub(crate) connection: AdminConnection,

    /// The pipeline's name
    #[arg(value_parser = NonEmptyStringValueParser::new())]
    pub(crate) name: String,
}

/// `millstream storage`: reads the log dirs of a stopped node.
#[derive(Debug, Subcommand)]
pub(crate) enum StorageCommand {
    /// Print the segments of the log dirs, and the partitions in each
    Dump(StorageArgs),
    /// Check all data in the log dirs; exit code 1 if something is damaged
    Verify(StorageArgs),
}

#[derive(Debug, Args)]
pub(crate) struct StorageArgs {
    /// The node's data directory, or one of its log dirs
    pub(crate) dir: PathBuf,
}
