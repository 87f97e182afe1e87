//! `millstream explain`: shows how a stage came to an output.

mod case;

use std::path::PathBuf;
use std::time::Duration;

use clap::{ArgGroup, Args};
use millstream_api::explain::{ExplainParameters, ExplainedStep, Explanation, StateChange};
use millstream_api::record_json::RecordValue;
use millstream_api::tap::TapRecord;
use millstream_api::{route, timestamp};
use millstream_runtime::printable::printable;

use super::tap::put_json_in_place;
use crate::admin::client::{AdminClient, AdminConnection};
use crate::input::units::time_or_ago_ms;
use crate::terminal::failure::Failure;
use crate::terminal::output::{Output, joined, remark};

/// Longer than a node works on an explanation.
const TIMEOUT: Duration = Duration::from_secs(4 * 60);
/// Longest part of a key, a value or a reason in the text output. JSON has all of it.
const SHOWN_BYTES_MAX: usize = 400;
const ENTRIES_SHOWN_MAX: usize = 10;

#[derive(Debug, Args)]
#[command(group(ArgGroup::new("which").required(true).args(["offset", "key"])))]
pub(crate) struct ExplainArgs {
    #[command(flatten)]
    connection: AdminConnection,

    /// The topic of the output, or the stage that writes it
    #[arg(value_name = "TOPIC|PIPELINE/STAGE")]
    of: String,

    /// With a stage: the topic of the output, unless that is the stage's first one
    #[arg(long, value_name = "TOPIC")]
    topic: Option<String>,

    /// The partition of the output
    #[arg(long, short, value_name = "N")]
    partition: Option<i32>,

    /// Explain the output at this offset
    #[arg(long, short, value_name = "N")]
    offset: Option<i64>,

    /// Explain the last output with this key, or why there is none
    #[arg(long, short, value_name = "TEXT", allow_hyphen_values = true)]
    key: Option<String>,

    /// With --key: leave out the records after this time, like 2026-01-31T12:00 or 2h (ago)
    #[arg(long, value_name = "TIME", value_parser = time_or_ago_ms, conflicts_with = "offset")]
    at: Option<i64>,

    /// Start from this checkpoint, and not from the last one before the output
    #[arg(long, value_name = "ID")]
    checkpoint: Option<u64>,

    /// Start from the beginning of the input
    #[arg(long, conflicts_with = "checkpoint")]
    from_beginning: bool,

    /// Add the inputs and their outputs to this file, as a case for `millstream test`
    #[arg(long, value_name = "NAME.test.yaml")]
    save: Option<PathBuf>,
}

pub(crate) fn run(args: &ExplainArgs, output: &mut Output) -> Result<(), Failure> {
    let ExplainArgs { of, topic, partition, offset, key, at, checkpoint, from_beginning, .. } = args;
    let mut parameters = ExplainParameters {
        topic: topic.clone(),
        partition: *partition,
        offset: *offset,
        key: key.clone(),
        time_ms: *at,
        checkpoint: checkpoint.or(from_beginning.then_some(0)),
        ..ExplainParameters::default()
    };
    match of.split_once('/') {
        Some((pipeline, stage)) => {
            (parameters.pipeline, parameters.stage) = (Some(pipeline.into()), Some(stage.into()))
        }
        None if topic.is_some() => {
            return Err(Failure::usage("--topic needs PIPELINE/STAGE, and not a second topic"));
        }
        None => parameters.topic = Some(of.clone()),
    }
    let answer = AdminClient::with_timeout(&args.connection, TIMEOUT)
        .call(&route::Explain::request().query(&parameters))?;
    let mut explanation = answer.clone();
    let steps = explanation.steps.iter_mut().flat_map(|step| step.input.iter_mut().chain(&mut step.outputs));
    explanation.output.iter_mut().chain(steps).for_each(|record| _ = put_json_in_place(record, false));
    if output.json() {
        output.document(&answer)?
    } else {
        output.lines(lines(&explanation))?
    }
    if explanation.has_hidden {
        let why = "the state needs READ on the stage's tables, and on the topics that it has read earlier";
        if args.save.is_some() {
            return Err(Failure::Node(format!("can't save a case: {why}")));
        }
        remark(why);
    }
    if let Some(reason) = explanation.remark.filter(|_| explanation.output.is_some()) {
        return Err(Failure::Node(format!("can't reproduce the output: {reason}")));
    }
    if let Some(path) = &args.save {
        case::save(&answer, path)?;
        remark(format_args!("added a case of pipeline {} to {}", answer.pipeline, path.display()));
    }
    Ok(())
}

fn short(text: impl ToString) -> String {
    printable(&text.to_string(), SHOWN_BYTES_MAX)
}

/// Shows the texts and the digits in a binary state.
fn escaped(bytes: &[u8]) -> String {
    let text = str::from_utf8(bytes).ok().filter(|text| !text.contains(char::is_control));
    text.map_or_else(|| short(bytes.escape_ascii()), short)
}

fn record_text(record: &TapRecord) -> String {
    format!("key={}  {}", short(&record.key), short(&record.value))
}

fn placed_text(record: &TapRecord) -> String {
    let TapRecord { topic, partition, offset, .. } = record;
    format!(
        "{}-{partition} {offset}  {}  {}",
        short(topic),
        timestamp::format(record.timestamp),
        record_text(record)
    )
}

fn lines(explanation: &Explanation) -> Vec<String> {
    let Explanation { pipeline, stage, output, checkpoint, versions, earlier_inputs, steps, state, .. } =
        explanation;
    let mut lines = match (output, &explanation.remark) {
        (Some(output), _) => vec![format!("output      {}", placed_text(output))],
        (None, remark) => {
            Vec::from_iter(remark.iter().map(|remark| format!("output      none: {}", short(remark))))
        }
    };
    lines.push(format!("stage       {pipeline}/{stage}"));
    let version = |(name, number): (&String, &u32)| match explanation.canaries.get(name) {
        Some(of) => {
            format!("{name}={number} (and {} in partitions {})", of.version, joined(&of.partitions, ","))
        }
        None => format!("{name}={number}"),
    };
    let age = if explanation.is_earlier_version { " (not what runs today)" } else { "" };
    lines.push(format!("versions    {}{age}", joined(versions.iter().map(version), " ")));
    lines.push(format!(
        "from        {}",
        checkpoint.map_or_else(|| "the beginning".to_owned(), |id| format!("checkpoint {id}"))
    ));
    if output.is_some() {
        lines.push(format!("reproduced  {}", if explanation.is_reproduced { "yes" } else { "no" }));
    }
    lines.push(if steps.is_empty() { "inputs      none" } else { "inputs" }.to_owned());
    lines.extend((*earlier_inputs > 0).then(|| format!("  {earlier_inputs} earlier ones are not shown")));
    for step in steps {
        lines.push(format!("  {}", step_text(step)));
        let is_own = |made: &&TapRecord| {
            output.as_ref().is_none_or(|of| (&of.topic, &of.key) == (&made.topic, &made.key))
        };
        lines
            .extend(step.outputs.iter().filter(is_own).map(|made| format!("      -> {}", record_text(made))));
    }
    for StateChange { stage, key, before, after } in state.iter().take(ENTRIES_SHOWN_MAX) {
        let shown =
            |value: &RecordValue| value.bytes().map_or_else(|| "(none)".to_owned(), |of| escaped(&of));
        lines.push(format!("state of {stage}: {}", escaped(&key.bytes().unwrap_or_default())));
        lines.extend([format!("  before    {}", shown(before)), format!("  after     {}", shown(after))]);
    }
    lines.extend((state.len() > ENTRIES_SHOWN_MAX).then(|| "--json has the other entries".to_owned()));
    lines
}

fn step_text(step: &ExplainedStep) -> String {
    match (&step.input, step.event_time_ms) {
        (Some(input), _) => {
            placed_text(input)
                + &input
                    .reason
                    .as_ref()
                    .map_or_else(String::new, |why| format!("  (rejected: {})", short(why)))
        }
        _ if step.is_end => "event time passes".to_owned(),
        (None, Some(time)) => format!("event time reaches {}", timestamp::format(time)),
        (None, None) => format!("the clock reaches {}", timestamp::format(step.wall_ms)),
    }
}
