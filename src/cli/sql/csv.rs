//! Finds the header line and the separator of a CSV file, and splits its rows.

use std::borrow::Cow;

use clap::Args;
use encoding_rs::{Encoding, UTF_8};
use millstream_csv::{
    HEAD_BYTES, Head, SEPARATORS, candidates, fields, first_line, is_number, is_same_name, used,
};
use millstream_sql::{Column, Columns};

use super::cells::Spelling;
use crate::input::escapes::unescape;

/// As in PostgreSQL.
const COLUMNS_MAX: usize = 1600;
/// The rows that decide on the separator and the decimal mark.
const SAMPLE_ROWS: usize = 500;

#[derive(Debug, Args)]
#[command(next_help_heading = "CSV files")]
pub(super) struct CsvArgs {
    /// The number of the line with the columns' names; 0 if there is none [default: detected]
    #[arg(long, value_name = "LINE")]
    header: Option<u16>,

    /// The character between fields [default: comma, semicolon, tab or |, as detected]
    #[arg(long, value_name = "CHAR", value_parser = |text: &str| unescape(text).parse::<char>())]
    separator: Option<char>,

    /// The decimal mark. With it, numbers may have groups of digits, like 1.234,50 [default: detected]
    #[arg(long, value_name = "MARK", value_parser = [".", ","])]
    decimal: Option<String>,

    /// A text that stands for NULL, as an empty field does; may be repeated
    #[arg(long, value_name = "TEXT", allow_hyphen_values = true)]
    null: Vec<String>,

    /// The encoding, like windows-1252 [default: UTF-8, or UTF-16 with a byte order mark]
    #[arg(long, value_name = "NAME", value_parser = encoding)]
    encoding: Option<&'static Encoding>,
}

fn encoding(name: &str) -> Result<&'static Encoding, &'static str> {
    // UTF-16 is UTF-8 by the time that lines are split.
    Encoding::for_label_no_replacement(name.as_bytes()).map(Encoding::output_encoding).ok_or("it is unknown")
}

#[derive(Clone)]
pub(super) struct Layout {
    /// Those of the columns.
    pub(super) names: Vec<String>,
    pub(super) spelling: Spelling,
    /// The rows so far that had only empty fields. Spreadsheets write them for blank lines.
    pub(super) empty_rows: u64,
    /// The field of each column.
    places: Vec<usize>,
    /// The names of all fields.
    header: Vec<String>,
    /// 0 if there is none.
    header_line: i64,
    separator: char,
    /// True if the header line has spaces beside its separators. Then they belong to no field.
    is_padded: bool,
    encoding: &'static Encoding,
}

impl Layout {
    pub(super) fn of(
        bytes: &[u8],
        args: &CsvArgs,
        declared: Option<&Columns>,
        notes: &mut Vec<String>,
    ) -> Result<Self, String> {
        let encoding = args.encoding.unwrap_or(UTF_8);
        let head = Head::of(bytes);
        let lines = numbered_lines(bytes, &head, encoding);
        let at = match args.header {
            Some(line @ 1..) => lines.iter().position(|(number, _)| *number == i64::from(line)),
            None if head.header.is_some() => head.header.as_ref().map(|(at, _)| *at),
            _ => lines.iter().position(|(_, text)| !text.trim().is_empty()),
        };
        let at =
            at.filter(|at| *at < lines.len()).ok_or("its header line is not within its first 256 KiB")?;
        let (number, line) = &lines[at];
        let sample = &lines[at..lines.len().min(at + SAMPLE_ROWS)];
        let separator = args.separator.unwrap_or_else(|| separator_of(sample));
        let first = fields(line, separator).map_err(|why| format!("line {number}: {why}"))?;
        if args.header.is_none() {
            if head.header.is_none() && first.iter().any(|field| is_number(field)) {
                return Err(format!(
                    "line {number} has numbers: pass --header {number} if it names the columns, or else --header 0"
                ));
            }
            let is_doubtful = head.header.as_ref().is_some_and(|(_, text)| candidates(text).count() > 1);
            if is_doubtful || lines[..at].iter().any(|(_, text)| !text.trim().is_empty()) {
                notes
                    .push(format!("line {number} is taken as the header line; --header chooses another one"));
            }
        }
        if first.len() > COLUMNS_MAX {
            return Err(format!("it has more than {COLUMNS_MAX} columns"));
        }
        let declared: Option<Vec<String>> =
            declared.map(|declared| declared.columns.iter().map(|column| column.name.clone()).collect());
        let has_header = args.header != Some(0);
        let header = match has_header {
            true if line.contains('\u{fffd}') => return Err(wrong_encoding(encoding)),
            true => unique_names(&first[..used(&first)]),
            false => declared.clone().unwrap_or_else(|| unique_names(&vec![Cow::Borrowed(""); first.len()])),
        };
        let names = declared.unwrap_or_else(|| header.clone());
        let rows: Vec<_> = sample
            .iter()
            .filter(|(_, row)| !has_header || row != line)
            .filter_map(|(_, row)| fields(row, separator).ok())
            .collect();
        let decimal = args.decimal.as_ref().and_then(|mark| mark.chars().next());
        let has_space = |pair: &[Cow<'_, str>]| pair[0].ends_with(' ') || pair[1].starts_with(' ');
        Ok(Self {
            places: places(&names, &header)?,
            spelling: Spelling::new(decimal, args.null.clone(), separator, &rows, notes),
            header_line: if has_header { *number } else { 0 },
            is_padded: used(&first) > 1 && first[..used(&first)].windows(2).all(has_space),
            empty_rows: 0,
            names,
            header,
            separator,
            encoding,
        })
    }

    /// Returns the field of each column; none for a line that is no row.
    pub(super) fn row(&mut self, number: i64, line: &[u8]) -> Result<Option<Vec<String>>, String> {
        if number <= self.header_line {
            return Ok(None);
        }
        let text = self.encoding.decode_without_bom_handling_and_without_replacement(line);
        let text = text.ok_or_else(|| wrong_encoding(self.encoding))?;
        let found = fields(&text, self.separator)?;
        let width = self.header.len();
        if used(&found) == 0 {
            self.empty_rows += 1;
            return Ok(None);
        }
        if found.len() < width || used(&found) > width {
            return Err(format!("it has {} field(s), and the file has {width} column(s)", found.len()));
        }
        // Files that were joined have several header lines, perhaps in different orders.
        let is_there = |name: &String| found.iter().any(|field| field.trim().eq_ignore_ascii_case(name));
        if self.header_line > 0 && width > 1 && self.header.iter().all(is_there) {
            self.places = places(&self.names, &unique_names(&found[..width]))?;
            return Ok(None);
        }
        let field = |at: &usize| if self.is_padded { found[*at].trim() } else { &*found[*at] }.to_owned();
        Ok(Some(self.places.iter().map(field).collect()))
    }

    /// Returns a row as a JSON object.
    pub(super) fn json(
        &mut self,
        number: i64,
        line: &[u8],
        columns: &[Column],
    ) -> Result<Option<Vec<u8>>, String> {
        self.row(number, line)?.map(|row| self.spelling.json(&row, columns)).transpose()
    }
}

fn wrong_encoding(encoding: &'static Encoding) -> String {
    format!("it is not {}: name the file's encoding, like --encoding windows-1252", encoding.name())
}

fn numbered_lines<'a>(bytes: &'a [u8], head: &Head, encoding: &'static Encoding) -> Vec<(i64, Cow<'a, str>)> {
    let mut lines = Vec::new();
    let mut number = 1;
    let mut rest = bytes;
    while let Some((line, after)) = first_line(rest, head.ends_at_returns, bytes.len() < HEAD_BYTES as usize)
    {
        lines.push((number, encoding.decode_without_bom_handling(line).0));
        number += line.split(|byte| *byte == b'\n').count() as i64;
        rest = after;
    }
    lines
}

/// Returns the separator that gives the most lines as many fields as the first one.
fn separator_of(lines: &[(i64, Cow<'_, str>)]) -> char {
    let rank = |separator: &char| {
        let mut widths =
            lines.iter().map(|(_, line)| fields(line, *separator).map_or(0, |found| found.len()));
        let first = widths.next().filter(|width| *width > 1)?;
        // Commas are also part of names and numbers.
        Some((widths.filter(|width| *width == first).count(), *separator != ',', first))
    };
    SEPARATORS.into_iter().rev().max_by_key(rank).unwrap_or(',')
}

/// A field without a name becomes `column3`, and a name that is taken becomes `name_3`.
fn unique_names(fields: &[Cow<'_, str>]) -> Vec<String> {
    let mut names = Vec::new();
    for (number, field) in (1..).zip(fields) {
        let mut name = field.replace('\u{200b}', "").split_whitespace().collect::<Vec<_>>().join(" ");
        if name.is_empty() {
            name = format!("column{number}");
        }
        while names.contains(&name) {
            name = format!("{name}_{number}");
        }
        names.push(name);
    }
    names
}

fn places(names: &[String], header: &[String]) -> Result<Vec<usize>, String> {
    let place = |name: &String| {
        let exact = header.iter().position(|field| field == name);
        let found = exact.or_else(|| header.iter().position(|field| is_same_name(field, name)));
        found.ok_or_else(|| format!("its header line has no column {name:?}, only {}", header.join(", ")))
    };
    names.iter().map(place).collect()
}
