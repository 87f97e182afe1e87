//! `millstream tap`: prints live records of a stage, an ingest or a view.

use std::io::{BufRead as _, BufReader};
use std::str::FromStr;

use clap::{Args, ValueEnum};
use millstream_api::record_json::{Decoded, RecordKey, RecordValue};
use millstream_api::request::WithJson;
use millstream_api::route;
use millstream_api::tap::{TapContent, TapFate, TapLine, TapParameters, TapRecord, TapSide};
use millstream_runtime::printable::printable;
use serde::Deserialize as _;
use serde::de::value::{Error as NameError, StrDeserializer};

use super::record_schemas::{RecordJson, SchemaFields, SchemaOptions};
use crate::admin::client::{AdminClient, AdminConnection};
use crate::admin::following::{SilentBrokers, retry_until_answered};
use crate::input::units::two_parts;
use crate::terminal::failure::Failure;
use crate::terminal::interrupt::Interrupt;
use crate::terminal::output::{Output, remark};

/// Longest part of a key, a value or a reason in the text output. JSON has more.
const SHOWN_BYTES_MAX: usize = 400;

#[derive(Debug, Args)]
pub(crate) struct TapArgs {
    #[command(flatten)]
    connection: AdminConnection,

    /// The stage, ingest or view
    #[arg(value_name = "PIPELINE/STAGE", value_parser = target)]
    of: (String, String),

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

    #[command(flatten)]
    schemas: SchemaOptions,
}

#[derive(Clone, Copy, Debug, PartialEq, ValueEnum)]
enum Side {
    In,
    Out,
    Both,
}

/// A condition that records must meet.
#[derive(Clone, Debug, PartialEq)]
enum TapCondition {
    Partition(i32),
    Key(String),
    Contains(String),
    Fate(TapFate),
}

impl FromStr for TapCondition {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let Some((name, value)) = text.split_once('=') else { return Err(CONDITIONS.to_owned()) };
        match name {
            "partition" => match value.parse() {
                Ok(partition @ 0..) => Ok(Self::Partition(partition)),
                _ => Err(format!("{value:?} is not a partition number")),
            },
            "key" => Ok(Self::Key(value.to_owned())),
            "contains" if !value.is_empty() => Ok(Self::Contains(value.to_owned())),
            "fate" => {
                let fate = TapFate::deserialize(StrDeserializer::<NameError>::new(value));
                fate.map(Self::Fate).map_err(|_| FATES.to_owned())
            }
            _ => Err(CONDITIONS.to_owned()),
        }
    }
}

fn target(text: &str) -> Result<(String, String), &'static str> {
    two_parts(text, '/').ok_or("write PIPELINE/STAGE, as `millstream top` shows it")
}

const CONDITIONS: &str = "write partition=N, key=TEXT, contains=TEXT or fate=FATE";
const FATES: &str = "a record is passed, dropped, skipped, dead_lettered, refused";

pub(crate) fn run(args: &TapArgs, output: &mut Output) -> Result<(), Failure> {
    let mut parameters = parameters(args)?;
    let interrupt = Interrupt::watch().map_err(Failure::Signals)?;
    let client = AdminClient::new(&args.connection);
    let mut codecs = args.schemas.named()?;
    // The node can't match the JSON of another registry.
    let content = codecs
        .is_some()
        .then(|| TapContent { key: parameters.key.take(), value_contains: parameters.value_contains.take() });
    let request = route::Tap::request().query(&parameters);
    let mut shown = 0;
    if args.max == Some(0) {
        return Ok(());
    }
    let mut silent = SilentBrokers::default();
    let mut stream = client.stream(&request)?;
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
            let Ok(message) = serde_json::from_str::<WithJson<TapLine>>(&line) else { continue };
            let record = match &*message {
                TapLine::Record(record) => record,
                TapLine::Over { over } => {
                    remark(format_args!("the tap is closed: {over}"));
                    return Ok(());
                }
                TapLine::Unheard { unheard } => {
                    silent.report(unheard.iter().copied());
                    continue;
                }
                TapLine::Missed { missed } => {
                    remark(format_args!("{missed} records came too fast and are not shown"));
                    continue;
                }
            };
            let mut record = (**record).clone();
            if let Some((codecs, content)) = codecs.as_mut().zip(content.as_ref()) {
                codecs.decode_tapped(&mut record).map_err(Failure::Incomplete)?;
                if !content.matches(&record) {
                    continue;
                }
            }
            match (put_json_in_place(&mut record, args.schemas.raw), output.json()) {
                (Some(json), true) => {
                    output.document(&DecodedRecord { record, schemas: json.schema_fields() })?
                }
                (None, true) => output.document(&message)?,
                (_, false) => output.line(text(&record))?,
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
        let Some(next) = retry_until_answered(|| client.stream(&request), &interrupt)? else { return Ok(()) };
        stream = next;
    }
}

/// A record in the form of `millstream consume --format json`.
#[derive(serde::Serialize)]
struct DecodedRecord<'a> {
    #[serde(flatten)]
    record: TapRecord,
    #[serde(flatten)]
    schemas: SchemaFields<'a>,
}

/// Replaces the bytes that have a schema by their JSON. Returns none if the record has none.
pub(super) fn put_json_in_place(record: &mut TapRecord, is_raw: bool) -> Option<RecordJson> {
    record.key_decoded.as_ref().or(record.value_decoded.as_ref())?;
    let is_shown = |decoded: &Decoded| !is_raw && decoded.json.is_some();
    let key = record.key_decoded.take().filter(is_shown);
    let value = record.value_decoded.take().filter(is_shown);
    if let Some(key) = &key {
        record.key = RecordKey::Text(key.json.clone());
    }
    if let Some(value) = &value {
        record.value = RecordValue::Text(value.json.clone());
    }
    Some(RecordJson { key, value })
}

fn parameters(args: &TapArgs) -> Result<TapParameters, Failure> {
    let (pipeline, stage) = args.of.clone();
    let side = match args.side {
        Side::In => Some(TapSide::In),
        Side::Out => Some(TapSide::Out),
        Side::Both => None,
    };
    let mut parameters = TapParameters { pipeline, stage, side, ..TapParameters::default() };
    for condition in args.filters.iter().cloned() {
        let is_repeated = match condition {
            TapCondition::Partition(partition) => parameters.partition.replace(partition).is_some(),
            TapCondition::Key(key) => parameters.key.replace(key).is_some(),
            TapCondition::Contains(text) => parameters.value_contains.replace(text).is_some(),
            TapCondition::Fate(fate) => parameters.fate.replace(fate).is_some(),
        };
        if is_repeated {
            return Err(Failure::usage("each condition of --filter can be given once"));
        }
    }
    Ok(parameters)
}

/// Formats a record as one line.
fn text(record: &TapRecord) -> String {
    let TapRecord { topic, partition, offset, .. } = record;
    let short = |text: &str| printable(text, SHOWN_BYTES_MAX);
    let place = format!("{}-{partition}", short(topic));
    let side = match (record.fate.as_deref(), record.outputs) {
        (Some("passed"), Some(outputs)) if outputs != 1 => format!("in  {place} {offset} passed x{outputs}"),
        (Some(fate), _) => format!("in  {place} {offset} {}", short(fate)),
        (None, _) => format!("out {place} of {offset}"),
    };
    let why = record.reason.as_ref().map_or_else(String::new, |reason| {
        let by = record.plugin.as_ref().map_or_else(String::new, |plugin| format!("{}: ", short(plugin)));
        format!("  ({by}{})", short(reason))
    });
    let broker = record.broker.map_or_else(String::new, |broker| format!("broker {broker} "));
    let key = short(&record.key.to_string());
    let value = short(&record.value.to_string());
    format!("{broker}{side}  key={key}  {value}{why}")
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_record_is_one_line() {
        let text = |fields: &serde_json::Value| {
            let mut record = json!({"side": "in", "timestamp": 0, "headers": [], "cut": false});
            record.as_object_mut().unwrap().extend(fields.as_object().unwrap().clone());
            let Ok(TapLine::Record(record)) = serde_json::from_value(record) else { panic!("{fields}") };
            text(&record)
        };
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
        assert_eq!(condition("key=a=b"), Ok(TapCondition::Key("a=b".into())));
        assert_eq!(condition("contains=x"), Ok(TapCondition::Contains("x".into())));
        for wrong in ["", "key", "partition=-1", "partition=x", "contains=", "fate=lost", "colour=red"] {
            assert!(condition(wrong).is_err(), "{wrong}");
        }
    }
}
