//! Converts the runtime's types to those of the admin listener. The patterns have no `..`, so a new field of the
//! runtime does not compile until it is handled here.

use millstream_api::error::{self, FileProblem};
use millstream_api::pipelines::StageChanges;
use millstream_api::stage::{self, Canary, Plugin, Stage, Usage, VersionUsage};
use millstream_api::state::PartitionState;
use millstream_api::{logs, plugins};
use millstream_runtime::grants::Grants;
use millstream_runtime::pipeline::{Place, Problem, Severity};
use millstream_runtime::plugin::{LineOrigin, LogLine, UsageStatus, VersionUsageStatus};
use millstream_runtime::runtime::{Applied, Runtime};
use millstream_runtime::stage::{
    CanaryStatus, Figure, PluginStatus, Report, Retry, StageFailure, StageState, StageStatus,
};
use millstream_runtime::state::{StatePartition, TableCopy};
use serde::Serialize;
use serde_json::Value;

/// Returns the name that a variant without fields has in JSON.
pub fn name_of(variant: impl Serialize) -> String {
    match serde_json::to_value(variant) {
        Ok(Value::String(name)) => name,
        other => unreachable!("{other:?} is not the name of a variant"),
    }
}

pub fn problems(problems: impl IntoIterator<Item = Problem>) -> Vec<FileProblem> {
    let convert = |Problem { severity, file, place: Place { line, column }, message, remedy }| {
        let severity = match severity {
            Severity::Error => error::Severity::Error,
            Severity::Warning => error::Severity::Warning,
        };
        FileProblem { severity, file, line, column, message, remedy }
    };
    problems.into_iter().map(convert).collect()
}

pub(crate) fn stage_changes(applied: Applied) -> StageChanges {
    let Applied { started, restarted, swapped, unchanged, paused, removed } = applied;
    StageChanges { started, restarted, swapped, unchanged, paused, removed }
}

pub fn grants(Grants { secrets, files, read, write, http, tcp, subjects }: Grants) -> plugins::Grants {
    let http = http.iter().map(ToString::to_string).collect();
    let tcp = tcp.iter().map(ToString::to_string).collect();
    plugins::Grants { secrets, files, read, write, http, tcp, subjects }
}

pub(crate) fn log_line(LogLine { seq, time_ms, level, origin, text }: LogLine) -> logs::LogLine {
    let LineOrigin { pipeline, stage, plugin, version } = LineOrigin::clone(&origin);
    logs::LogLine {
        broker: None,
        seq,
        time_ms,
        level: name_of(level),
        pipeline,
        stage,
        plugin,
        version,
        text,
    }
}

/// Returns the partitions of a stage's state that this node has. Blocks on the disk.
pub fn state_partitions(runtime: &Runtime, pipeline: &str, stage: &str) -> Vec<PartitionState> {
    let convert = |StatePartition { partition, keys, bytes, restoring }| PartitionState {
        broker: None,
        partition,
        keys,
        bytes,
        restoring,
    };
    runtime.state_partitions(pipeline, stage).into_iter().map(convert).collect()
}

/// Returns this node's part of a stage, with the partitions of its state and its tables. Blocks on the disk.
pub fn stage(runtime: &Runtime, status: StageStatus) -> Stage {
    let (state, reason, failure) = stage_state(status.state);
    let mut stage = Stage {
        records_waiting: runtime.records_waiting(&status.pipeline, &status.stage),
        state_partitions: state_partitions(runtime, &status.pipeline, &status.stage),
        tables: runtime.table_copies(&status.pipeline, &status.stage).into_iter().map(table_copy).collect(),
        brokers: Vec::new(),
        pipeline: status.pipeline,
        stage: status.stage,
        position: name_of(status.position),
        runner: status.runner.map(name_of),
        group: status.group,
        from: status.from,
        to: status.to,
        dead_letter: status.dead_letter,
        plugins: status.plugins.into_iter().map(plugin).collect(),
        parallelism: status.parallelism,
        state,
        reason,
        failure,
        since_ms: status.since_ms,
        records_in: status.records_in,
        records_out: status.records_out,
        records_rejected: status.records_rejected,
        records_late: status.records_late,
        bytes_in: status.bytes_in,
        bytes_out: status.bytes_out,
        batches_in: status.batches_in,
        commits: status.commits,
        errors: status.errors,
        lag: status.lag,
        polled_offsets: status.polled_offsets,
        records_uncommitted: status.records_uncommitted,
        event_time_ms: status.event_time_ms,
        held_back_by: status.held_back_by,
        last_rejection: status.last_rejection,
        last_rollback: status.last_rollback,
        last_failure: status.last_failure,
        warnings: status.warnings,
        refuted_warnings: status.refuted_warnings,
        reports: Vec::new(),
        last_retry: None,
    };
    let retry = status.last_retry.map(|Retry { reason, at_ms }| stage::PluginRetry { reason, at_ms });
    stage.add_reports(status.reports.into_iter().map(report).collect(), retry);
    stage
}

fn report(Report { text, figures }: Report) -> stage::PluginReport {
    let figure = |Figure { name, value, unit }| stage::PluginFigure { name, value, unit: name_of(unit) };
    stage::PluginReport { text, figures: figures.into_iter().map(figure).collect() }
}

/// Returns the state, its reason, and the failure.
fn stage_state(state: StageState) -> (stage::StageState, Option<String>, Option<stage::StageFailure>) {
    match state {
        StageState::Starting => (stage::StageState::Starting, None, None),
        StageState::Running => (stage::StageState::Running, None, None),
        StageState::Stopped => (stage::StageState::Stopped, None, None),
        StageState::Paused => (stage::StageState::Paused, None, None),
        StageState::Finished => (stage::StageState::Finished, None, None),
        StageState::Waiting { reason } => (stage::StageState::Waiting, Some(reason), None),
        StageState::Failed(StageFailure { kind, reason, plugin, topic, partition, offset, backtrace }) => {
            let failure =
                stage::StageFailure { kind: kind.to_owned(), plugin, topic, partition, offset, backtrace };
            (stage::StageState::Failed, Some(reason), Some(failure))
        }
    }
}

fn plugin(status: PluginStatus) -> Plugin {
    let PluginStatus { name, principal, number, version, form, contract, usage, canary } = status;
    let UsageStatus {
        calls,
        failed_calls,
        records_in,
        records_out,
        cpu_us,
        throttled_us,
        instances,
        memory_bytes,
        call_us_p50,
        call_us_p99,
    } = usage;
    Plugin {
        name,
        principal,
        number,
        version,
        form: name_of(form),
        contract: contract.map(name_of),
        usage: Usage {
            calls,
            failed_calls,
            records_in,
            records_out,
            cpu_us,
            throttled_us,
            instances,
            memory_bytes,
            call_us_p50,
            call_us_p99,
        },
        canary: canary.map(|CanaryStatus { number, version, partitions, usage, active_usage }| Canary {
            number,
            version,
            partitions,
            usage: version_usage(usage),
            active_usage: version_usage(active_usage),
        }),
    }
}

fn version_usage(VersionUsageStatus { usage, records_rejected }: VersionUsageStatus) -> VersionUsage {
    VersionUsage {
        calls: usage.calls,
        failed_calls: usage.failed_calls,
        records_in: usage.records_in,
        records_out: usage.records_out,
        records_rejected,
        cpu_us: usage.cpu_us,
        call_us_p50: usage.call_us_p50,
        call_us_p99: usage.call_us_p99,
    }
}

fn table_copy(TableCopy { name, topic, partitions, keys, bytes, behind }: TableCopy) -> stage::TableCopy {
    stage::TableCopy { broker: None, name, topic, partitions, keys, bytes, behind }
}
