//! `millstream status`.

use std::fmt::Display;

use millstream_api::plugins::Waiting;
use millstream_api::route;
use millstream_api::stage::{PluginFigure, PluginReport, Stage, StageFailure, StageState, TableCopy};
use millstream_api::status::{NotDeployed, NotRunning, Status};

use crate::admin::client::{AdminClient, AdminConnection};
use crate::cli::backup;
use crate::cli::cluster::problem_text;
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
    output.lines(status.backups.iter().map(backup::summary))?;
    output.lines(status.problems.iter().map(problem_text))?;
    output.lines(status.silent_brokers.iter().map(|broker| format!("! {}", silent(broker))))?;
    if status.pipelines.is_empty() {
        return output.line("no pipeline is applied: `millstream apply FILE` does it");
    }
    if !status.stages.is_empty() {
        output.line(stage_table(&status.stages))?;
    }
    for stage in &status.stages {
        let name = format!("{}/{}", stage.pipeline, stage.stage);
        output.lines(stage_remarks(stage).iter().map(|remark| format!("{name}: {remark}")))?;
    }
    for NotRunning { broker, pipeline, problems } in &status.not_running {
        for problem in problems {
            output.line(format_args!("{pipeline}: not running on broker {broker}, retrying: {problem}"))?;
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

fn stage_table(stages: &[Stage]) -> Table {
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
    table.hide("LATE", stages.iter().all(|stage| stage.records_late == 0));
    table.hide("BROKERS", stages.iter().all(|stage| stage.brokers.len() <= 1));
    table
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

/// Returns why a stage does not run, its own status, its warnings, its canaries and rollbacks, the sizes of its state and tables, and the
/// last record that it rejected.
fn stage_remarks(stage: &Stage) -> Vec<String> {
    let mut remarks = Vec::new();
    if let Some(reason) = &stage.reason {
        let failure = stage.failure.as_ref();
        let plugin = failure.and_then(|failure| failure.plugin.as_ref());
        let plugin = plugin.map_or_else(String::new, |plugin| format!(" in plugin {plugin}"));
        let batch = match failure.and_then(StageFailure::place) {
            Some((topic, partition, offset)) => format!(" at {topic}-{partition} offset {offset}"),
            None => String::new(),
        };
        remarks.push(format!("{}{plugin}{batch}: {reason}", stage.state));
    }
    remarks.extend(stage.reports.iter().map(plugin_report));
    if let Some(retry) =
        stage.last_retry.as_ref().filter(|retry| stage.reason.as_ref() != Some(&retry.reason))
    {
        let time = millstream_api::timestamp::format(retry.at_ms);
        remarks.push(format!("last restarted at {time}: {}", retry.reason));
    }
    remarks.extend(stage.warnings.iter().map(|warning| format!("warning: {warning}")));
    for plugin in &stage.plugins {
        if let Some(canary) = &plugin.canary {
            let tried = joined(&canary.partitions, ", ");
            remarks.push(format!(
                "plugin {}: version {} runs as a canary on partitions {tried}",
                plugin.name, canary.number
            ));
        }
    }
    remarks.extend(size_in_status(stage).map(|size| format!("state: {size}")));
    remarks.extend(stage.tables.iter().map(|copy| table_copy(copy, stage.brokers.len() > 1)));
    if let Some(time) = event_time(stage.event_time_ms, stage.held_back_by.as_deref()) {
        remarks.push(format!("{time}; {} late record(s)", stage.records_late));
    }
    if stage.records_waiting > 0 {
        let cause = if stage.runner.is_some() { "in the queue" } else { "for the event time" };
        remarks.push(format!("{} record(s) wait {cause}", stage.records_waiting));
    }
    remarks.extend(stage.last_rollback.clone());
    if let Some(reason) = &stage.last_failure {
        let what =
            if stage.runner.is_some() { "did not stop cleanly" } else { "last batch that was not mapped" };
        remarks.push(format!("{what}: {reason}"));
    }
    remarks.extend(stage.last_rejection.as_ref().map(|reason| format!("last rejected record: {reason}")));
    remarks
}
