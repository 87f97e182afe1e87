//! Joins the elements of a file's array again, for a program that needs the whole array.
//!
//! Only an array that is complete in one batch is joined. Waiting for the next batch would lose the first elements
//! silently if the others never come.

use std::collections::BTreeMap;

use millstream_csv::{ArraySize, ELEMENT};
use millstream_sdk::Record;

/// Returns true if a sender has split an array without being asked to, and no stage has made an array of the element.
pub(crate) fn is_element(record: &Record<'_>) -> bool {
    record.header(ELEMENT).is_some() && record.value().is_some_and(|value| !value.starts_with(b"["))
}

/// Returns the texts of each complete array's elements, by the index of its first record in the batch.
pub(crate) fn of_batch(records: &[Record<'_>]) -> BTreeMap<usize, Vec<String>> {
    (0..records.len()).filter_map(|first| Some((first, array_at(&records[first..])?))).collect()
}

fn array_at(records: &[Record<'_>]) -> Option<Vec<String>> {
    let size = ArraySize::of_first(records[0].header(ELEMENT)?.value?)?;
    let mut elements = Vec::new();
    for (index, record) in (0..).zip(records.get(..usize::try_from(size.elements).ok()?)?) {
        if !is_element(record) || record.header(ELEMENT)?.value? != size.mark(index).as_bytes() {
            return None;
        }
        elements.push(record.text().ok()?.to_owned());
    }
    (!elements.is_empty()).then_some(elements)
}
