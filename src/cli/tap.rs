//! `millstream tap`: prints live records of a stage, an ingest or a view.

use std::io::{BufRead as _, BufReader};
use std::str::FromStr;

use clap::{Args, ValueEnum};
use millstream_runtime::printable::printable;
use serde_json::Value;

use super::admin_client::{AdminClient, AdminConnection, path_segment};
use super::failure::Failure;
use super::following::{SilentBrokers, retry_until_answered};
use super::interrupt::Interrupt;
use super::output::{Output, remark};

/// Longest part of a key, a value or a reason in the text output. JSON has more.
const SHOWN_BYTES_MAX: usize = 400;

#[derive(Debug, Args)]
pub(crate) struct TapArgs {
    #[command(flatten)]
    connection: AdminConnection,

    /// The stage, ingest or view
    #[arg(value_name = "PIPELINE/STAGE")]
    of: TapTarget,

    /// Show input records, output records, or both
    #[arg(long, value_enum, default_value_t = Side::Both)]
    side: Side,

    /// End after this many records
    #[arg(long, short = 'n', value_name = "N")]
    max: Option<u64>,

    /// Show only records that match: partition=N, key=TEXT, contains=TEXT (in the value), or fate=FATE, which is
    /// passed, dropped, skipped, dead_lettered or refused; may be repeated
    #[arg(long = "filter", short, value_name = "WHAT=VALUE")]
    filters: Vec<TapCondition>,
}

#[derive(Clone, Copy, Debug, PartialEq, ValueEnum)]
enum Side {
    In,
    Out,
    Both,
}

#[derive(Clone, Debug, PartialEq)]
struct TapTarget {
    pipeline: String,
    stage: String,
}

impl FromStr for TapTarget {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        match text.split_once('/') {
            Some((pipeline, stage)) if !pipeline.is_empty() && !stage.is_empty() => {
                Ok(Self { pipeline: pipeline.to_owned(), stage: stage.to_owned() })
            }
            _ => Err("write PIPELINE/STAGE, as `millstream top` shows it"),
        }
    }
}

/// The name and the value of a query parameter that filters records.
#[derive(Clone, Debug, PartialEq)]
struct TapCondition(&'static str, String);

impl FromStr for TapCondition {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let Some((name, value)) = text.split_once('=') else { return Err(CONDITIONS.to_owned()) };
        let name = match name {
            "partition" if value.parse::<i32>().is_ok_and(|partition| partition >= 0) => "partition",
            "partition" => return Err(format!("{value:?} is no partition")),
            "key" => "key",
            "contains" if !value.is_empty() => "value_contains",
            "fate" if FATES.contains(&value) => "fate",
            "fate" => return Err(format!("a record is {}", FATES.join(", "))),
            _ => return Err(CONDITIONS.to_owned()),
        };
        Ok(Self(name, value.to_owned()))
    }
}

const CONDITIONS: &str = "write partition=N, key=TEXT, contains=TEXT or fate=FATE";
const FATES: [&str; 5] = ["passed", "dropped", "skipped", "dead_lettered", "refused"];

pub(crate) fn run(args: &TapArgs, output: &mut Output) -> Result<(), Failure> {
    let path = path(args)?;
    let interrupt = Interrupt::watch().map_err(Failure::Signals)?;
    let client = AdminClient::new(&args.connection);
    let mut shown = 0;
    if args.max == Some(0) {
        return Ok(());
    }
    let mut silent = SilentBrokers::default();
    let mut stream = client.stream(&path)?;
    tracing::debug!("the tap is open");
    loop {
        let mut lines = BufReader::new(stream);
        let mut line = String::new();
        while !interrupt.requested() {
            line.clear();
            // This never blocks for long, because the node sends a line every second.
            match lines.read_line(&mut line) {
                Ok(bytes) if bytes > 0 => {}
                _ => break,
            }
            let Ok(message) = serde_json::from_str::<Value>(&line) else { continue };
            if let Some(reason) = message["over"].as_str() {
                output.flush()?;
                remark(format_args!("the end: {reason}"));
                return Ok(());
            }
            if let Some(brokers) = message["unheard"].as_array() {
                output.flush()?;
                let ids = brokers.iter().filter_map(|broker| i32::try_from(broker.as_i64()?).ok());
                silent.report(ids);
                continue;
            }
            if let Some(missed) = message["missed"].as_u64() {
                output.flush()?;
                remark(format_args!("{missed} records came too fast and are not shown"));
                continue;
            }
            match output.json() {
                true => output.document(&message)?,
                false => output.line(text(&message))?,
            }
            output.flush()?;
            shown += 1;
            if args.max == Some(shown) {
                return Ok(());
            }
        }
        if interrupt.requested() {
            return Ok(());
        }
        // The admin listener closes connections that are ten minutes old.
        remark("the connection was cut: records that pass until the next one are not shown");
        let Some(next) = retry_until_answered(|| client.stream(&path), &interrupt)? else { return Ok(()) };
        stream = next;
    }
}

fn path(args: &TapArgs) -> Result<String, Failure> {
    let TapTarget { pipeline, stage } = &args.of;
    let mut path = format!("/v1/tap?pipeline={}&stage={}", path_segment(pipeline), path_segment(stage));
    match args.side {
        Side::In => path += "&side=in",
        Side::Out => path += "&side=out",
        Side::Both => {}
    }
    for (at, TapCondition(name, value)) in args.filters.iter().enumerate() {
        if args.filters[..at].iter().any(|TapCondition(before, _)| before == name) {
            return Err(Failure::Usage("each condition of --filter can be given once".to_owned()));
        }
        path += &format!("&{name}={}", path_segment(value));
    }
    Ok(path)
}

/// Formats a record as one line.
fn text(record: &Value) -> String {
    let text = |key: &str| record[key].as_str().map(|text| printable(text, SHOWN_BYTES_MAX));
    let bytes = |key: &str| {
        let base64 = text(&format!("{key}_base64")).map(|base64| format!("base64 {base64}"));
        text(key).or(base64).unwrap_or_else(|| "null".to_owned())
    };
    let place = format!("{}-{}", text("topic").unwrap_or_default(), record["partition"]);
    let offset = &record["offset"];
    let side = match text("fate") {
        Some(fate) if fate == "passed" && record["outputs"] != 1 => {
            format!("in  {place} {offset} passed x{}", record["outputs"])
        }
        Some(fate) => format!("in  {place} {offset} {fate}"),
        None => format!("out {place} of {offset}"),
    };
    let why = text("reason").map_or_else(String::new, |reason| {
        let by = text("plugin").map_or_else(String::new, |plugin| format!("{plugin}: "));
        format!("  ({by}{reason})")
    });
    let broker = record["broker"].as_i64().map_or_else(String::new, |broker| format!("broker {broker} "));
    format!("{broker}{side}  key={}  {}{why}", bytes("key"), bytes("value"))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_record_is_one_line() {
        let record = json!({"side": "in", "topic": "in", "partition": 0, "offset": 7, "fate": "dead_lettered",
            "outputs": 0, "plugin": "check", "reason": "no\x1b", "key": null, "value": "v"});
        assert_eq!(text(&record), "in  in-0 7 dead_lettered  key=null  v  (check: no\u{fffd})");
        let passed = json!({"topic": "in", "partition": 0, "offset": 7, "fate": "passed", "outputs": 2, "key": "k",
            "value_base64": "/w=="});
        assert_eq!(text(&passed), "in  in-0 7 passed x2  key=k  base64 /w==");
        let output =
            json!({"broker": 2, "topic": "out", "partition": 3, "offset": 7, "key": "k", "value": "v"});
        assert_eq!(text(&output), "broker 2 out out-3 of 7  key=k  v");
    }

    #[test]
    fn invalid_conditions_are_refused() {
        let condition = |text: &str| text.parse::<TapCondition>();
        assert_eq!(condition("key=a=b"), Ok(TapCondition("key", "a=b".into())));
        assert_eq!(condition("contains=x"), Ok(TapCondition("value_contains", "x".into())));
        for wrong in ["", "key", "partition=-1", "partition=x", "contains=", "fate=lost", "colour=red"] {
            assert!(condition(wrong).is_err(), "{wrong}");
        }
    }
}
