//! `millstream plugin logs`: prints the log lines of plugins.

use clap::Args;
use millstream_api::logs::{LogLine, Logs, LogsParameters};
use millstream_api::route;

use crate::admin::client::{AdminClient, AdminConnection};
use crate::admin::following::{SilentBrokers, retry_until_answered};
use crate::terminal::failure::Failure;
use crate::terminal::interrupt::Interrupt;
use crate::terminal::output::{Output, remark};
use millstream_api::timestamp;

/// How long a request waits for a new line. Ctrl-C is checked between two requests.
const WAIT_MS: u64 = 1000;

fn selection(text: &str) -> Result<LogsParameters, &'static str> {
    let names: Vec<&str> = text.split('/').collect();
    if names.len() > 3 || names.iter().any(|name| name.is_empty()) {
        return Err(
            "write PIPELINE, PIPELINE/STAGE or PIPELINE/STAGE/PLUGIN, as `millstream top` shows them",
        );
    }
    let name = |at: usize| names.get(at).map(|name| (*name).to_owned());
    Ok(LogsParameters { pipeline: name(0), stage: name(1), plugin: name(2), ..LogsParameters::default() })
}

#[derive(Debug, Args)]
pub(crate) struct PluginLogsArgs {
    #[command(flatten)]
    pub(crate) connection: AdminConnection,

    /// Show the logs of this pipeline; of one of its stages, ingests or views; or of a single plugin there
    #[arg(value_name = "PIPELINE[/STAGE[/PLUGIN]]", value_parser = selection)]
    pub(crate) of: LogsParameters,

    /// How many of the latest lines to show
    #[arg(short = 'n', long = "lines", value_name = "N", default_value = "100",
          value_parser = clap::value_parser!(u32).range(0..=1000))]
    pub(crate) lines: u32,

    /// Keep showing new lines, until Ctrl-C
    #[arg(long, short)]
    pub(crate) follow: bool,
}

pub(super) fn run(args: &PluginLogsArgs, output: &mut Output) -> Result<(), Failure> {
    let interrupt = Interrupt::watch().map_err(Failure::Signals)?;
    let client = AdminClient::new(&args.connection);
    let mut parameters = LogsParameters { newest: Some(args.lines as usize), ..args.of.clone() };
    let mut silent = SilentBrokers::default();
    let mut answer = client.call(&route::GetLogs::request().query(&parameters))?;
    silent.report(answer.unheard.iter().copied());
    if answer.lines.is_empty() && !args.follow {
        remark("there are no lines: `millstream plugin list` shows the plugins that run");
    }
    print(&answer, output)?;
    while args.follow && !interrupt.requested() {
        output.flush()?;
        parameters.after = Some(serde_json::to_string(&answer.after).expect("positions are JSON"));
        parameters.wait_ms = Some(WAIT_MS);
        let next = route::GetLogs::request().query(&parameters);
        let Some(next) = retry_until_answered(|| client.call(&next), &interrupt)? else { break };
        answer = next;
        silent.report(answer.unheard.iter().copied());
        print(&answer, output)?;
    }
    Ok(())
}

fn print(answer: &Logs, output: &mut Output) -> Result<(), Failure> {
    if answer.lost > 0 {
        output.flush()?;
        remark(format_args!("{} lines, of these plugins or others, came too fast and are lost", answer.lost));
    }
    for line in &answer.lines {
        let LogLine { broker, time_ms, level, stage, plugin, version, text, .. } = line;
        let (time, level) = (timestamp::format(*time_ms), level.to_uppercase());
        let broker = broker.map_or_else(String::new, |broker| format!("broker {broker} "));
        output.result(line, format_args!("{time} {level:<5} {broker}{stage}/{plugin}@v{version}: {text}"))?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_become_a_query() {
        let check = |text: &str, expected: Result<&str, ()>| {
            let of = selection(text).map_err(|_| ());
            assert_eq!(
                of.map(|of| route::GetLogs::request().query(&of).path),
                expected.map(|query| format!("/v1/logs?{query}")),
                "{text}"
            );
        };
        check("p", Ok("pipeline=p"));
        check("p/s", Ok("pipeline=p&stage=s"));
        check("p&a/s/x", Ok("pipeline=p%26a&stage=s&plugin=x"));
        for wrong in ["", "p/", "/s", "p//x", "p/s/x/y"] {
            check(wrong, Err(()));
        }
    }
}
