//! `millstream bench produce`.

use clap::Args;

use super::load::{Load, rate};
use super::report::{Report, seconds_between};
use super::topic::with_topic;
use super::{LoadArgs, TopicArgs};
use crate::terminal::failure::Failure;
use crate::terminal::interrupt::Interrupt;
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
    let interrupt = Interrupt::watch().map_err(Failure::Signals)?;
    with_topic(&args.topic, |_, topic| {
        let mut load = Load::new(&args.topic, &topic.name, &args.load, 0, &interrupt)?;
        load.rate = args.rate;
        let sent = load.send_all("producing")?;
        let counts = load.counts();
        let last_nanos = counts.latencies.last_nanos.max(sent.commits.last_nanos);
        let seconds = seconds_between(sent.started_nanos, last_nanos);
        let bytes = counts.delivered * args.load.size as u64;
        let mut report = Report::new("produce", &args.topic, topic, (counts.delivered, bytes, seconds));
        report.add_load(&load, &sent, &counts);
        report.print(output)
    })
}
