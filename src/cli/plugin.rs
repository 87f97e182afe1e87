//! `millstream plugin`: creates, builds, tests and distributes plugins, and manages their versions on a node.

mod approve;
mod build;
mod builtin;
pub(super) mod compile;
mod dev;
mod diff;
mod inspect;
mod keys;
mod limits;
mod logs;
mod new;
mod profile;
mod project;
mod registry;
mod templates;
mod test;
mod versions;

use clap::Subcommand;

use crate::terminal::failure::Failure;
use crate::terminal::output::Output;

/// `millstream plugin`.
#[derive(Debug, Subcommand)]
pub(crate) enum PluginCommand {
    /// Create a plugin project from a template
    New(new::PluginNewArgs),
    /// Build the plugin of a project
    Build(build::PluginBuildArgs),
    /// Show a plugin's role, and which capabilities it needs
    Inspect(inspect::PluginInspectArgs),
    /// Run test cases against a plugin, without a node: input records and expected output records
    Test(test::PluginTestArgs),
    /// Watch a project: after each save, build its plugin and show the outputs for its cases, a file or a topic
    Dev(dev::PluginDevArgs),
    /// Find out why a plugin is slow: run it on sample records, and draw a flame graph of its functions
    Profile(profile::PluginProfileArgs),
    /// List the plugins of all pipelines with their active versions, or the plugins that ship with this binary
    List(versions::PluginListArgs),
    /// List the deployed versions of a plugin
    Versions(versions::PluginArgs),
    /// Show the logs of plugins
    Logs(logs::PluginLogsArgs),
    /// Compare the outputs, errors and CPU time of another version with those of the running one, on recent or live records.
    /// Nothing is written or deployed
    Diff(diff::PluginDiffArgs),
    /// Deploy another version of a plugin. It replaces the running one between two batches, and is rolled back if it
    /// crashes. A version that needs more than the plugin is granted waits for approval (exit code 3). Without
    /// arguments, in the directory of a project: apply the project's pipeline
    Deploy(versions::PluginDeployArgs),
    /// Promote a canary: run the version that is tried on some partitions on all partitions
    Promote(versions::PluginArgs),
    /// Roll back to the previous version, or end a canary
    Rollback(versions::PluginRollbackArgs),
    /// Approve the waiting version of a plugin: grant what it needs, and run it
    // `--version` is the version of the plugin here.
    #[command(disable_version_flag = true)]
    Approve(approve::PluginApproveArgs),
    /// Reject the waiting version of a plugin
    #[command(disable_version_flag = true)]
    Reject(approve::PluginRejectArgs),
    /// Show the limits of a plugin, or change them while it runs
    Limits(limits::PluginLimitsArgs),
    /// Create a key to sign plugins with
    Keygen(keys::PluginKeygenArgs),
    /// Sign a plugin, for nodes that require signatures. Commands that upload the plugin send the signature with it
    Sign(keys::PluginSignArgs),
    /// Push a plugin and its signature to an OCI registry
    Push(registry::PluginPushArgs),
    /// Pull a plugin and its signature from an OCI registry into a file. Pipelines and other commands also take
    /// oci://HOST/NAME:TAG in the place of a file
    Pull(registry::PluginPullArgs),
}

pub(super) fn run(command: PluginCommand, output: &mut Output) -> Result<(), Failure> {
    match command {
        PluginCommand::New(args) => new::run(&args, output),
        PluginCommand::Build(args) => build::run(&args, output),
        PluginCommand::Inspect(args) => inspect::run(&args, output),
        PluginCommand::Test(args) => test::run(&args, output),
        PluginCommand::Dev(args) => dev::run(&args, output),
        PluginCommand::Profile(args) => profile::run(&args, output),
        PluginCommand::List(args) if args.builtin => builtin::list(output),
        PluginCommand::List(args) => versions::list(&args, output),
        PluginCommand::Versions(args) => versions::versions(&args, output),
        PluginCommand::Logs(args) => logs::run(&args, output),
        PluginCommand::Diff(args) => diff::run(&args, output),
        PluginCommand::Deploy(args) => versions::deploy(&args, output),
        PluginCommand::Promote(args) => versions::promote(&args, output),
        PluginCommand::Rollback(args) => versions::roll_back(&args, output),
        PluginCommand::Approve(args) => approve::approve(&args, output),
        PluginCommand::Reject(args) => approve::reject(&args, output),
        PluginCommand::Limits(args) => limits::run(&args, output),
        PluginCommand::Keygen(args) => keys::keygen(&args, output),
        PluginCommand::Sign(args) => keys::sign(&args, output),
        PluginCommand::Push(args) => registry::push(&args, output),
        PluginCommand::Pull(args) => registry::pull(&args, output),
    }
}
