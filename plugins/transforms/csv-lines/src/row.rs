//! Checks the fields of a line, and names the cause if it is not a row of the table.

use std::borrow::Cow;

use millstream_csv::{SEPARATORS, used};
use serde::{Serialize, Serializer};

use crate::cell::Cell;
use crate::layout::{Layout, separator_remedy};
use crate::separator::count;

/// The labels of rows that sum up others.
const TOTALS: [&str; 13] = [
    "total",
    "totals",
    "grand total",
    "subtotal",
    "sum",
    "summe",
    "gesamt",
    "totale",
    "totaal",
    "итого",
    "合計",
    "合计",
    "总计",
];

/// A line as JSON, in the order of its columns.
pub(crate) struct Row<'a> {
    names: &'a [String],
    pub(crate) cells: Vec<Cell<'a>>,
}

impl<'a> Row<'a> {
    /// Parses the fields, of which there must be as many as the layout has.
    pub(crate) fn new(
        layout: &'a Layout,
        fields: &'a [Cow<'a, str>],
        decimal: Option<char>,
    ) -> Result<Self, String> {
        let columns = || layout.table.names.iter().zip(&layout.table.are_numbers).zip(&layout.places);
        let mut cells = Vec::with_capacity(layout.places.len());
        for ((name, is_number), place) in columns() {
            let field = layout.field(fields, *place);
            let cell = if *is_number { Cell::number(field, decimal) } else { Some(Cell::Text(field)) };
            cells.push(cell.ok_or_else(|| {
                let mut numbers = columns().filter(|((_, is_number), _)| **is_number);
                let is_text = |(_, place): (_, &usize)| !fields[*place].contains(char::is_numeric);
                let remedy = if decimal.is_none() && Cell::number(field, Some(',')).is_some() {
                    ": set `decimal` to \",\" for numbers like 1.234,50, or to \".\" for 1,234.50"
                } else if numbers.clone().count() > 1 && numbers.all(is_text) {
                    ": if the line is a title, a row of units or a header with other names, remove it"
                } else {
                    ""
                };
                format!("{name} is {field:?}, which is not a number{remedy}")
            })?);
        }
        Ok(Self { names: &layout.table.names, cells })
    }
}

impl Serialize for Row<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_map(self.names.iter().zip(&self.cells))
    }
}

impl Layout {
    /// Returns true if a row with the label of a total can be data, as of a company with that name: the label is no
    /// more than the plain word, and no text is missing.
    pub(crate) fn can_be_data(&self, label: &str, fields: &[Cow<'_, str>]) -> bool {
        let is_plain =
            !label.ends_with(':') && !["subtotal", "grand total"].contains(&&*label.to_lowercase());
        let is_there = |(place, is_number): (&usize, &bool)| {
            fields.get(*place).is_some_and(|field| *is_number || !field.trim().is_empty())
        };
        is_plain && self.places.iter().zip(&self.table.are_numbers).all(is_there)
    }

    pub(crate) fn field<'a>(&self, fields: &'a [Cow<'_, str>], place: usize) -> &'a str {
        let field: &str = &fields[place];
        field.strip_prefix(' ').filter(|_| self.has_spaces && place > 0).unwrap_or(field)
    }
}

/// Checks the number of fields. A line may end with as many separators as its header line, which had `width_max` fields.
/// Any other surplus field may come from a separator in a value, which shifts the columns.
pub(crate) fn check_width(
    line: &str,
    fields: &[Cow<'_, str>],
    width: usize,
    width_max: usize,
) -> Result<(), String> {
    if (width..=width_max).contains(&fields.len()) && used(fields) <= width {
        return Ok(());
    }
    let fits = |other: &char| width > 1 && count(line, *other) == width && fields.len() != width;
    let remedy = if let Some(other) = SEPARATORS.into_iter().find(fits) {
        separator_remedy(other)
    } else if line.trim_end().contains('\r') && fields.len() > width {
        ": lines end with a carriage return alone: send the file with `millstream produce --csv`, or convert it with \
         `tr '\\r' '\\n'`"
            .to_owned()
    } else if fields.len() > width && used(fields) <= width {
        ": the line ends with a separator: if all lines do, end the header line with one too, and send the file with \
         `millstream produce --csv` or file-lines"
            .to_owned()
    } else if fields.len() > width {
        ": put values that contain the separator in double quotes, or add the missing names to `columns`"
            .to_owned()
    } else if 2 * fields.len() <= width {
        ": if the line is a title or a note, remove it".to_owned()
    } else {
        String::new()
    };
    Err(format!("{} fields, not {width}{remedy}", fields.len()))
}

/// Returns the label of a row that sums up others: it has a word like `Total`, and otherwise only numbers.
pub(crate) fn total_label<'a>(fields: &'a [Cow<'_, str>]) -> Option<&'a str> {
    let mut labels =
        fields.iter().map(|field| field.trim()).filter(|field| field.contains(char::is_alphabetic));
    // In lower case, the word is more often the name of a metric.
    let label = labels.next().filter(|label| !label.starts_with(char::is_lowercase))?;
    let is_total =
        |word: &&str| label.trim_end_matches(':').chars().flat_map(char::to_lowercase).eq(word.chars());
    let has_number = || fields.iter().any(|field| field.contains(char::is_numeric));
    (labels.next().is_none() && TOTALS.iter().any(is_total) && has_number()).then_some(label)
}
