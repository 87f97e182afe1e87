//! The summary of a run: the records of each part, and those that are missing from the results.

use std::collections::BTreeSet;

use millstream_api::stage::{Stage, StageState};
use millstream_runtime::printable::printable;
use serde::Serialize;

use super::dead_letters::{self, DeadLetter};
use super::offsets::Kafka;
use super::parts::{Kind, Part, Parts};
use crate::terminal::failure::Failure;
use crate::terminal::output::{Table, or_dash, remark};

/// The most bytes of a dead letter's value on a terminal.
const VALUE_BYTES_MAX: usize = 300;

/// The counters of one part.
#[derive(Debug, Serialize)]
pub(super) struct Row {
    pub(super) pipeline: String,
    pub(super) name: String,
    pub(super) kind: Kind,
    pub(super) records_in: u64,
    /// Without dead letters.
    pub(super) records_out: u64,
    pub(super) records_rejected: u64,
    pub(super) records_late: u64,
    dead_letter: Option<String>,
    pub(super) last_rejection: Option<String>,
    pub(super) warnings: Vec<String>,
    /// The reason why the part has failed.
    pub(super) failure: Option<String>,
}

impl Row {
    pub(super) fn new(part: &Part, stage: &Stage) -> Self {
        // A stage counts its dead letters as outputs.
        let has_letters = part.dead_letter.is_some() && part.kind != Kind::Ingest;
        let letters = if has_letters { stage.records_rejected } else { 0 };
        Self {
            pipeline: part.pipeline.clone(),
            name: part.name.clone(),
            kind: part.kind,
            records_in: stage.records_in,
            records_out: stage.records_out.saturating_sub(letters),
            records_rejected: stage.records_rejected,
            records_late: stage.records_late,
            dead_letter: part.dead_letter.clone(),
            last_rejection: stage.last_rejection.clone(),
            warnings: stage.warnings.clone(),
            failure: (stage.state == StageState::Failed).then(|| failure_of(part, stage)),
        }
    }

    /// Takes the counters of a later moment. A part that is paused has lost the rest of its status.
    pub(super) fn count_as(&mut self, later: &Self) {
        self.records_in = later.records_in;
        self.records_out = later.records_out;
        self.records_rejected = later.records_rejected;
        self.records_late = later.records_late;
    }

    pub(super) fn label(&self) -> String {
        format!("{}/{}", self.pipeline, self.name)
    }
}

fn failure_of(part: &Part, stage: &Stage) -> String {
    let place = stage.failure.as_ref().and_then(|failure| failure.place());
    let place = place.map(|(topic, partition, _)| format!(" in {topic}-{partition}"));
    let remedy = match stage.failure.as_ref().is_some_and(|failure| failure.kind == "rejected") {
        true => {
            "; to continue after such records, give it \"on_error: skip\" or \"on_error: {dead_letter: TOPIC}\""
        }
        false => "",
    };
    let reason = stage.reason.as_deref().unwrap_or_default();
    format!("{} has failed{}: {reason}{remedy}", part.label(), place.unwrap_or_default())
}

#[derive(Debug, Default, Serialize)]
pub(super) struct Summary {
    pub(super) seconds: f64,
    pub(super) parts: Vec<Row>,
    /// The first dead letters of each topic, if they are deleted with the temporary directory.
    pub(super) dead_letters: Vec<DeadLetter>,
    /// Topics with results that nothing has read, and that are deleted with the temporary directory.
    pub(super) discarded_topics: Vec<String>,
    /// The reason why the exit code is not 0.
    pub(super) error: Option<String>,
}

impl Summary {
    /// Adds what would vanish with the temporary directory.
    pub(super) fn add_unread(&mut self, parts: &Parts, kafka: &Kafka) -> Result<(), Failure> {
        let is_unread = |topic: &&String| parts.readers(topic).next().is_none();
        let rejecting = self.parts.iter().filter(|row| row.records_rejected > 0);
        let of_letters: BTreeSet<_> = rejecting.flat_map(|row| &row.dead_letter).filter(is_unread).collect();
        for topic in of_letters {
            self.dead_letters.extend(dead_letters::read(topic, kafka)?);
        }
        let writers = parts.0.iter().filter(|part| part.kind != Kind::View);
        let outputs: BTreeSet<_> = writers.flat_map(|part| &part.to).filter(is_unread).collect();
        for topic in outputs {
            if !kafka.ends(std::slice::from_ref(topic))?.is_empty() {
                self.discarded_topics.push(topic.clone());
            }
        }
        Ok(())
    }

    pub(super) fn print_table(&self) {
        let mut table = Table::new(["PART", "IN", "OUT", "REJECTED", "LATE"]);
        for row in &self.parts {
            let read = (row.kind != Kind::Source).then_some(row.records_in);
            let written = (row.kind != Kind::Sink || row.records_out > 0).then_some(row.records_out);
            table.row([
                &row.label(),
                &or_dash(read),
                &or_dash(written),
                &row.records_rejected,
                &row.records_late,
            ]);
        }
        table.lines().iter().for_each(remark);
    }

    /// Prints the records that are missing from the results, and the warnings of the parts.
    pub(super) fn print_problems(&self) {
        for row in &self.parts {
            let Row { records_rejected: rejected, records_late: late, .. } = row;
            let label = row.label();
            row.warnings.iter().for_each(|warning| remark(format_args!("warning: {label}: {warning}")));
            if row.records_rejected > 0 {
                let place = row.dead_letter.as_ref().map(|topic| format!(" to {topic}")).unwrap_or_default();
                let last =
                    row.last_rejection.as_ref().map(|why| format!("; the last: {why}")).unwrap_or_default();
                remark(format_args!("warning: {label} has rejected {rejected} record(s){place}{last}"));
            }
            if row.records_late > 0 {
                remark(format_args!(
                    "warning: {label} has had {late} late record(s), which its results lack: raise its \"grace\"; or, if an \
                     earlier run has closed their windows, reset the pipeline"
                ));
            }
        }
        for DeadLetter { stage, topic, offset, reason, value } in &self.dead_letters {
            let place = offset.map(|offset| format!(", offset {offset}")).unwrap_or_default();
            let value = printable(value, VALUE_BYTES_MAX);
            remark(format_args!("dead letter of {stage} (from {topic}{place}): {reason}\n  {value}"));
        }
        let remedy = "use --data-dir, or add a sink such as builtin:stdout";
        if self.dead_letters.len() >= dead_letters::LETTERS_MAX {
            let shown = dead_letters::LETTERS_MAX;
            remark(format_args!(
                "these are the first {shown} dead letters of each topic; to keep all, {remedy}"
            ));
        }
        if !self.discarded_topics.is_empty() {
            let topics = self.discarded_topics.join(", ");
            remark(format_args!("warning: no part reads {topics}, whose records are deleted now: {remedy}"));
        }
    }
}
