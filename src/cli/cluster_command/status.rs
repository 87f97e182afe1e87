//! `millstream cluster status`: shows the brokers, and the problems of the cluster with their remedies.

use clap::Args;
use millstream_broker::metadata::ClusterLevel;
use serde::Deserialize as _;
use serde_json::Value;

use crate::cli::admin_client::{AdminClient, AdminConnection};
use crate::cli::failure::Failure;
use crate::cli::output::{Output, Table};

/// Most partitions that the text output lists for each problem.
const SHOWN_MAX: usize = 10;

#[derive(Debug, Args)]
pub(crate) struct ClusterStatusArgs {
    #[command(flatten)]
    connection: AdminConnection,

    /// Exit with 1 while there are problems. Warnings don't count
    #[arg(long)]
    check: bool,
}

pub(super) fn run(args: &ClusterStatusArgs, output: &mut Output) -> Result<(), Failure> {
    let health: Value = AdminClient::new(&args.connection).get("/v1/cluster")?;
    let printed = if output.json() { output.document(&health) } else { print(&health, output) };
    let printed = printed.and_then(|()| output.flush());
    // The exit code must not depend on whether a reader of the output has stayed to the end.
    match list(&health["problems"]).len() {
        count if args.check && count > 0 => {
            Err(Failure::Incomplete(format!("the cluster has {count} problem(s)")))
        }
        _ => printed,
    }
}

fn print(health: &Value, output: &mut Output) -> Result<(), Failure> {
    let problems = list(&health["problems"]);
    print_problems(&health["problems"], output)?;
    if !problems.is_empty() {
        output.line("")?;
    }
    let controller = match health["controller"].as_i64() {
        Some(id) => format!("controller {id}"),
        None => "no controller".to_owned(),
    };
    output.line(format_args!(
        "cluster {}: {} brokers, {} partitions, {controller}{}",
        health["cluster_id"].as_str().unwrap_or_default(),
        list(&health["brokers"]).len(),
        health["partitions"],
        if problems.is_empty() { "; all is well" } else { "" },
    ))?;
    output.table(&brokers(health))?;
    // A broker of an older release reports no level.
    if let Ok(level) = ClusterLevel::deserialize(&health["level"]) {
        let next = level.remedy().map(|remedy| format!("; for level {}, {remedy}", level.supported));
        output.line(format_args!("\ncluster level {}{}", level.current, next.unwrap_or_default()))?;
    }
    for warning in list(&health["warnings"]) {
        let text = |key: &str| warning[key].as_str().unwrap_or_default();
        output.line(format_args!("\nwarning: {}\n  -> {}", text("what"), text("remedy")))?;
    }
    let lacking = [
        ("without_leader", "without a leader"),
        ("under_min_in_sync", "with fewer replicas in sync than min.insync.replicas"),
        ("under_replicated", "with replicas that are not in sync"),
        ("moving", "moving"),
    ];
    for (key, what) in lacking {
        partitions(&health[key], what, output)?;
    }
    if let Some(rate) = health["throttle"].as_u64() {
        let rate = crate::cli::output::human_bytes(rate);
        output.line(format_args!("\nreplicas that are not in sync are throttled to {rate}/s per broker"))?;
    }
    Ok(())
}

/// Prints a list of problems, each with its remedy.
pub(in crate::cli) fn print_problems(problems: &Value, output: &mut Output) -> Result<(), Failure> {
    for problem in list(problems) {
        let text = |key: &str| problem[key].as_str().unwrap_or_default();
        output.line(format_args!("! {}", text("what")))?;
        output.line(format_args!("  -> {}", text("remedy")))?;
    }
    Ok(())
}

fn brokers(health: &Value) -> Table {
    let mut table = Table::new(["BROKER", "ADDRESS", "RACK", "STATE", "METADATA", "LEADS", "REPLICAS"]);
    for broker in list(&health["brokers"]) {
        let text = |key: &str| broker[key].as_str().unwrap_or("-").to_owned();
        let role = match (broker["is_controller"] == true, broker["is_voter"] == true) {
            (true, _) => "controller",
            (false, true) => "voter",
            (false, false) => "learner",
        };
        let state = match broker["state"].as_str().unwrap_or_default() {
            "fenced" => "AWAY",
            "unregistered" => "UNREGISTERED",
            state => state,
        };
        table.row([
            broker["id"].to_string(),
            text("address"),
            text("rack"),
            state.to_owned(),
            role.to_owned(),
            broker["leads"].to_string(),
            broker["replicas"].to_string(),
        ]);
    }
    table
}

fn partitions(lacking: &Value, what: &str, output: &mut Output) -> Result<(), Failure> {
    let count = lacking["count"].as_u64().unwrap_or_default();
    if count == 0 {
        return Ok(());
    }
    output.line(format_args!("\n{count} partitions {what}"))?;
    let mut table = Table::new(["TOPIC", "PARTITION", "LEADER", "REPLICAS", "IN SYNC", "TO"]);
    for partition in list(&lacking["partitions"]).iter().take(SHOWN_MAX) {
        let ids =
            |key: &str| list(&partition[key]).iter().map(ToString::to_string).collect::<Vec<_>>().join(",");
        table.row([
            partition["topic"].as_str().unwrap_or_default().to_owned(),
            partition["partition"].to_string(),
            partition["leader"].as_i64().map_or("none".to_owned(), |id| id.to_string()),
            ids("replicas"),
            ids("in_sync"),
            ids("to"),
        ]);
    }
    output.table(&table)?;
    match count > SHOWN_MAX as u64 {
        true => output.line(format_args!("... and {} more", count - SHOWN_MAX as u64)),
        false => Ok(()),
    }
}

fn list(value: &Value) -> &[Value] {
    value.as_array().map_or(&[], Vec::as_slice)
}
