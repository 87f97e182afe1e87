//! `millstream validate --connect`: prints what the sources and sinks of a file find when they try their connections.

use millstream_api::connections::{ConnectionCheck, ConnectionChecks};
use millstream_api::route;

use super::components::{Upload, all_problems, upload};
use crate::admin::client::{AdminClient, refuse_errors, report_problems};
use crate::input::pipeline_file::PipelineFile;
use crate::terminal::failure::Failure;
use crate::terminal::output::{Output, safe};

pub(super) fn run(client: &AdminClient, file: &PipelineFile, output: &mut Output) -> Result<(), Failure> {
    let Upload { request, refused } = upload(client, file)?;
    let ConnectionChecks { problems, connections } =
        client.send(&route::CheckConnections::request(), &request)?;
    let checks = ConnectionChecks { problems: all_problems(file, problems, refused), connections };
    if output.json() {
        output.document(&checks)?;
        refuse_errors(&checks.problems)?;
    } else {
        report_problems(&checks.problems)?;
        checks.connections.iter().flat_map(lines).try_for_each(|line| output.line(safe(line)))?;
    }
    let failed =
        checks.connections.iter().filter(|check| check.findings.iter().any(|of| of.level == "error"));
    let failed: Vec<String> = failed
        .map(|of| format!("{}: {} {:?} has failed its check", file.name, of.runner, of.stage))
        .collect();
    match (failed.is_empty(), output.json()) {
        (false, _) => Err(Failure::Problems(failed)),
        (true, true) => Ok(()),
        (true, false) => output.line(format_args!("{}: no errors", file.name)),
    }
}

fn lines(ConnectionCheck { stage, runner, is_checked, findings }: &ConnectionCheck) -> Vec<String> {
    if findings.is_empty() {
        let result = if *is_checked { "ok" } else { "not checked: its plugin has no check" };
        return vec![format!("{runner} {stage}: {result}")];
    }
    findings.iter().map(|finding| format!("{runner} {stage}: {}: {}", finding.level, finding.text)).collect()
}
