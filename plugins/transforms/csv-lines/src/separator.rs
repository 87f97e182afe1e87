//! Finds the separator of a table whose configuration does not name it.

use millstream_csv::{SEPARATORS, fields};
use millstream_sdk::find_byte;

/// Returns the number of fields that a line has with this separator.
pub(crate) fn count(line: &str, separator: char) -> usize {
    fields(line, separator).map_or(0, |fields| fields.len())
}

/// Returns the number of separators without a space after them. The others may be punctuation, as in `Price, EUR`.
fn tight_count(line: &str, separator: char) -> usize {
    fields(line, separator).iter().flatten().skip(1).filter(|field| !field.starts_with(' ')).count()
}

fn candidates(header: &str) -> impl DoubleEndedIterator<Item = char> {
    SEPARATORS.into_iter().filter(move |separator| count(header, *separator) > 1)
}

/// Returns the separator of a header line and a row below it. `is_table` is true if the file has several columns.
pub(crate) fn of_header(header: &str, is_table: bool, row: &str) -> char {
    let rank = |separator: &char| {
        let width = count(header, *separator);
        (width == count(row, *separator), tight_count(header, *separator), width)
    };
    let best = candidates(header).rev().max_by_key(rank);
    best.filter(|best| is_table || row.contains(*best) || tight_count(header, *best) > 0)
        .unwrap_or(SEPARATORS[0])
}

/// Returns true if the result of [`of_header`] may differ between rows.
pub(crate) fn depends_on_row(header: &str) -> bool {
    candidates(header).count() > 1
        || candidates(header)
            .any(|separator| separator != SEPARATORS[0] && tight_count(header, separator) == 0)
}

/// Returns true if a row has one of the other separators.
fn has_other(row: &[u8], usual: char) -> bool {
    // No text has the byte 255.
    find_byte(row, SEPARATORS.map(|other| if other == usual { u8::MAX } else { other as u8 })).is_some()
}

/// Returns true if each comma may be a part of a value, as in `1,5` or `Doe, Jane`.
fn has_only_inner_commas(row: &str) -> bool {
    row.match_indices(',').all(|(at, _)| {
        let after = &row[at + 1..];
        after.starts_with(' ')
            || (row[..at].ends_with(char::is_numeric) && after.starts_with(char::is_numeric))
    })
}

/// The separators of earlier rows without a header line.
#[derive(Default)]
pub(crate) struct Seen {
    used: Vec<char>,
    /// Those that would also have fitted the first row of a used one.
    passed_over: Vec<char>,
}

impl Seen {
    /// Returns the separator that gives a row `width` fields. If several do, those that earlier rows have used come
    /// first, and then `usual`. `has_numbers` tells if a separator puts a number into each column of `numbers`.
    pub(crate) fn of_row(
        &mut self,
        row: &str,
        width: usize,
        usual: char,
        has_numbers: impl Fn(char) -> bool,
    ) -> Result<char, String> {
        let has_other = has_other(row.as_bytes(), usual);
        if width == 1
            || (!has_other && self.used.contains(&usual))
            || (self.used == [usual] && count(row, usual) == width)
        {
            return Ok(usual);
        }
        let mut fitting: Vec<char> =
            SEPARATORS.into_iter().filter(|separator| count(row, *separator) == width).collect();
        // A semicolon in a text must not win over commas that clearly separate, as in `nuts; bolts,"1,5"`.
        if fitting.len() > 1 && fitting.contains(&',') && !has_only_inner_commas(row) && has_numbers(',') {
            fitting.retain(|separator| has_numbers(*separator));
        }
        fitting.sort_by_key(|separator| (!self.used.contains(separator), *separator != usual));
        let both = |one: char, other: char| {
            format!("the separators {one:?} and {other:?} both fit this row: set `separator`")
        };
        match fitting[..] {
            [] => Ok(usual),
            [one, other, ..] if self.used.contains(&other) => Err(both(one, other)),
            [one, ..] if self.used.contains(&one) => Ok(one),
            [',', other, ..] if has_only_inner_commas(row) => Err(both(',', other)),
            [one, ..] if self.passed_over.contains(&one) => Err(format!(
                "this row has the separator {one:?}, which also fits an earlier row that was split at another one: set \
                 `separator`"
            )),
            [one, ref others @ ..] => {
                self.used.push(one);
                self.passed_over.extend(others);
                Ok(one)
            }
        }
    }
}
