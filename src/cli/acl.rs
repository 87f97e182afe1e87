//! `millstream acl`: access control entries, with the options of `kafka-acls.sh`.

mod options;

use clap::{Args, Subcommand};

use millstream_api::acls::{AclEntry, AclOutcomes, AclRule, ResourcePattern};
use millstream_api::route;

use self::options::{EntryArgs, ResourceArgs};
use crate::admin::client::{AdminClient, AdminConnection};
use crate::terminal::failure::Failure;
use crate::terminal::output::{Output, Table, remark, safe};

#[derive(Debug, Subcommand)]
pub(crate) enum AclCommand {
    /// Allow or deny principals operations on resources
    Add(AclChangeArgs),
    /// Remove all entries that the options select
    Remove(AclChangeArgs),
    /// List the entries
    List(AclListArgs),
}

#[derive(Debug, Args)]
pub(crate) struct AclChangeArgs {
    #[command(flatten)]
    connection: AdminConnection,

    #[command(flatten)]
    resources: ResourceArgs,

    #[command(flatten)]
    entries: EntryArgs,
}

#[derive(Debug, Args)]
pub(crate) struct AclListArgs {
    #[command(flatten)]
    connection: AdminConnection,

    #[command(flatten)]
    resources: ResourceArgs,

    /// Show only entries of this principal, like User:alice; may be repeated
    #[arg(long, value_name = "PRINCIPAL")]
    principal: Vec<String>,
}

pub(crate) fn run(command: AclCommand, output: &mut Output) -> Result<(), Failure> {
    match command {
        AclCommand::Add(args) => {
            options::check_hosts(&args.entries)?;
            let entries = options::added(&args.resources, &args.entries)?;
            let outcomes = AdminClient::new(&args.connection).send(&route::AddAcls::request(), &entries)?;
            report(&outcomes, "added", output)
        }
        AclCommand::Remove(args) => {
            let selections = options::removed(&args.resources, &args.entries)?;
            let client = AdminClient::new(&args.connection);
            let outcomes = client.send(&route::RemoveAcls::request(), &selections)?;
            report(&outcomes, "removed", output)
        }
        AclCommand::List(args) => list(&args, output),
    }
}

fn report(outcomes: &AclOutcomes, done: &str, output: &mut Output) -> Result<(), Failure> {
    if output.json() {
        output.document(outcomes)?;
    } else if outcomes.done.is_empty() && outcomes.refused.is_empty() {
        output.line("no entry matches: `millstream acl list` shows all")?;
    } else {
        outcomes.done.iter().try_for_each(|entry| output.line(safe(format_args!("{done} {entry}"))))?;
    }
    if !outcomes.enforced {
        remark("warning: everyone may do everything, because the node has no authorizer.class.name");
    }
    if outcomes.refused.is_empty() {
        return Ok(());
    }
    let refused = outcomes.refused.iter();
    Err(Failure::Problems(refused.map(|refusal| format!("{}: {}", refusal.entry, refusal.error)).collect()))
}

fn list(args: &AclListArgs, output: &mut Output) -> Result<(), Failure> {
    let selections = options::listed(&args.resources, &args.principal);
    let mut entries = AdminClient::new(&args.connection).call(&route::ListAcls::request())?;
    entries.retain(|entry| selections.iter().any(|selection| selection.selects(entry)));
    let mut table =
        Table::new(["PRINCIPAL", "PERMISSION", "OPERATION", "RESOURCE", "PATTERN", "NAME", "HOST"]);
    for AclEntry { pattern, rule } in &entries {
        let AclRule { principal, host, operation, permission } = rule;
        let ResourcePattern { resource_type, pattern_type, name } = pattern;
        table.row([&principal, &permission, &operation, &resource_type, &pattern_type, &name, &host]);
    }
    output.result(&entries, table)
}
