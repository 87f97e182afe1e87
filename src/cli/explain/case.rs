//! Writes the steps of an explanation as a case for `millstream test`.

use std::collections::BTreeMap;
use std::fs;
use std::io::ErrorKind;
use std::path::Path;

use millstream_api::explain::{CaseSetup, ExplainedStep, Explanation};
use millstream_api::record_json::{Decoded, RecordValue};
use millstream_api::tap::{TapHeader, TapRecord};

use crate::cli::cases::yaml::{field, flow, text, time};
use crate::cli::cases::{is_list, parse_cases};
use crate::terminal::failure::Failure;
use crate::terminal::output::joined;

/// Creates the file, or adds the case to those that it has.
pub(super) fn save(explanation: &Explanation, path: &Path) -> Result<(), Failure> {
    let failed = |reason: String| Failure::Node(format!("can't save a case to {}: {reason}", path.display()));
    let case = case_of(explanation).map_err(failed)?;
    let mut all = match fs::read_to_string(path) {
        Err(error) if error.kind() == ErrorKind::NotFound => String::new(),
        read => read.map_err(|error| failed(error.to_string()))?,
    };
    if !all.is_empty() && !all.ends_with('\n') {
        all.push('\n');
    }
    all += &case;
    if !is_list(&all) || parse_cases::<serde_json::Value>(&all).is_err() {
        return Err(failed("it must be a list of cases, each of which begins a line with \"- \"".to_owned()));
    }
    fs::write(path, all).map_err(|error| failed(error.to_string()))
}

fn case_of(
    Explanation { pipeline, stage, topic, output, steps, setup, remark, .. }: &Explanation,
) -> Result<String, String> {
    let first =
        steps.first().ok_or_else(|| remark.clone().unwrap_or_else(|| "there is no input".to_owned()))?;
    let CaseSetup { partitions, state, rows } = setup.as_ref().ok_or(
        "its records or its state are too large, or its query has gained aggregates: try --from-beginning",
    )?;
    let subject = output.as_ref().map_or_else(
        || format!("{pipeline}/{stage} at {}", time(first.wall_ms)),
        |TapRecord { topic, partition, offset, .. }| format!("offset {offset} of {topic}-{partition}"),
    );
    let counts = joined(partitions.iter().map(|(topic, count)| format!("{}: {count}", text(topic))), ", ");
    let mut lines = vec![
        format!("- name: {}", text(&subject)),
        format!("  now: {}", time(first.wall_ms)),
        format!("  partitions: {{{counts}}}"),
        "  any_order: true".to_owned(),
    ];
    let entries = state.iter().flat_map(|(stage, entries)| entries.iter().map(move |entry| (stage, entry)));
    lines.extend(section("  ", "initial_state", entries, stored)?);
    let rows = rows.iter().map(|row| (&row.topic, row));
    lines.extend(section("  ", "input", rows, |row| Ok(format!("{{{}}}", content(row))))?);
    lines.push("  then:".to_owned());
    let mut written: Vec<&String> =
        steps.iter().flat_map(|step| &step.outputs).map(|of| &of.topic).chain([topic]).collect();
    written.sort_unstable();
    written.dedup();
    for (at, step) in steps.iter().enumerate() {
        lines.extend(step_lines(step, &steps[at.saturating_sub(1)], at == 0, &written)?);
    }
    Ok(lines.join("\n") + "\n")
}

/// A step of a case moves event time after its input, and one of an explanation before. So that may take two.
fn step_lines(
    step: &ExplainedStep,
    before: &ExplainedStep,
    is_first: bool,
    topics: &[&String],
) -> Result<Vec<String>, String> {
    let mut lines = vec![format!("    - after: {}ms", step.wall_ms - before.wall_ms)];
    if let Some(event_time) = step.event_time_ms.filter(|time| is_first || Some(*time) > before.event_time_ms)
    {
        lines.push(format!("      event_time: {}", time(event_time)));
        lines.extend(step.input.is_some().then(|| "    - after: 0ms".to_owned()));
    }
    lines.extend(step.is_end.then(|| "      end: true".to_owned()));
    lines.extend(section("      ", "input", step.input.iter().map(|input| (&input.topic, input)), stored)?);
    let outputs = step.outputs.iter().map(|made| (&made.topic, made));
    let mut outputs = section("      ", "output", outputs, |made| Ok(format!("{{{}}}", content(made))))?;
    for topic in topics.iter().filter(|topic| step.outputs.iter().all(|made| made.topic != ***topic)) {
        outputs.extend(outputs.is_empty().then(|| "      output:".to_owned()));
        outputs.push(format!("        {}: []", text(topic)));
    }
    Ok([lines, outputs].concat())
}

/// Writes a field with lists of records by name, unless there are none.
fn section<'a>(
    indent: &str,
    field: &str,
    records: impl Iterator<Item = (&'a String, &'a TapRecord)>,
    write: fn(&TapRecord) -> Result<String, String>,
) -> Result<Vec<String>, String> {
    let mut lists: BTreeMap<_, Vec<_>> = BTreeMap::new();
    for (name, record) in records {
        lists.entry(name).or_default().push(format!("{indent}    - {}", write(record)?));
    }
    let mut lines = Vec::from_iter((!lists.is_empty()).then(|| format!("{indent}{field}:")));
    for (name, list) in lists {
        lines.push(format!("{indent}  {}:", text(name)));
        lines.extend(list);
    }
    Ok(lines)
}

/// A case encodes JSON with the schema of its topic, and decodes the outputs.
fn content(record: &TapRecord) -> String {
    let field = |name: &str, decoded: &Option<Decoded>, bytes: Option<Vec<u8>>| match decoded
        .as_ref()
        .and_then(|decoded| decoded.json.as_deref())
    {
        Some(json) => format!("{name}: {}", flow(json)),
        None => field(name, bytes.as_deref(), text),
    };
    let key = field("key", &record.key_decoded, record.key.bytes());
    format!("{key}, {}", field("value", &record.value_decoded, record.value.bytes()))
}

/// Writes a record with all that its topic has stored.
fn stored(record: &TapRecord) -> Result<String, String> {
    let header = |TapHeader { key, value }: &TapHeader| match value {
        RecordValue::Text(value) => {
            Ok(format!("{}: {}", text(key), value.as_deref().map_or_else(|| "null".to_owned(), text)))
        }
        RecordValue::Base64(_) => Err(format!("header {key:?} is not text, and a case has no form for that")),
    };
    let headers = record.headers.iter().map(header).collect::<Result<Vec<_>, _>>()?;
    let headers =
        if headers.is_empty() { String::new() } else { format!(", headers: {{{}}}", headers.join(", ")) };
    Ok(format!(
        "{{partition: {}, timestamp: {}, {}{headers}}}",
        record.partition,
        time(record.timestamp),
        content(record)
    ))
}
