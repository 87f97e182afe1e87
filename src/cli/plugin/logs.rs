//! `millstream plugin logs`: prints the log lines of plugins.

use clap::Args;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::cli::admin_client::{AdminClient, AdminConnection, path_segment};
use crate::cli::failure::Failure;
use crate::cli::following::{SilentBrokers, retry_until_answered};
use crate::cli::interrupt::Interrupt;
use crate::cli::output::{Output, remark};
use crate::cli::timestamp;

/// How long a request waits for a new line. Ctrl-C is checked between two requests.
const WAIT_MS: u64 = 1000;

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

#[derive(Debug, Deserialize)]
struct Answer {
    lines: Vec<Line>,
    /// The position at which the next request continues, in the node's own format.
    after: Value,
    lost: u64,
    /// Brokers that did not answer, so that their lines are missing.
    unheard: Vec<i32>,
}

#[derive(Debug, Deserialize, Serialize)]
struct Line {
    /// None if the cluster has only one broker.
    #[serde(skip_serializing_if = "Option::is_none")]
    broker: Option<i32>,
    seq: u64,
    time_ms: i64,
    level: String,
    pipeline: String,
    stage: String,
    plugin: String,
    version: u32,
    text: String,
}

pub(super) fn run(args: &PluginLogsArgs, output: &mut Output) -> Result<(), Failure> {
    let interrupt = Interrupt::watch().map_err(Failure::Signals)?;
    let client = AdminClient::new(&args.connection);
    let question = format!("/v1/logs?{}&newest={}", query_of(&args.of), args.lines);
    let mut silent = SilentBrokers::default();
    let mut answer: Answer = client.get(&question)?;
    silent.report(answer.unheard.iter().copied());
    if answer.lines.is_empty() && !args.follow {
        remark("there are no lines: `millstream plugin list` shows the plugins that run");
    }
    print(&answer, output)?;
    while args.follow && !interrupt.requested() {
        output.flush()?;
        let next = format!("{question}&after={}&wait_ms={WAIT_MS}", path_segment(&answer.after.to_string()));
        let Some(next) = retry_until_answered(|| client.get(&next), &interrupt)? else { break };
        answer = next;
        silent.report(answer.unheard.iter().copied());
        print(&answer, output)?;
    }
    Ok(())
}

fn query_of(of: &LogsOf) -> String {
    let LogsOf { pipeline, stage, plugin } = of;
    let mut query = format!("pipeline={}", path_segment(pipeline));
    for (name, value) in [("stage", stage), ("plugin", plugin)] {
        if let Some(value) = value {
            query += &format!("&{name}={}", path_segment(value));
        }
    }
    query
}

fn print(answer: &Answer, output: &mut Output) -> Result<(), Failure> {
    if answer.lost > 0 {
        output.flush()?;
        remark(format_args!("{} lines, of these plugins or others, came too fast and are lost", answer.lost));
    }
    for line in &answer.lines {
        if output.json() {
            output.document(line)?;
            continue;
        }
        let Line { broker, time_ms, level, stage, plugin, version, text, .. } = line;
        let (time, level) = (timestamp::format(*time_ms), level.to_uppercase());
        let broker = broker.map_or_else(String::new, |broker| format!("broker {broker} "));
        output.line(format_args!("{time} {level:<5} {broker}{stage}/{plugin}@v{version}: {text}"))?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_become_a_query() {
        let check = |text: &str, expected: Result<&str, ()>| {
            let of = text.parse::<LogsOf>().map_err(|_| ());
            assert_eq!(of.map(|of| query_of(&of)), expected.map(str::to_owned), "{text}");
        };
        check("p", Ok("pipeline=p"));
        check("p/s", Ok("pipeline=p&stage=s"));
        check("p&a/s/x", Ok("pipeline=p%26a&stage=s&plugin=x"));
        for wrong in ["", "p/", "/s", "p//x", "p/s/x/y"] {
            check(wrong, Err(()));
        }
    }
}
