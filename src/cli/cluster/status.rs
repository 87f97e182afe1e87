//! `millstream cluster status`: shows the brokers, and the problems of the cluster with their remedies.

use clap::Args;
use millstream_api::cluster::{Affected, ClusterHealth};
use millstream_api::error::ClusterProblem;
use millstream_api::route;

use crate::admin::client::{AdminClient, AdminConnection};
use crate::terminal::failure::Failure;
use crate::terminal::output::{Output, Table, joined, or_dash};

/// Most partitions that the text output lists for each problem.
const SHOWN_MAX: usize = 10;

#[derive(Debug, Args)]
pub(crate) struct ClusterStatusArgs {
    #[command(flatten)]
    connection: AdminConnection,

    /// Exit with 1 while there are problems
    #[arg(long)]
    check: bool,
}

pub(super) fn run(args: &ClusterStatusArgs, output: &mut Output) -> Result<(), Failure> {
    let health = AdminClient::new(&args.connection).call(&route::GetCluster::request().with_json())?;
    let printed = if output.json() { output.document(&health) } else { print(&health, output) };
    let printed = printed.and_then(|()| output.flush());
    // The exit code must not depend on whether a reader of the output has stayed to the end.
    match health.problems.len() {
        count if args.check && count > 0 => {
            Err(Failure::Incomplete(format!("the cluster has {count} problem(s)")))
        }
        _ => printed,
    }
}

fn print(health: &ClusterHealth, output: &mut Output) -> Result<(), Failure> {
    let problems = &health.problems;
    output.lines(problems.iter().map(problem_text))?;
    if !problems.is_empty() {
        output.line("")?;
    }
    let controller = match health.controller {
        Some(id) => format!("controller {id}"),
        None => "no controller".to_owned(),
    };
    output.line(format_args!(
        "cluster {}: {} brokers, {} partitions, {controller}{}",
        health.cluster_id,
        health.brokers.len(),
        health.partitions,
        if problems.is_empty() { "; all is well" } else { "" },
    ))?;
    output.line(brokers(health))?;
    // A broker of an older release reports no level.
    if let Some(level) = &health.level {
        let next = level.remedy().map(|remedy| format!("; for level {}, {remedy}", level.supported));
        output.line(format_args!("\ncluster level {}{}", level.current, next.unwrap_or_default()))?;
    }
    for ClusterProblem { what, remedy } in &health.warnings {
        output.line(format_args!("\nwarning: {what}\n  -> {remedy}"))?;
    }
    let lacking = [
        (&health.without_leader, "without a leader"),
        (&health.under_min_in_sync, "with fewer replicas in sync than min.insync.replicas"),
        (&health.under_replicated, "with replicas that are not in sync"),
        (&health.moving, "moving"),
    ];
    for (affected, what) in lacking {
        partitions(affected, what, output)?;
    }
    if let Some(rate) = health.throttle {
        let rate = crate::terminal::output::human_bytes(rate);
        output.line(format_args!("\nreplicas that are not in sync are throttled to {rate}/s per broker"))?;
    }
    Ok(())
}

/// Formats a problem with its remedy.
pub(in crate::cli) fn problem_text(ClusterProblem { what, remedy }: &ClusterProblem) -> String {
    format!("! {what}\n  -> {remedy}")
}

fn brokers(health: &ClusterHealth) -> Table {
    let mut table = Table::new(["BROKER", "ADDRESS", "RACK", "STATE", "METADATA", "LEADS", "REPLICAS"]);
    for broker in &health.brokers {
        let role = match (broker.is_controller, broker.is_voter) {
            (true, _) => "controller",
            (false, true) => "voter",
            (false, false) => "learner",
        };
        let state = match broker.state.as_str() {
            "fenced" => "AWAY",
            "unregistered" => "UNREGISTERED",
            state => state,
        };
        table.row([
            &broker.id,
            &or_dash(broker.address.as_ref()),
            &or_dash(broker.rack.as_ref()),
            &state,
            &role,
            &broker.leads,
            &broker.replicas,
        ]);
    }
    table
}

fn partitions(lacking: &Affected, what: &str, output: &mut Output) -> Result<(), Failure> {
    let count = lacking.count;
    if count == 0 {
        return Ok(());
    }
    output.line(format_args!("\n{count} partitions {what}"))?;
    let mut table = Table::new(["TOPIC", "PARTITION", "LEADER", "REPLICAS", "IN SYNC", "TO"]);
    for partition in lacking.partitions.iter().take(SHOWN_MAX) {
        let ids = |ids: &[i32]| joined(ids, ",");
        table.row([
            &partition.topic,
            &partition.partition,
            &partition.leader.map_or("none".to_owned(), |id| id.to_string()),
            &ids(&partition.replicas),
            &ids(&partition.in_sync),
            &ids(partition.to.as_deref().unwrap_or_default()),
        ]);
    }
    output.line(table)?;
    match count > SHOWN_MAX {
        true => output.line(format_args!("... and {} more", count - SHOWN_MAX)),
        false => Ok(()),
    }
}
