//! The output of the demo: errors as they come, and their counts at the end.

use std::collections::BTreeMap;

use serde_json::json;

use super::Counts;
use super::feed::{ErrorRecord, HourRecord, MinuteRecord, Sent};
use crate::terminal::failure::Failure;
use crate::terminal::output::{Output, Table, human_bytes};

/// The first errors are all shown. After that, only one in `SHOWN_ONE_IN` is.
const SHOWN_ALL: u64 = 40;
const SHOWN_ONE_IN: u64 = 50;
/// Most rows of the table of paths.
const TOP_ROWS: usize = 10;
/// Most rows of the tables of minutes and hours.
const MINUTE_ROWS: usize = 5;

/// Most characters of a path that are shown.
const PATH_CHARS_MAX: usize = 80;

/// Returns a path that is safe to print. Anyone can send a path to the web server, so it must not control the terminal,
/// or fill it.
fn shortened(path: &str) -> String {
    let mut shown: String =
        path.chars().take(PATH_CHARS_MAX).map(|c| if c.is_control() { '\u{fffd}' } else { c }).collect();
    if path.chars().nth(PATH_CHARS_MAX).is_some() {
        shown.push('…');
    }
    shown
}

/// Returns a text like `37 x 404, 3 x 500`.
fn listed(by_status: &BTreeMap<u16, u64>) -> String {
    by_status.iter().map(|(status, count)| format!("{count} x {status}")).collect::<Vec<_>>().join(", ")
}

#[derive(Default)]
pub(super) struct Report {
    shown: u64,
    by_status: BTreeMap<u16, u64>,
    by_path: BTreeMap<(u16, String), u64>,
    /// Number of errors that have been counted by minute.
    grouped: u64,
    /// The pipeline's own counts. They go on when the demo runs again with the same data.
    by_minute: BTreeMap<String, u64>,
    /// The requests of the windows that have closed, by their start and status.
    by_hour: BTreeMap<String, BTreeMap<u16, u64>>,
    /// The number of requests in the windows that have been received.
    pub(super) in_windows: u64,
}

impl Report {
    /// Returns the number of errors that have been received, and whose minute has been, too.
    pub(super) fn complete(&self) -> u64 {
        self.shown.min(self.grouped)
    }

    /// Keeps the newest count of a minute.
    pub(super) fn count(&mut self, minute: MinuteRecord) {
        self.grouped += 1;
        self.by_minute.insert(minute.time.unwrap_or_else(|| "-".to_owned()), minute.errors);
    }

    pub(super) fn add(&mut self, HourRecord { status, start, requests }: HourRecord) {
        self.in_windows += requests;
        self.by_hour.entry(millstream_api::timestamp::format(start)).or_default().insert(status, requests);
    }

    /// Counts an error, and prints it unless there are too many.
    pub(super) fn show(&mut self, error: ErrorRecord, output: &mut Output) -> Result<(), Failure> {
        self.shown += 1;
        let path = shortened(error.path.as_deref().unwrap_or("-"));
        *self.by_status.entry(error.status).or_default() += 1;
        *self.by_path.entry((error.status, path.clone())).or_default() += 1;
        if !output.json() && (self.shown <= SHOWN_ALL || self.shown.is_multiple_of(SHOWN_ONE_IN)) {
            output.line(format_args!("{} {path}  ({} so far)", error.status, error.count))?;
            output.flush()?;
        }
        Ok(())
    }

    pub(super) fn finish(
        &self,
        sent: &Sent,
        counts: &Counts,
        seconds: f64,
        output: &mut Output,
    ) -> Result<(), Failure> {
        let rate = counts.read as f64 / seconds;
        if output.json() {
            return output.document(&json!({
                "lines_sent": sent.lines, "bytes_sent": sent.bytes, "read": counts.read,
                "parsed": counts.parsed, "rejected": counts.rejected, "kept": counts.kept,
                "by_status": self.by_status, "by_minute": self.by_minute, "by_hour": self.by_hour, "late": counts.late,
                "seconds": seconds, "lines_per_second": rate,
            }));
        }
        let mut table = Table::new(["STATUS", "PATH", "COUNT"]);
        let mut top: Vec<_> = self.by_path.iter().collect();
        top.sort_by_key(|&((status, path), count)| (std::cmp::Reverse(*count), *status, path.clone()));
        for ((status, path), count) in top.into_iter().take(TOP_ROWS) {
            table.row([&status, &path, &count]);
        }
        output.line(format_args!("\n{table}\n\n{}\n\n{}\n", self.worst_minutes(), self.last_hours()))?;
        output.line(format_args!("read      {} lines, {}", counts.read, human_bytes(sent.bytes)))?;
        output.line(format_args!("parsed    {}", counts.parsed))?;
        output.line(format_args!(
            "rejected  {} (no access log lines; in topic access-log.rejected)",
            counts.rejected
        ))?;
        output.line(format_args!("kept      {} errors: {}", counts.kept, listed(&self.by_status)))?;
        let windows: usize = self.by_hour.values().map(BTreeMap::len).sum();
        output.line(format_args!(
            "counted   {} requests in {windows} windows of a status and an hour",
            self.in_windows
        ))?;
        if counts.late > 0 {
            let why = "their hours were closed before, by later lines or by an earlier run";
            output.line(format_args!("late      {} requests: {why}", counts.late))?;
        }
        output.line(format_args!(
            "took      {seconds:.2} s, {rate:.0} lines/s through the pipeline, every record on disk"
        ))
    }

    fn last_hours(&self) -> Table {
        let mut table = Table::new(["LAST HOURS", "REQUESTS"]);
        for (hour, by_status) in self.by_hour.iter().skip(self.by_hour.len().saturating_sub(MINUTE_ROWS)) {
            table.row([&hour, &listed(by_status)]);
        }
        table
    }

    fn worst_minutes(&self) -> Table {
        let mut table = Table::new(["MINUTE", "ERRORS"]);
        let mut worst: Vec<_> = self.by_minute.iter().collect();
        worst.sort_by_key(|&(minute, errors)| (std::cmp::Reverse(*errors), minute));
        for (minute, errors) in worst.into_iter().take(MINUTE_ROWS) {
            table.row([&minute, &errors]);
        }
        table
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_path_neither_fills_the_terminal_nor_controls_it() {
        assert_eq!(shortened("/a?b=c"), "/a?b=c");
        assert_eq!(shortened("/\u{1b}[2J\n"), "/\u{fffd}[2J\u{fffd}");
        assert_eq!(shortened(&"é".repeat(200)), format!("{}…", "é".repeat(80)));
    }
}
