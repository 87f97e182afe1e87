//! The tombstone that stands for a rejected row in a table.
//!
//! The row's earlier version is outdated, and the writer can't know who adds it up. So it deletes the row for all readers
//! of the table. Sinks and readers of events have not asked for such deletes, and skip them.

use millstream_description::{CHANGE_HEADER, ROW_HEADER};
use millstream_record::{Header, RecordBody};

use crate::batch::{InputBatch, Span, put_body};

const REJECTED_HEADER: &str = "millstream.rejected";
/// The headers that place and order a change begin like this.
const KEPT_HEADERS: [&str; 4] = ["millstream.", "cdc.", "postgres.", "__"];

/// Appends the tombstone for a row. It lacks the user's headers, because it passes no plugin that could hide them.
pub(crate) fn put_rejected_row(row: RecordBody<'_>, payload: &mut Vec<u8>) -> Span {
    let (key, _, headers) = row.fields();
    let mark = Header { key: REJECTED_HEADER.as_bytes(), value: Some(&[]) };
    let kept = headers.filter(|header| {
        header.key != REJECTED_HEADER.as_bytes()
            && KEPT_HEADERS.iter().any(|start| header.key.starts_with(start.as_bytes()))
    });
    // In a shuffle, the host's own headers must stay the last ones.
    put_body(payload, key, None, std::iter::once(mark).chain(kept))
}

/// True for a tombstone with the header of a rejected row.
pub(crate) fn is_marked(record: RecordBody<'_>) -> bool {
    let (_, value, headers) = record.fields();
    value.is_none() && headers.last_of(REJECTED_HEADER.as_bytes()).is_some()
}

pub(crate) fn is_rejected_row(record: RecordBody<'_>) -> bool {
    // A plugin that adds rows up may have copied the headers of this tombstone to that of an empty group.
    is_marked(record) && record.fields().2.last_of(ROW_HEADER.as_bytes()).is_none()
}

pub(crate) fn may_have_rejected_rows(input: &InputBatch) -> bool {
    input.may_have_header(REJECTED_HEADER)
}

/// True for a captured insert, which replaces no earlier version unless compaction has removed a delete.
pub(crate) fn is_insert(record: RecordBody<'_>) -> bool {
    record.fields().2.last_of(CHANGE_HEADER.as_bytes()).is_some_and(|mark| mark.value == Some(b"c"))
}

/// Returns the input of a sink, which keeps the last version that it has got.
pub(crate) fn for_sink(input: InputBatch) -> InputBatch {
    without(input, is_rejected_row)
}

/// Returns the input of a stage that reads no table. Totals of captured rows must still see each change, to stop at it.
pub(crate) fn for_events(input: InputBatch) -> InputBatch {
    without(input, |record| {
        is_rejected_row(record) && record.fields().2.last_of(CHANGE_HEADER.as_bytes()).is_none()
    })
}

fn without(input: InputBatch, is_skipped: impl Fn(RecordBody<'_>) -> bool) -> InputBatch {
    if !may_have_rejected_rows(&input) {
        return input;
    }
    let kept = (0..input.len()).filter(|at| !is_skipped(input.fields(&input.records[*at])));
    input.slice(0..0).joined(&Vec::from_iter(kept.map(|at| input.slice(at..at + 1))))
}
