//! Pairs the results of two versions, and finds the fields in which they differ.

use std::collections::{BTreeMap, BTreeSet, HashMap};

use millstream_api::diff::{DiffChange, DiffExample, DiffUsage, StageDiff};
use serde_json::value::RawValue;

use super::twin::{Origin, Output, RecordError, Results};
use crate::batch::InputBatch;
use crate::printable::printable;
use crate::stage::output::assemble::parsed;

const FIELDS_MAX: usize = 100;
const DEPTH_MAX: usize = 8;
/// Beyond the first examples, each must show another field.
const FIRST_EXAMPLES: usize = 3;
const EXAMPLES_MAX: usize = 10;
const EXAMPLE_CHANGES_MAX: usize = 10;
const TEXT_BYTES_MAX: usize = 300;

/// The results of one version for one origin.
#[derive(Default)]
struct Side<'a> {
    outputs: Vec<&'a Output>,
    error: Option<&'a RecordError>,
}

/// Adds the comparison of a step. Each array has the running version first. Records from `cut` on are left out.
pub(super) fn compare(
    diff: &mut StageDiff,
    partition: i32,
    input: Option<&InputBatch>,
    results: [Results; 2],
    cut: Option<usize>,
) {
    let mut origins: BTreeMap<&Origin, [Side<'_>; 2]> = BTreeMap::new();
    let is_reached = |origin: &Origin| cut.is_none_or(|cut| *origin < Origin::Record(cut));
    for (side, usage) in [&mut diff.running, &mut diff.new].into_iter().enumerate() {
        usage.cpu_us += results[side].cpu.as_micros() as u64;
        for (origin, output) in results[side].outputs.iter().filter(|(origin, _)| is_reached(origin)) {
            usage.outputs += 1;
            origins.entry(origin).or_default()[side].outputs.push(output);
        }
        for (origin, error) in results[side].errors.iter().filter(|(origin, _)| is_reached(origin)) {
            usage.rejected += u64::from(error.is_rejection);
            usage.failed += u64::from(!error.is_rejection);
            origins.entry(origin).or_default()[side].error = Some(error);
        }
    }
    diff.records += cut.or(input.map(InputBatch::len)).unwrap_or(0) as u64;
    let mut is_equal = true;
    for (origin, sides) in origins {
        let changes = compare_origin(diff, sides);
        if !changes.is_empty() {
            is_equal = false;
            add_example(diff, example(partition, input, origin, changes));
        }
    }
    if is_equal && input.is_some() && cut.is_none() && results[0].outputs != results[1].outputs {
        count_field(diff, "order", 1);
    }
}

/// Counts the results of one origin, and returns its first changes.
fn compare_origin(diff: &mut StageDiff, [mut running, mut new]: [Side<'_>; 2]) -> Vec<DiffChange> {
    let mut first = Changes::default();
    // The text of a crash changes with each build.
    if running.error.map(|error| error.is_rejection) != new.error.map(|error| error.is_rejection) {
        count_field(diff, "error", 1);
        first.add("error", [running.error, new.error].map(|error| Some(error?.reason.as_bytes())));
    }
    if running.outputs.len() != new.outputs.len() {
        // An inserted output must not shift the pairs behind it.
        let only_running = without(&running.outputs, &new.outputs);
        new.outputs = without(&new.outputs, &running.outputs);
        diff.equal += (running.outputs.len() - only_running.len()) as u64;
        running.outputs = only_running;
    }
    for at in 0..running.outputs.len().max(new.outputs.len()) {
        match [&running, &new].map(|side| side.outputs.get(at).copied()) {
            [Some(running), Some(new)] if running == new => diff.equal += 1,
            [Some(running), Some(new)] => {
                diff.changed += 1;
                let changes = Changes::of([running, new]).0;
                changes.iter().for_each(|change| count_field(diff, &change.field, 1));
                first.0.extend(changes);
            }
            outputs => {
                diff.added += u64::from(outputs[0].is_none());
                diff.removed += u64::from(outputs[1].is_none());
                first.add(
                    "output",
                    outputs.map(|of| Some(parsed(&of?.body).fields().1.unwrap_or(b"a tombstone"))),
                );
            }
        }
        first.0.truncate(EXAMPLE_CHANGES_MAX);
    }
    first.0
}

/// Removes one equal output for each of `others`.
fn without<'a>(outputs: &[&'a Output], others: &[&'a Output]) -> Vec<&'a Output> {
    let mut counts: HashMap<&Output, isize> = HashMap::new();
    others.iter().for_each(|other| *counts.entry(other).or_default() += 1);
    let mut rest = outputs.to_vec();
    rest.retain(|output| {
        let count = counts.entry(output).or_default();
        *count -= 1;
        *count < 0
    });
    rest
}

#[derive(Default)]
struct Changes(Vec<DiffChange>);

impl Changes {
    fn of(outputs: [&Output; 2]) -> Self {
        let mut changes = Self::default();
        let mut add_number = |field, numbers: [Option<i64>; 2]| {
            let texts = numbers.map(|number| Some(number?.to_string()));
            changes.add(field, texts.each_ref().map(|text| text.as_deref().map(str::as_bytes)));
        };
        add_number("partition", outputs.map(|output| output.partition.map(i64::from)));
        add_number("timestamp", outputs.map(|output| Some(output.timestamp)));
        changes.add("topic", outputs.map(|output| Some(output.topic.as_bytes())));
        let fields = outputs.map(|output| parsed(&output.body).fields());
        changes.add_json("key", fields.each_ref().map(|of| of.0), 0);
        changes.add_json("value", fields.each_ref().map(|of| of.1), 0);
        let headers = fields.map(|of| {
            of.2.map(|header| (header.key, header.value.unwrap_or(b"null"))).collect::<BTreeMap<_, _>>()
        });
        for name in headers.iter().flat_map(BTreeMap::keys).collect::<BTreeSet<_>>() {
            changes
                .add(&format!("headers.{}", text(name)), headers.each_ref().map(|of| of.get(name).copied()));
        }
        if changes.0.is_empty() {
            // Headers have another order, or are repeated.
            changes.add("headers", outputs.map(|output| Some(&output.body[..])));
        }
        changes
    }

    fn add(&mut self, field: &str, [running, new]: [Option<&[u8]>; 2]) {
        if running == new || self.0.len() >= FIELDS_MAX {
            return;
        }
        // A long text is shown from shortly before its first difference.
        let common = running
            .unwrap_or_default()
            .iter()
            .zip(new.unwrap_or_default())
            .take_while(|(a, b)| a == b)
            .count();
        let shown = |bytes: &[u8]| match common.checked_sub(TEXT_BYTES_MAX / 2) {
            Some(start @ 1..) => format!("…{}", text(&bytes[start..])),
            _ => text(bytes),
        };
        self.0.push(DiffChange {
            field: text(field.as_bytes()),
            running: running.map(shown),
            new: new.map(shown),
        });
    }

    /// Descends into JSON objects. Numbers are compared as texts, so that no digit is lost.
    fn add_json(&mut self, path: &str, values: [Option<&[u8]>; 2], depth: usize) {
        if values[0] == values[1] || self.0.len() >= FIELDS_MAX {
            return;
        }
        let objects = values.map(|value| {
            serde_json::from_slice::<BTreeMap<String, &RawValue>>(value.filter(|_| depth < DEPTH_MAX)?).ok()
        });
        let [Some(running), Some(new)] = &objects else { return self.add(path, values) };
        let before = self.0.len();
        for name in running.keys().chain(new.keys()).collect::<BTreeSet<_>>() {
            let members = [running, new].map(|object| Some(object.get(name)?.get().as_bytes()));
            self.add_json(&format!("{path}.{}", text(name.as_bytes())), members, depth + 1);
        }
        if self.0.len() == before {
            self.add(&format!("{path} (formatting)"), values);
        }
    }
}

/// Returns the start of the bytes as one printable line.
fn text(bytes: &[u8]) -> String {
    let mut text = String::new();
    for chunk in bytes[..bytes.len().min(TEXT_BYTES_MAX)].utf8_chunks() {
        for character in chunk.valid().chars() {
            if character.is_control() { text.extend(character.escape_debug()) } else { text.push(character) }
        }
        text.extend(chunk.invalid().escape_ascii().map(char::from));
    }
    printable(&text, usize::MAX) + if bytes.len() > TEXT_BYTES_MAX { "…" } else { "" }
}

fn example(
    partition: i32,
    input: Option<&InputBatch>,
    origin: &Origin,
    changes: Vec<DiffChange>,
) -> DiffExample {
    match origin {
        Origin::Timer(key) => DiffExample {
            place: format!("partition {partition}, timer, key {}", text(key)),
            input: None,
            changes,
        },
        Origin::Record(index) => {
            let record = input.expect("a record has a batch").slice(*index..index + 1);
            let input = record.fields(&record.records[0]).fields().1.map(text);
            DiffExample { place: record.place(), input, changes }
        }
    }
}

pub(super) fn note_calls(diff: &mut StageDiff, partition: i32, target: &str, count: usize) {
    diff.new_calls += count as u64;
    let changes =
        vec![DiffChange { field: "call".to_owned(), running: None, new: Some(text(target.as_bytes())) }];
    add_example(diff, DiffExample { place: format!("partition {partition}"), input: None, changes });
}

pub(super) fn count_field(diff: &mut StageDiff, field: &str, count: u64) {
    let has_room = diff.fields.len() < FIELDS_MAX || diff.fields.contains_key(field);
    *diff.fields.entry(if has_room { field } else { "other fields" }.to_owned()).or_default() += count;
}

fn add_example(diff: &mut StageDiff, example: DiffExample) {
    let shown = || diff.examples.iter().flat_map(|example| &example.changes);
    let is_new = |change: &DiffChange| shown().all(|other| other.field != change.field);
    let count = diff.examples.len();
    if count < FIRST_EXAMPLES || (count < EXAMPLES_MAX && example.changes.iter().any(is_new)) {
        diff.examples.push(example);
    }
}

/// Adds the comparison of the same stage on another node.
pub fn add_diff(diff: &mut StageDiff, other: StageDiff) {
    diff.records += other.records;
    diff.equal += other.equal;
    diff.changed += other.changed;
    diff.added += other.added;
    diff.removed += other.removed;
    diff.new_calls += other.new_calls;
    add_usage(&mut diff.running, &other.running);
    add_usage(&mut diff.new, &other.new);
    other.fields.iter().for_each(|(field, count)| count_field(diff, field, *count));
    other.examples.into_iter().for_each(|example| add_example(diff, example));
    diff.gaps.extend(other.gaps);
    diff.notes.extend(other.notes);
}

fn add_usage(usage: &mut DiffUsage, other: &DiffUsage) {
    usage.outputs += other.outputs;
    usage.rejected += other.rejected;
    usage.failed += other.failed;
    usage.cpu_us += other.cpu_us;
}
