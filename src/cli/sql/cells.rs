//! The values in the fields of a CSV file: their spelling, and their types.

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};

use millstream_pipelines::columns::{Inference, looks_like_time};
use millstream_sql::{Column, Type, time_type};
use serde::de::IgnoredAny;

const GROUP_MARKS: [char; 7] = ['.', ',', ' ', '\'', '\u{2019}', '\u{a0}', '\u{202f}'];
const TOTALS: [&str; 5] = ["total", "totals", "grand total", "sum", "summe"];

/// The way in which a file writes numbers and NULL.
#[derive(Clone)]
pub(super) struct Spelling {
    /// None for a point, without groups of digits.
    decimal: Option<char>,
    /// True if the file may have a decimal comma, although no number shows it.
    is_doubtful: bool,
    nulls: Vec<String>,
}

impl Spelling {
    pub(super) fn new(
        stated: Option<char>,
        nulls: Vec<String>,
        separator: char,
        rows: &[Vec<Cow<'_, str>>],
        notes: &mut Vec<String>,
    ) -> Self {
        let cells = || rows.iter().flat_map(|row| row.iter().map(|cell| cell.trim()).enumerate());
        let is_list = |cell: &str| {
            cell.contains(',') && !millstream_csv::is_number(cell) && plain_number(cell, ',').is_none()
        };
        // In a column that has `S,M`, `38,40` is not a number.
        let lists: BTreeSet<usize> =
            cells().filter(|(_, cell)| is_list(cell)).map(|(column, _)| column).collect();
        let sample: Vec<&str> =
            cells().filter(|(column, _)| !lists.contains(column)).map(|(_, cell)| cell).collect();
        let shows = |mark, other| {
            let mut cells = sample.iter().filter(|cell| cell.contains(mark));
            cells.any(|cell| plain_number(cell, mark).is_some() && plain_number(cell, other).is_none())
        };
        let has_point = shows('.', ',');
        let decimal = stated.or((separator != ',' && !has_point && shows(',', '.')).then_some(','));
        let has_groups =
            |cell: &&str| cell.contains(',') && cell.contains('.') && plain_number(cell, '.').is_some();
        let decimal = decimal.or(sample.iter().any(has_groups).then_some('.'));
        let ambiguous = sample.iter().find_map(|cell| {
            let read = plain_number(cell, ',')?;
            (plain_number(cell, '.')? != read).then_some((cell, read))
        });
        if let Some((cell, read)) = ambiguous.filter(|_| stated.is_none() && decimal == Some(',')) {
            notes.push(format!(
                "{cell} is read as {read}, because other numbers have a decimal comma; --decimal changes that"
            ));
        }
        Self { decimal, is_doubtful: decimal.is_none() && separator == ';' && !has_point, nulls }
    }

    fn is_null(&self, field: &str) -> bool {
        field.is_empty() || self.nulls.iter().any(|null| null == field.trim())
    }

    /// Spells a number as SQL does, and leaves other text as it is. Returns none if SQL might take the text for another
    /// number than the file's author.
    fn for_sql<'a>(&self, text: &'a str) -> Option<Cow<'a, str>> {
        // The minus sign of typography.
        if let Some(digits) = text.strip_prefix('\u{2212}') {
            return Some(self.for_sql(&format!("-{digits}"))?.into_owned().into());
        }
        if let Some(plain) = self.decimal.and_then(|mark| plain_number(text, mark)) {
            return Some(plain.into());
        }
        let is_foreign = self.decimal == Some(',') || (self.is_doubtful && plain_number(text, ',').is_some());
        (!(is_foreign && text.contains('.') && text.parse::<f64>().is_ok())).then_some(text.into())
    }

    /// Returns an object with a string for each value, which the query parses as its column's type.
    pub(super) fn json(&self, row: &[String], columns: &[Column]) -> Result<Vec<u8>, String> {
        let quote =
            |json: &mut Vec<u8>, text: &str| serde_json::to_writer(json, text).expect("a text is JSON");
        let mut json = vec![b'{'];
        for (field, Column { name, ty }) in row.iter().zip(columns) {
            let text = if ty.is_string() { field.as_str() } else { field.trim() };
            if self.is_null(text) {
                continue;
            }
            json.extend((json.len() > 1).then_some(b','));
            quote(&mut json, name);
            json.push(b':');
            if *ty == Type::Jsonb {
                serde_json::from_str::<IgnoredAny>(text)
                    .map_err(|_| format!("column {name} is not valid JSON"))?;
                json.extend(text.as_bytes());
            } else if ty.is_number() {
                let unclear =
                    || format!("the point in {text} of column {name} is ambiguous: check --decimal");
                quote(&mut json, &self.for_sql(text).ok_or_else(unclear)?);
            } else {
                quote(&mut json, text);
            }
        }
        json.push(b'}');
        Ok(json)
    }
}

/// Turns `1.234,50` into `1234.50`. Returns none if the text is not a number with this decimal mark.
fn plain_number(text: &str, mark: char) -> Option<String> {
    let is_digits = |text: &str| !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_digit());
    let (whole, fraction) = text.split_at(text.find(mark).unwrap_or(text.len()));
    let mut groups = whole.strip_prefix(['-', '+']).unwrap_or(whole).split(GROUP_MARKS);
    let first = groups.next().filter(|first| is_digits(first))?;
    let may_have_groups = first.len() <= 3 && !first.starts_with('0');
    let plain = whole.replace(GROUP_MARKS, "") + &fraction.replace(mark, ".");
    let is_valid = groups.all(|group| may_have_groups && group.len() == 3 && is_digits(group));
    (is_valid && fraction.len() != 1 && plain.parse::<f64>().is_ok()).then_some(plain)
}

/// Infers the types of a file's columns, and finds the surprises among them.
pub(super) struct Survey {
    spelling: Spelling,
    inference: Inference,
    columns: Vec<Surveyed>,
    last_row: (i64, Vec<String>),
}

struct Surveyed {
    name: String,
    /// The number of values that look like numbers or times, minus that of the others.
    balance: i64,
    /// The line and the text of the first value that is neither a number nor a date.
    first_text: Option<(i64, String)>,
}

impl Survey {
    pub(super) fn new(names: &[String], spelling: Spelling) -> Self {
        let mut inference = Inference::default();
        names.iter().for_each(|name| inference.add_cell(name, ""));
        let columns = names.iter().map(|name| Surveyed { name: name.clone(), balance: 0, first_text: None });
        Self { spelling, inference, columns: columns.collect(), last_row: Default::default() }
    }

    pub(super) fn add(&mut self, line: i64, row: Vec<String>) {
        self.inference.line = line;
        for (field, column) in row.iter().map(|field| field.trim()).zip(&mut self.columns) {
            if self.spelling.is_null(field) {
                continue;
            }
            let text = self.spelling.for_sql(field).unwrap_or(Cow::Borrowed("ambiguous"));
            self.inference.add_cell(&column.name, &text);
            column.balance += if millstream_csv::is_number(field) || looks_like_time(field) { 1 } else { -1 };
            if column.first_text.is_none()
                && !text.parse().is_ok_and(f64::is_finite)
                && time_type(field).is_none()
            {
                column.first_text = Some((line, field.chars().take(40).collect()));
            }
        }
        self.last_row = (line, row);
    }

    /// Adds notes only about the columns that the query names.
    pub(super) fn finish(self, is_named: impl Fn(&str) -> bool, notes: &mut Vec<String>) -> Inference {
        let columns = self.inference.columns();
        let mut mixed: BTreeMap<_, _> = self.inference.text_notes(|line| format!("line {line}")).collect();
        for (Surveyed { name, balance, first_text }, column) in self.columns.into_iter().zip(&columns.columns)
        {
            if column.ty != Type::Text || balance < 0 || !is_named(&name) {
                continue;
            }
            if let Some((line, text)) = first_text {
                notes.push(format!(
                    "column {name} is text, because line {line} has {text:?}: --null, --decimal or a conversion in the \
                     query can change that"
                ));
            } else {
                // Each value is a number or a date, but they have no common type.
                notes.extend(mixed.remove(name.as_str()));
            }
        }
        let (line, row) = self.last_row;
        if row.is_empty() {
            notes.push("it has no rows, so its columns are text: --columns declares their types".to_owned());
        }
        let label =
            row.iter().map(|field| field.trim().trim_end_matches(':')).find(|field| !field.is_empty());
        if label.is_some_and(|label| TOTALS.contains(&label.to_lowercase().as_str())) {
            notes.push(format!(
                "line {line} looks like a total, and counts as a row: WHERE _offset < {line} skips it"
            ));
        }
        self.inference
    }
}
