//! `millstream plugin list|versions|deploy|promote|rollback`: manage versions through a node's admin interface.

use std::path::PathBuf;

use clap::Args;
use millstream_api::builds::{BuildOptions, BuildPhase};
use millstream_api::plugins::{
    CanaryVersion, DeployOutcome, DeployRequest, Grants, ListedPlugin, RollbackRequest, Version, Waiting,
};
use millstream_api::request::WithJson;
use millstream_api::route;
use millstream_runtime::pipeline::{yaml_error, yaml_options};

use super::builtin;
use super::project::Project;
use crate::admin::client::{AdminClient, AdminConnection, report_warnings};
use crate::cli::pipeline;
use crate::cli::pipeline::ApplyArgs;
use crate::cli::pipeline::builds::{self, BuildArgs};
use crate::input::text::read_text;
use crate::input::units;
use crate::input::units::two_parts;
use crate::input::variables::VariableArgs;
use crate::terminal::failure::Failure;
use crate::terminal::output::{Output, Table, joined, or_dash, remark, safe};
use millstream_api::timestamp;

/// Number of characters of a hash in the text output.
const HASH_SHOWN: usize = 12;

/// A plugin of an applied pipeline.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct PluginName {
    pub(crate) pipeline: String,
    pub(crate) plugin: String,
}

impl std::str::FromStr for PluginName {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let name = two_parts(text, '/').map(|(pipeline, plugin)| Self { pipeline, plugin });
        name.ok_or("write PIPELINE/PLUGIN, as `millstream plugin list` shows it")
    }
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
pub(crate) struct PluginArgs {
    #[command(flatten)]
    pub(crate) connection: AdminConnection,

    /// The plugin
    #[arg(value_name = "PIPELINE/PLUGIN")]
    pub(crate) name: PluginName,
}

#[derive(Debug, Args)]
pub(crate) struct PluginDeployArgs {
    #[command(flatten)]
    pub(crate) connection: AdminConnection,

    /// The plugin
    #[arg(value_name = "PIPELINE/PLUGIN")]
    pub(crate) name: Option<PluginName>,

    /// A WebAssembly component, builtin:NAME or oci://HOST/NAME:TAG [default: the component of the project in this directory; without a
    /// project, --config keeps the component of the active version]
    pub(crate) file: Option<PathBuf>,

    /// Configuration of the new version [default: that of the active version]; JSON, or a file of JSON or YAML
    #[arg(long, value_name = "JSON|@FILE", value_parser = json, requires = "name")]
    pub(crate) config: Option<serde_json::Value>,

    /// First try the version on these partitions of the stages' input only, like 0,3
    #[arg(long, value_name = "PARTITIONS", value_delimiter = ',', requires = "name")]
    pub(crate) partitions: Option<Vec<i32>>,

    /// Wait this long, like 30s, and fail if the version crashes in this time; 5m at most
    #[arg(long, value_name = "TIME", value_parser = units::seconds_as_ms::<u32>, requires = "name", conflicts_with = "rebuild")]
    pub(crate) wait: Option<u32>,

    #[command(flatten)]
    rebuild: RebuildArgs,
}

#[derive(Debug, Args)]
#[command(mut_group("build", |group| group.requires("rebuild")))]
struct RebuildArgs {
    /// Also compute the results again with this version, beside the running one. A rollback starts from the last
    /// checkpoint that has its version
    #[arg(long)]
    rebuild: bool,

    #[command(flatten)]
    build: BuildArgs,
}

impl RebuildArgs {
    fn options(&self) -> Option<BuildOptions> {
        self.rebuild.then(|| self.build.options())
    }
}

#[derive(Debug, Args)]
pub(crate) struct PluginRollbackArgs {
    #[command(flatten)]
    of: PluginArgs,

    /// The number of the version to roll back to [default: the previous one]
    #[arg(long, value_name = "NUMBER")]
    pub(crate) to: Option<u32>,

    #[command(flatten)]
    rebuild: RebuildArgs,
}

/// Parses JSON, or a file of JSON or YAML after `@`. Clap's own parser would accept any text as a JSON string.
pub(super) fn json(text: &str) -> Result<serde_json::Value, String> {
    let Some(file) = text.strip_prefix('@') else {
        return serde_json::from_str(text).map_err(|error| error.to_string());
    };
    let text = read_text(file.as_ref()).map_err(|error| format!("read {file}: {error}"))?;
    // Every JSON text is YAML, too.
    serde_saphyr::from_str_with_options(&text, yaml_options())
        .map_err(|error| format!("{file}: {}", yaml_error(&error, &text)))
}

pub(super) fn list(args: &PluginListArgs, output: &mut Output) -> Result<(), Failure> {
    let all = AdminClient::new(&args.connection).call(&route::ListVersions::request())?;
    let mut table = Table::new(["PLUGIN", "VERSION", "SHA-256", "SINCE", "PREVIOUS", "TRIED", "WAITS"]);
    for (pipeline, plugins) in &all {
        for (plugin, versions) in plugins {
            let tried = |of: &CanaryVersion| format!("{} on {}", of.version, partitions(&of.partitions));
            table.row([
                &format!("{pipeline}/{plugin}"),
                &versions.active,
                &versions.active().map_or_else(String::new, |active| short(&active.sha256)),
                &timestamp::format(versions.active_since_ms),
                &or_dash(versions.previous),
                &or_dash(versions.canary.as_ref().map(tried)),
                &or_dash(versions.waiting.as_ref().map(|waiting| waiting.version.number)),
            ]);
        }
    }
    output.result(&all, table)
}

pub(super) fn versions(args: &PluginArgs, output: &mut Output) -> Result<(), Failure> {
    let versions = find(args)?;
    let mut table = Table::new(["VERSION", "SHA-256", "DEPLOYED", "CONFIG", "GRANTS", "STATE"]);
    let mut row = |version: &Version, state: String| {
        let grants = grant_texts(&version.grants).join(", ");
        table.row([
            &version.number,
            &short(&version.sha256),
            &timestamp::format(version.deployed_ms),
            &version.config,
            &if grants.is_empty() { "-".to_owned() } else { grants },
            &state,
        ]);
    };
    for version in &versions.versions {
        let state = if version.number == versions.active {
            "runs".to_owned()
        } else if let Some(canary) = versions.canary.as_ref().filter(|c| c.version == version.number) {
            format!("runs as a canary on {}", partitions(&canary.partitions))
        } else if let Some(taken_back) = &version.taken_back {
            format!("rolled back at {}: {}", timestamp::format(taken_back.at_ms), taken_back.reason)
        } else if versions.previous == Some(version.number) {
            "previous".to_owned()
        } else {
            String::new()
        };
        row(version, state);
    }
    if let Some(waiting) = &versions.waiting {
        row(&waiting.version, format!("waits for approval: it needs {}", waiting.needs.join(", ")));
    }
    output.result(&versions, table)
}

/// Returns the entry of a plugin in the node's list.
pub(super) fn find(PluginArgs { connection, name }: &PluginArgs) -> Result<ListedPlugin, Failure> {
    let client = AdminClient::new(connection);
    let mut all = client.call(&route::ListVersions::request())?;
    let PluginName { pipeline, plugin } = name;
    let listed = all.get_mut(pipeline).and_then(|plugins| plugins.remove(plugin));
    listed.ok_or_else(|| Failure::Admin {
        address: client.address().to_owned(),
        reason: format!("no plugin is called {pipeline}/{plugin}: `millstream plugin list` lists them"),
    })
}

pub(super) fn deploy(args: &PluginDeployArgs, output: &mut Output) -> Result<(), Failure> {
    let Some(name) = &args.name else {
        let file = Project::here()?.pipeline()?;
        let (connection, variables) = (args.connection.clone(), VariableArgs::default());
        let BuildOptions { since_ms, checkpoint, hold, resend, dry_run, force } =
            args.rebuild.build.options();
        if dry_run {
            return Err(Failure::usage("--dry-run needs PIPELINE/PLUGIN"));
        }
        let (rebuild, files) = (args.rebuild.rebuild, vec![file]);
        let apply = ApplyArgs {
            connection,
            variables,
            update_topics: false,
            force,
            rebuild,
            swap: false,
            hold,
            resend,
            since: since_ms,
            checkpoint,
            files,
        };
        return pipeline::apply(&apply, output);
    };
    let client = AdminClient::new(&args.connection);
    // Outside a project, a new configuration without a file is for the component that runs.
    let keeps_component = args.file.is_none() && args.config.is_some() && !Project::is_here();
    let sha256 = if keeps_component { None } else { Some(upload(args.file.clone(), &client)?) };
    let partitions = args.partitions.as_ref().map(|partitions| partitions.iter().copied().collect());
    let config = args.config.clone();
    let wait_ms = args.wait;
    let request =
        DeployRequest { sha256, config, partitions, wait_ms, limits: None, rebuild: args.rebuild.options() };
    let mut outcome =
        client.send(&route::Deploy::request(&name.pipeline, &name.plugin).with_json(), &request)?;
    outcome.change(|outcome| builds::finish(&client, &mut outcome.applied))?;
    let done = if args.partitions.is_some() { "runs as a canary" } else { "runs" };
    report(name, &outcome, done, output)
}

/// Uploads the component that the command names, or that of the project, and returns its hash.
pub(super) fn upload(file: Option<PathBuf>, client: &AdminClient) -> Result<String, Failure> {
    let path = file.map_or_else(|| Project::here().map(|project| project.component), Ok)?;
    let component = builtin::read(&path)?;
    if let Some(digest) = &component.digest {
        remark(format_args!("{} has the digest {digest}", path.display()));
    }
    client.put_plugin(&component)?;
    Ok(component.sha256)
}

pub(super) fn promote(args: &PluginArgs, output: &mut Output) -> Result<(), Failure> {
    let route = route::Promote::request(&args.name.pipeline, &args.name.plugin).with_json();
    let outcome = AdminClient::new(&args.connection).call(&route)?;
    report(&args.name, &outcome, "runs", output)
}

pub(super) fn roll_back(args: &PluginRollbackArgs, output: &mut Output) -> Result<(), Failure> {
    let PluginArgs { connection, name } = &args.of;
    let route = route::RollBack::request(&name.pipeline, &name.plugin).with_json();
    let client = AdminClient::new(connection);
    let mut outcome =
        client.send(&route, &RollbackRequest { to: args.to, rebuild: args.rebuild.options() })?;
    outcome.change(|outcome| builds::finish(&client, &mut outcome.applied))?;
    report(name, &outcome, "runs", output)
}

pub(super) fn report(
    name: &PluginName,
    outcome: &WithJson<DeployOutcome>,
    done: &str,
    output: &mut Output,
) -> Result<(), Failure> {
    report_warnings(&outcome.applied.warnings);
    let PluginName { pipeline, plugin } = name;
    if output.json() {
        output.document(outcome)?;
    }
    let version = outcome.version;
    if let Some(Waiting { needs, approve, .. }) = &outcome.waiting {
        return Err(Failure::Waiting(format!(
            "{pipeline}/{plugin}: version {version} waits for approval: it imports {needs}, which the plugin is not \
             granted; the previous version keeps running. To run it: `{approve}`; to drop it: `millstream plugin reject \
             {pipeline}/{plugin}`"
        )));
    }
    if output.json() {
        return Ok(());
    }
    let build = outcome.applied.build.as_ref();
    if build.is_none_or(|build| build.phase == BuildPhase::Done) {
        output.line(format_args!("{pipeline}/{plugin}: version {version} {done}"))?;
    }
    output.lines(build.into_iter().flat_map(builds::lines).map(safe))?;
    let stages = &outcome.applied.stages;
    let done = [
        (&stages.swapped, "swapped in"),
        (&stages.restarted, "restarted"),
        (&stages.started, "started"),
        (&stages.paused, "still paused"),
        (&outcome.applied.continued, pipeline::CONTINUED),
    ];
    pipeline::print_changes(&done, output)
}

/// Returns the grants as texts, such as "secret token".
fn grant_texts(Grants { secrets, files, read, write, http, tcp, s3, subjects }: &Grants) -> Vec<String> {
    let secrets = secrets.iter().map(|name| format!("secret {name}"));
    let files = files.iter().map(|(name, path)| format!("file {name}={path}"));
    let read = read.iter().map(|(name, path)| format!("read {name}={path}"));
    let write = write.iter().map(|(name, path)| format!("write {name}={path}"));
    let subjects = subjects.iter().map(|name| format!("subject {name}"));
    let http = http.iter().chain(tcp).map(|host| format!("host {host}"));
    let s3 = s3.iter().map(|folder| format!("folder {folder}"));
    secrets.chain(files).chain(read).chain(write).chain(http).chain(s3).chain(subjects).collect()
}

fn short(sha256: &str) -> String {
    sha256.chars().take(HASH_SHOWN).collect()
}

fn partitions<'a>(partitions: impl IntoIterator<Item = &'a i32>) -> String {
    format!("partitions {}", joined(partitions, ","))
}
