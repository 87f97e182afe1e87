//! Finds the columns among the names of a header line.

use std::borrow::Cow;

use millstream_csv::{SEPARATORS, fields, is_same_name, used};

use crate::cell::Cell;
use crate::config::{Config, Table};
use crate::separator::{self, count};

/// Characters of a header line that an error shows.
const HEADER_SHOWN: usize = 200;

/// How the lines below one header line are read.
pub(crate) struct Layout {
    pub(crate) table: Table,
    pub(crate) separator: char,
    /// The field of each column.
    pub(crate) places: Vec<usize>,
    /// The number of fields that a line has.
    pub(crate) width: usize,
    /// The same with the empty fields at the end of the header line.
    pub(crate) width_max: usize,
    /// True if it was made from a header line.
    pub(crate) has_header: bool,
    /// True if a space follows each separator, and so is no part of a field.
    pub(crate) has_spaces: bool,
}

impl Layout {
    /// Returns the layout of lines that have the columns in their order.
    pub(crate) fn in_order(table: Table, separator: char) -> Self {
        let width = table.names.len();
        let places = (0..width).collect();
        Self { table, separator, places, width, width_max: width, has_header: false, has_spaces: false }
    }

    /// Returns the layout that a header line describes. With `is_guess`, it may be a row of a file without a header line.
    /// `row` is one of the lines below it.
    pub(crate) fn of(config: &Config, header: &str, is_guess: bool, row: &str) -> Result<Self, String> {
        let layout = match &config.columns {
            Some(columns) => Self::matched(config, columns, header, is_guess),
            None => Self::named(config, header, is_guess, row),
        };
        layout.map_err(|reason| format!("{reason}; the header line is {:?}", shown(header)))
    }

    /// Takes the names of the columns from the header line.
    fn named(config: &Config, header: &str, is_guess: bool, row: &str) -> Result<Self, String> {
        let separator = config.separator.unwrap_or_else(|| separator::of_header(header, is_guess, row));
        let names = fields(header, separator)?;
        let fits = |other: &char| count(header, *other) > 1 && count(header, *other) == count(row, *other);
        // With another separator than the default one, somebody has looked at the table.
        let is_doubtful = names.len() == 1 && separator == SEPARATORS[0];
        if let Some(other) = SEPARATORS.into_iter().find(fits).filter(|_| is_doubtful) {
            return Err(format!("there is one column{}", separator_remedy(other)));
        }
        let mut columns: Vec<String> =
            names[..used(&names)].iter().map(|name| name.trim().to_owned()).collect();
        for name in config.numbers.iter().chain(&config.key) {
            if let Some(at) = place_of(name, &names)? {
                columns[at].clone_from(name);
            }
        }
        Ok(Self::in_order(config.table(&columns)?, separator).below(&names))
    }

    /// Finds the configured columns in the header line.
    fn matched(config: &Config, columns: &[String], header: &str, is_guess: bool) -> Result<Self, String> {
        let in_order = Self::in_order(config.table(columns)?, config.separator());
        let related = |separator: &char| {
            let names = fields(header, *separator).unwrap_or_default();
            let is_there = |column: &&String| names.iter().any(|name| is_related(column, name));
            if names.len() > 1 || columns.len() == 1 { columns.iter().filter(is_there).count() } else { 0 }
        };
        let rank = |separator: &char| (related(separator), count(header, *separator) == columns.len());
        let separator = config.separator.or_else(|| SEPARATORS.into_iter().rev().max_by_key(rank));
        let separator = separator.unwrap_or(in_order.separator);
        let is_stated = config.header == Some(true);
        let is_guess = is_guess && !is_stated;
        let in_order = Self { separator, ..in_order };
        if related(&separator) == 0 && !is_stated {
            return Ok(in_order);
        }
        let names = fields(header, separator)?;
        match places(columns, &names) {
            Ok(places) if is_guess && can_be_row(&in_order.table, &places, &names) => Ok(in_order),
            Ok(places) => Ok(Self { places, ..in_order }.below(&names)),
            // One value of a row may equal the name of a column.
            Err(_) if is_guess && related(&separator) == 1 && config.numbers.is_empty() => Ok(in_order),
            Err(reason) if is_guess => Err(format!("{reason}, or set `header` to false if it has none")),
            Err(reason) => Err(reason),
        }
    }

    fn below(self, names: &[Cow<'_, str>]) -> Self {
        let width = self.places.iter().map(|place| place + 1).fold(used(names), usize::max);
        let has_spaces = used(names) > 1 && names[1..used(names)].iter().all(|name| name.starts_with(' '));
        Self { width, width_max: names.len().max(width), has_header: true, has_spaces, ..self }
    }

    /// Returns true if a line has the names of more than half of the columns, and of two or more, and no other
    /// field that is a number.
    pub(crate) fn resembles_header(&self, fields: &[Cow<'_, str>]) -> bool {
        let columns = &self.table.names;
        let is_there = |column: &&String| fields.iter().any(|field| is_same_name(column, field));
        let is_number = |field: &Cow<'_, str>| {
            millstream_csv::is_number(field) && !columns.iter().any(|column| is_same_name(column, field))
        };
        // Two columns tell most rows from a header.
        columns.iter().take(2).any(|column| is_there(&column))
            && columns.iter().filter(is_there).count() > (columns.len() / 2).max(1)
            && !fields.iter().any(is_number)
    }
}

/// Returns true if a line that resembles the names of the columns may still be data, like `x,b,c` or `user1,login`.
pub(crate) fn can_be_row(table: &Table, places: &[usize], fields: &[Cow<'_, str>]) -> bool {
    let named = || table.names.iter().zip(places).map(|(column, place)| (column, fields[*place].trim()));
    let is_name = |(column, field): (&String, &str)| {
        is_same_name(column, field) || (is_related(column, field) && !field.contains(char::is_numeric))
    };
    let has_all_names = named().all(is_name) && named().any(|(column, field)| is_same_name(column, field));
    let is_text = |field: &str| field.contains(char::is_alphabetic) && Cell::number(field, None).is_none();
    !has_all_names
        && !named().zip(&table.are_numbers).any(|((_, field), is_number)| *is_number && is_text(field))
}

/// Returns the field of each column. If the header line lacks a name, the columns are taken in their order, unless it
/// contradicts that order.
pub(crate) fn places(columns: &[String], names: &[Cow<'_, str>]) -> Result<Vec<usize>, String> {
    let found: Vec<Option<usize>> =
        columns.iter().map(|column| place_of(column, names)).collect::<Result<_, _>>()?;
    let Some(missing) = found.iter().position(Option::is_none) else {
        return Ok(found.into_iter().flatten().collect());
    };
    let is_elsewhere = |(at, column): (usize, &String)| match found[at] {
        Some(place) => place != at,
        None => {
            let is_like = |name: &Cow<'_, str>| is_related(column, name);
            let is_free = |(place, _): &(usize, &Cow<'_, str>)| found[*place] != Some(*place);
            !is_like(&names[at])
                && names.iter().enumerate().take(columns.len()).filter(is_free).any(|(_, name)| is_like(name))
        }
    };
    if (used(names)..=names.len()).contains(&columns.len()) && !columns.iter().enumerate().any(is_elsewhere) {
        return Ok((0..columns.len()).collect());
    }
    Err(format!(
        "the file has no column {:?}: write `columns` with the names of its header line",
        columns[missing]
    ))
}

/// Returns the place of a column among the names. A name in the same spelling comes first.
fn place_of(column: &str, names: &[Cow<'_, str>]) -> Result<Option<usize>, String> {
    let all = |is_same: &dyn Fn(&str) -> bool| {
        (0..used(names)).filter(|at| is_same(&names[*at])).collect::<Vec<_>>()
    };
    let mut found = all(&|name| name.trim() == column.trim());
    if found.is_empty() {
        found = all(&|name| is_same_name(name, column));
    }
    match found[..] {
        [] | [_] => Ok(found.pop()),
        _ => Err(format!("the file has the column {column:?} twice: rename one of them")),
    }
}

/// True for the same name, and for a name and its abbreviation, like `lat` and `Latitude`.
fn is_related(one: &str, other: &str) -> bool {
    const ABBREVIATION_MIN: usize = 3;
    let (one, other) = (one.trim().to_lowercase(), other.trim().to_lowercase());
    let begins = |long: &str, short: &str| short.len() >= ABBREVIATION_MIN && long.starts_with(short);
    is_same_name(&one, &other) || begins(&one, &other) || begins(&other, &one)
}

pub(crate) fn separator_remedy(separator: char) -> String {
    format!(": set `separator` to {:?}", separator.to_string())
}

pub(crate) fn shown(header: &str) -> String {
    header.trim_end_matches('\r').chars().take(HEADER_SHOWN).collect()
}
