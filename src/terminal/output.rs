//! The output of the command line. No other code of it writes to stdout or stderr.
//!
//! Results go to stdout, as text or as JSON. Errors and remarks go to stderr. If the reader of stdout goes away
//! (`millstream consume | head`), the command ends without an error.

use std::fmt::Display;
use std::io::{self, BufWriter, Write};

use millstream_runtime::printable::printable;
use serde::Serialize;

use crate::terminal::failure::Failure;

/// Size of the buffer in front of stdout: `consume` prints millions of lines.
const BUFFER_BYTES: usize = 64 * 1024;

/// The destination of a command's results.
pub(crate) struct Output {
    json: bool,
    writer: BufWriter<Box<dyn Write>>,
}

impl Output {
    pub(crate) fn to_stdout(json: bool) -> Self {
        Self::to(json, Box::new(io::stdout()))
    }

    fn to(json: bool, writer: Box<dyn Write>) -> Self {
        Self { json, writer: BufWriter::with_capacity(BUFFER_BYTES, writer) }
    }

    /// Returns true if the output is JSON.
    pub(crate) fn json(&self) -> bool {
        self.json
    }

    /// Writes the document with `--json`, and otherwise the text, such as a line or a [`Table`].
    pub(crate) fn result(&mut self, document: &impl Serialize, text: impl Display) -> Result<(), Failure> {
        if self.json { self.document(document) } else { self.line(text) }
    }

    pub(crate) fn line(&mut self, line: impl Display) -> Result<(), Failure> {
        written(writeln!(self.writer, "{line}"))
    }

    pub(crate) fn lines(&mut self, lines: impl IntoIterator<Item: Display>) -> Result<(), Failure> {
        lines.into_iter().try_for_each(|line| self.line(line))
    }

    pub(crate) fn bytes(&mut self, bytes: &[u8]) -> Result<(), Failure> {
        written(self.writer.write_all(bytes))
    }

    /// Writes a JSON document on a line of its own.
    pub(crate) fn document(&mut self, document: &impl Serialize) -> Result<(), Failure> {
        written(serde_json::to_writer(&mut self.writer, document).map_err(io::Error::from))?;
        self.bytes(b"\n")
    }

    pub(crate) fn flush(&mut self) -> Result<(), Failure> {
        written(self.writer.flush())
    }
}

/// Longest line on stderr.
const LINE_BYTES_MAX: usize = 64 * 1024;

/// A header, and rows with a cell for each column. Each column is as wide as its widest cell.
#[derive(Debug, Clone, PartialEq, derive_more::Display)]
#[display("{}", self.lines().join("\n"))]
pub(crate) struct Table {
    header: Vec<String>,
    rows: Vec<Vec<String>>,
}

impl Table {
    pub(crate) fn new<const N: usize>(header: [&str; N]) -> Self {
        Self { header: header.iter().map(|&name| name.to_owned()).collect(), rows: Vec::new() }
    }

    pub(crate) fn row<const N: usize>(&mut self, cells: [&dyn Display; N]) {
        assert_eq!(cells.len(), self.header.len(), "a row has a cell for each column");
        // Clients choose names of groups, users and others, which must not control the terminal.
        self.rows.push(cells.map(|cell| printable(&cell.to_string(), LINE_BYTES_MAX)).into());
    }

    /// Removes a column if it `is_needless`, and the table has it.
    pub(crate) fn hide(&mut self, name: &str, is_needless: bool) {
        if is_needless && let Some(column) = self.header.iter().position(|header| header == name) {
            self.rows.iter_mut().chain([&mut self.header]).for_each(|row| drop(row.remove(column)));
        }
    }

    /// Shortens the names in the first column if the table is wider than `columns`.
    pub(crate) fn with_names_cut(mut self, columns: usize) -> Self {
        let excess = self.width().saturating_sub(columns);
        let names = self.rows.iter().map(|row| row[0].chars().count());
        // The header stays whole.
        let room = names.max().unwrap_or(0).saturating_sub(excess).max(self.header[0].chars().count());
        self.rows.iter_mut().for_each(|row| row[0] = cut_in_the_middle(&row[0], room));
        self
    }

    /// Returns the length of the longest line.
    pub(crate) fn width(&self) -> usize {
        self.lines().iter().map(|line| line.chars().count()).max().unwrap_or(0)
    }

    /// Formats the header and the rows.
    pub(crate) fn lines(&self) -> Vec<String> {
        let rows = || std::iter::once(&self.header).chain(&self.rows);
        let width = |column: usize| rows().map(|row| row[column].chars().count()).max().unwrap_or(0);
        // The last column is not padded.
        let widths: Vec<usize> = (0..self.header.len() - 1).map(width).chain([0]).collect();
        let line = |row: &Vec<String>| {
            let cells = row.iter().zip(&widths).map(|(cell, width)| format!("{cell:<width$}"));
            joined(cells, "  ").trim_end().to_owned()
        };
        rows().map(line).collect()
    }
}

/// Shortens a text to `room` characters, by removing characters from its middle.
fn cut_in_the_middle(text: &str, room: usize) -> String {
    let length = text.chars().count();
    if length <= room {
        return text.to_owned();
    }
    let kept = room.saturating_sub(1);
    let (front, back) = (kept / 2, kept - kept / 2);
    text.chars().take(front).chain(['\u{2026}']).chain(text.chars().skip(length - back)).collect()
}

/// Prints the reason why the command failed to stderr.
pub(crate) fn print_error(failure: &Failure) {
    // If stderr is closed, the exit code still reports the failure.
    let _ = writeln!(io::stderr(), "error: {}", safe(failure));
}

/// Prints a remark to stderr, which is not part of the result.
pub(crate) fn remark(remark: impl Display) {
    let _ = writeln!(io::stderr(), "{}", safe(remark));
}

/// Asks a question on stderr. The answer follows on the same line.
pub(crate) fn prompt(question: &str) -> Result<(), Failure> {
    let mut stderr = io::stderr();
    stderr.write_all(safe(question).as_bytes()).and_then(|()| stderr.flush()).map_err(Failure::Output)
}

/// Replaces control characters. A line may quote text from a broker or a record, which must not control the terminal.
pub(crate) fn safe(text: impl Display) -> String {
    let text = text.to_string();
    let lines: Vec<String> = text.split('\n').map(|line| printable(line, LINE_BYTES_MAX)).collect();
    lines.join("\n")
}

/// Converts the result of a write to stdout.
pub(crate) fn written(result: io::Result<()>) -> Result<(), Failure> {
    result.map_err(|error| match error.kind() {
        io::ErrorKind::BrokenPipe => Failure::ReaderGone,
        _ => Failure::Output(error),
    })
}

/// Formats a number of bytes with a decimal unit.
pub(crate) fn human_bytes(bytes: u64) -> String {
    const UNITS: [&str; 4] = ["kB", "MB", "GB", "TB"];
    if bytes < 1000 {
        return format!("{bytes} B");
    }
    let mut amount = bytes as f64 / 1000.0;
    let mut unit = 0;
    while amount >= 1000.0 && unit + 1 < UNITS.len() {
        amount /= 1000.0;
        unit += 1;
    }
    format!("{amount:.1} {}", UNITS[unit])
}

/// Formats a value that may be missing, for a table.
pub(crate) fn or_dash(value: Option<impl Display>) -> String {
    value.map_or_else(|| "-".to_owned(), |value| value.to_string())
}

pub(crate) fn joined(items: impl IntoIterator<Item: Display>, separator: &str) -> String {
    items.into_iter().map(|item| item.to_string()).collect::<Vec<_>>().join(separator)
}

#[cfg(test)]
mod tests {
    use std::cell::RefCell;
    use std::io::{self, Write};
    use std::rc::Rc;

    use super::{Output, Table, human_bytes, safe};
    use crate::terminal::failure::Failure;

    #[derive(Clone, Default)]
    struct Shared(Rc<RefCell<Vec<u8>>>);

    impl Write for Shared {
        fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
            self.0.borrow_mut().write(bytes)
        }

        fn flush(&mut self) -> io::Result<()> {
            Ok(())
        }
    }

    struct Closed;

    impl Write for Closed {
        fn write(&mut self, _: &[u8]) -> io::Result<usize> {
            Err(io::ErrorKind::BrokenPipe.into())
        }

        fn flush(&mut self) -> io::Result<()> {
            Ok(())
        }
    }

    #[test]
    fn a_table_is_aligned_and_has_no_trailing_blanks() {
        let shared = Shared::default();
        let mut output = Output::to(false, Box::new(shared.clone()));
        let mut table = Table::new(["TOPIC", "PARTITIONS", "NOTE"]);
        table.row([&"access-log", &"6", &""]);
        table.row([&"ä", &"12", &"\x1bx"]);
        output.line(&table).unwrap();
        output.flush().unwrap();
        assert_eq!(
            String::from_utf8(shared.0.take()).unwrap(),
            "TOPIC       PARTITIONS  NOTE\naccess-log  6\nä           12          \u{fffd}x\n"
        );
        let mut fewer = table;
        fewer.hide("PARTITIONS", true);
        fewer.hide("OTHER", true);
        assert_eq!(fewer.lines(), ["TOPIC       NOTE", "access-log", "ä           \u{fffd}x"]);
    }

    #[test]
    fn long_names_are_shortened_if_the_table_is_too_wide() {
        let mut table = Table::new(["STAGE", "LAG"]);
        table.row([&"orders/enrichment", &"7"]);
        table.row([&"a/b", &"12345"]);
        assert_eq!(table.width(), 24);
        let cut = table.clone().with_names_cut(16);
        assert_eq!(cut.lines(), ["STAGE      LAG", "orde\u{2026}ment  7", "a/b        12345"]);
        assert_eq!(table.clone().with_names_cut(3).lines()[1], "or\u{2026}nt  7", "the header is whole");
        assert_eq!(table.clone().with_names_cut(24), table);
    }

    #[test]
    fn a_closed_reader_is_not_an_output_error() {
        let mut output = Output::to(false, Box::new(Closed));
        output.line("hello").unwrap();
        assert!(matches!(output.flush(), Err(Failure::ReaderGone)));
    }

    #[test]
    fn control_characters_in_remarks_are_replaced() {
        let problems = Failure::Problems(vec!["a".to_owned(), "b \x1b[2J\r".to_owned()]);
        assert_eq!(safe(problems), "a\nerror: b \u{fffd}[2J\u{fffd}");
    }

    #[test]
    fn bytes_are_shown_in_decimal_units() {
        assert_eq!(human_bytes(999), "999 B");
        assert_eq!(human_bytes(1_000), "1.0 kB");
        assert_eq!(human_bytes(1_500_000_000), "1.5 GB");
        assert_eq!(human_bytes(u64::MAX), "18446744.1 TB");
    }
}
