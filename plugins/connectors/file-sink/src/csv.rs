//! Writes JSON objects as rows of CSV. By default, a spreadsheet runs none of their cells as a formula.

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::rc::Rc;

use millstream_sdk::prelude::*;
use serde::de::{Deserializer, MapAccess, Visitor};
use serde_json::value::RawValue;

use crate::config::{Config, Formulas, OtherFields};

/// Spreadsheets run a cell that begins with one of these, also in their full-width forms.
const FORMULA_STARTS: [char; 8] = ['=', '+', '-', '@', '\u{ff1d}', '\u{ff0b}', '\u{ff0d}', '\u{ff20}'];
/// A cell with one of these is quoted. A spreadsheet may split at any usual separator, whichever the file has.
const QUOTED: [char; 7] = ['"', '\n', '\r', ',', ';', '\t', '|'];

pub(crate) struct Csv {
    separator: char,
    formulas: Formulas,
    /// The place of each configured column.
    columns: BTreeMap<String, usize>,
    /// The paths of the objects that have columns inside.
    parents: BTreeSet<String>,
    other_fields: OtherFields,
    header: Rc<str>,
}

impl Csv {
    pub(crate) fn new(config: &Config, separator: char) -> Result<Self> {
        let names = &config.columns;
        let columns: BTreeMap<String, usize> = names.iter().cloned().zip(0..).collect();
        if columns.len() < names.len() {
            return Err(Error::stop("`columns` has a name twice: delete one"));
        }
        if names.is_empty() && !config.header {
            return Err(Error::stop("`header: false` needs `columns`, so that all files have the same ones"));
        }
        let parents =
            names.iter().flat_map(|name| name.match_indices('.').map(|(at, _)| name[..at].to_owned()));
        let formulas = config.formulas;
        let header = if config.header { line(names, separator, formulas) + "\n" } else { String::new() };
        let other_fields = config.other_fields;
        Ok(Self {
            separator,
            formulas,
            columns,
            parents: parents.collect(),
            other_fields,
            header: header.into(),
        })
    }

    /// Returns true if a field with this name gets a cell.
    pub(crate) fn writes(&self, name: &str) -> bool {
        self.columns.is_empty() || self.columns.contains_key(name)
    }

    /// Returns the header line that a row needs, and the row without a line break.
    pub(crate) fn row(&self, json: &str) -> Result<(Rc<str>, Vec<u8>)> {
        let fields = fields(json)?;
        let (header, cells) = if self.columns.is_empty() {
            if fields.is_empty() {
                return Err(Error::reject("the value has no fields"));
            }
            let header = line(fields.iter().map(|(name, _)| name), self.separator, self.formulas) + "\n";
            (header.into(), fields.iter().map(|(_, json)| Some(*json)).collect())
        } else {
            let mut cells = vec![None; self.columns.len()];
            self.place("", fields, &mut cells)?;
            if cells.iter().all(Option::is_none) {
                return Err(Error::reject("the value has none of the `columns`"));
            }
            (Rc::clone(&self.header), cells)
        };
        let texts = cells.into_iter().map(text).collect::<Result<Vec<_>>>()?;
        Ok((header, line(texts, self.separator, self.formulas).into_bytes()))
    }

    /// Puts the fields of an object into their cells. `parent` is the object's path with a dot, or empty.
    fn place<'j>(
        &self,
        parent: &str,
        of: Vec<(String, &'j str)>,
        cells: &mut [Option<&'j str>],
    ) -> Result<()> {
        for (name, json) in of {
            let path = if parent.is_empty() { name } else { format!("{parent}{name}") };
            let column = self.columns.get(&path);
            if let Some(column) = column
                && cells[*column].replace(json).is_some()
            {
                return Err(Error::reject(format!("the value has the field {path:?} twice")));
            }
            if self.parents.contains(&path) && json.starts_with(['{', '[']) {
                self.place(&format!("{path}."), members(json)?, cells)?;
            } else if column.is_none() && json != "null" && !self.may_drop(&path) {
                return Err(Error::reject(format!(
                    "the field {path:?} is not in `columns`: add it, or write `other_fields: drop`"
                )));
            }
        }
        Ok(())
    }

    /// Returns true if a field needs no column of its own, also because an object around it has one.
    fn may_drop(&self, path: &str) -> bool {
        let has_column =
            |at: usize| self.columns.contains_key(&path[..at]) && self.parents.contains(&path[..at]);
        self.other_fields == OtherFields::Drop || path.match_indices('.').any(|(at, _)| has_column(at))
    }
}

/// Returns the text of a cell. A number keeps its digits, and an array or object stays JSON.
fn text(json: Option<&str>) -> Result<Cow<'_, str>> {
    match json {
        None | Some("null") => Ok("".into()),
        Some(json) if json.starts_with('"') => {
            let text = serde_json::from_str::<String>(json);
            Ok(text.map_err(|error| format!("a text is not Unicode: {error}"))?.into())
        }
        Some(json) => Ok(json.into()),
    }
}

fn line(cells: impl IntoIterator<Item = impl AsRef<str>>, separator: char, formulas: Formulas) -> String {
    let mut line = String::new();
    for (at, cell) in cells.into_iter().enumerate() {
        let cell = cell.as_ref();
        if at > 0 {
            line.push(separator);
        }
        let apostrophe = if formulas == Formulas::Escape && is_formula(cell) { "'" } else { "" };
        if cell.contains(QUOTED) {
            line.extend(["\"", apostrophe, &cell.replace('"', "\"\""), "\""]);
        } else {
            line.extend([apostrophe, cell]);
        }
    }
    // Readers skip an empty line.
    if line.is_empty() { "\"\"".to_owned() } else { line }
}

fn is_formula(cell: &str) -> bool {
    let is_digit_first = |text: &str| text.trim_start_matches('.').starts_with(|c: char| c.is_ascii_digit());
    let is_negative_number =
        cell.strip_prefix('-').is_some_and(is_digit_first) && cell.parse::<f64>().is_ok();
    let visible = cell.trim_start_matches(|c: char| c.is_whitespace() || c.is_control() || c == '\u{feff}');
    cell.starts_with(['\t', '\r']) || (visible.starts_with(FORMULA_STARTS) && !is_negative_number)
}

/// Returns the fields of an object, or the elements of an array by their numbers.
fn members(json: &str) -> Result<Vec<(String, &str)>> {
    if !json.starts_with('[') {
        return fields(json);
    }
    let elements: Vec<&RawValue> = serde_json::from_str(json)?;
    Ok(elements.into_iter().enumerate().map(|(at, json)| (at.to_string(), json.get())).collect())
}

/// Returns the names and the JSON of an object's fields, in their order.
fn fields(json: &str) -> Result<Vec<(String, &str)>> {
    let fields = serde_json::Deserializer::from_str(json).deserialize_map(Fields);
    Ok(fields.map_err(|error| format!("the value can't become a row of CSV: {error}"))?)
}

struct Fields;

impl<'j> Visitor<'j> for Fields {
    type Value = Vec<(String, &'j str)>;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a JSON object")
    }

    fn visit_map<A: MapAccess<'j>>(self, mut map: A) -> Result<Self::Value, A::Error> {
        let mut fields = Vec::new();
        while let Some((name, json)) = map.next_entry::<String, &RawValue>()? {
            fields.push((name, json.get()));
        }
        Ok(fields)
    }
}
