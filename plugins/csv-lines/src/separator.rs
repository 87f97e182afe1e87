//! Finds the separator of a table whose configuration does not name it.

use millstream_csv::{SEPARATORS, fields};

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

/// Returns the separator that gives a row without a header line `width` fields. If several do, those that earlier rows
/// have `used` come first, and then `usual`.
pub(crate) fn of_row(row: &str, width: usize, usual: char, used: &mut Vec<char>) -> Result<char, String> {
    let has_other = row.contains(|character| character != usual && SEPARATORS.contains(&character));
    if width == 1 || (!has_other && used.contains(&usual)) {
        return Ok(usual);
    }
    let fits = |separator: &char| count(row, *separator) == width;
    let mut fitting = used.iter().copied().filter(fits);
    match (fitting.next(), fitting.next()) {
        (Some(one), Some(other)) => Err(format!(
            "earlier rows had the separators {one:?} and {other:?}, and both fit this one: set `separator`"
        )),
        (Some(only), None) => Ok(only),
        (None, _) => {
            let found = [usual].into_iter().chain(SEPARATORS).find(fits);
            used.extend(found);
            Ok(found.unwrap_or(usual))
        }
    }
}
