//! `millstream dlq show`: prints dead letters.

use std::collections::BTreeMap;
use std::ops::Range;

use clap::Args;
use millstream_api::record_json::{self, Decoded, RecordHeader, key, value};
use millstream_runtime::printable::printable;
use serde::Serialize;

use super::reader::{self, Next, Reader};
use crate::cli::record_schemas::{Decoder, RecordJson, SchemaFields, SchemaOptions, readable};
use crate::kafka::connection::Connection;
use crate::kafka::queries::{Cluster, Ranges};
use crate::terminal::failure::Failure;
use crate::terminal::interrupt::Interrupt;
use crate::terminal::output::Output;
use millstream_api::position::Position;
use millstream_api::timestamp;
use millstream_pipelines::dead_letters::{Error, Letter};

/// Longest part of a key, a value or a header in the text output. JSON has all of it.
const SHOWN_BYTES_MAX: usize = 4096;

#[derive(Debug, Args)]
pub(crate) struct ShowArgs {
    #[command(flatten)]
    connection: Connection,

    /// The dead letter topic: `millstream dlq list` shows all
    topic: String,

    /// Show letters of this partition only
    #[arg(long, short, value_name = "P")]
    partition: Option<i32>,

    /// Show the letter at this offset
    #[arg(long, short, value_name = "O", requires = "partition", conflicts_with_all = ["max", "from"])]
    offset: Option<i64>,

    /// Largest number of letters to show
    #[arg(long, short = 'n', value_name = "N", default_value = "10",
          value_parser = clap::value_parser!(u64).range(1..=10_000))]
    max: u64,

    /// Where to begin: beginning, an offset, or @TIME (like 2026-01-31T12:00, or seconds or milliseconds since 1970)
    /// [default: the newest letters]
    #[arg(long, value_name = "POSITION")]
    from: Option<Position>,

    #[command(flatten)]
    schemas: SchemaOptions,
}

/// A letter as JSON. Bytes that are not UTF-8 go into the `_base64` twin of their field.
#[derive(Serialize)]
struct Shown<'a> {
    topic: &'a str,
    partition: i32,
    offset: i64,
    timestamp: Option<i64>,
    /// Null if no stage has written the record.
    error: Option<&'a Error>,
    #[serde(flatten, serialize_with = "key")]
    key: Option<&'a [u8]>,
    #[serde(flatten, serialize_with = "value")]
    value: Option<&'a [u8]>,
    #[serde(flatten)]
    schemas: SchemaFields<'a>,
    headers: Vec<RecordHeader<'a>>,
    /// Number of further headers, whose names are not UTF-8.
    unreadable_headers: usize,
}

pub(super) fn run(args: &ShowArgs, output: &mut Output) -> Result<(), Failure> {
    let interrupt = Interrupt::watch().map_err(Failure::Signals)?;
    let ShowArgs { connection, topic, .. } = args;
    let reader = Reader { connection, cluster: &Cluster::connect(connection)?, topic, interrupt: &interrupt };
    let held = reader.offset_ranges(args.partition)?;
    let mut decoder = args.schemas.decoder(&args.connection)?;
    if let (Some(partition), Some(offset)) = (args.partition, args.offset) {
        return show(topic, &one(&reader, &held, partition, offset)?, &mut decoder, output);
    }
    if let Some(position) = args.from {
        let ranges = reader.ranges_from(held, position)?;
        let mut left = args.max;
        reader.read(&ranges, |letter| {
            show(topic, &letter, &mut decoder, output)?;
            left -= 1;
            Ok(if left == 0 { Next::End } else { Next::Letter })
        })?;
        return Ok(());
    }
    let newest = newest(args, &reader, &held)?;
    if newest.is_empty() && !output.json() {
        return output.line(format_args!("{} holds no letters", args.topic));
    }
    newest.iter().try_for_each(|letter| show(topic, letter, &mut decoder, output))
}

/// Returns the newest letters, the oldest of them first.
fn newest(args: &ShowArgs, reader: &Reader<'_>, held: &Ranges) -> Result<Vec<Letter>, Failure> {
    // The newest letters may all be in one partition, so this reads as many of each.
    let mut offsets = args.max.saturating_mul(held.len() as u64);
    loop {
        let ranges = reader::newest_ranges(held, offsets);
        let (mut newest, mut found) = (BTreeMap::new(), BTreeMap::<i32, u64>::new());
        let is_whole = reader.read(&ranges, |letter| {
            *found.entry(letter.partition).or_default() += 1;
            newest.insert((letter.timestamp, letter.partition, letter.offset), letter);
            if newest.len() as u64 > args.max {
                newest.pop_first();
            }
            Ok(Next::Letter)
        })?;
        // Transactions and compaction leave offsets without a letter. So there may be too few, and more of them before.
        let has_enough = |(partition, range): (&i32, &Range<i64>)| {
            range.start == held[partition].start
                || found.get(partition).is_some_and(|found| *found >= args.max)
        };
        if !is_whole || ranges.iter().all(has_enough) {
            return Ok(newest.into_values().collect());
        }
        offsets = offsets.saturating_mul(4);
    }
}

fn one(reader: &Reader<'_>, held: &Ranges, partition: i32, offset: i64) -> Result<Letter, Failure> {
    let mut found = None;
    if held.get(&partition).is_some_and(|range| range.contains(&offset)) {
        let ranges = BTreeMap::from([(partition, offset..offset + 1)]);
        reader.read(&ranges, |letter| {
            found = Some(letter);
            Ok(Next::End)
        })?;
    }
    let reason = format!("there is no letter at partition {partition} offset {offset}");
    found.ok_or_else(|| Failure::client(format!("read {}", reader.topic), reason))
}

fn show(topic: &str, letter: &Letter, decoder: &mut Decoder, output: &mut Output) -> Result<(), Failure> {
    let headers = letter.headers.iter().map(|(name, value)| (name.as_str(), value.as_deref()));
    // The beginning of a Protobuf message is a valid message with fewer fields.
    let value = letter.value.as_deref().filter(|_| letter.incomplete().is_none() || letter.error.is_none());
    let original = letter.error.as_ref().map_or(topic, |error| error.topic.as_str());
    let json = decoder.decode(original, letter.key.as_deref(), value, headers)?;
    match output.json() {
        true => output.document(&shown(topic, letter, &json)),
        false => output.lines(lines(topic, letter, &json)),
    }
}

fn shown<'a>(topic: &'a str, letter: &'a Letter, json: &'a RecordJson) -> Shown<'a> {
    let header = |(key, value): &'a (String, Option<Vec<u8>>)| RecordHeader { key, value: value.as_deref() };
    Shown {
        topic,
        partition: letter.partition,
        offset: letter.offset,
        timestamp: letter.timestamp,
        error: letter.error.as_ref(),
        key: readable(json.key.as_ref(), letter.key.as_deref()),
        value: readable(json.value.as_ref(), letter.value.as_deref()),
        schemas: json.schema_fields(),
        headers: letter.headers.iter().map(header).collect(),
        unreadable_headers: letter.unreadable,
    }
}

/// Formats a letter as text, with an empty line at the end.
fn lines(topic: &str, letter: &Letter, json: &RecordJson) -> Vec<String> {
    let time =
        |ms: Option<i64>| ms.filter(|ms| *ms >= 0).map_or_else(|| "no time".to_owned(), timestamp::format);
    let mut lines = vec![format!("{topic} {}, {}", letter.place(), time(letter.timestamp))];
    let mut add = |name: &str, text: String| lines.push(format!("  {name:<10}{text}"));
    match &letter.error {
        None => add("letter", "no: no stage has written it".to_owned()),
        Some(error) => {
            let Error { reason, plugin, version, sha256, stage, topic, partition, offset, .. } = error;
            add("reason", text(reason.as_bytes()));
            add(
                "from",
                format!(
                    "{topic} partition {partition} offset {offset}, {}",
                    time(letter.original_timestamp())
                ),
            );
            add("stage", text(stage.as_bytes()));
            let optional = [("plugin", plugin), ("version", version), ("sha256", sha256)];
            for (name, value) in optional {
                if let Some(value) = value {
                    add(name, text(value.as_bytes()));
                }
            }
            if let Some(bytes) = error.truncated {
                add("cut", format!("the value had {bytes} bytes"));
            }
            if let Some(records) = error.batch_records {
                add("batch", format!("the value is a batch of {records} records that can't be opened"));
            }
        }
    }
    let bytes = |bytes: &Option<Vec<u8>>| bytes.as_deref().map_or_else(|| "null".to_owned(), text);
    for (name, decoded, raw) in [("key", &json.key, &letter.key), ("value", &json.value, &letter.value)] {
        match decoded {
            Some(Decoded { schema_id, json: Some(json), .. }) => {
                add(name, format!("{}  (schema {schema_id})", text(json.as_bytes())));
            }
            _ => add(name, bytes(raw)),
        }
    }
    for (name, value) in &letter.headers {
        add("header", format!("{}={}", text(name.as_bytes()), bytes(value)));
    }
    if letter.unreadable > 0 {
        add("headers", format!("{} more can't be read: their names are not UTF-8", letter.unreadable));
    }
    lines.push(String::new());
    lines
}

/// Formats bytes so that they are safe to print: as text, or as base64 if they are not UTF-8.
fn text(bytes: &[u8]) -> String {
    let shown = &bytes[..bytes.len().min(SHOWN_BYTES_MAX)];
    let cut = if shown.len() < bytes.len() { format!("... ({} bytes)", bytes.len()) } else { String::new() };
    // This checks all bytes, because the cut may be inside a character.
    match std::str::from_utf8(bytes) {
        Ok(text) => printable(text, SHOWN_BYTES_MAX) + &cut,
        Err(_) => format!("base64 {}{cut}", record_json::base64(shown)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use millstream_pipelines::dead_letters::examples::letter;

    #[test]
    fn a_letter_is_readable_and_safe_to_print() {
        let mut letter = letter("not\x1b[31m JSON");
        letter.key = Some(b"\xff\x00".to_vec());
        letter.headers = vec![("h".to_owned(), Some("ä".into())), ("none".to_owned(), None)];
        letter.unreadable = 2;
        let expected = [
            "dead partition 0 offset 7, 1970-01-01T00:00:02Z",
            "  reason    not\u{fffd}[31m JSON",
            "  from      orders partition 2 offset 42, 1970-01-01T00:00:01Z",
            "  stage     p.s",
            "  plugin    a@b",
            "  version   v3:0f1e",
            "  sha256    0f1e2d",
            "  key       base64 /wA=",
            "  value     null",
            "  header    h=ä",
            "  header    none=null",
            "  headers   2 more can't be read: their names are not UTF-8",
            "",
        ];
        assert_eq!(lines("dead", &letter, &RecordJson::default()), expected);
        let json = serde_json::to_value(shown("dead", &letter, &RecordJson::default())).unwrap();
        assert_eq!((&json["key_base64"], &json["error"]["offset"]), (&"/wA=".into(), &42.into()), "{json}");
    }

    #[test]
    fn control_characters_in_headers_are_not_printed() {
        use millstream_pipelines::dead_letters::examples::letters_with_control_characters;
        for letter in letters_with_control_characters() {
            let shown = lines("dead", &letter, &RecordJson::default()).join("\n");
            assert!(!shown.contains(['\x1b', '\x07', '\r', '\u{202e}']), "{shown:?}");
        }
    }

    #[test]
    fn long_values_are_cut() {
        let long = text("ä".repeat(SHOWN_BYTES_MAX).as_bytes());
        assert!(long.ends_with("ä... (8192 bytes)"), "{long}");
        assert_eq!(
            text(&[0xff; SHOWN_BYTES_MAX + 1]).len(),
            "base64 ".len() + 5464 + "... (4097 bytes)".len()
        );
    }
}
