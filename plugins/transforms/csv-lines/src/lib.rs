//! Converts lines of separated values to JSON with the names of their columns, and routes them by a number in them.
//!
//! ```yaml
//! config:
//!   columns: [DateTime, Latitude, Longitude, Magnitude]
//!   numbers: [Latitude, Longitude, Magnitude]   # an empty field is null
//!   separator: ","        # or ";", "\t", "|"; by default, that of the file
//!   header: false         # all lines are rows; by default, a line with the names of the columns is the header line
//!   decimal: ","          # for numbers like 1.234,50; by default, a number is like 1234.50
//!   output: json          # the default; or `line`, which checks and routes each line, but does not change it
//!   key: DateTime         # the column that becomes the record's key; by default, the key is unchanged
//!   totals: drop          # rows like `Total,12`: `reject` (the default), `auto`, `drop` or `keep`
//!   routes:               # the first match decides; a line without a match goes to the first topic of the stage's `to:`
//!     - {column: Magnitude, gte: 5, to: quakes.strong}
//! ```
//!
//! A record may have its file's header line in a record header: in `columns`, which `file-lines` sends with `header:
//! true`, or in [`HEADER`]. Then the columns are found by their names, and without `columns` the header line names them.
//! The fields of other records are the columns in their order. So no line depends on an earlier record, which may be in
//! another partition. A header line that comes as a record is dropped if it agrees, and otherwise stops the stage. Titles
//! and lines whose fields are all empty are dropped.
//!
//! A field may be in double quotes. Then it may contain separators and line breaks, and two double quotes stand for
//! one. A line is rejected if it is not UTF-8, if its number of fields differs from the number of columns, if a quote
//! is not closed, or if a column of `numbers` has a text.

mod cell;
mod config;
mod layout;
mod row;
mod separator;

use std::borrow::Cow;

use config::{Config, Form, Totals};
use layout::{Layout, can_be_row, places, shown};
use millstream_csv::{FIRST, HEADER, TITLE, candidates, fields, is_same_name, used};
use millstream_sdk::Position;
use millstream_sdk::description::{Description, Keys};
use millstream_sdk::prelude::*;
use row::{Row, check_width, total_label};

struct CsvLines {
    config: Config,
    /// For records without a header line. `None` without `columns`.
    in_order: Option<Layout>,
    /// The last header line that came with a record.
    last: Option<LastHeader>,
    /// The number of fields of the last header line that was a record, if it ended with separators.
    width_max: usize,
    /// The separators that records without a header line have had.
    separators: separator::Seen,
}

struct LastHeader {
    text: Vec<u8>,
    is_guess: bool,
    /// False if another row may need another layout.
    is_reusable: bool,
    /// True if its separator wins for each row that it fits.
    is_preferred: bool,
    /// The lines of a guess that are no rows: the header line, and the titles above it.
    dropped: Vec<Vec<u8>>,
    layout: Layout,
}

#[millstream_sdk::describe]
fn description(config: Config) -> Result<Description> {
    Ok(Description {
        keys: if config.key.is_some() { Keys::Changed } else { Keys::Kept },
        keeps_time: true,
        reads_csv: true,
        ..Description::default()
    })
}

#[transform]
impl Transform for CsvLines {
    type Config = Config;

    fn new(config: Config) -> Result<Self> {
        let table = config.check().map_err(Error::stop)?;
        // Numbers with a decimal comma usually have semicolons between them.
        let usual =
            if config.decimal == Some(',') && table.as_ref().is_some_and(|table| table.names.len() > 1) {
                ';'
            } else {
                ','
            };
        let in_order = table.map(|table| Layout::in_order(table, config.separator.unwrap_or(usual)));
        Ok(Self { config, in_order, last: None, width_max: 0, separators: separator::Seen::default() })
    }

    fn record(&mut self, record: Record<'_>, out: &mut Output<'_>) -> Result<()> {
        // In a table with one column, an empty line is a row without a value.
        let is_empty = matches!(record.value(), Some(b"" | b"\r"));
        let is_clear = |header: &[u8]| {
            self.config.separator.is_some() || !separator::depends_on_row(&String::from_utf8_lossy(header))
        };
        if is_empty
            && self.config.header != Some(false)
            && record.header("columns").and_then(|header| header.value).is_some_and(is_clear)
        {
            // A bad header line is reported for the next row.
            let _ = self.read_header(&record);
        }
        let mut layouts = self.in_order.iter().chain(self.last.as_ref().map(|last| &last.layout));
        if layouts.all(|layout| layout.width > 1) && is_empty {
            return Ok(());
        }
        let has_header = self.config.header != Some(false) && self.read_header(&record)?;
        if let Some(layout) =
            self.in_order.as_mut().filter(|_| !has_header && self.config.separator.is_none())
        {
            let row = record.text()?;
            let has_numbers = |separator| {
                fields(row, separator)
                    .is_ok_and(|fields| Row::new(layout, &fields, self.config.decimal).is_ok())
            };
            layout.separator = self.separators.of_row(row, layout.width, layout.separator, has_numbers)?;
        }
        let last =
            self.last.as_ref().filter(|last| has_header || (self.in_order.is_none() && !last.is_guess));
        let Some(layout) = last.map(|last| &last.layout).or(self.in_order.as_ref()) else {
            return Err("no header line was recognised, so the columns have no names: state `columns`, or read a file \
                        with a source that has `header: true`".into());
        };
        let is_guessed_header =
            last.is_some_and(|last| last.dropped.iter().any(|line| record.value() == Some(line)));
        if layout.has_header && (is_guessed_header || record.header(TITLE).is_some()) {
            return Ok(());
        }
        let text = record.text()?;
        let fields = fields(text, layout.separator).map_err(|reason| quote_remedy(&record, reason))?;
        if layout.width > 1 && used(&fields) == 0 {
            return Ok(());
        }
        let is_header_missing = self.config.header == Some(true) && !layout.has_header;
        if self.is_header(layout, &fields, has_header)
            || (is_header_missing && is_stated_header(layout, &fields, &record)?)
        {
            check_header(layout, &fields, &record)?;
            self.width_max = fields.len();
            return Ok(());
        }
        let width_max = if layout.has_header { layout.width_max } else { self.width_max.max(layout.width) };
        if let Some(label) = total_label(&fields) {
            let reason = format!(
                "the line looks like a total row, because of {label:?}: set `totals` to `drop`, or to `keep` if it is data"
            );
            match self.config.totals {
                Totals::Keep => {}
                Totals::Drop => return Ok(()),
                Totals::Auto if layout.can_be_data(label, &fields) => {
                    log::warn(format!("kept as data: {reason}"))
                }
                Totals::Auto | Totals::Reject => return Err(Error::reject(reason)),
            }
        }
        check_width(text, &fields, layout.width, width_max)?;
        self.write(&record, layout, &fields, out)
    }
}

impl CsvLines {
    /// Returns true if a line is a header line. With `has_header`, the sender has already looked for the file's first one.
    fn is_header(&self, layout: &Layout, fields: &[Cow<'_, str>], has_header: bool) -> bool {
        if self.config.header == Some(false) || !layout.resembles_header(fields) {
            return false;
        }
        let columns = &layout.table.names;
        let is_header = if has_header {
            columns.iter().all(|column| fields.iter().any(|field| is_same_name(column, field)))
        } else {
            self.config.header == Some(true)
                || !places(columns, fields).is_ok_and(|places| can_be_row(&layout.table, &places, fields))
        };
        if !is_header && !layout.has_header {
            log::warn(
                "kept as data: a line has some names of `columns`: set `header` to true if it is the header line, or to false",
            );
        }
        is_header
    }

    /// Reads the header line that came with the record. Returns false if there is none.
    fn read_header(&mut self, record: &Record<'_>) -> Result<bool> {
        let header = |name, is_guess| Some((record.header(name)?.value?, is_guess));
        let Some((text, is_guess)) = header("columns", false).or_else(|| header(HEADER, true)) else {
            return Ok(false);
        };
        let fits = |LastHeader { is_preferred, layout, .. }: &LastHeader| {
            *is_preferred
                && record.text().is_ok_and(|row| separator::count(row, layout.separator) == layout.width_max)
        };
        let same = self.last.as_ref().filter(|last| last.text == text && last.is_guess == is_guess);
        if same.is_some_and(|last| last.is_reusable || fits(last)) {
            return Ok(true);
        }
        if self.in_order.is_none() && str::from_utf8(text).is_err() {
            return Err("the header line is not UTF-8: save the file as UTF-8".into());
        }
        let row = if record.header(TITLE).is_some() { text } else { record.bytes()? };
        let row = String::from_utf8_lossy(row);
        let layout_of = |line| Layout::of(&self.config, &String::from_utf8_lossy(line), is_guess, &row);
        // A guess can have several lines. The first one that has the names of the columns is the header line.
        let lines: Vec<&[u8]> = if is_guess { candidates(text).collect() } else { Vec::new() };
        let at =
            lines.iter().position(|line| layout_of(line).is_ok_and(|layout| layout.has_header)).unwrap_or(0);
        let layout = layout_of(lines.get(at).copied().unwrap_or(text))?;
        let dropped = lines.iter().take(at + 1).map(|line| line.to_vec()).collect();
        let header = String::from_utf8_lossy(lines.get(at).copied().unwrap_or(text));
        let is_reusable =
            self.in_order.is_some() || self.config.separator.is_some() || !separator::depends_on_row(&header);
        let is_preferred = at == 0
            && layout.width_max > 1
            && separator::of_header(&header, is_guess, &header) == layout.separator;
        self.last =
            Some(LastHeader { text: text.to_owned(), is_guess, is_reusable, is_preferred, dropped, layout });
        Ok(true)
    }

    fn write(
        &self,
        record: &Record<'_>,
        layout: &Layout,
        fields: &[Cow<'_, str>],
        out: &mut Output<'_>,
    ) -> Result<()> {
        let row = Row::new(layout, fields, self.config.decimal)?;
        // A guess may have the values of other rows. Only the line that has proved to be the header line is passed on.
        let mut made = out.record(record).remove_header(HEADER).remove_header(FIRST);
        if let Form::Json = self.config.output {
            made = made.json(&row);
        } else if let Some(last) = self.last.as_ref().filter(|_| layout.has_header)
            && let Some(line) = last.dropped.last()
        {
            made = made.header(HEADER, line);
        }
        if let Some(key) = layout.table.key {
            made = made.key(layout.field(fields, layout.places[key]));
        }
        let mut routes = layout.table.routes.iter();
        if let Some((_, route)) = routes.find(|(column, route)| row.cells[*column].is_at_least(route.gte)) {
            made = made.topic(&route.to);
        }
        made.emit()
    }
}

/// Returns true for the header line that `header: true` promises, where the sender has not recognised one. Rejects a line
/// that may be either that or a row.
fn is_stated_header(layout: &Layout, fields: &[Cow<'_, str>], record: &Record<'_>) -> Result<bool> {
    let has_name =
        layout.table.names.iter().any(|column| fields.iter().any(|field| is_same_name(column, field)));
    let line = record.header("line").and_then(|header| header.value);
    // The first record of a partition need not be the first line of its file.
    let may_be_first = line.is_none() && record.position() == Position::Stream && record.offset() == 0;
    let may_be_first = may_be_first || record.header(FIRST).is_some();
    if matches!(line, Some(b"0")) || (may_be_first && has_name) {
        return Ok(true);
    }
    if may_be_first || has_name {
        return Err(Error::reject(
            "can't tell whether this is the header line, because its sender has not marked one: write `columns` with the \
             names of the header line, or remove or skip that line and set `header` to false",
        ));
    }
    Ok(false)
}

/// Checks a header line that came as a record. If it has another order, the stage stops whatever its `on_error` is,
/// because the lines after it would get wrong names.
fn check_header(layout: &Layout, names: &[Cow<'_, str>], record: &Record<'_>) -> Result<()> {
    let header = shown(record.text()?);
    let remedy = "send the file with `millstream produce --csv` or file-lines, which add the header line to each record, or \
                  change `columns`";
    let found = places(&layout.table.names, names);
    let reason = match &found {
        Ok(places) if *places != layout.places => {
            format!(
                "the header line {header:?} has another order than the columns {:?}: {remedy}",
                layout.table.names
            )
        }
        Ok(_) if used(names) <= layout.width => return Ok(()),
        Ok(_) => format!("the header line {header:?} has more names than there are columns: {remedy}"),
        Err(reason) => format!("{reason}; the header line is {header:?}"),
    };
    // Lines with another number of fields are rejected one by one.
    let is_harmful =
        (used(names)..=names.len()).contains(&layout.width) && record.position() == Position::Stream;
    if !is_harmful {
        return Err(Error::reject(reason));
    }
    Err(Error::stop(format!(
        "{reason}. Rows in other partitions may have passed with swapped columns: discard this file's results, and send it \
         again to an empty topic with `millstream produce --csv`. If the line is a row, set `header` to false"
    )))
}

/// Adds a remedy for a line that has ended inside of quotes.
fn quote_remedy(record: &Record<'_>, reason: String) -> String {
    let quotes = record.value().unwrap_or_default().iter().filter(|byte| **byte == b'"').count();
    match quotes % 2 {
        0 => reason,
        _ => format!(
            "{reason}: if it has a line break, send the file with `millstream produce --csv`, or file-lines with `quotes: true`"
        ),
    }
}

#[cfg(test)]
mod tests;
