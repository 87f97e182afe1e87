//! `millstream bench produce`.

use clap::Args;

use super::load::{Load, rate};
use super::report::{Report, seconds_between};
use super::topic::with_topic;
use super::{LoadArgs, TopicArgs};
use crate::terminal::failure::Failure;
use crate::terminal::output::Output;

#[derive(Debug, Args)]
pub(crate) struct ProduceArgs {
    #[command(flatten)]
    topic: TopicArgs,

    #[command(flatten)]
    load: LoadArgs,

    /// Records per second [default: as many as the cluster takes]
    #[arg(long, value_name = "N", value_parser = rate)]
    rate: Option<f64>,
}

pub(super) fn run(args: &ProduceArgs, output: &mut Output) -> Result<(), Failure> {
    args.load.check_size()?;
    with_topic(&args.topic, |topic| {
        let mut load = Load::new(topic, &args.load, 0)?;
        load.rate = args.rate;
        let sent = load.send_all("producing")?;
        let counts = load.counts();
        let last_nanos = counts.latencies.last_nanos.max(sent.commits.last_nanos);
        let seconds = seconds_between(sent.started_nanos, last_nanos);
        let bytes = counts.delivered * args.load.size as u64;
        let mut report = Report::new("produce", topic, counts.delivered, bytes, seconds);
        report.add_load(&load, &sent, &counts);
        report.print(output)
    })
}
