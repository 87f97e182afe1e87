//! Reports on stderr how a run advances: a line of counters now and then, and each part that fails or waits.

use std::collections::BTreeMap;

use millstream_api::stage::StageState;
use millstream_api::status::Status;
use serde_json::json;

use super::parts::{Kind, Part, Parts};
use super::summary::Row;
use crate::terminal::output::remark;

/// The time between two lines of counters doubles from the first of these to the second.
const INTERVAL_SECONDS_MIN: f64 = 2.0;
const INTERVAL_SECONDS_MAX: f64 = 10.0;
/// A part that waits for less than this is not reported.
const WAIT_SECONDS_MIN: f64 = 2.0;

#[derive(Default)]
pub(super) struct Progress {
    /// The time of the last look at the counters.
    counted_seconds: f64,
    lines: i32,
    last_line: String,
    /// The parts that wait or have failed: since when, and the message that was printed.
    troubles: BTreeMap<String, (f64, Option<String>)>,
}

impl Progress {
    /// Prints the counters if they are due and have changed. `awaited` is a part on which the end of the run waits.
    pub(super) fn count(&mut self, rows: &[Row], awaited: Option<&Part>, seconds: f64, is_json: bool) {
        let interval = INTERVAL_SECONDS_MAX.min(INTERVAL_SECONDS_MIN * 2_f64.powi(self.lines));
        if seconds < self.counted_seconds + interval {
            return;
        }
        let count = |row: &Row| {
            let records = if row.kind == Kind::Source { row.records_out } else { row.records_in };
            let left_out = [(row.records_rejected, "rejected"), (row.records_late, "late")];
            let left_out = left_out.iter().filter(|(records, _)| *records > 0);
            let left_out: String = left_out.map(|(records, why)| format!(" ({records} {why})")).collect();
            format!("{} {records}{left_out}", row.name)
        };
        let mut line = rows.iter().map(count).collect::<Vec<_>>().join(", ");
        line.extend(awaited.map(|part| format!("; waiting for the end of {}", part.label())));
        if line != self.last_line {
            match is_json {
                true => remark(json!({"seconds": seconds, "progress": rows})),
                false => remark(format_args!("{seconds:.0} s, records: {line}")),
            }
            self.last_line = line;
            self.lines += 1;
        }
        self.counted_seconds = seconds;
    }

    /// Prints each part that has begun to wait, and with `shows_failures` each that has failed.
    pub(super) fn watch(&mut self, parts: &Parts, status: &Status, seconds: f64, shows_failures: bool) {
        for part in &parts.0 {
            let Some(stage) = part.status(status) else { continue };
            let (label, reason) = (part.label(), stage.reason.as_deref().unwrap_or_default());
            let (message, delay_seconds) = match Row::new(part, stage).failure {
                Some(failure) if shows_failures => (format!("error: {failure}"), 0.0),
                None if stage.state == StageState::Waiting => {
                    (format!("warning: {label} waits: {reason}"), WAIT_SECONDS_MIN)
                }
                _ => {
                    self.troubles.remove(&label);
                    continue;
                }
            };
            let (since, printed) = self.troubles.entry(label).or_insert((seconds, None));
            if seconds - *since >= delay_seconds && printed.as_ref() != Some(&message) {
                remark(printed.insert(message));
            }
        }
    }
}
