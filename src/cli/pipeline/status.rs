//! `millstream status`.

use std::fmt::Display;

use millstream_api::plugins::Waiting;
use millstream_api::route;
use millstream_api::stage::{PluginFigure, PluginReport, Stage, StageFailure, StageState, TableCopy};
use millstream_api::status::{NotDeployed, NotRunning, Status};

use crate::admin::client::{AdminClient, AdminConnection};
use crate::cli::cluster::print_problems;
use crate::cli::state::size_in_status;
use crate::terminal::failure::Failure;
use crate::terminal::output::{self, Output, Table, joined};

pub(in crate::cli) fn status(connection: &AdminConnection, output: &mut Output) -> Result<(), Failure> {
    let status = AdminClient::new(connection).call(&route::GetStatus::request().with_json())?;
    if output.json() {
        return output.document(&status);
    }
    let Status { node_id, cluster_id, version, kafka, topics, partitions, .. } = &*status;
    output.line(format_args!(
        "node {node_id} of cluster {cluster_id}, version {version}, Kafka clients on {kafka}, {topics} topics, \
         {partitions} partitions"
    ))?;
    print_problems(&status.problems, output)?;
    for broker in &status.silent_brokers {
        output.line(format_args!("! {}", silent(broker)))?;
    }
    if status.pipelines.is_empty() {
        return output.line("no pipeline is applied: `millstream apply FILE` does it");
    }
    if !status.stages.is_empty() {
        stage_table(&status.stages, output)?;
    }
    for stage in &status.stages {
        stage_remarks(stage, output)?;
    }
    for NotRunning { broker, pipeline, problems } in &status.not_running {
        for problem in problems {
            output.line(format_args!(
                "{pipeline}: not running on broker {broker}, and tried again: {problem}"
            ))?;
        }
    }
    for Waiting { pipeline, plugin, version, needs, approve, .. } in &status.waiting {
        output.line(format_args!(
            "{pipeline}/{plugin}: version {version} waits for approval: it imports {needs}, which the plugin is not \
             granted; to run it: {approve}"
        ))?;
    }
    for NotDeployed { file, error } in &status.not_deployed {
        output.line(format_args!("{}: not deployed: {error}", file.display()))?;
    }
    Ok(())
}

fn stage_table(stages: &[Stage], output: &mut Output) -> Result<(), Failure> {
    let mut table = Table::new([
        "PIPELINE", "STAGE", "POSITION", "STATE", "BROKERS", "IN", "OUT", "REJECTED", "LATE", "LAG",
    ]);
    for stage in stages {
        table.row([
            &stage.pipeline,
            &stage.stage,
            &stage.runner.as_ref().unwrap_or(&stage.position),
            &stage.state,
            &places(stage.brokers.iter().map(|part| (part.broker, &part.state))),
            &stage.records_in,
            &stage.records_out,
            &stage.records_rejected,
            &stage.records_late,
            &stage.lag,
        ]);
    }
    if stages.iter().all(|stage| stage.records_late == 0) {
        table = table.without("LATE");
    }
    let are_several = stages.iter().any(|stage| stage.brokers.len() > 1);
    output.table(&if are_several { table } else { table.without("BROKERS") })
}

/// Says that a broker has not answered.
pub(in crate::cli) fn silent(broker: impl Display) -> String {
    format!(
        "broker {broker} is silent: its stages and counts are missing here; see `millstream cluster status`"
    )
}

/// Formats the brokers of a stage, like `1,2(waiting)`. The state is shown if the stage does not run there.
pub(in crate::cli) fn places<'a>(parts: impl Iterator<Item = (impl Display, &'a StageState)>) -> String {
    let places = parts.map(|(broker, state)| match state {
        StageState::Running => broker.to_string(),
        state => format!("{broker}({state})"),
    });
    places.collect::<Vec<_>>().join(",")
}

/// Describes the event time of a stage; none if it has none.
pub(in crate::cli) fn event_time(time_ms: Option<i64>, held_back_by: Option<&str>) -> Option<String> {
    let time = time_ms.map_or_else(|| "not known yet".to_owned(), millstream_api::timestamp::format);
    match held_back_by {
        Some(input) => Some(format!("event time {time}, held back by {input}")),
        None => time_ms.map(|_| format!("event time {time}, all inputs are idle")),
    }
}

/// Describes one broker's copy of a table.
fn table_copy(copy: &TableCopy, names_broker: bool) -> String {
    let broker = copy.broker.filter(|_| names_broker);
    let place = broker.map_or_else(String::new, |broker| format!(" on broker {broker}"));
    let size = format!("{} keys, {}", copy.keys, output::human_bytes(copy.bytes));
    let state = match (copy.partitions, copy.behind) {
        (0, _) => "not loaded".to_owned(),
        (_, ..=0) => size,
        (_, behind) => format!("{size}, loading: {behind} offsets behind"),
    };
    format!("table {} (topic {}){place}: {state}", copy.name, copy.topic)
}

/// Describes the status that a plugin has set, like `streaming, slot lag 1.5 MiB`.
fn plugin_report(PluginReport { text, figures }: &PluginReport) -> String {
    let figure = |PluginFigure { name, value, unit }: &PluginFigure| match unit.as_str() {
        "bytes" => format!("{name} {}", output::human_bytes(*value as u64)),
        "seconds" => format!("{name} {value:.1} s"),
        _ => format!("{name} {value}"),
    };
    let text = Some(text.clone()).filter(|text| !text.is_empty());
    text.into_iter().chain(figures.iter().map(figure)).collect::<Vec<_>>().join(", ")
}

/// Prints why a stage does not run, its own status, its warnings, its canaries and rollbacks, the sizes of its state and tables, and the
/// last record that it rejected.
fn stage_remarks(stage: &Stage, output: &mut Output) -> Result<(), Failure> {
    let name = format!("{}/{}", stage.pipeline, stage.stage);
    if let Some(reason) = &stage.reason {
        let failure = stage.failure.as_ref();
        let plugin = failure.and_then(|failure| failure.plugin.as_ref());
        let plugin = plugin.map_or_else(String::new, |plugin| format!(" in plugin {plugin}"));
        let batch = match failure.and_then(StageFailure::place) {
            Some((topic, partition, offset)) => format!(" at {topic}-{partition} offset {offset}"),
            None => String::new(),
        };
        output.line(format_args!("{name}: {}{plugin}{batch}: {reason}", stage.state))?;
    }
    for report in &stage.reports {
        output.line(format_args!("{name}: {}", plugin_report(report)))?;
    }
    if let Some(retry) =
        stage.last_retry.as_ref().filter(|retry| stage.reason.as_ref() != Some(&retry.reason))
    {
        let time = millstream_api::timestamp::format(retry.at_ms);
        output.line(format_args!("{name}: last started again at {time}: {}", retry.reason))?;
    }
    for warning in &stage.warnings {
        output.line(format_args!("{name}: warning: {warning}"))?;
    }
    for plugin in &stage.plugins {
        if let Some(canary) = &plugin.canary {
            output.line(format_args!(
                "{name}: plugin {}: version {} is tried on partitions {}",
                plugin.name,
                canary.number,
                joined(&canary.partitions, ", ")
            ))?;
        }
    }
    if let Some(size) = size_in_status(stage) {
        output.line(format_args!("{name}: state: {size}"))?;
    }
    for copy in &stage.tables {
        output.line(format_args!("{name}: {}", table_copy(copy, stage.brokers.len() > 1)))?;
    }
    if let Some(time) = event_time(stage.event_time_ms, stage.held_back_by.as_deref()) {
        output.line(format_args!("{name}: {time}; {} late record(s)", stage.records_late))?;
    }
    if stage.records_waiting > 0 {
        output.line(format_args!("{name}: {} record(s) wait for the event time", stage.records_waiting))?;
    }
    if let Some(rollback) = &stage.last_rollback {
        output.line(format_args!("{name}: {rollback}"))?;
    }
    if let Some(reason) = &stage.last_failure {
        let what =
            if stage.runner.is_some() { "did not stop cleanly" } else { "last batch that was not mapped" };
        output.line(format_args!("{name}: {what}: {reason}"))?;
    }
    match &stage.last_rejection {
        Some(reason) => output.line(format_args!("{name}: last rejected record: {reason}")),
        None => Ok(()),
    }
}
