//! Prints the rows of a query. No value can control a terminal, or become a formula in a spreadsheet.

use std::collections::HashMap;
use std::io::{self, IsTerminal as _};

use clap::{Args, ValueEnum};
use millstream_ad_hoc_sql::rows::cells;
use millstream_runtime::printable::printable;
use millstream_sql::{Column, Type};

use crate::terminal::failure::Failure;
use crate::terminal::output::{Output, joined};

/// A table waits for this many bytes of rows, to learn the widths of its columns.
const WAITING_BYTES_MAX: usize = 1 << 20;
/// A longer value is printed in full, but does not widen its column.
const WIDTH_MAX: usize = 100;
/// The column that says whether a followed result gains or loses the row.
const CHANGE: &str = "_change";
const CLEAR_SCREEN: &[u8] = b"\x1b[H\x1b[2J";

#[derive(Debug, Args)]
pub(super) struct PrintArgs {
    /// The form of the result; json is an object on each line [default: table, or json with --json]
    #[arg(long, value_name = "FORMAT")]
    format: Option<Format>,

    /// In CSV, put no ' before text that a spreadsheet would run as a formula
    #[arg(long)]
    verbatim: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, ValueEnum)]
enum Format {
    Table,
    Csv,
    Json,
}

#[derive(Clone, Copy, PartialEq)]
enum Mode {
    /// Each row is printed once.
    Rows,
    Changes,
    /// The table is drawn again after each change.
    Screen,
}

pub(super) struct Printer<'a> {
    output: &'a mut Output,
    format: Format,
    mode: Mode,
    is_verbatim: bool,
    is_terminal: bool,
    columns: Vec<Column>,
    widths: Vec<usize>,
    has_header: bool,
    count: usize,
    waiting: Vec<String>,
    waiting_bytes: usize,
    /// The result after the changes that were printed.
    shown: Vec<String>,
    failure: Option<Failure>,
}

impl<'a> Printer<'a> {
    pub(super) fn new(
        args: &PrintArgs,
        columns: &[Column],
        can_change: bool,
        output: &'a mut Output,
    ) -> Result<Self, Failure> {
        let format = args.format.unwrap_or(if output.json() { Format::Json } else { Format::Table });
        let is_terminal = io::stdout().is_terminal();
        let mode = match can_change {
            true if is_terminal && format == Format::Table => Mode::Screen,
            true => Mode::Changes,
            false => Mode::Rows,
        };
        let mut columns = columns.to_vec();
        if mode == Mode::Changes {
            if columns.iter().any(|column| column.name == CHANGE) {
                return Err(Failure::usage(format!(
                    "--follow adds the column {CHANGE}: rename yours with AS"
                )));
            }
            columns.insert(0, Column { name: CHANGE.to_owned(), ty: Type::Text });
        }
        Ok(Self {
            output,
            format,
            mode,
            is_verbatim: args.verbatim,
            is_terminal,
            widths: vec![0; columns.len()],
            columns,
            has_header: false,
            count: 0,
            waiting: Vec::new(),
            waiting_bytes: 0,
            shown: Vec::new(),
            failure: None,
        })
    }

    /// Returns false if the output has failed.
    pub(super) fn row(&mut self, row: &str) -> bool {
        self.count += 1;
        self.waiting_bytes += row.len();
        self.waiting.push(row.to_owned());
        self.waiting_bytes < WAITING_BYTES_MAX || self.flush()
    }

    /// Brings the output of `--follow` up to date. Returns false if it has failed.
    pub(super) fn update(&mut self, changed: Option<Vec<&str>>) -> bool {
        match (self.mode, changed) {
            (Mode::Screen, Some(rows)) => self.failure = self.draw(&rows).err(),
            (Mode::Changes, Some(rows)) => {
                let before =
                    std::mem::replace(&mut self.shown, rows.iter().map(|row| (*row).to_owned()).collect());
                let before: Vec<&str> = before.iter().map(String::as_str).collect();
                for (change, rows) in
                    [("delete", without(&before, &rows)), ("insert", without(&rows, &before))]
                {
                    for fields in rows.iter().filter_map(|row| row.strip_prefix('{')) {
                        let comma = if fields == "}" { "" } else { "," };
                        self.row(&format!("{{\"{CHANGE}\":\"{change}\"{comma}{fields}"));
                    }
                }
            }
            _ => {}
        }
        self.flush()
    }

    /// Prints the rest of a complete result.
    pub(super) fn finish(mut self) -> Result<(), Failure> {
        if self.flush() && self.format == Format::Table && self.mode == Mode::Rows {
            self.output.line(format_args!("({})", rows_text(self.count)))?;
            self.output.flush()?;
        }
        self.outcome()
    }

    pub(super) fn outcome(self) -> Result<(), Failure> {
        self.failure.map_or(Ok(()), Err)
    }

    fn draw(&mut self, rows: &[&str]) -> Result<(), Failure> {
        let height = crossterm::terminal::size().map_or(0, |(_, height)| usize::from(height));
        let room = if height > 4 { height - 4 } else { 20 };
        self.waiting = rows.iter().take(room).map(|row| (*row).to_owned()).collect();
        self.has_header = false;
        self.output.bytes(CLEAR_SCREEN)?;
        self.write()?;
        let part = if rows.len() > room { format!("the first {room} of ") } else { String::new() };
        self.output.line(format_args!("({part}{}; Ctrl-C ends)", rows_text(rows.len())))
    }

    fn flush(&mut self) -> bool {
        if self.failure.is_none() {
            self.failure = self.write().and_then(|()| self.output.flush()).err();
        }
        self.failure.is_none()
    }

    fn write(&mut self) -> Result<(), Failure> {
        let rows = std::mem::take(&mut self.waiting);
        self.waiting_bytes = 0;
        if self.format == Format::Json {
            return self.output.lines(rows.iter().map(|row| escaped(row)));
        }
        let needs_header = !std::mem::replace(&mut self.has_header, true);
        let mut lines: Vec<Vec<String>> = Vec::new();
        if needs_header {
            lines.push(self.columns.iter().map(|column| self.cell(Some(&column.name), Type::Text)).collect());
        }
        for row in &rows {
            let values = cells(row, &self.columns).into_iter().zip(&self.columns);
            lines.push(values.map(|(value, column)| self.cell(value.as_deref(), column.ty)).collect());
        }
        if self.format == Format::Csv {
            return self.output.lines(lines.iter().map(|line| line.join(",")));
        }
        for line in &lines {
            for (cell, width) in line.iter().zip(&mut self.widths) {
                *width = cell.chars().count().clamp(*width, WIDTH_MAX);
            }
        }
        if needs_header {
            lines.insert(1, self.widths.iter().map(|width| "-".repeat(*width)).collect());
        }
        for line in &lines {
            let padded = line.iter().zip(&self.widths).zip(&self.columns).map(|((cell, &width), column)| {
                if column.ty.is_number() { format!("{cell:>width$}") } else { format!("{cell:<width$}") }
            });
            self.output.line(joined(padded, "  ").trim_end())?;
        }
        Ok(())
    }

    fn cell(&self, value: Option<&str>, ty: Type) -> String {
        if self.format == Format::Table {
            return escaped(value.unwrap_or("NULL"));
        }
        let Some(value) = value else { return String::new() };
        let mut text = if self.is_terminal { escaped(value) } else { value.to_owned() };
        let is_formula =
            value.trim_start().starts_with(['=', '+', '-', '@']) || value.starts_with(['\t', '\r']);
        if is_formula && !ty.is_number() && !self.is_verbatim {
            text.insert(0, '\'');
        }
        let needs_quotes = text.is_empty() || text.contains([',', ';', '\t', '"', '\r', '\n']);
        if needs_quotes { format!("\"{}\"", text.replace('"', "\"\"")) } else { text }
    }
}

fn rows_text(count: usize) -> String {
    format!("{count} {}", if count == 1 { "row" } else { "rows" })
}

/// Writes the characters that control a terminal as JSON escapes them.
fn escaped(text: &str) -> String {
    let mut safe = String::with_capacity(text.len());
    for character in text.chars() {
        match character {
            ' '..='~' => safe.push(character),
            '\n' | '\r' | '\t' => safe.extend(character.escape_default()),
            _ if printable(character.encode_utf8(&mut [0; 4]), 4).starts_with(character) => {
                safe.push(character)
            }
            _ => safe += &format!("\\u{:04x}", u32::from(character)),
        }
    }
    safe
}

/// Returns the rows that `others` lacks. Each copy of a row counts.
fn without<'a>(rows: &[&'a str], others: &[&str]) -> Vec<&'a str> {
    let mut copies: HashMap<&str, usize> = HashMap::new();
    others.iter().for_each(|row| *copies.entry(row).or_default() += 1);
    let mut left = Vec::new();
    for row in rows {
        match copies.get_mut(*row) {
            Some(count) if *count > 0 => *count -= 1,
            _ => left.push(*row),
        }
    }
    left
}
